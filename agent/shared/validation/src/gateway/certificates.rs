//! Checks the certificate entries of API gateways.
//!
//! INVARIANT: no error quotes `PrivateKey` or `Certificate`. Either field can contain a key.

use lictor_api::{
    error::plain,
    tls::{Roots, certified_key, pem::parse_certificates},
    types::config_entry::{FileSystemCertificate, InlineCertificate},
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use x509_parser::parse_x509_certificate;

use super::Checked;

/// `PATH_MAX` on Linux, without the final null byte.
const MAX_PATH_BYTES: usize = 4095;
const INVALID_CERTIFICATE: &str = "Certificate: failed to parse certificate PEM: use complete \
    CERTIFICATE blocks without indentation, with the server's certificate first";
const INVALID_KEY: &str = "PrivateKey: failed to parse private key PEM: use one complete block \
    without indentation or a passphrase, such as the output of `openssl pkey`";

pub(crate) fn check_inline_certificate(entry: &InlineCertificate) -> Checked {
    check_key_pair(&entry.certificate, &entry.private_key)
}

/// Checks that a gateway can serve a certificate chain with a private key, both in PEM format.
///
/// # Errors
/// The message starts with the name of the invalid part: `Certificate` or `PrivateKey`.
pub fn check_key_pair(certificate: &str, private_key: &str) -> Result<(), String> {
    let chain: Result<Vec<CertificateDer<'static>>, _> =
        CertificateDer::pem_slice_iter(without_bom(certificate)).collect();
    let chain = chain.map_err(|_| INVALID_CERTIFICATE)?;
    if chain.is_empty() || chain.iter().any(|der| parse_x509_certificate(der).is_err()) {
        return Err(INVALID_CERTIFICATE.to_owned());
    }
    let key = PrivateKeyDer::from_pem_slice(without_bom(private_key)).map_err(|_| INVALID_KEY)?;
    certified_key(chain, key).map(drop).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => {
            "PrivateKey: private key does not match public key: use the key of the first \
             certificate, and put the server's certificate before its CAs"
                .to_owned()
        }
        rustls::Error::InvalidCertificate(_) => {
            let reason = plain(&error.to_string()).replace("invalid peer certificate: ", "");
            format!("Certificate is not supported: {reason}")
        }
        _ => "PrivateKey is damaged or not supported: use RSA with 2048 to 8192 bits, ECDSA with \
              P-256, P-384 or P-521, or Ed25519"
            .to_owned(),
    })
}

/// Checks that `pem` is whole, and has a certificate that a gateway can trust.
pub fn is_ca_bundle(pem: &str) -> bool {
    let mut roots = Roots::empty();
    roots.add_parsable_certificates(parse_certificates(pem).unwrap_or_default());
    !roots.is_empty()
}

fn without_bom(text: &str) -> &[u8] {
    text.strip_prefix('\u{feff}').unwrap_or(text).as_bytes()
}

pub(crate) fn check_certificate_files(entry: &FileSystemCertificate) -> Checked {
    for (field, path) in [("Certificate", &entry.certificate), ("PrivateKey", &entry.private_key)] {
        let problem = if path.trim().is_empty() {
            "is empty"
        } else if path.contains("-----BEGIN") {
            "contains PEM text, which belongs in an inline-certificate"
        } else if path.len() > MAX_PATH_BYTES || path.contains(char::is_control) {
            "is too long or contains a control character"
        } else {
            continue;
        };
        return Err(format!("{field} {problem}: set it to a file's path on the gateway's host"));
    }
    Ok(())
}
