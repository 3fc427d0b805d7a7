//! Gossip encryption keys and their file, `<data_dir>/serf/local.keyring`.
//!
//! As in Consul, the file is a JSON list of base64 keys with the primary key first.
//!
//! INVARIANT: the file is written atomically and is readable only by the agent's user. A key is
//! saved to the file before it is reported as installed. Keys never appear in logs or errors.

use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use lictor_api::wire;
use lictor_runtime::files::{create_private_directory, write_atomically};
use memberlist::proto::SecretKey;

/// An AES key of 16, 24 or 32 bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Key(SecretKey);

impl Key {
    /// Parses a base64 key. Errors never contain the key.
    pub fn parse(text: &str) -> Result<Self, KeyringError> {
        let bytes = STANDARD.decode(text.trim()).map_err(|_| KeyringError::NotBase64)?;
        SecretKey::try_from(bytes.as_slice())
            .map(Self)
            .map_err(|_| KeyringError::Length(bytes.len()))
    }

    /// Returns the key in base64. The result is a secret and must not be logged.
    pub fn reveal(&self) -> String {
        STANDARD.encode(self.0.as_ref())
    }

    pub(super) fn secret(self) -> SecretKey {
        self.0
    }
}

impl From<SecretKey> for Key {
    fn from(secret: SecretKey) -> Self {
        Self(secret)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(redacted)")
    }
}

/// An invalid key or an unusable keyring file. The file is left unchanged.
#[derive(Debug, thiserror::Error)]
pub enum KeyringError {
    #[error("the gossip key is not base64; generate one with `lictor keygen`")]
    NotBase64,
    /// The key length is not valid for AES.
    #[error("the gossip key has {0} bytes; it must have 16, 24 or 32")]
    Length(usize),
    #[error("{0:?} holds no key; remove it to start from `encrypt`")]
    Empty(PathBuf),
    #[error("{0:?} is not a JSON list of keys")]
    Format(PathBuf),
    #[error("failed to {action} {path:?}")]
    Io {
        /// The failed operation, for example `read`.
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
}

/// The encryption keys of one gossip pool, with the primary key first. Never empty.
#[derive(Debug, Clone)]
pub struct Keyring {
    keys: Vec<Key>,
    file: Option<PathBuf>,
}

impl Keyring {
    /// Loads the keyring from `file` if it exists. Otherwise uses the `encrypt` key and saves it to
    /// `file`. Returns `None` if there is no key at all.
    ///
    /// If `file` is `None`, the keys are kept only in memory (`disable_keyring_file`, `-dev`).
    pub fn open(file: Option<&Path>, encrypt: Option<&str>) -> Result<Option<Self>, KeyringError> {
        if let Some(path) = file
            && let Some(keys) = read(path)?
        {
            let given = encrypt.map(Key::parse).transpose()?;
            if given.is_some_and(|key| !keys.contains(&key)) {
                tracing::warn!(target: "agent", file = %path.display(), "the configured gossip key is ignored because the keyring file has other keys; use `lictor keyring` to change the key on all agents, or move the file aside if this agent missed a key change");
            }
            return Ok(Some(Self { keys, file: Some(path.to_owned()) }));
        }
        let Some(encrypt) = encrypt else { return Ok(None) };
        let keyring = Self { keys: vec![Key::parse(encrypt)?], file: file.map(Path::to_owned) };
        keyring.write()?;
        Ok(Some(keyring))
    }

    /// Returns a keyring with the same file and different keys. Does not write the file.
    #[must_use]
    pub(super) fn with_keys(&self, keys: Vec<Key>) -> Self {
        Self { keys, file: self.file.clone() }
    }

    /// Writes the keyring file, if one is configured, and syncs it to disk.
    pub(super) fn write(&self) -> Result<(), KeyringError> {
        let Some(path) = &self.file else { return Ok(()) };
        let keys: Vec<String> = self.keys.iter().map(Key::reveal).collect();
        let text = serde_json::to_vec_pretty(&keys).unwrap_or_default();
        let failed = |action| {
            let path = path.clone();
            move |source| KeyringError::Io { action, path, source }
        };
        if let Some(directory) = path.parent() {
            create_private_directory(directory).map_err(failed("create the directory of"))?;
        }
        write_atomically(path, &text).map_err(failed("write"))
    }

    pub(super) fn secrets(&self) -> (SecretKey, Vec<SecretKey>) {
        let mut keys = self.keys.iter().map(|key| key.secret());
        let primary = keys.next().expect("a keyring is never empty");
        (primary, keys.collect())
    }
}

fn read(path: &Path) -> Result<Option<Vec<Key>>, KeyringError> {
    let text = match fs::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => {
            return Err(KeyringError::Io { action: "read", path: path.to_owned(), source });
        }
    };
    let keys: Vec<String> =
        wire::from_slice_lossy(&text).map_err(|_| KeyringError::Format(path.to_owned()))?;
    if keys.is_empty() {
        return Err(KeyringError::Empty(path.to_owned()));
    }
    keys.iter().map(|key| Key::parse(key)).collect::<Result<_, _>>().map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST_KEY: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";
    const SECOND_KEY: &str = "HvY8ubRZMgafUOWvrOadwOckVa1wN3QWAo46FVKbVN8=";

    #[test]
    fn saves_initial_key_to_private_file() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("serf/local.keyring");
        assert!(Keyring::open(Some(&path), None).unwrap().is_none());
        Keyring::open(Some(&path), Some(FIRST_KEY)).unwrap().unwrap();
        let mode = |path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&*path), mode(path.parent().unwrap())), (0o600, 0o700));
        let again = Keyring::open(Some(&path), Some(SECOND_KEY)).unwrap().unwrap();
        assert_eq!(again.keys, vec![Key::parse(FIRST_KEY).unwrap()]);
    }

    #[test]
    fn debug_output_redacts_keys() {
        let keyring = Keyring::open(None, Some(FIRST_KEY)).unwrap().unwrap();
        assert!(!format!("{keyring:?}").contains("pUq"));
    }

    #[test]
    fn rejects_invalid_keys() {
        assert_eq!(
            Keyring::open(None, Some("AAAA")).unwrap_err().to_string(),
            "the gossip key has 3 bytes; it must have 16, 24 or 32"
        );
        assert!(matches!(Key::parse("***"), Err(KeyringError::NotBase64)));
    }

    #[test]
    fn error_names_corrupt_keyring_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("local.keyring");
        fs::write(&path, "[").unwrap();
        assert!(
            matches!(Keyring::open(Some(&path), None), Err(KeyringError::Format(p)) if p == path)
        );
    }
}
