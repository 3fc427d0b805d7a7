//! The protocols and rules of a pod's single ports.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use lictor_api::mesh::v1;

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
};

use crate::support::{
    HttpApplication, SidecarPair, eventually, request, round_trip, start_echo_server,
};

const FORGED: &str = "GET / HTTP/1.1\r\nx-forwarded-client-cert: forged\r\nend:";

/// Starts an application that responds with its name and the head of the request.
async fn start_application(name: &'static str) -> HttpApplication {
    HttpApplication::respond(move |head, _| {
        format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{name}: {head}")
    })
    .await
}

/// Makes the caller's upstream lead to `ports` of the destination's pod, as HTTP or as TCP.
fn route_to_ports(pair: &SidecarPair, default: SocketAddr, ports: &[u16], is_http: bool) {
    let endpoint = |port: &u16| {
        let (target_port, default_port) = ((*port).into(), default.port().into());
        let pod = Some(v1::PodEndpoint { target_port, default_port, ..<_>::default() });
        v1::Endpoint { pod, ..pair.endpoint() }
    };
    pair.server.mesh.update_sidecar_config("ports-caller", |config| {
        config.upstreams[0].endpoints = ports.iter().map(endpoint).collect();
        let split = v1::Split { weight: 1, protocol: v1::Protocol::Http.into(), ..<_>::default() };
        let routes = vec![v1::Route { splits: vec![split], ..<_>::default() }];
        let routing = v1::Routing { upstream: config.upstreams[0].id.clone(), routes };
        config.routings = is_http.then_some(routing).into_iter().collect();
    });
}

#[tokio::test]
async fn only_ports_declared_as_http_get_the_identity_header() {
    let default = start_application("default").await.address;
    let second = start_application("second").await.address.port();
    let undeclared = start_application("undeclared").await.address.port();
    let closed = crate::support::unused_port();
    let pair = SidecarPair::start_with_app("ports-caller", "ports-api", default).await;
    pair.server.mesh.update_sidecar_config("ports-api", |config| {
        let (proxy, protocol) = (config.proxy.as_mut().unwrap(), v1::Protocol::Http.into());
        let port_protocols =
            [second, closed].map(|port| v1::PortProtocol { port: port.into(), protocol });
        let (address, port_protocols) = ("127.0.0.1".to_owned(), port_protocols.into());
        proxy.pod = Some(v1::Pod { address, port_protocols, ..<_>::default() });
        proxy.inbound_http = Some(v1::InboundHttp { protocol, ..<_>::default() });
    });
    let identity = "/svc/ports-caller";
    for (name, port, is_http, header) in [
        ("second: ", second, true, identity),
        ("default: ", default.port(), true, identity),
        ("second: ", second, false, identity),
        ("undeclared: ", undeclared, false, "forged"),
    ] {
        route_to_ports(&pair, default, &[port], is_http);
        eventually(name, || async {
            let response = request(pair.bind, FORGED).await.unwrap_or_default();
            let is_forged = response.contains("forged");
            response.contains(name)
                && response.contains(header)
                && is_forged == (header == "forged")
        })
        .await;
    }

    // A request fails over if an instance's application does not listen.
    route_to_ports(&pair, default, &[closed, second], true);
    let reaches_second =
        || async { request(pair.bind, FORGED).await.unwrap().contains("second: ") };
    eventually("the endpoints arrive", reaches_second).await;
    for _ in 0..10 {
        assert!(reaches_second().await);
    }
}

/// Starts a pair whose destination is a TCP service with `appProtocol: http` on the port of `app`.
async fn start_lenient_pair(app: SocketAddr) -> SidecarPair {
    let pair = SidecarPair::start_with_app("lenient-caller", "lenient-api", app).await;
    let protocol = v1::Protocol::Http.into();
    pair.server.mesh.update_sidecar_config("lenient-api", |config| {
        let (proxy, address) = (config.proxy.as_mut().unwrap(), "127.0.0.1".to_owned());
        let port_protocols = vec![v1::PortProtocol { port: app.port().into(), protocol }];
        proxy.pod = Some(v1::Pod { address, port_protocols, ..<_>::default() });
        proxy.lenient_http = Some(v1::InboundHttp { protocol, ..<_>::default() });
    });
    pair.server.mesh.update_sidecar_config("lenient-caller", |config| {
        let splits = vec![v1::Split { weight: 1, protocol, ..<_>::default() }];
        let routes = vec![v1::Route { splits, is_lenient: true, ..<_>::default() }];
        config.routings = vec![v1::Routing { upstream: config.upstreams[0].id.clone(), routes }];
    });
    pair
}

