//! The host names in an ingress gateway's mesh certificate.

use std::time::SystemTime;

use lictor_api::{
    client::{Client, Config},
    error,
    mesh::v1::SignResponse,
    tls::provider,
};
use lictor_transport::tls::material;
use rcgen::{BasicConstraints, GeneralSubtree, IsCa, NameConstraints};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use x509_parser::extensions::GeneralName;

use super::*;

impl TestAgent {
    async fn store_ingress(&self, has_tls: bool, hosts: &[&str]) {
        let services = json!([{"Name": "web", "Hosts": hosts}]);
        let listeners = json!([{"Port": 8443, "Protocol": "http", "Services": services}]);
        let entry = json!({"Kind": "ingress-gateway", "Name": "edge",
            "TLS": {"Enabled": has_tls}, "Listeners": listeners});
        self.store_entry(entry).await;
    }

    /// Requests a certificate with a CSR that asks for a name of its own.
    async fn sign_gateway(&self, key: &KeyPair, includes_gateway_names: bool) -> SignResponse {
        let params = CertificateParams::new(["from-csr.test".to_owned()]).unwrap();
        let csr = params.serialize_request(key).unwrap().der().to_vec();
        let request = SignRequest { includes_gateway_names, ..sign_request("edge", csr) };
        self.client.clone().sign(request).await.unwrap().into_inner()
    }
}

fn dns_names(signed: &SignResponse) -> Vec<String> {
    let (_, leaf) = x509_parser::parse_x509_certificate(&signed.chain_der[0]).unwrap();
    let names = &leaf.subject_alternative_name().unwrap().unwrap().value.general_names;
    let names = names.iter().filter_map(|name| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        _ => None,
    });
    names.collect()
}

/// Waits until the stream announces `expected`.
async fn expect_names(stream: &mut Streaming<WatchResponse>, expected: &[&str]) {
    while next_message(stream).await.gateway.is_none_or(|it| it.mesh_certificate_names != expected)
    {
    }
}

#[tokio::test]
async fn certificate_has_the_names_that_the_stream_announces() {
    let (ca, key) = (Ca::new(), KeyPair::generate().unwrap());
    ca.issue("https", &["file.test", "*.shop.test"], SystemTime::now() + DAY);
    let agent = TestAgent::start_with(|config| {
        config.alt_domain = "corp.test".to_owned();
        config.tls.auto_names = vec!["auto.test".to_owned()];
        config.tls.https.cert_file = Some(ca.path("https.pem"));
        config.tls.https.key_file = Some(ca.path("https-key.pem"));
    })
    .await;
    let hosts = ["eu.shop.test:8443", "two.test", "auto.test", "file.test", "localhost:8080"];
    agent.store_ingress(false, &hosts).await;
    let mut stream = agent.watch_new("ingress-gateway", "edge", "").await.unwrap();
    expect_names(&mut stream, &[]).await;
    assert!(dns_names(&agent.sign_gateway(&key, true).await).is_empty());

    agent.store_ingress(true, &hosts).await;
    let expected = [
        "*.ingress.consul",
        "*.ingress.corp.test",
        "*.ingress.dc1.consul",
        "*.ingress.dc1.corp.test",
        "eu.shop.test",
        "two.test",
    ];
    expect_names(&mut stream, &expected).await;
    assert_eq!(dns_names(&agent.sign_gateway(&key, true).await), expected);
    assert!(dns_names(&agent.sign_gateway(&key, false).await).is_empty());

    // Another server joins with the node name `two.test`.
    register_on_node(agent.raft_server(), "two.test", "", "consul").await;
    expect_names(&mut stream, &expected[..5]).await;

    let mut root = CertificateParams::default();
    root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    root.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName("consul".to_owned())],
        excluded_subtrees: Vec::new(),
    });
    let root_key = KeyPair::generate().unwrap();
    let (root, root_key) = (root.self_signed(&root_key).unwrap().pem(), root_key.serialize_pem());
    let authority = agent.running.agent().authority().unwrap();
    let config = authority.current_ca().await.unwrap().config.clone();
    authority.update_ca_config(config, Some(&root_key), Some(&root), true).await.unwrap();
    let permitted = ["*.ingress.consul", "*.ingress.dc1.consul"];
    expect_names(&mut stream, &permitted).await;
    assert_eq!(dns_names(&agent.sign_gateway(&key, true).await), permitted);
    drop(stream);
    agent.stop().await;
}

