//! Auto-encrypt tests with complete agents: a server, and a client that has only `ca_file`.

use std::net::SocketAddr;

use bytes::Bytes;
use http::StatusCode;
use lictor_api::server::{
    PROTOCOL_VERSION,
    v1::{self, forward_client::ForwardClient, peer_client::PeerClient, raft_client::RaftClient},
};
use lictor_app::Running;
use lictor_config::runtime::{Listen, TlsProtocol};
use lictor_http::{Api, Peer, Request};
use lictor_runtime::Tasks;
use lictor_transport::{
    listener::{RpcLimits, serve},
    servers::KnownServer,
    tls::TlsConfig,
};
use tokio::{net::TcpListener, time::Instant};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use super::*;

/// A server that serves RPC over TLS on an ephemeral port.
pub(crate) struct TestServer {
    pub(crate) running: Running,
    pub(crate) address: SocketAddr,
    shutdown: CancellationToken,
    serving: tokio::task::JoinHandle<()>,
}

pub(crate) fn disable_listeners_and_disk(config: &mut RuntimeConfig) {
    config.data_dir = None;
    config.listen = Listen::default();
    (config.server_port, config.serf_lan_port, config.serf_wan_port) = (0, 0, 0);
}

impl TestServer {
    pub(crate) async fn start(ca: &Ca, edit: impl FnOnce(&mut RuntimeConfig)) -> Self {
        ca.issue("server", &["server.dc1.consul"], SystemTime::now() + DAY);
        let config = ca.config("server", true, |config| {
            disable_listeners_and_disk(config);
            config.bootstrap_expect = 1;
            edit(config);
        });
        let running = Running::start(config, &[]).await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (agent, shutdown) = (running.agent().clone(), CancellationToken::new());
        let api = Api { agent: agent.clone(), routes: &[] };
        let services = crate::server_services(&api, agent.server().unwrap(), &shutdown);
        let limits = RpcLimits::new(&agent.config.load(), ANONYMOUS_PATHS);
        let (tls, tasks) = (agent.tls.rpc.clone(), Tasks::until(shutdown.clone()));
        let serving = serve(listener, tls, services, limits, tasks);
        Self { running, address, shutdown, serving: tokio::spawn(serving) }
    }

    pub(crate) fn known_servers(&self) -> Vec<KnownServer> {
        vec![KnownServer {
            datacenter: "dc1".to_owned(),
            name: "server".to_owned(),
            id: self.running.agent().node_id.clone(),
            address: self.address,
            expect: 1,
            started: 1,
        }]
    }

    pub(crate) async fn stop(self) {
        self.shutdown.cancel();
        self.serving.await.unwrap();
        self.running.shutdown().await;
    }
}

fn allow_tls(config: &mut RuntimeConfig) {
    config.auto_encrypt.allow_tls = true;
}

/// Returns the configuration of a client agent that trusts `ca` and has no certificate.
fn client_config(ca: &Ca) -> RuntimeConfig {
    ca.config("nobody", false, |config| {
        disable_listeners_and_disk(config);
        config.node_name = "client-one".to_owned();
        config.auto_encrypt.tls = true;
        config.performance.rpc_hold_timeout = Duration::from_millis(200);
        let rpc = &mut config.tls.internal_rpc;
        *rpc = TlsProtocol { cert_file: None, key_file: None, ..rpc.clone() };
    })
}

fn signing_servers(ca: &Ca, server: &TestServer) -> (SigningServers, Arc<Connections>) {
    signing_servers_for_config(client_config(ca), server)
}

fn signing_servers_for_config(
    config: RuntimeConfig,
    server: &TestServer,
) -> (SigningServers, Arc<Connections>) {
    let rpc = Arc::new(InternalRpc::load(&config).unwrap());
    let connections = Arc::new(Connections::new(rpc));
    let servers = Arc::new(Servers::default());
    servers.replace(server.known_servers());
    let acl = Acl::new(&config, lictor_cluster::acl::Source::State(Arc::default()));
    (SigningServers::new(connections.clone(), servers, Arc::new(acl)), connections)
}

