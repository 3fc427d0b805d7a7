//! Tests with real TLS handshakes between agents over loopback.

use lictor_api::SpiffeId;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls_pki_types::pem::PemObject;

use super::*;
use crate::tls::testing::{Ca, DAY, handshake};

impl Ca {
    fn agent(&self, file: &str, names: &[&str], server: bool) -> InternalRpc {
        self.issue(file, names, SystemTime::now() + DAY);
        InternalRpc::load(&self.config(file, server, |_| {})).unwrap()
    }
}

#[tokio::test]
async fn assigns_roles_from_certificates() {
    let ca = Ca::new();
    let server = ca.agent("server", &["server.dc1.consul", "localhost"], true);
    let other = ca.agent("other", &["n2.server.dc1.consul", "server.dc1.consul"], true);
    let far = ca.agent("far", &["server.dc2.consul"], true);
    let client = ca.agent("client", &["client.dc1.consul"], false);
    let dc1 = Role::Server { datacenter: "dc1".to_owned() };
    assert_eq!(handshake(&other, &server).await, Ok(dc1));
    let dc2 = Role::Server { datacenter: "dc2".to_owned() };
    assert_eq!(handshake(&far, &server).await, Ok(dc2));
    assert_eq!(handshake(&client, &server).await, Ok(Role::Client));
    assert!(client.acceptor().is_none(), "a client accepts no server RPC");
}

#[tokio::test]
async fn client_cannot_impersonate_server() {
    let ca = Ca::new();
    let honest = ca.agent("server", &["server.dc1.consul"], true);
    for (i, names) in [
        &["client.dc1.consul"][..],
        &["*.dc1.consul"],
        &["server.dc2.consul"],
        &["server.dc1.consul", "client.dc1.consul"],
        &["localhost"],
    ]
    .into_iter()
    .enumerate()
    {
        let posing = ca.agent(&format!("posing{i}"), names, true);
        let error = handshake(&honest, &posing).await.unwrap_err();
        assert!(
            error.contains("NotValidForName") || error.contains("not valid for name"),
            "{names:?}: {error}"
        );
    }
}

#[tokio::test]
async fn rejects_client_as_server_without_hostname_verification() {
    let ca = Ca::new();
    ca.agent("server", &["any.example"], true);
    let unchecked = |file: &str| {
        let edit = |config: &mut RuntimeConfig| config.tls.verify_server_hostname = false;
        InternalRpc::load(&ca.config(file, true, edit)).unwrap()
    };
    let caller = unchecked("server");
    assert_eq!(handshake(&caller, &unchecked("server")).await, Ok(Role::Client));
    ca.agent("client", &["client.dc1.consul"], false);
    handshake(&caller, &unchecked("client")).await.unwrap_err();
}

#[tokio::test]
async fn rejects_expired_foreign_and_missing_certificates() {
    let (ca, foreign) = (Ca::new(), Ca::new());
    let server = ca.agent("server", &["server.dc1.consul"], true);

    ca.issue("expired", &["server.dc1.consul"], SystemTime::now() - DAY);
    let expired = InternalRpc::load(&ca.config("expired", true, |_| {})).unwrap();
    handshake(&expired, &server).await.unwrap_err();
    handshake(&server, &expired).await.unwrap_err();

    foreign.issue("server", &["server.dc1.consul"], SystemTime::now() + DAY);
    let stranger = InternalRpc::load(&foreign.config("server", true, |config| {
        config.tls.internal_rpc.ca_file = Some(ca.path("ca.pem"));
    }))
    .unwrap();
    handshake(&stranger, &server).await.unwrap_err();
    handshake(&server, &stranger).await.unwrap_err();

    let nameless = InternalRpc::load(&ca.config("server", false, |config| {
        let rpc = &mut config.tls.internal_rpc;
        (rpc.cert_file, rpc.key_file, rpc.verify_incoming) = (None, None, false);
    }))
    .unwrap();
    handshake(&nameless, &server).await.unwrap_err();
}

#[tokio::test]
async fn accepts_plaintext_unless_verify_incoming() {
    let ca = Ca::new();
    let strict = ca.agent("server", &["server.dc1.consul"], true);
    let lax = |config: &mut RuntimeConfig| config.tls.internal_rpc.verify_incoming = false;
    let lax = InternalRpc::load(&ca.config("server", true, lax)).unwrap();
    let plain = InternalRpc::default();
    assert!(plain.acceptor().is_none() && plain.connector("dc1").is_none());
    assert_eq!(handshake(&plain, &lax).await, Ok(Role::Open));
    assert_eq!(handshake(&strict, &lax).await, Ok(Role::Open));
    assert!(handshake(&plain, &strict).await.unwrap_err().contains("plain text"));
    assert_eq!(plain.role(&[]), Role::Open);
}