#[tokio::test]
async fn certificate_omits_the_published_names_of_other_servers() {
    use lictor_api::contract::META_SERVER_NAMES;
    use lictor_core::state::Topic;
    let other = TestAgent::start_with(|config| {
        config.tls.auto_names = vec!["a.test".to_owned(), "b.test".to_owned()];
    })
    .await;
    let limit = std::time::Duration::from_secs(10);
    let published = other.running.agent().store.wait_for(|state, topics| {
        topics.add(Topic::Nodes);
        state.catalog.nodes().find_map(|it| it.meta.get(META_SERVER_NAMES).cloned())
    });
    let names = tokio::time::timeout(limit, published).await.unwrap();
    other.stop().await;

    let (agent, key) = (TestAgent::start().await, KeyPair::generate().unwrap());
    let node = json!({"Node": "other", "Address": "10.0.0.2",
        "NodeMeta": {META_SERVER_NAMES: names}, "Service": {"ID": "consul", "Service": "consul"}});
    let register = Command::Register(Box::new(wire::from_value(node).unwrap()));
    agent.raft_server().propose(register).await.unwrap();
    agent.store_ingress(true, &["a.test", "b.test", "c.test"]).await;
    let expected = ["*.ingress.consul", "*.ingress.dc1.consul", "c.test"];
    assert_eq!(dns_names(&agent.sign_gateway(&key, true).await), expected);
    agent.stop().await;
}

#[tokio::test]
async fn gateway_certificate_is_rejected_as_a_server() {
    let (agent, key) = (TestAgent::start().await, KeyPair::generate().unwrap());
    let hosts = ["shop.test", "192.0.2.7", "server.dc1.consul", "*.dc2.consul", "localhost:8080"];
    agent.store_ingress(true, &[&hosts[..], &["127.0.0.1"]].concat()).await;
    let chain = agent.sign_gateway(&key, true).await.chain_der;
    let identity = material::Identity {
        chain: chain.into_iter().map(CertificateDer::from).collect(),
        key: PrivateKeyDer::Pkcs8(key.serialize_der().into()),
    };
    let served = material::http_server(identity, None, &<_>::default()).unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(served));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let gateway = tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            drop(acceptor.accept(stream).await);
        }
    });

    // A third-party client verifies only the chain and the name.
    let ca = agent.running.agent().authority().unwrap().current_ca().await.unwrap();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(ca.bundle_der());
    let builder = ClientConfig::builder_with_provider(provider());
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let third_party = builder.with_root_certificates(roots).with_no_client_auth();
    let third_party = TlsConnector::from(Arc::new(third_party));
    for (name, is_accepted) in [
        ("shop.test", true),
        ("192.0.2.7", true),
        ("web.ingress.consul", true),
        ("server.dc1.consul", false),
        ("server.dc2.consul", false),
        ("localhost", false),
        ("127.0.0.1", false),
    ] {
        let stream = TcpStream::connect(address).await.unwrap();
        let connected = third_party.connect(ServerName::try_from(name).unwrap(), stream).await;
        assert_eq!(connected.is_ok(), is_accepted, "{name}: {:?}", connected.as_ref().err());
    }

    // The client of the CLI and the operator also rejects a name that the certificate has.
    let client = Client::new(Config {
        address: format!("https://{address}"),
        ca_pem: Some(ca.bundle_pem()),
        tls_server_name: Some("shop.test".to_owned()),
        ..Config::default()
    });
    let Err(rejected) = client.unwrap().get("/v1/status/leader", &[]).await else {
        panic!("the gateway passed for a server");
    };
    let reason = error::chain(&rejected);
    assert!(reason.contains("mesh certificate of a service or a gateway"), "{reason}");
    gateway.abort();
    agent.stop().await;
}