/// Waits until the server responds to a request that the client forwards.
async fn wait_for_forwarding(client: &Running, server: &TestServer) {
    let (head, ()) = http::Request::get("/v1/none").body(()).unwrap().into_parts();
    let request = Request::new(head, Bytes::new(), Peer::Unix).unwrap();
    let deadline = Instant::now() + Duration::from_secs(20);
    let response = loop {
        // Set the server list on every attempt, because the gossip task may overwrite it with an
        // empty list.
        client.agent().forwarder.servers().replace(server.known_servers());
        match client.agent().forwarder.http("dc1", &request, Duration::ZERO).await {
            Ok(response) => break response,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
    };
    // The test server has no routes, so a 404 shows that the request reached it.
    assert_eq!(response.status, StatusCode::NOT_FOUND, "{response:?}");
}

#[tokio::test]
async fn client_with_only_ca_file_gets_certificate() {
    let ca = Ca::new();
    let server = TestServer::start(&ca, allow_tls).await;
    let client = Running::start(client_config(&ca), &[]).await.unwrap();
    wait_for_forwarding(&client, &server).await;
    assert!(!client.agent().tls.rpc.awaits_certificate());
    client.shutdown().await;
    server.stop().await;
}

#[tokio::test]
async fn client_replaces_rejected_certificate() {
    let ca = Ca::new();
    let client = Running::start(client_config(&ca), &[]).await.unwrap();
    // Each server has its own mesh CA, so the second server rejects the first certificate.
    for _ in 0..2 {
        let server = TestServer::start(&ca, allow_tls).await;
        wait_for_forwarding(&client, &server).await;
        server.stop().await;
    }
    client.shutdown().await;
}

#[tokio::test]
async fn client_serves_https_and_grpc_with_latest_certificate() {
    let ca = Ca::new();
    let mut config = client_config(&ca);
    config.listen.https = vec!["127.0.0.1:0".parse().unwrap()];
    let client = Running::start(config, &[]).await.unwrap();
    // Each server has its own mesh CA, so the client must get a new certificate from the second
    // server.
    for _ in 0..2 {
        let server = TestServer::start(&ca, allow_tls).await;
        wait_for_forwarding(&client, &server).await;
        let mut roots = lictor_api::tls::Roots::empty();
        let authority = server.running.agent().authority().unwrap();
        roots.add_parsable_certificates(authority.current_ca().await.unwrap().bundle_der());
        let connector = TlsConnector::from(lictor_transport::dial::verifying_with(roots));
        let serves = async |listener: &TlsConfig, name: &'static str| {
            let Some(settings) = listener.load_full() else { return false };
            let (near, far) = tokio::io::duplex(1 << 16);
            let connecting = connector.connect(name.try_into().unwrap(), near);
            tokio::join!(connecting, TlsAcceptor::from(settings).accept(far)).0.is_ok()
        };
        let (tls, deadline) = (&client.agent().tls, Instant::now() + Duration::from_secs(20));
        while !(serves(&tls.https, "localhost").await && serves(&tls.grpc, "127.0.0.1").await) {
            assert!(Instant::now() < deadline, "the certificate is not served");
            tokio::task::yield_now().await;
        }
        assert!(!serves(&tls.https, "server.dc1.consul").await);
        server.stop().await;
    }
    client.shutdown().await;
}

#[tokio::test]
async fn signs_unless_cluster_id_differs() {
    let ca = Ca::new();
    let server = TestServer::start(&ca, allow_tls).await;
    let (signing, _) = signing_servers(&ca, &server);
    signing.sign(request("client-one", &[])).await.unwrap();
    let consensus = server.running.agent().server().unwrap().consensus();
    let deadline = Instant::now() + Duration::from_secs(20);
    while consensus.cluster().is_none() {
        assert!(Instant::now() < deadline, "the cluster has no ID");
        tokio::task::yield_now().await;
    }
    signing.servers.set_cluster(&consensus.cluster().unwrap().to_string());
    signing.sign(request("client-one", &[])).await.unwrap();
    signing.servers.set_cluster(&uuid::Uuid::new_v4().to_string());
    let refused = signing.sign(request("client-one", &[])).await.unwrap_err();
    assert!(refused.to_string().contains("is not of this agent's cluster"), "{refused}");
    server.stop().await;
}

#[test]
fn removes_names_outside_the_listed_suffixes() {
    let names = ["b", "b.bank.test", "localhost", "b.Nodes.test", "b.othernodes.test"];
    let mut request = request("b", &names);
    retain_allowed_domains(&mut request, &["nodes.test".to_owned()]);
    assert_eq!(request.dns_san, ["b", "localhost", "b.Nodes.test"]);
}

#[test]
fn removes_server_names_from_request() {
    let server_names = ["consul.corp.test", "*.mesh.test", "192.0.2.7"].map(str::to_owned);
    let names = ["Consul.corp.test", "consul.corp.test.", "consul.mesh.test", "consul.own.test"];
    let address = "192.0.2.7".parse().unwrap();
    let mut request = SignRequest { ip_san: vec![address], ..request("consul", &names) };
    retain_own_names(&mut request, address, &server_names);
    assert_eq!((request.dns_san, request.ip_san), (vec!["consul.own.test".to_owned()], vec![]));
}

#[test]
fn removes_ip_addresses_from_dns_names() {
    let mut request = request("10", &["10.0.0.7", "10.corp.test"]);
    retain_own_names(&mut request, "192.0.2.7".parse().unwrap(), &[]);
    assert_eq!(request.dns_san, ["10.corp.test"]);
}