#[tokio::test]
async fn reload_applies_valid_files_only() {
    let ca = Ca::new();
    let server = ca.agent("server", &["server.dc1.consul"], true);
    let client = ca.agent("client", &["client.dc1.consul"], false);
    let before = server.acceptor().unwrap();
    std::fs::write(ca.path("server-key.pem"), "nothing").unwrap();
    let error = Files::load(&ca.config("server", true, |_| {})).err().unwrap();
    assert!(error.to_string().starts_with("reading key /"), "{error}");
    let other = KeyPair::generate().unwrap();
    std::fs::write(ca.path("server-key.pem"), other.serialize_pem()).unwrap();
    let error = Files::load(&ca.config("server", true, |_| {})).err().unwrap();
    assert!(error.to_string().starts_with("using certificate /"), "{error}");
    assert!(Arc::ptr_eq(&before, &server.acceptor().unwrap()));

    ca.issue("server", &["server.dc1.consul"], SystemTime::now() + DAY);
    server.stage(Files::load(&ca.config("server", true, |_| {})).unwrap()).unwrap().commit();
    assert!(!Arc::ptr_eq(&before, &server.acceptor().unwrap()));
    assert_eq!(handshake(&client, &server).await, Ok(Role::Client));
}

#[tokio::test]
async fn rejects_client_after_its_mesh_root_is_removed() {
    let (operator, first, second) = (Ca::new(), Ca::new(), Ca::new());
    let server = operator.agent("server", &["server.dc1.consul"], true);
    let client = |mesh: &Ca| {
        let id = SpiffeId::agent("11111111-2222-3333-4444-555555555555.consul", "dc1", "n1");
        mesh.issue("agent", &[&id.to_string()], SystemTime::now() + DAY);
        let config = mesh.config("agent", false, |config| {
            config.tls.internal_rpc.ca_file = Some(operator.path("ca.pem"));
        });
        InternalRpc::load(&config).unwrap()
    };
    let (old, new) = (client(&first), client(&second));
    let root = |mesh: &Ca| CertificateDer::from_pem_file(mesh.path("ca.pem")).unwrap();
    server.trust_mesh(vec![root(&first), root(&second)]).unwrap();
    for client in [&old, &new] {
        assert_eq!(handshake(client, &server).await, Ok(Role::Client));
    }
    server.trust_mesh(vec![root(&second)]).unwrap();
    handshake(&old, &server).await.unwrap_err();
    assert_eq!(handshake(&new, &server).await, Ok(Role::Client));
}

/// A leaf stolen from a server expires quickly, and the shared CA certificate itself identifies no
/// server.
#[tokio::test]
async fn stolen_self_issued_certificate_expires_quickly() {
    let (ca, key) = (Ca::new(), KeyPair::generate().unwrap());
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let authority = params.self_signed(&key).unwrap().pem();
    for (file, text) in [
        ("ca.pem", &authority),
        ("shared.pem", &authority),
        ("shared-key.pem", &key.serialize_pem()),
    ] {
        std::fs::write(ca.path(file), text).unwrap();
    }
    let load = |server: bool| InternalRpc::load(&ca.config("shared", server, |_| {})).unwrap();
    let (one, other) = (load(true), load(true));
    let expected = Role::Server { datacenter: "dc1".to_owned() };
    assert_eq!(handshake(&one, &other).await, Ok(expected.clone()));
    handshake(&load(false), &one).await.unwrap_err();

    let shared = material::identity(&ca.config("shared", true, |_| {}).tls.internal_rpc);
    let server = OwnCertificate::new(shared.unwrap().unwrap(), "server.dc1.consul".to_owned());
    let server = server.unwrap();
    let thief = |age: Duration| {
        let (taken, thief) = (server.sign(SystemTime::now() - age).unwrap(), load(true));
        thief.change(|parts| parts.files.identity = Some(CertificateSource::Fixed(taken))).unwrap();
        thief
    };
    assert_eq!(handshake(&thief(DAY), &one).await, Ok(expected));
    handshake(&thief(3 * DAY), &one).await.unwrap_err();
    handshake(&one, &thief(3 * DAY)).await.unwrap_err();
}

