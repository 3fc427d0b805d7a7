//! A mesh gateway: its routes by server name, its limits and its listener.
//!
//! The gateway reads only the ClientHello, so the backends are plain echo servers.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use lictor_api::mesh::v1;
use lictor_sidecar::{Config, config::Limits};
use rustls::{ClientConfig, ClientConnection, RootCertStore, crypto::aws_lc_rs};
use rustls_pki_types::ServerName;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpSocket, TcpStream},
    task::{JoinSet, yield_now},
    time::timeout,
};

use crate::support::{
    HOUR, Running, Server, TEST_TIMEOUT, config, eventually, exchange, install_metrics, request,
    round_trip, start, start_counting_echo, start_echo_server, sum_metric, unused_address,
    wait_until_ready,
};

const RECORD_HEADER_BYTES: usize = 5;

struct Gateway {
    name: &'static str,
    server: Server,
    running: Running,
    address: SocketAddr,
    metrics: SocketAddr,
}

impl Gateway {
    /// `name` must be unique, because all tests share the metrics.
    async fn start(name: &'static str, backends: Vec<v1::Upstream>, limits: Limits) -> Self {
        let (server, address, metrics) = (Server::start(HOUR), unused_address(), unused_address());
        listen_on(&server, name, &[address]);
        server.mesh.update_sidecar_config(name, |config| config.upstreams = backends);
        let running = start(Config {
            limits,
            metrics: Some((metrics, install_metrics())),
            ..config(server.address, name)
        });
        wait_until_ready(&running).await;
        Self { name, server, running, address, metrics }
    }

    fn publish(&self, backends: Vec<v1::Upstream>) {
        self.server.mesh.update_sidecar_config(self.name, |config| config.upstreams = backends);
    }

    /// Returns whether a backend echoes a ClientHello with this name.
    async fn reaches(&self, name: &str) -> bool {
        let hello = client_hello(name);
        exchange(self.address, &hello).await.is_ok_and(|echoed| echoed == hello)
    }

    async fn open(&self, name: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        round_trip(&mut stream, &client_hello(name)).await;
        stream
    }

    /// Sends `bytes` without closing the connection, and expects a reset.
    async fn expect_refusal(&self, bytes: &[u8]) {
        let refused = async {
            let mut stream = TcpStream::connect(self.address).await?;
            stream.write_all(bytes).await?;
            stream.read(&mut [0]).await
        };
        let result: io::Result<usize> = timeout(TEST_TIMEOUT, refused).await.expect("a refusal");
        assert!(result.is_err(), "{result:?}");
    }