/// Serves a port with several protocols. The first line of a connection selects one, unless the
/// server `speaks_first`.
async fn start_mixed_application(speaks_first: Arc<AtomicBool>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let serve = async |mut stream: tokio::net::TcpStream| {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") && stream.read_buf(&mut head).await? > 0 {}
        let head = String::from_utf8(head).unwrap();
        let response = match head.split(' ').nth(1) {
            Some("/exec") if head.to_lowercase().contains("upgrade: spdy/3.1") => {
                "HTTP/1.1 101 Go\r\nconnection: upgrade\r\nupgrade: SPDY/3.1\r\n\r\n".to_owned()
            }
            Some(path) if path.starts_with('/') => {
                format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{head}", head.len())
            }
            _ => head,
        };
        stream.write_all(response.as_bytes()).await?;
        let (mut read, mut write) = stream.split();
        if !response.starts_with("HTTP/1.1 200") {
            tokio::io::copy(&mut read, &mut write).await?;
        }
        std::io::Result::Ok(())
    };
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            if speaks_first.load(Relaxed) {
                drop(stream.write_all(b"220 ready").await);
            }
            tokio::spawn(serve(stream));
        }
    });
    address
}

#[tokio::test]
async fn declared_http_port_forwards_everything_that_worked_as_tcp() {
    let speaks_first = Arc::<AtomicBool>::default();
    let pair = start_lenient_pair(start_mixed_application(Arc::clone(&speaks_first)).await).await;
    let page = async |line: &str| request(pair.bind, line).await.unwrap_or_default();
    eventually("requests are parsed", || async {
        let counted = "lictor_sidecar_requests_total{side=\"outbound\",service=\"lenient-api\"";
        page("GET /").await.contains("/svc/lenient-caller") && pair.metric_sum(counted).await > 0.0
    })
    .await;

    assert!(page("GET /a//b/../c%2Fd").await.contains("GET /a//b/../c%2Fd HTTP/1.1"));
    let headers = String::from_iter((0..300).map(|at| format!("x-{at}: {}\r\n", "v".repeat(400))));
    let large = page(&format!("GET / HTTP/1.1\r\n{headers}end:")).await;
    assert!(large.starts_with("HTTP/1.1 200") && large.contains("x-299"), "{large:.200}");
    for other in ["PING\r\n\r\n", "CONNECT db:443 HTTP/1.1\r\n\r\n", "\x16\x03\x01\r\n\r\n"] {
        assert_eq!(pair.exchange(other.as_bytes()).await.unwrap(), other.as_bytes());
    }

    let mut tunnel = pair.connect().await;
    let offer = "GET /exec HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: SPDY/3.1\r\n\r\n";
    tunnel.write_all(offer.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(tunnel.read_u8().await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 101"), "{}", head.escape_ascii());
    round_trip(&mut tunnel, b"frames").await;

    speaks_first.store(true, Relaxed);
    let mut greeting = [0; 9];
    pair.connect().await.read_exact(&mut greeting).await.unwrap();
    assert_eq!(&greeting, b"220 ready");
}

#[tokio::test]
async fn caller_with_request_rules_cannot_leave_http_on_a_declared_port() {
    let pair = start_lenient_pair(start_mixed_application(Arc::default()).await).await;
    let http = Some(v1::HttpIntention { otherwise_allow: true, ..<_>::default() });
    let list = vec![v1::Intention { source: "*".to_owned(), http, precedence: 8, allow: false }];
    pair.server.mesh.update_sidecar_config("lenient-api", |config| {
        config.intentions = Some(v1::Intentions { list, ..<_>::default() });
    });
    let page = async |line: &str| request(pair.bind, line).await.unwrap_or_default();
    eventually("paths are normalized", || async { page("GET /a/../b").await.contains("GET /b ") })
        .await;
    let other = pair.exchange(b"PING\r\n\r\n").await.unwrap_or_default();
    assert!(!other.starts_with(b"PING"), "{}", other.escape_ascii());
    let offer =
        page("GET /exec HTTP/1.1\r\nconnection: upgrade\r\nupgrade: SPDY/3.1\r\nend:").await;
    assert!(offer.starts_with("HTTP/1.1 200"), "{offer}");
}

#[tokio::test]
async fn rules_of_a_port_replace_the_pods_own_and_outlast_open_connections() {
    let (default, second) = (start_echo_server().await, start_echo_server().await.port());
    let pair = SidecarPair::start_with_app("ports-caller", "ports-api", default).await;
    let allow = || vec![v1::Intention { source: "*".to_owned(), allow: true, ..<_>::default() }];
    let set_rules = |list, for_open_connections| {
        pair.server.mesh.update_sidecar_config("ports-api", |config| {
            let pod = v1::Pod { address: "127.0.0.1".to_owned(), ..<_>::default() };
            config.proxy.as_mut().unwrap().pod = Some(pod);
            let ports = vec![second.into()];
            let ports = vec![v1::PortIntentions { ports, list, for_open_connections }];
            config.intentions = Some(v1::Intentions { ports, ..<_>::default() });
        });
    };
    set_rules(allow(), Vec::new());
    eventually("the default port denies", || async { !pair.echoes().await }).await;
    route_to_ports(&pair, default, &[second], false);
    eventually("the second port allows", || pair.echoes()).await;

    let mut open = pair.connect().await;
    round_trip(&mut open, b"one").await;
    set_rules(Vec::new(), allow());
    eventually("new connections are denied", || async { !pair.echoes().await }).await;
    round_trip(&mut open, b"two").await;
    set_rules(Vec::new(), Vec::new());
    let cut = tokio::time::timeout(crate::support::TEST_TIMEOUT, open.read(&mut [0; 3])).await;
    assert!(cut.unwrap().is_err());
}
