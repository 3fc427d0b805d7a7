pub(crate) mod agents;

use std::time::SystemTime;

use lictor_api::SpiffeId;
use lictor_config::RuntimeConfig;
use lictor_server::{ca::MeshCa, testing::start_single_server};
use lictor_testing::tls::{Ca, DAY, handshake};
use lictor_transport::tls::{
    InternalRpc,
    auto_encrypt::request_certificate,
    material::Identity,
    role::{self, Role},
};
use rcgen::{CertificateParams, KeyPair};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use super::*;

fn key_and_csr() -> (KeyPair, Vec<u8>) {
    let key = KeyPair::generate().unwrap();
    let csr = CertificateParams::default().serialize_request(&key).unwrap().der().to_vec();
    (key, csr)
}

fn request(node: &str, dns_san: &[&str]) -> SignRequest {
    SignRequest {
        csr: key_and_csr().1,
        datacenter: "dc1".to_owned(),
        node: node.to_owned(),
        dns_san: dns_san.iter().map(|name| (*name).to_owned()).collect(),
        ip_san: vec!["127.0.0.1".parse().unwrap()],
    }
}

async fn authority() -> MeshCa {
    let authority = MeshCa::new(start_single_server().await, "dc1");
    authority.initialize_ca(&Default::default()).await.unwrap();
    authority
}

#[tokio::test]
async fn agent_certificate_has_client_role() {
    let authority = authority().await;
    let signed = authority.sign_agent(&request("node1", &["localhost"]), None).await.unwrap();
    let chain: Vec<_> = signed.chain.into_iter().map(CertificateDer::from).collect();
    assert_eq!(role::of_certificates(&chain, "consul"), Role::Client);
    let (_, parsed) = x509_parser::parse_x509_certificate(&chain[0]).unwrap();
    let names = format!("{:?}", parsed.subject_alternative_name().unwrap().unwrap().value);
    let ca = authority.current_ca().await.unwrap();
    let id = SpiffeId::agent(&ca.trust_domain(), "dc1", "node1").to_string();
    assert!(names.contains(&id) && names.contains("localhost"), "{names}");
}

#[tokio::test]
async fn rejects_server_names_and_invalid_node_names() {
    let authority = authority().await;
    for (node, names) in [
        ("node1", &["server.dc1.consul"][..]),
        ("node1", &["SERVER.dc2.consul"]),
        ("node1", &["*.dc1.consul"]),
        ("node1", &[""]),
        ("node1/../../server", &[]),
        ("", &[]),
    ] {
        let error = authority.sign_agent(&request(node, names), None).await.unwrap_err();
        assert!(matches!(error, CaError::AgentName(_)), "{node} {names:?}: {error}");
    }
}

#[tokio::test]
async fn issued_certificate_authenticates_agent_as_client() {
    let (ca, mesh) = (Ca::new(), authority().await);
    ca.issue("server", &["server.dc1.consul"], SystemTime::now() + DAY);
    let allow_tls = |config: &mut RuntimeConfig| config.auto_encrypt.allow_tls = true;
    let server = InternalRpc::load(&ca.config("server", true, allow_tls)).unwrap();
    let client = |config: &mut RuntimeConfig| {
        config.auto_encrypt.tls = true;
        let rpc = &mut config.tls.internal_rpc;
        (rpc.cert_file, rpc.key_file) = (None, None);
    };
    let config = ca.config("client", false, client);
    let client = InternalRpc::load(&config).unwrap();
    assert_eq!(handshake(&client, &server).await, Ok(Role::Unauthenticated));

    request_certificate(&client, &MeshCaIssuer(&mesh), &config).await.unwrap();
    handshake(&client, &server).await.unwrap_err();
    server.trust_mesh(mesh.current_ca().await.unwrap().bundle_der()).unwrap();
    assert_eq!(handshake(&client, &server).await, Ok(Role::Client));

    // A service certificate comes from the same CA, but must not authenticate an agent.
    let (key, csr) = key_and_csr();
    let signed = mesh.sign(&csr, "web", None).await.unwrap();
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    client.install_issued(Identity { chain: signed.issued.chain, key }).unwrap();
    handshake(&client, &server).await.unwrap_err();
}

struct MeshCaIssuer<'a>(&'a MeshCa);

impl Issuer for MeshCaIssuer<'_> {
    type Error = CaError;

    async fn sign(&self, request: SignRequest) -> Result<SignedCertificate, CaError> {
        self.0.sign_agent(&request, None).await
    }
}
