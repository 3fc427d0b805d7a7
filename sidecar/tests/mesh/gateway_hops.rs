//! Calls through gateways that route by the TLS server name.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};

use lictor_api::mesh::v1;
use tokio::{
    io::copy_bidirectional,
    net::TcpStream,
    task::{JoinHandle, JoinSet},
};
use tokio_util::sync::CancellationToken;

use crate::support::{
    HOUR, HttpApplication, Server, SidecarPair, destination, eventually, listen, request,
    start_counting_echo, unused_address,
};

const SERVER_NAME: &str = "v2.behind.default.dc1.internal.test";

/// Forwards the connections whose ClientHello has [`SERVER_NAME`], and closes the others.
struct FakeGateway {
    address: SocketAddr,
    forwarded: Arc<AtomicUsize>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl FakeGateway {
    fn start(to: SocketAddr) -> Self {
        Self::with_selector(move || to)
    }

    fn with_selector(mut select: impl FnMut() -> SocketAddr + Send + 'static) -> Self {
        let listener = listen(Ipv4Addr::LOCALHOST.into());
        let address = listener.local_addr().unwrap();
        let (forwarded, stop) = (Arc::<AtomicUsize>::default(), CancellationToken::new());
        let (counter, stopped) = (Arc::clone(&forwarded), stop.clone());
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Some(Ok((client, _))) = stopped.run_until_cancelled(listener.accept()).await {
                connections.spawn(forward(client, select(), Arc::clone(&counter)));
            }
            connections.shutdown().await;
        });
        Self { address, forwarded, stop, task }
    }

    fn endpoint(&self, pair: &SidecarPair, server_name: &str) -> v1::Endpoint {
        let (gateway, server_name) = ("edge".to_owned(), server_name.to_owned());
        v1::Endpoint { gateway, server_name, port: self.address.port().into(), ..pair.endpoint() }
    }

    /// Closes the port and all connections.
    async fn kill(self) {
        self.stop.cancel();
        self.task.await.unwrap();
    }
}

async fn forward(mut client: TcpStream, to: SocketAddr, count: Arc<AtomicUsize>) -> io::Result<()> {
    let mut hello = vec![0; 4096];
    let length = client.peek(&mut hello).await?;
    if hello[..length].windows(SERVER_NAME.len()).any(|it| it == SERVER_NAME.as_bytes()) {
        count.fetch_add(1, SeqCst);
        let mut server = TcpStream::connect(to).await?;
        copy_bidirectional(&mut client, &mut server).await?;
    }
    Ok(())
}

/// Returns a client and a destination, and the address of the client's admin listener.
async fn start_pair(is_http: bool) -> (SidecarPair, SocketAddr) {
    let app = HttpApplication::start("HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await;
    let (server, admin) = (Server::start(HOUR), unused_address());
    server.mesh.update_sidecar_config("behind", |config| {
        let http = v1::InboundHttp { protocol: v1::Protocol::Http.into(), ..<_>::default() };
        config.proxy.as_mut().unwrap().inbound_http = is_http.then_some(http);
    });
    let pair = SidecarPair::start(server, "web", "behind", app.address, |config| {
        config.admin = Some(admin);
    })
    .await;
    pair.server.mesh.update_sidecar_config("web", |config| {
        let protocol = v1::Protocol::Http.into();
        let splits = vec![v1::Split { weight: 1, protocol, ..<_>::default() }];
        let routes = vec![v1::Route { splits, ..<_>::default() }];
        let routing = v1::Routing { upstream: config.upstreams[0].id.clone(), routes };
        config.routings.extend(is_http.then_some(routing));
    });
    (pair, admin)
}

async fn responds(pair: &SidecarPair) -> bool {
    request(pair.bind, "GET /").await.is_ok_and(|page| page.starts_with("HTTP/1.1 204"))
}

#[tokio::test]
async fn calls_use_the_next_gateway_if_one_closes_or_is_killed() {
    for is_http in [false, true] {
        let (pair, _) = start_pair(is_http).await;
        let (first, second) = (FakeGateway::start(pair.public), FakeGateway::start(pair.public));
        pair.publish_endpoints(&[
            first.endpoint(&pair, SERVER_NAME),
            second.endpoint(&pair, SERVER_NAME),
            second.endpoint(&pair, "unknown.test"),
        ]);
        eventually("the first gateway has a pooled connection", || async {
            assert!(responds(&pair).await, "HTTP: {is_http}");
            first.forwarded.load(SeqCst) > 0
        })
        .await;
        first.kill().await;
        for _ in 0..6 {
            assert!(responds(&pair).await, "HTTP: {is_http}");
        }
        let reports = &pair.server.mesh.reports;
        eventually("live traffic names the gateway", || async {
            reports.collect("web").await;
            let mut series =
                reports.received_from("web").into_iter().flat_map(|it| it.report.series);
            series.any(|it| it.gateway == "edge" && it.is_http == is_http && it.calls > 0)
        })
        .await;
    }
}

#[tokio::test]
async fn failure_names_the_gateway_and_the_server_name() {
    for is_http in [false, true] {
        let (pair, admin) = start_pair(is_http).await;
        let gateway = FakeGateway::start(pair.public);
        pair.publish_endpoints(&[gateway.endpoint(&pair, "unknown.test")]);
        let hop = format!(r#"gateway \"edge\" at {}: closed during"#, gateway.address);
        eventually("the failure is recorded", || async {
            let has_failed = !responds(&pair).await;
            let failures = request(admin, "GET /failures").await.unwrap();
            has_failed && failures.contains(&hop) && failures.contains("for unknown.test")
        })
        .await;
    }
}

#[tokio::test]
async fn pooled_connections_reach_each_working_instance_behind_a_mesh_gateway() {
    let pair = SidecarPair::start_with_app("web", "spread", unused_address()).await;
    let applications = [start_counting_echo().await, start_counting_echo().await];
    let first = destination(&pair.server, "spread", applications[0].address).await;
    let second = destination(&pair.server, "spread", applications[1].address).await;
    let working = [&first, &second].map(|it| it.handle.public_address().unwrap());
    let mut turns = working.into_iter().chain([pair.public]).cycle();
    let gateway = FakeGateway::with_selector(move || turns.next().unwrap());
    pair.publish_endpoints(&[v1::Endpoint {
        backend_count: 3,
        ..gateway.endpoint(&pair, SERVER_NAME)
    }]);
    eventually("the gateway is used", || pair.echoes()).await;
    for _ in 0..30 {
        assert!(pair.echoes().await, "the instance without an application must be skipped");
    }
    let calls = applications.map(|it| it.connections_and_bytes().0);
    assert!(calls.iter().all(|calls| *calls >= 5), "{calls:?}");
}

#[tokio::test]
async fn calls_succeed_although_a_mesh_gateway_mostly_selects_a_dead_application() {
    for is_http in [false, true] {
        let (pair, _) = start_pair(is_http).await;
        let dead = destination(&pair.server, "behind", unused_address()).await;
        let dead_turns = [dead.handle.public_address().unwrap(); 9];
        let mut turns = dead_turns.into_iter().chain([pair.public]).cycle();
        let gateway = FakeGateway::with_selector(move || turns.next().unwrap());
        let endpoint = v1::Endpoint { backend_count: 2, ..gateway.endpoint(&pair, SERVER_NAME) };
        pair.publish_endpoints(&[endpoint]);
        eventually("a call passes the gateway", || async {
            assert!(responds(&pair).await, "HTTP: {is_http}");
            gateway.forwarded.load(SeqCst) > dead_turns.len()
        })
        .await;
    }
}
