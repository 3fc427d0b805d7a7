//! Encrypts the CA's signing key at rest, using a key from a separate file.
//!
//! The log, snapshots and archives then contain only the encrypted key, which is decrypted for each
//! signature. All servers need the same file (`connect.ca_encryption_key_file`). If the file is
//! lost, the operator must create a new root without cross-signing.
//!
//! The cipher is AES-256-GCM with random nonces (NIST SP 800-38D).

use std::{io, path::Path, sync::Arc};

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use base64::{Engine, prelude::BASE64_STANDARD};
use lictor_core::{
    fsm::CaCommand,
    state::{CertificateAuthority, State, Topic, WatchSet, certificate_authority::PrivateKeyPem},
};

use super::{CaError, MeshCa};

/// Prefix of an encrypted key. It is followed by the base64 encoding of the nonce, ciphertext and
/// tag. A new format must use a new version number.
const ENCRYPTED_KEY_PREFIX: &str = "lictor-encrypted-key-v1:";

/// The AES key that encrypts the CA's signing key for storage, and decrypts it for use.
pub struct KeyEncryption(RandomizedNonceKey);

/// A failure to load the encryption key file. Messages never include the file's contents.
#[derive(Debug, thiserror::Error)]
pub enum EncryptionKeyError {
    #[error("cannot be read")]
    Read(#[source] io::Error),
    #[error("does not hold 32 bytes in base64, as `lictor keygen` prints them")]
    Content,
}

impl KeyEncryption {
    pub fn load(path: &Path) -> Result<Self, EncryptionKeyError> {
        let text = lictor_api::text_file::read(path).map_err(EncryptionKeyError::Read)?;
        let bytes = BASE64_STANDARD.decode(text.trim()).map_err(|_| EncryptionKeyError::Content)?;
        let key = RandomizedNonceKey::new(&AES_256_GCM, &bytes);
        key.map(Self).map_err(|_| EncryptionKeyError::Content)
    }

    fn encrypt(&self, key: &PrivateKeyPem) -> Result<PrivateKeyPem, CaError> {
        let mut text = key.expose().as_bytes().to_vec();
        let nonce = self.0.seal_in_place_append_tag(Aad::from(ENCRYPTED_KEY_PREFIX), &mut text);
        let nonce = nonce.map_err(|_| CaError::EncryptionFailed)?;
        let sealed = [nonce.as_ref().as_slice(), &text].concat();
        Ok(PrivateKeyPem::new(format!("{ENCRYPTED_KEY_PREFIX}{}", BASE64_STANDARD.encode(sealed))))
    }

    /// Decrypts a stored CA signing key, given without its [`ENCRYPTED_KEY_PREFIX`]. Returns `None`
    /// if the signing key was encrypted with a different encryption key.
    fn decrypt(&self, sealed: &str) -> Option<PrivateKeyPem> {
        let sealed = BASE64_STANDARD.decode(sealed).ok()?;
        let (nonce, text) = sealed.split_first_chunk::<NONCE_LEN>()?;
        let (nonce, mut text) = (Nonce::assume_unique_for_key(*nonce), text.to_vec());
        let text = self.0.open_in_place(nonce, Aad::from(ENCRYPTED_KEY_PREFIX), &mut text).ok()?;
        Some(PrivateKeyPem::new(String::from_utf8(text.to_vec()).ok()?))
    }
}

fn is_encrypted(key: &PrivateKeyPem) -> bool {
    key.expose().starts_with(ENCRYPTED_KEY_PREFIX)
}

impl MeshCa {
    /// Sets the key used to encrypt signing keys before they are stored.
    #[must_use]
    pub fn with_key_encryption(self, encryption: Option<KeyEncryption>) -> Self {
        Self { encryption, ..self }
    }

    /// Returns `ca` with its signing key decrypted.
    pub(super) fn decrypt_signing_key(
        &self,
        ca: &Arc<CertificateAuthority>,
    ) -> Result<Arc<CertificateAuthority>, CaError> {
        let Some(sealed) = ca.signing_key.expose().strip_prefix(ENCRYPTED_KEY_PREFIX) else {
            return Ok(ca.clone());
        };
        let encryption = self.encryption.as_ref().ok_or(CaError::KeyEncrypted)?;
        let signing_key = encryption.decrypt(sealed).ok_or(CaError::OtherEncryptionKey)?;
        Ok(Arc::new(CertificateAuthority { signing_key, ..(**ca).clone() }))
    }

    /// Returns `key` in its stored form: encrypted if encryption is configured, otherwise
    /// unchanged.
    pub(super) fn encrypt_signing_key(&self, key: PrivateKeyPem) -> Result<PrivateKeyPem, CaError> {
        match &self.encryption {
            Some(encryption) => encryption.encrypt(&key),
            None => Ok(key),
        }
    }

    /// Returns whether the CA's stored signing key is plaintext although encryption is configured.
    pub(super) fn signing_key_needs_encryption(&self, ca: &CertificateAuthority) -> bool {
        let key = &ca.signing_key;
        self.encryption.is_some() && !key.expose().is_empty() && !is_encrypted(key)
    }

    /// Waits until [`Self::signing_key_needs_encryption`] is true. Never completes if encryption is
    /// not configured.
    pub(super) async fn wait_for_unencrypted_key(&self) {
        if self.encryption.is_none() {
            return std::future::pending().await;
        }
        let exposed = self.server.store().wait_for(|state: &State, topics: &mut WatchSet| {
            topics.add(Topic::Roots);
            state.ca.as_ref().is_some_and(|ca| self.signing_key_needs_encryption(ca)).then_some(())
        });
        exposed.await;
    }

