//! Certificates for the TLS servers that tests run outside the mesh.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

/// A server certificate from a new CA.
#[derive(Debug)]
pub struct ServerCertificate {
    pub ca_pem: String,
    /// The certificate followed by its private key.
    pub key_pair_pem: String,
}

impl ServerCertificate {
    pub fn issue(names: &[&str]) -> Self {
        let new_key = || KeyPair::generate().expect("a key can be generated");
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, "Test CA");
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = CertifiedIssuer::self_signed(parameters, new_key()).expect("the CA is valid");

        let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
        let (parameters, key) = (CertificateParams::new(names).expect("valid names"), new_key());
        let certificate = parameters.signed_by(&key, &ca).expect("the CA can sign");
        let key_pair_pem = [certificate.pem(), key.serialize_pem()].concat();
        Self { ca_pem: ca.pem(), key_pair_pem }
    }
}