#[tokio::test]
async fn error_mentions_allow_tls_when_disabled() {
    let ca = Ca::new();
    for verify_incoming in [true, false] {
        let edit = |config: &mut RuntimeConfig| {
            config.tls.internal_rpc.verify_incoming = verify_incoming;
        };
        let server = TestServer::start(&ca, edit).await;
        let (signing, _) = signing_servers(&ca, &server);
        let refused = signing.sign(request("client-one", &[])).await.unwrap_err();
        let is_clear = matches!(&refused, SignError::CertificateRequired(_)) == verify_incoming;
        assert!(is_clear && refused.to_string().contains("auto_encrypt.allow_tls"), "{refused}");
        server.stop().await;
    }
}

#[tokio::test]
async fn signs_only_local_datacenter_and_valid_names() {
    let ca = Ca::new();
    let server = TestServer::start(&ca, allow_tls).await;
    let (signing, connections) = signing_servers(&ca, &server);
    let signed = signing.sign(request("client-one", &["localhost"])).await.unwrap();
    assert!(!signed.chain.is_empty());
    let refused = signing.sign(request("client/one", &[])).await.unwrap_err();
    assert!(matches!(refused, SignError::Refused { .. }), "{refused}");
    // Names that belong to other nodes are omitted.
    let names = ["client-one.example", "server.dc1.consul", "client-one-db"];
    let signed = signing.sign(request("client-one", &names)).await.unwrap();
    let has = |name: &str| signed.chain[0].windows(name.len()).any(|part| part == name.as_bytes());
    assert_eq!(names.map(has), [true, false, false]);
    let connection = connections.connect_anonymous(server.address, "dc1").await.unwrap();
    let mut client = v1::auto_encrypt_client::AutoEncryptClient::new(connection);
    let other_datacenter = v1::SignRequest {
        csr: key_and_csr().1.into(),
        datacenter: "dc2".to_owned(),
        node: "client-one".to_owned(),
        ..v1::SignRequest::default()
    };
    let refused = client.sign(other_datacenter).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    server.stop().await;
}

#[tokio::test]
async fn signing_requires_node_write_with_acls() {
    let (ca, root) = (Ca::new(), "the token of the administrator");
    let server = TestServer::start(&ca, |config| {
        allow_tls(config);
        (config.acl.enabled, config.acl.default_allow) = (true, false);
        config.acl.initial_management = Some(root.into());
        // This default token must not apply to agents that present no token.
        config.acl.tokens.default = Some(root.into());
    })
    .await;
    let signs = async |token: Option<&str>| {
        let mut config = client_config(&ca);
        config.acl.tokens.agent = token.map(Into::into);
        let (signing, _) = signing_servers_for_config(config, &server);
        signing.sign(request("client-one", &[])).await.map(drop).map_err(|error| error.to_string())
    };
    let deadline = Instant::now() + Duration::from_secs(20);
    // Retry, because the leader creates the initial management token in the background.
    while signs(Some(root)).await.is_err() {
        assert!(Instant::now() < deadline, "{:?}", signs(Some(root)).await);
    }
    let refused = signs(None).await.unwrap_err();
    assert!(refused.contains("lacks permission 'node:write' on \"client-one\""), "{refused}");
    let refused = signs(Some("made-up")).await.unwrap_err();
    assert!(refused.contains("ACL not found"), "{refused}");
    server.stop().await;
}

#[tokio::test]
async fn other_methods_require_a_certificate() {
    let ca = Ca::new();
    let server = TestServer::start(&ca, allow_tls).await;
    let (_, connections) = signing_servers(&ca, &server);
    let connection = connections.connect_anonymous(server.address, "dc1").await.unwrap();
    let request = v1::HttpRequest {
        protocol_version: PROTOCOL_VERSION,
        method: "GET".to_owned(),
        uri: "/v1/kv/a".to_owned(),
        ..v1::HttpRequest::default()
    };
    let mut forward = ForwardClient::new(connection.clone());
    let refused = [
        forward.http(request).await.unwrap_err(),
        forward.dns(v1::DnsRequest::default()).await.unwrap_err(),
        forward.watch(v1::WatchRequest::default()).await.unwrap_err(),
        PeerClient::new(connection.clone())
            .standing(v1::StandingRequest::default())
            .await
            .unwrap_err(),
        RaftClient::new(connection.clone()).vote(v1::VoteRequest::default()).await.unwrap_err(),
        lictor_api::mesh::v1::mesh_client::MeshClient::new(connection)
            .sign(lictor_api::mesh::v1::SignRequest::default())
            .await
            .unwrap_err(),
    ];
    for status in refused {
        assert_eq!(status.code(), Code::PermissionDenied, "{status}");
        assert_eq!(status.message(), "a certificate is required");
    }
    let shared = connections.connect(server.address, "dc1").await.unwrap_err();
    assert!(
        shared.to_string().contains("no certificate"),
        "a regular connection needs a certificate: {shared}"
    );
    server.stop().await;
}
