//! `lictor tls ...`: creates a CA and agent certificates as files.
//!
//! COMPAT: file names and locations match Consul, so its guides apply.
//!
//! INVARIANT: files are never overwritten, only the owner can read keys, and a client certificate
//! never contains a server name.

pub mod ca;
pub mod cert;

use std::{
    fs::{self, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
    time::{Duration, SystemTime},
};

use anyhow::{Context, bail};
use rcgen::{CertificateParams, DistinguishedName, DnType, SerialNumber};

use super::output;

/// How far `not_before` is backdated, because the local clock may be hours ahead of the agents'
/// clocks.
const CERTIFICATE_BACKDATING: Duration = Duration::from_secs(24 * 3600);

/// A certificate and its private key, both in PEM.
pub struct CertificateAndKey {
    pub certificate: String,
    pub key: String,
}

impl CertificateAndKey {
    /// Writes `NAME.pem` and `NAME-key.pem` to `dir`. On error, writes neither.
    pub fn save(&self, dir: &Path, name: &str) -> anyhow::Result<()> {
        let (certificate, key) = (format!("{name}.pem"), format!("{name}-key.pem"));
        create(dir, &certificate, &self.certificate, 0o644)?;
        if let Err(error) = create(dir, &key, &self.key, 0o600) {
            // Remove the certificate just written, which is useless without its key.
            return Err(match fs::remove_file(dir.join(&certificate)) {
                Ok(()) => error,
                Err(left) => error
                    .context(format!("failed to remove {certificate}, which has no key ({left})")),
            });
        }
        output::print_line(format!("==> Saved {certificate}"));
        output::print_line(format!("==> Saved {key}"));
        Ok(())
    }
}

/// Creates a file. Fails if the file already exists.
pub(super) fn create(dir: &Path, name: &str, text: &str, mode: u32) -> anyhow::Result<()> {
    let opened = OpenOptions::new().write(true).create_new(true).mode(mode).open(dir.join(name));
    let mut file = match opened {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            bail!("{name} already exists.")
        }
        opened => opened.with_context(|| format!("writing {name}"))?,
    };
    file.write_all(text.as_bytes()).with_context(|| format!("writing {name}"))
}

/// Builds the parameters shared by CA and leaf certificates. The certificate expires after `days`
/// (1 to 36500), but no later than `end`.
pub fn params(
    names: Vec<String>,
    common_name: &str,
    days: u64,
    end: Option<SystemTime>,
) -> anyhow::Result<CertificateParams> {
    if days == 0 {
        bail!("-days must be at least 1");
    }
    let now = SystemTime::now();
    let not_after = now
        .checked_add(Duration::from_secs(days.saturating_mul(86_400)))
        .filter(|_| days <= 365 * 100)
        .context("-days must be at most 36500")?;
    let mut params = CertificateParams::new(names).context("invalid certificate name")?;
    params.not_before = (now - CERTIFICATE_BACKDATING).into();
    params.not_after = end.map_or(not_after, |end| end.min(not_after)).into();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.serial_number = Some(random_serial_number());
    Ok(params)
}

/// Generates a random 127-bit serial number, which is positive in DER without a padding byte.
fn random_serial_number() -> SerialNumber {
    (rand::random::<u128>() >> 1 | 1 << 120).to_be_bytes().to_vec().into()
}

/// Checks that a name is safe to use in a certificate and as a file name. Labels have 1 to 63
/// letters, digits, `-` or `_`. With `dots`, several dot-separated labels are allowed.
pub fn check_name(flag: &str, name: &str, dots: bool) -> anyhow::Result<()> {
    let legal = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'-' | b'_');
    let part = |part: &str| !part.is_empty() && part.len() <= 63 && part.bytes().all(legal);
    let valid = if dots { name.split('.').all(part) } else { part(name) };
    if !valid {
        bail!("-{flag} {name:?} is not a DNS name");
    }
    Ok(())
}

#[cfg(test)]
mod tests;