    /// Encrypts the CA's stored signing key if the key is plaintext. The caller may retry after an
    /// error.
    pub(super) async fn encrypt_stored_key(
        &self,
        ca: &CertificateAuthority,
    ) -> Result<(), CaError> {
        if !self.signing_key_needs_encryption(ca) {
            return Ok(());
        }
        let root = ca.active_root().ok_or(CaError::NotInitialized)?.id.clone();
        let signing_key = self.encrypt_signing_key(ca.signing_key.clone())?;
        if self.propose(CaCommand::ReplaceKey { root: root.clone(), signing_key }).await? {
            tracing::info!(root, "encrypted the stored CA signing key");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use lictor_api::types::connect::BuiltinCaConfig;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::{
        ca::{
            roots,
            tests::{csr_with_uris, test_ca_config},
        },
        testing::start_single_server,
    };

    fn test_encryption_key(byte: u8) -> Option<KeyEncryption> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), BASE64_STANDARD.encode([byte; 32]) + "\n").unwrap();
        Some(KeyEncryption::load(file.path()).unwrap())
    }

    fn stored_signing_key(authority: &MeshCa) -> String {
        let ca = authority.server.store().snapshot().ca.clone().unwrap();
        ca.signing_key.expose().to_owned()
    }

    #[tokio::test]
    async fn signing_requires_the_matching_encryption_key() {
        let server = start_single_server().await;
        let with = |encryption| MeshCa::new(server.clone(), "dc1").with_key_encryption(encryption);
        let (plain, ours) = (with(None), with(test_encryption_key(1)));
        plain.initialize_ca(&test_ca_config()).await.unwrap();
        let before = stored_signing_key(&plain);
        assert!(before.contains("PRIVATE KEY"));

        ours.initialize_ca(&test_ca_config()).await.unwrap();
        assert!(
            stored_signing_key(&ours).starts_with(ENCRYPTED_KEY_PREFIX),
            "the plaintext key was not encrypted"
        );
        let ca = ours.current_ca().await.unwrap();
        assert_eq!(ours.decrypt_signing_key(&ca).unwrap().signing_key.expose(), before);
        ours.sign(&csr_with_uris(&[]), "web", None).await.unwrap();
        assert!(ours.signing_error().is_none());
        assert!(matches!(plain.signing_error(), Some(CaError::KeyEncrypted)));

        let without = plain.sign(&csr_with_uris(&[]), "web", None).await.unwrap_err();
        assert!(matches!(without, CaError::KeyEncrypted), "{without}");
        let other =
            with(test_encryption_key(2)).sign(&csr_with_uris(&[]), "web", None).await.unwrap_err();
        assert!(matches!(other, CaError::OtherEncryptionKey), "{other}");
    }

    #[tokio::test]
    async fn leader_encrypts_plaintext_key_stored_by_another_server() {
        let server = start_single_server().await;
        let ours = MeshCa::new(server.clone(), "dc1").with_key_encryption(test_encryption_key(1));
        let stop = CancellationToken::new();
        let settings = test_ca_config();
        let work = async {
            ours.current_ca().await.unwrap();
            let ca = server.store().snapshot().ca.clone().unwrap();
            let root = ca.active_root().unwrap().id.clone();
            let signing_key = ours.decrypt_signing_key(&ca).unwrap().signing_key.clone();
            ours.propose(CaCommand::ReplaceKey { root, signing_key }).await.unwrap();
            let encrypted = server.store().wait_for(|state: &State, topics: &mut WatchSet| {
                topics.add(Topic::Roots);
                is_encrypted(&state.ca.as_ref()?.signing_key).then_some(())
            });
            tokio::time::timeout(Duration::from_secs(10), encrypted).await.unwrap();
            stop.cancel();
        };
        tokio::join!(ours.maintain_ca(&settings, stop.clone()), work);
    }

    #[tokio::test]
    async fn forced_rotation_recovers_from_lost_encryption_key() {
        let server = start_single_server().await;
        let first = MeshCa::new(server.clone(), "dc1").with_key_encryption(test_encryption_key(1));
        first.initialize_ca(&test_ca_config()).await.unwrap();
        assert!(stored_signing_key(&first).starts_with(ENCRYPTED_KEY_PREFIX));
        let new = || {
            let config = BuiltinCaConfig::default();
            let new = roots::create_root("c", &config, None, SystemTime::now()).unwrap();
            new.key.expose().to_owned()
        };
        first.update_ca_config(test_ca_config(), Some(&new()), None, false).await.unwrap();
        assert!(stored_signing_key(&first).starts_with(ENCRYPTED_KEY_PREFIX));

        let second = MeshCa::new(server, "dc1").with_key_encryption(test_encryption_key(2));
        let refused =
            second.update_ca_config(test_ca_config(), Some(&new()), None, false).await.unwrap_err();
        assert!(matches!(refused, CaError::OtherEncryptionKey), "{refused}");
        second.update_ca_config(test_ca_config(), Some(&new()), None, true).await.unwrap();
        second.sign(&csr_with_uris(&[]), "web", None).await.unwrap();
    }

    #[test]
    fn rejects_invalid_key_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for content in ["", "no key", &BASE64_STANDARD.encode([1; 16])] {
            std::fs::write(file.path(), content).unwrap();
            let refused = KeyEncryption::load(file.path()).err().unwrap();
            assert!(matches!(refused, EncryptionKeyError::Content), "{content:?}");
        }
    }
}