    async fn expect_closed(&self, side: &str, service: &str, result: &str, count: u32) {
        let labels = format!(r#"side="{side}",service="{service}",result="{result}""#);
        let series = format!("lictor_sidecar_connections_closed_total{{{labels}}}");
        let is_counted =
            || async { sum_metric(self.metrics, &series).await == Some(f64::from(count)) };
        eventually(&series, is_counted).await;
    }
}

fn listen_on(server: &Server, name: &str, addresses: &[SocketAddr]) {
    let addresses = addresses.iter().map(SocketAddr::to_string).collect();
    let sni_listener = Some(v1::SniListener { addresses, terminates_tls: false });
    server.mesh.update_sidecar_config(name, |config| {
        config.gateway = Some(v1::Gateway { sni_listener, ..<_>::default() });
    });
}

fn backend(server_name: &str, service: &str, addresses: &[SocketAddr]) -> v1::Upstream {
    let endpoint = |address: &SocketAddr| v1::Endpoint {
        address: address.ip().to_string(),
        port: address.port().into(),
        weight: 1,
        is_plaintext: true,
        ..<_>::default()
    };
    v1::Upstream {
        id: server_name.to_owned(),
        service: service.to_owned(),
        endpoints: addresses.iter().map(endpoint).collect(),
        is_gateway_backend: true,
        sni_route: Some(v1::SniRoute { server_name: server_name.to_owned(), ..<_>::default() }),
        ..<_>::default()
    }
}

/// Returns a new ClientHello in one record. With an IP address as `name`, it has no server name.
fn client_hello(name: &str) -> Vec<u8> {
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    let name = ServerName::try_from(name.to_owned()).unwrap();
    let mut hello = Vec::new();
    ClientConnection::new(Arc::new(config), name).unwrap().write_tls(&mut hello).unwrap();
    hello
}

/// Splits a handshake message into records of `size` bytes.
fn records(message: &[u8], size: usize) -> Vec<u8> {
    let mut bytes = Vec::<u8>::new();
    for part in message.chunks(size) {
        bytes.extend_from_slice(&[22, 3, 1]);
        bytes.extend(u16::try_from(part.len()).unwrap().to_be_bytes());
        bytes.extend_from_slice(part);
    }
    bytes
}

#[tokio::test]
async fn routes_by_exact_name_and_then_by_suffix() {
    let (exact, remote) = (start_counting_echo().await, start_counting_echo().await);
    let backends = vec![
        backend("*.dc2.test", "routes-remote", &[remote.address]),
        backend("db.dc2.test", "routes-db", &[exact.address]),
    ];
    let gateway = Gateway::start("routes-gateway", backends, Limits::default()).await;
    for name in ["db.dc2.test", "DB.Dc2.test", "web.dc2.test", "v2.db.dc2.test", "a.b.c.dc2.test"] {
        assert!(gateway.reaches(name).await, "{name}");
    }
    for name in ["dc2.test", "xdc2.test", "db.dc2.test.other"] {
        assert!(!gateway.reaches(name).await, "{name}");
    }
    assert_eq!([&exact, &remote].map(|echo| echo.connections_and_bytes().0), [2, 3]);
    gateway.expect_closed("outbound", "routes-db", "ok", 2).await;
    gateway.server.mesh.reports.expect_totals(gateway.name, &[]).await;
}

#[tokio::test]
async fn refuses_and_counts_connections_without_a_route() {
    let echo = start_counting_echo().await;
    let backends = vec![backend("db.test", "refusals-db", &[echo.address])];
    let limits = Limits { handshake_timeout: HOUR, ..Limits::default() };
    let gateway = Gateway::start("refusals-gateway", backends, limits).await;
    gateway.expect_refusal(&client_hello("unknown-name.test")).await;
    gateway.expect_refusal(&client_hello("127.0.0.1")).await;
    gateway.expect_closed("inbound", gateway.name, "no_route", 2).await;

    gateway.expect_refusal(b"GET / HTTP/1.1\r\n").await;
    // The header announces a ClientHello of 32 KiB.
    let mut oversized = vec![1, 0, 0x80, 0];
    oversized.resize(17 << 10, 0);
    gateway.expect_refusal(&records(&oversized, 4096)).await;
    gateway.expect_closed("inbound", gateway.name, "handshake_failed", 2).await;

    drop(TcpStream::connect(gateway.address).await.unwrap());
    drop(exchange(gateway.address, &client_hello("db.test")[..50]).await);
    gateway.expect_closed("inbound", gateway.name, "probe", 2).await;

    assert_eq!(echo.connections_and_bytes(), (0, 0));
    assert!(!request(gateway.metrics, "GET /metrics").await.unwrap().contains("unknown-name"));
}

#[tokio::test]
async fn forwards_a_fragmented_hello_unchanged() {
    let backends = vec![backend("db.test", "fragments-db", &[start_echo_server().await])];
    let gateway = Gateway::start("fragments-gateway", backends, Limits::default()).await;
    for record_bytes in [1, 100, 16_000] {
        let sent = records(&client_hello("db.test")[RECORD_HEADER_BYTES..], record_bytes);
        let mut stream = TcpStream::connect(gateway.address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        for piece in sent.chunks(3) {
            stream.write_all(piece).await.unwrap();
            yield_now().await;
        }
        let mut echoed = vec![0; sent.len()];
        timeout(TEST_TIMEOUT, stream.read_exact(&mut echoed)).await.expect("an echo").unwrap();
        assert_eq!(echoed, sent);
        round_trip(&mut stream, b"more").await;
    }
}

#[tokio::test]
async fn forwards_a_hello_that_only_the_backend_supports() {
    let backends = vec![backend("db.test", "old-tls-db", &[start_echo_server().await])];
    let gateway = Gateway::start("old-tls-gateway", backends, Limits::default()).await;
    // TLS 1.1 with one cipher suite, and only the server name as an extension.
    let (start, lists) = ([1, 0, 0, 59, 3, 2], [0, 0, 2, 0, 0x2f, 1, 0]);
    let extension = [0, 16, 0, 0, 0, 12, 0, 10, 0, 0, 7];
    let hello = records(&[&start[..], &[7; 32], &lists, &extension, b"DB.test"].concat(), 100);
    assert_eq!(exchange(gateway.address, &hello).await.unwrap(), hello);
}

#[tokio::test]
async fn stalled_hello_expires() {
    let limits = Limits { handshake_timeout: Duration::from_millis(50), ..Limits::default() };
    let gateway = Gateway::start("expiry-gateway", Vec::new(), limits).await;
    gateway.expect_refusal(&client_hello("db.test")[..50]).await;
    gateway.expect_refusal(b"").await;
    gateway.expect_closed("inbound", gateway.name, "handshake_failed", 2).await;
}

#[tokio::test]
async fn stalled_hellos_are_limited_and_do_not_block_prompt_clients() {
    let backends = vec![backend("db.test", "stalls-db", &[start_echo_server().await])];
    let limits =
        Limits { max_handshakes_per_source: 1, handshake_timeout: HOUR, ..Limits::default() };
    let gateway = Gateway::start("stalls-gateway", backends, limits).await;
    let mut stalled = Vec::new();
    for _ in 0..3 {
        stalled.push(TcpStream::connect(gateway.address).await.unwrap());
    }
    gateway.expect_closed("inbound", gateway.name, "too_many_handshakes", 2).await;
    let mut burst = JoinSet::new();
    for _ in 0..8 {
        let (address, hello) = (gateway.address, client_hello("db.test"));
        burst.spawn(async move { assert_eq!(exchange(address, &hello).await.unwrap(), hello) });
    }
    burst.join_all().await;
    drop(stalled);
}

#[tokio::test]
async fn one_service_or_address_cannot_use_all_connections() {
    let echo = start_echo_server().await;
    let backends = ["a", "b", "c"]
        .map(|name| backend(&format!("{name}.test"), &format!("limits-{name}"), &[echo]));
    // This allows one connection per service, two per address and three in total.
    let limits = Limits { max_connections: 1, ..Limits::default() };
    let gateway = Gateway::start("limits-gateway", backends.into(), limits).await;
    let _first = gateway.open("a.test").await;
    assert!(!gateway.reaches("a.test").await);
    gateway.expect_closed("outbound", "limits-a", "too_many_connections", 1).await;
    let _second = gateway.open("b.test").await;
    assert!(!gateway.reaches("c.test").await);

    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::new(127, 0, 0, 2), 0).into()).unwrap();
    let mut from_other_address = socket.connect(gateway.address).await.unwrap();
    round_trip(&mut from_other_address, &client_hello("c.test")).await;
}