#[test]
fn join_tokens_need_a_secure_server_with_a_ca() {
    let ca = Ca::new();
    ca.issue("server", &["server.dc1.consul"], SystemTime::now() + DAY);
    type Edit = fn(&mut RuntimeConfig);
    let cases: [(Edit, &str); 4] = [
        (|config| config.acl.enabled = false, "acl.enabled"),
        (|config| config.gossip.encrypt = None, "gossip key"),
        (|config| config.tls.internal_rpc.verify_incoming = false, "verify_incoming"),
        (|_| {}, "a CA in tls.internal_rpc.cert_file"),
    ];
    for (edit, words) in cases {
        let mut config = ca.config("server", true, |_| {});
        (config.auto_encrypt.allow_join, config.acl.enabled) = (true, true);
        config.gossip.encrypt = lictor_config::runtime::GossipKey::new(vec![1; 32]).ok();
        edit(&mut config);
        let error = InternalRpc::load(&config).err().unwrap().to_string();
        assert!(error.contains("allow_join needs") && error.contains(words), "{error}");
    }
}

#[test]
fn missing_ca_or_certificate_error_names_config_key() {
    let ca = Ca::new();
    ca.issue("server", &["server.dc1.consul"], SystemTime::now() + DAY);
    type Edit = fn(&mut RuntimeConfig);
    let cases: [(Edit, &str); 4] = [
        (|config| config.tls.internal_rpc.ca_file = None, "tls.internal_rpc.verify_incoming needs"),
        (
            |config| {
                config.tls.internal_rpc.ca_file = None;
                config.tls.internal_rpc.verify_incoming = false;
                config.tls.verify_server_hostname = false;
            },
            "tls.internal_rpc.verify_outgoing needs",
        ),
        (
            |config| {
                config.tls.internal_rpc.cert_file = None;
                config.tls.internal_rpc.key_file = None;
            },
            "verify_incoming needs tls.internal_rpc.cert_file",
        ),
        (|config| config.tls.internal_rpc.ca_file = Some("/nonexistent".into()), "/nonexistent"),
    ];
    for (edit, words) in cases {
        let error = InternalRpc::load(&ca.config("server", true, edit)).err().unwrap();
        assert!(error.to_string().contains(words), "{error}");
    }
    std::fs::create_dir(ca.path("cas")).unwrap();
    std::fs::copy(ca.path("ca.pem"), ca.path("cas/one.pem")).unwrap();
    let directory = ca.config("server", true, |config| {
        config.tls.internal_rpc.ca_file = None;
        config.tls.internal_rpc.ca_path = Some(ca.path("cas"));
    });
    assert!(InternalRpc::load(&directory).is_ok());
}

#[path = "../../../../../api/src/tls/testing.rs"]
mod certificates;

#[tokio::test]
async fn version_1_certificates_identify_agents_and_grant_no_server_role() {
    let (ca_key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::default());
    params.distinguished_name.push(rcgen::DnType::CommonName, "root");
    let root = certificates::version_1(params.self_signed(&ca_key).unwrap().der(), &ca_key);
    let mut roots = Roots::empty();
    roots.add(root).unwrap();
    let agent = |server, signer: &KeyPair| {
        let (key, issuer) =
            (KeyPair::generate().unwrap(), rcgen::Issuer::from_params(&params, signer));
        let leaf = CertificateParams::default().signed_by(&key, &issuer).unwrap();
        let chain = vec![certificates::version_1(leaf.der(), signer)];
        let key = key.serialize_der().try_into().unwrap();
        let files = Files {
            settings: TlsProtocol {
                verify_incoming: true,
                verify_outgoing: true,
                ..TlsProtocol::default()
            },
            domain: "consul".to_owned(),
            server,
            authorities: Arc::new(roots.clone()),
            identity: Some(CertificateSource::Fixed(Identity { chain, key })),
            ..Files::default()
        };
        let rpc = InternalRpc::default();
        rpc.stage(files).unwrap().commit();
        rpc
    };
    let (server, client) = (agent(true, &ca_key), agent(false, &ca_key));
    assert_eq!(handshake(&client, &server).await, Ok(Role::Client));
    let forged = agent(true, &KeyPair::generate().unwrap());
    for refused in [handshake(&forged, &server).await, handshake(&client, &forged).await] {
        let error = refused.unwrap_err();
        assert!(error.contains("BadSignature"), "{error}");
    }
}
