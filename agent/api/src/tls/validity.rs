//! The validity periods of the mesh CA's certificates, in Unix seconds.

use std::ops::Range;

use rustls_pki_types::{CertificateDer, pem::PemObject};
use x509_parser::parse_x509_certificate;

use crate::types::connect::CaRoot;

/// Returns `None` if the certificate is malformed.
pub fn root_validity(root: &CaRoot) -> Option<Range<i64>> {
    Some(public_key_and_validity(&root.root_cert)?.1)
}

/// Returns the validity of the intermediate that signs leaf certificates under `root`, or `None` if
/// the root signs them itself.
pub fn intermediate_validity(root: &CaRoot) -> Option<Range<i64>> {
    let (key, validity) = public_key_and_validity(root.intermediate_certs.first()?)?;
    // After a rotation, the chain may start with a cross-signed copy of the root.
    (key != public_key_and_validity(&root.root_cert)?.0).then_some(validity)
}

fn public_key_and_validity(pem: &str) -> Option<(Vec<u8>, Range<i64>)> {
    let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
    let (_, parsed) = parse_x509_certificate(&der).ok()?;
    let (key, validity) = (parsed.public_key().subject_public_key.data.to_vec(), parsed.validity());
    Some((key, validity.not_before.timestamp()..validity.not_after.timestamp()))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    const DAY: i64 = 86_400;

    fn certificate(key: &KeyPair, days: u8) -> String {
        let mut params = CertificateParams::default();
        params.not_before = date_time_ymd(1970, 1, 1);
        params.not_after = date_time_ymd(1970, 1, 1 + days);
        params.self_signed(key).unwrap().pem()
    }

    #[test]
    fn cross_signed_root_is_not_a_signing_intermediate() {
        let (key, other_key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
        let mut root = CaRoot { root_cert: certificate(&key, 9), ..CaRoot::default() };
        assert_eq!(root_validity(&root), Some(0..9 * DAY));
        assert_eq!(intermediate_validity(&root), None);
        root.intermediate_certs = vec![certificate(&key, 7), certificate(&other_key, 5)];
        assert_eq!(intermediate_validity(&root), None);
        root.intermediate_certs.reverse();
        assert_eq!(intermediate_validity(&root), Some(0..5 * DAY));
    }
}
