//! Tickets, which replace the ACL token in a proxy's bootstrap.
//!
//! A ticket is the token and its scope, encrypted with AES-256-GCM. Only the issuing agent has the
//! key. A ticket needs no expiry, because each use authorizes the token again.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use lictor_runtime::files::write_atomically;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

pub const TICKET_PREFIX: &str = "lictor-ticket-v1.";
const KEY_FILE: &str = "proxy-ticket.key";

type Key = [u8; 32];

#[derive(Default, Serialize, Deserialize)]
pub struct Ticket {
    pub token: String,
    pub proxy_id: String,
    pub service: String,
    /// Whether the ticket is valid for the calls of `lictor-sidecar`, besides xDS.
    pub allows_sidecar: bool,
}

/// The key is loaded or created at its first use.
#[derive(Default)]
pub struct Tickets {
    file: Option<PathBuf>,
    key: Arc<Mutex<Option<Key>>>,
}

impl Tickets {
    pub fn new(data_dir: Option<&Path>) -> Self {
        Self { file: data_dir.map(|it| it.join(KEY_FILE)), key: Arc::default() }
    }

    pub async fn issue(&self, ticket: &Ticket) -> io::Result<String> {
        let mut text = serde_json::to_vec(ticket)?;
        let cipher = self.cipher().await?;
        let nonce = cipher.seal_in_place_append_tag(Aad::from(TICKET_PREFIX), &mut text);
        let nonce = nonce.map_err(|_| io::Error::other("encryption failed"))?;
        let sealed = [nonce.as_ref().as_slice(), &text].concat();
        Ok(format!("{TICKET_PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(sealed)))
    }

    /// Returns `None` unless this agent issued `ticket`.
    pub async fn open(&self, ticket: &[u8]) -> io::Result<Option<Ticket>> {
        Ok(decrypt(&self.cipher().await?, ticket))
    }

    async fn cipher(&self) -> io::Result<RandomizedNonceKey> {
        let mut cached = self.key.clone().lock_owned().await;
        let key = match (*cached, self.file.clone()) {
            (Some(key), _) => key,
            (None, None) => *cached.insert(rand::random()),
            (None, Some(file)) => {
                // The task holds the lock, so a cancelled request cannot overwrite a key in use.
                let load = move || match load_or_create(&file) {
                    Ok(key) => Ok(*cached.insert(key)),
                    Err(error) => Err(io::Error::other(format!("{}: {error}", file.display()))),
                };
                tokio::task::spawn_blocking(load).await??
            }
        };
        RandomizedNonceKey::new(&AES_256_GCM, &key).map_err(|_| io::Error::other("invalid key"))
    }
}

fn load_or_create(file: &Path) -> io::Result<Key> {
    match fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let key: Key = rand::random();
            write_atomically(file, &key).map(|()| key)
        }
        read => Key::try_from(read?).map_err(|_| {
            io::Error::other("the key is damaged; delete it and restart this agent's proxies")
        }),
    }
}

fn decrypt(cipher: &RandomizedNonceKey, ticket: &[u8]) -> Option<Ticket> {
    let sealed =
        BASE64_URL_SAFE_NO_PAD.decode(ticket.strip_prefix(TICKET_PREFIX.as_bytes())?).ok()?;
    let (nonce, text) = sealed.split_first_chunk::<NONCE_LEN>()?;
    let (nonce, mut text) = (Nonce::assume_unique_for_key(*nonce), text.to_vec());
    let text = cipher.open_in_place(nonce, Aad::from(TICKET_PREFIX), &mut text).ok()?;
    serde_json::from_slice(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn ticket_survives_a_restart_and_fails_on_another_agent() {
        let dir = tempfile::tempdir().unwrap();
        let start = || Tickets::new(Some(dir.path()));
        let ticket = Ticket { token: "secret".to_owned(), ..Ticket::default() };
        let text = start().issue(&ticket).await.unwrap().into_bytes();
        assert_eq!(start().open(&text).await.unwrap().unwrap().token, "secret");
        assert!(Tickets::default().open(&text).await.unwrap().is_none());
        fs::write(dir.path().join(KEY_FILE), "short").unwrap();
        assert!(start().issue(&ticket).await.unwrap_err().to_string().contains(KEY_FILE));
    }
}
