//! Reads and parses the certificate and key files that a gateway's configuration names.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    path::{Component, Path},
    sync::Arc,
};

pub use lictor_api::tls::pem::parse_certificates;
use lictor_api::{error::chain, text_file, tls::pem::normalize};
use rustls::sign::CertifiedKey;
use rustls_pki_types::{PrivateKeyDer, pem::PemObject as _};

const MAX_FILE_BYTES: u64 = 1 << 20;

/// The values of `-key-directory`. An empty list allows all paths.
///
/// The servers check them too, but older servers and client agents drop the list, and a saved
/// configuration can predate it.
#[derive(Debug, Clone, Default)]
pub struct KeyDirectories(Arc<[String]>);

impl KeyDirectories {
    pub fn new(directories: &[String]) -> Self {
        Self(directories.into())
    }

    pub fn check(&self, file: &str) -> Result<(), String> {
        let path = Path::new(file);
        let is_inside = path.components().all(|it| it != Component::ParentDir)
            && self.0.iter().any(|it| path.starts_with(it));
        if self.0.is_empty() || is_inside {
            return Ok(());
        }
        Err(format!(
            "the key file {file:?} is not in a key directory; move it, or add its directory with \
             -key-directory"
        ))
    }
}

/// Reads a file, and blocks meanwhile. The comments of a CA bundle may have any encoding.
pub fn read(path: &str) -> io::Result<String> {
    // Opening a pipe would block.
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > MAX_FILE_BYTES {
        let reason = format!("not a regular file of up to {MAX_FILE_BYTES} bytes");
        return Err(io::Error::other(reason));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_FILE_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&text_file::to_utf8(bytes)?).into_owned())
}

/// The errors omit the parser's details, which can quote the key.
pub fn parse_key_pair(certificate: &str, key: &str) -> Result<CertifiedKey, String> {
    let certificates = parse_certificates(certificate)?;
    let key = PrivateKeyDer::from_pem_slice(normalize(key).as_bytes())
        .map_err(|_| "the private key is not in PEM format, or it is encrypted")?;
    lictor_api::tls::key_pair(certificates, key).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => {
            "the private key does not match the first certificate; use the certificate's own key, \
             and put the certificate before its CAs"
                .to_owned()
        }
        other => chain(&other),
    })
}
