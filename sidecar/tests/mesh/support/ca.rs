//! A test CA for the mesh.

use std::time::{Duration, SystemTime};

use lictor_api::{SpiffeId, mesh::v1, pod::PodId};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, CertifiedIssuer,
    DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, SanType,
};
use rustls_pki_types::{CertificateDer, CertificateSigningRequestDer};

use super::HOUR;

/// The pod ID in the certificates of all test sidecars.
pub(crate) const TEST_POD_ID: PodId = PodId(7);

pub(crate) struct Ca {
    issuer: CertifiedIssuer<'static, KeyPair>,
    trust_domain: String,
    datacenter: &'static str,
    root_der: Vec<u8>,
    /// The certificates between a leaf and the root.
    pub(super) chain_der: Vec<Vec<u8>>,
}

impl Ca {
    pub(crate) fn new(trust_domain: &str) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.subject_alt_names =
            vec![SanType::URI(format!("spiffe://{trust_domain}").try_into().unwrap())];
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let (root_der, trust_domain) = (issuer.der().to_vec(), trust_domain.to_owned());
        Self { issuer, trust_domain, datacenter: "dc1", root_der, chain_der: Vec::new() }
    }

    /// Returns the CA of a secondary datacenter during a root rotation. Its intermediate leads to
    /// this root only through a cross-signed new root.
    pub(super) fn secondary(&self, datacenter: &'static str) -> Self {
        let sign = |name: &str, constraints, parent: &CertifiedIssuer<'static, KeyPair>| {
            let mut params = CertificateParams::default();
            params.is_ca = IsCa::Ca(constraints);
            params.distinguished_name.push(DnType::CommonName, name);
            CertifiedIssuer::signed_by(params, KeyPair::generate().unwrap(), &**parent).unwrap()
        };
        let new_root = sign("new root", BasicConstraints::Unconstrained, &self.issuer);
        let issuer = sign(datacenter, BasicConstraints::Constrained(0), &new_root);
        let chain_der = vec![issuer.der().to_vec(), new_root.der().to_vec()];
        let (root_der, trust_domain) = (self.der(), self.trust_domain.clone());
        Self { issuer, trust_domain, datacenter, root_der, chain_der }
    }

    pub(super) fn der(&self) -> Vec<u8> {
        self.root_der.clone()
    }

    pub(crate) fn roots(&self) -> v1::Roots {
        v1::Roots {
            trust_domain: self.trust_domain.clone(),
            datacenter: self.datacenter.to_owned(),
            roots_der: vec![self.der()],
        }
    }

    /// Returns a server's certificate and key for a DNS name, in PEM.
    pub(crate) fn server_leaf(&self, name: &str) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let mut params = Self::params(&[], HOUR);
        params.subject_alt_names = vec![SanType::DnsName(name.try_into().unwrap())];
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }

    pub(crate) fn pem(&self) -> String {
        self.issuer.pem()
    }

    fn params(uris: &[String], life: Duration) -> CertificateParams {
        let mut params = CertificateParams::default();
        // Use an empty subject, as the servers do. OpenSSL treats a certificate whose subject
        // equals its issuer as a root.
        params.distinguished_name = DistinguishedName::new();
        let uri = |uri: &String| SanType::URI(uri.clone().try_into().unwrap());
        params.subject_alt_names = uris.iter().map(uri).collect();
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.not_before = SystemTime::now().into();
        params.not_after = (SystemTime::now() + life).into();
        params
    }

    /// Returns a certificate and key with these URI names, in PEM.
    pub(crate) fn leaf(&self, uris: &[String]) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let params = Self::params(uris, HOUR);
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        (certificate.pem(), key.serialize_pem())
    }

    pub(super) fn sign(
        &self,
        csr: &[u8],
        service: &str,
        life: Duration,
    ) -> CertificateDer<'static> {
        let csr = CertificateSigningRequestDer::from(csr);
        let mut request = CertificateSigningRequestParams::from_der(&csr).unwrap();
        request.params = Self::params(&[self.id(service).to_string()], life);
        request.params.serial_number = Some(TEST_POD_ID.serial(rand::random()).to_vec().into());
        request.signed_by(&self.issuer).unwrap().der().clone()
    }

    /// Returns the SPIFFE ID of a service in this CA's trust domain.
    pub(crate) fn id(&self, service: &str) -> SpiffeId {
        SpiffeId::service(&self.trust_domain, self.datacenter, service)
    }
}