#[tokio::test]
async fn admits_only_the_source_networks() {
    let backends = vec![backend("db.test", "sources-db", &[start_echo_server().await])];
    let source_cidrs = ["127.0.0.2/32"].iter().map(|it| it.parse().unwrap()).collect();
    let limits = Limits { source_cidrs, ..Limits::default() };
    let gateway = Gateway::start("sources-gateway", backends, limits).await;
    let connect_from = |last: u8| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((Ipv4Addr::new(127, 0, 0, last), 0).into()).unwrap();
        socket.connect(gateway.address)
    };
    round_trip(&mut connect_from(2).await.unwrap(), &client_hello("db.test")).await;
    let mut unlisted = connect_from(3).await.unwrap();
    assert_eq!(timeout(TEST_TIMEOUT, unlisted.read(&mut [0])).await.unwrap().unwrap(), 0);
    assert!(!gateway.reaches("db.test").await);
    gateway.expect_closed("inbound", "sources-gateway", "denied", 2).await;
}

#[tokio::test]
async fn fails_over_and_isolates_a_failing_service() {
    let (dead, echo) = (unused_address(), start_echo_server().await);
    let backends = vec![
        backend("db.test", "failover-db", &[dead, echo]),
        backend("down.test", "failover-down", &[dead]),
        backend("empty.test", "failover-empty", &[]),
    ];
    let gateway = Gateway::start("failover-gateway", backends, Limits::default()).await;
    for _ in 0..16 {
        assert!(gateway.reaches("db.test").await);
        assert!(!gateway.reaches("empty.test").await);
    }
    assert!(!gateway.reaches("down.test").await);
    assert!(gateway.reaches("db.test").await);
    gateway.expect_closed("outbound", "failover-down", "connect_failed", 1).await;
    gateway.expect_closed("outbound", "failover-empty", "no_endpoints", 16).await;
}

