//! The CA that the servers of a datacenter share, and with which each issues its own certificates.
//!
//! A new cluster's primary datacenter uses the root itself. Every other datacenter gets an
//! intermediate.
//!
//! INVARIANT: an intermediate is limited to its datacenter's server name, and cannot sign a CA.

use std::time::{Duration, SystemTime};

use lictor_api::{
    Secret,
    join_credential::{self, Digest},
};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, GeneralSubtree, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, NameConstraints, PKCS_ECDSA_P256_SHA256, PublicKeyData,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::parse_x509_certificate;

use super::{material::Identity, own};

const ROOT_LIFETIME: Duration = Duration::from_secs(20 * 365 * 86_400);
const BACKDATING: Duration = Duration::from_secs(86_400);

/// A CA's certificate, followed by its chain, and its key.
pub struct ServerCa(pub Identity);

#[derive(Debug, thiserror::Error)]
pub enum ServerCaError {
    #[error(
        "the CA of these servers may not sign the CA of another datacenter; use the root with \
         'lictor init -add-datacenter' or 'lictor tls server-ca create'"
    )]
    Constrained,
    #[error("failed to sign the servers' CA")]
    Signing(#[from] rcgen::Error),
}

impl ServerCa {
    /// Generates the root of a new cluster.
    pub fn generate_root() -> Result<Self, ServerCaError> {
        let key = generate_key()?;
        let name = format!("Agent CA {:032x}", rand::random::<u128>());
        let certificate = params(&name, 1, ROOT_LIFETIME).self_signed(&key)?;
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        Ok(Self(Identity { chain: vec![certificate.der().clone()], key }))
    }

    /// Fails if a path length limit in the chain forbids an intermediate.
    pub fn check_may_sign_intermediate(&self) -> Result<(), ServerCaError> {
        let permits = |(below, der): (u32, &CertificateDer<'_>)| {
            parse_x509_certificate(der).is_ok_and(|(_, parsed)| {
                let constraints = parsed.basic_constraints().ok().flatten();
                constraints.is_some_and(|it| {
                    it.value.ca && it.value.path_len_constraint.is_none_or(|limit| limit >= below)
                })
            })
        };
        (1..).zip(&self.0.chain).all(permits).then_some(()).ok_or(ServerCaError::Constrained)
    }

    /// Certifies `key` as the CA for `server_name`, until this CA expires. Returns the chain in PEM.
    pub fn sign_intermediate(
        &self,
        key: &impl PublicKeyData,
        server_name: &str,
    ) -> Result<String, ServerCaError> {
        self.check_may_sign_intermediate()?;
        let own = self.0.chain.first().ok_or(ServerCaError::Constrained)?;
        let issuer = Issuer::from_ca_cert_der(own, KeyPair::try_from(&self.0.key)?)?;
        let name = format!("Server CA {:032x}", rand::random::<u128>());
        let mut params = params(&name, 0, own::time_left(&self.0, SystemTime::now()));
        params.use_authority_key_identifier_extension = true;
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::DnsName(server_name.to_owned())],
            excluded_subtrees: Vec::new(),
        });
        Ok(params.signed_by(key, &issuer)?.pem() + &self.chain_pem())
    }

    pub fn chain_pem(&self) -> String {
        certificates_pem(&self.0.chain)
    }

    pub fn key_pem(&self) -> Secret {
        let label = match self.0.key {
            PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
            PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
            _ => "PRIVATE KEY",
        };
        Secret::new(to_pem(label, self.0.key.secret_der()))
    }
}

/// The TLS material that a server needs to admit agents.
pub struct JoinAuthority {
    pub ca: ServerCa,
    /// See [`join_credential::pin`].
    pub pin: Digest,
    /// The trusted CAs of server RPC, in PEM.
    pub trusted: String,
}

impl JoinAuthority {
    pub(super) fn new(ca: ServerCa, server_name: &str, trusted: &[CertificateDer<'_>]) -> Self {
        let own = ca.0.chain.first().map_or(&[][..], |it| it);
        Self { pin: join_credential::pin(own, server_name), trusted: certificates_pem(trusted), ca }
    }
}

pub fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

/// The path length limit also keeps the CA from being accepted as an agent's own certificate.
fn params(common_name: &str, path_length: u8, lifetime: Duration) -> CertificateParams {
    let (mut params, now) = (CertificateParams::default(), SystemTime::now());
    (params.not_before, params.not_after) = ((now - BACKDATING).into(), (now + lifetime).into());
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(path_length));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn certificates_pem(certificates: &[CertificateDer<'_>]) -> String {
    certificates.iter().map(|der| to_pem("CERTIFICATE", der)).collect()
}

fn to_pem(label: &str, der: &[u8]) -> String {
    let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    pem::encode_config(&pem::Pem::new(label, der), config)
}

#[cfg(test)]
mod tests {
    use lictor_api::tls::{Purpose, Roots};
    use rustls_pki_types::{UnixTime, pem::PemObject};

    use super::*;
    use crate::tls::own::OwnCertificate;

    #[test]
    fn intermediate_certifies_only_the_servers_of_its_datacenter() {
        let (root, key) = (ServerCa::generate_root().unwrap(), generate_key().unwrap());
        let chain = root.sign_intermediate(&key, "server.dc2.consul").unwrap();
        let secondary = ServerCa(Identity {
            chain: CertificateDer::pem_slice_iter(chain.as_bytes()).map(Result::unwrap).collect(),
            key: PrivateKeyDer::Pkcs8(key.serialize_der().into()),
        });
        let mut trusted = Roots::empty();
        trusted.add(root.0.chain[0].clone()).unwrap();
        let is_accepted = |name: &str| {
            let own = OwnCertificate::new(secondary.0.clone(), name.to_owned()).unwrap();
            let chain = own.sign(SystemTime::now()).unwrap().chain;
            trusted.verify(Purpose::Client, &chain[0], &chain[1..], UnixTime::now()).is_ok()
        };
        assert!(is_accepted("server.dc2.consul") && !is_accepted("server.dc1.consul"));
        let refused = secondary.sign_intermediate(&key, "server.dc3.consul");
        assert!(matches!(refused, Err(ServerCaError::Constrained)));
    }
}