#[tokio::test]
async fn skips_an_instance_that_accepts_connections_but_never_responds() {
    let frozen = TcpListener::bind(unused_address()).await.unwrap();
    let addresses = [frozen.local_addr().unwrap(), start_echo_server().await];
    let backends = vec![backend("db.test", "frozen-db", &addresses)];
    let gateway = Gateway::start("frozen-gateway", backends, Limits::default()).await;
    eventually("the frozen instance is ejected", || async {
        assert!(gateway.reaches("db.test").await);
        let series = "lictor_sidecar_endpoint_failures_total{service=\"frozen-db\"}";
        sum_metric(gateway.metrics, series).await > Some(0.0)
    })
    .await;
}

#[tokio::test]
async fn route_to_the_gateway_itself_ends_after_one_round() {
    let gateway = Gateway::start("loop-gateway", Vec::new(), Limits::default()).await;
    gateway.publish(vec![
        backend("*.dc2.test", "loop-remote", &[gateway.address]),
        backend("db.test", "loop-db", &[start_echo_server().await]),
    ]);
    eventually("the routes arrive", || gateway.reaches("db.test")).await;
    gateway.expect_refusal(&client_hello("web.dc2.test")).await;
    gateway.expect_closed("outbound", "loop-remote", "invalid_route", 1).await;
    gateway.expect_closed("outbound", "loop-remote", "reset", 1).await;
}

#[tokio::test]
async fn open_connections_survive_changes_until_the_drain_ends() {
    let (old, new) = (start_echo_server().await, start_counting_echo().await);
    let backends = vec![backend("db.test", "changes-db", &[old])];
    let limits = Limits { drain: Duration::from_millis(50), ..Limits::default() };
    let mut gateway = Gateway::start("changes-gateway", backends, limits).await;
    let mut open = gateway.open("db.test").await;

    gateway.publish(vec![backend("db.test", "changes-db", &[new.address])]);
    eventually("the new endpoint is used", || async {
        assert!(gateway.reaches("db.test").await);
        new.connections_and_bytes().0 > 0
    })
    .await;
    gateway.publish(vec![backend("web.test", "changes-web", &[old])]);
    eventually("the new route arrives", || gateway.reaches("web.test")).await;
    assert!(!gateway.reaches("db.test").await);

    let old_address = std::mem::replace(&mut gateway.address, unused_address());
    listen_on(&gateway.server, gateway.name, &[gateway.address]);
    eventually("the listener moves", || gateway.reaches("web.test")).await;
    eventually("the old socket closes", || async {
        TcpStream::connect(old_address).await.is_err()
    })
    .await;
    round_trip(&mut open, b"still open").await;

    gateway.running.stop.cancel();
    timeout(TEST_TIMEOUT, open.read(&mut [0])).await.expect("a reset").unwrap_err();
    timeout(TEST_TIMEOUT, &mut gateway.running.task).await.expect("ends").unwrap().unwrap();
}

#[tokio::test]
async fn is_ready_once_it_listens() {
    let (server, name) = (Server::start(HOUR), "readiness-gateway");
    listen_on(&server, name, &[]);
    let health = unused_address();
    let running =
        start(Config { gateway_health_listener: Some(health), ..config(server.address, name) });
    let reports = |problem: &str| running.handle.check().is_err_and(|it| it.contains(problem));
    eventually("the missing port is reported", || async { reports("has no listen address") }).await;

    let busy = TcpListener::bind(unused_address()).await.unwrap();
    let address = busy.local_addr().unwrap();
    listen_on(&server, name, &[address]);
    eventually("the busy port is reported", || async { reports("already in use") }).await;
    drop(busy);
    wait_until_ready(&running).await;
    TcpStream::connect(address).await.unwrap();
    TcpStream::connect(health).await.unwrap_err();
}
