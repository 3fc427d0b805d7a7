//! HTTPRoutes on the port of a Kubernetes Service, in a transparent sidecar.

use std::net::SocketAddr;

use http::{Request, Response};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use lictor_api::mesh::v1::{self, service_port::Role, text_match::Comparison};
use lictor_redirect::Rules;
use prost::Message as _;
use tokio::time::timeout;

use crate::support::{
    HttpApplication, SidecarPair, TEST_TIMEOUT, TestNamespaces, connect_as, eventually, listen,
    round_trip, unused_port,
};

const APPLICATION_UID: u32 = 1000;
const FRONTEND: &str = "shop/api:80";

/// A transparent caller. The backend `stable` has a sidecar, `canary` has none, and `secret` is
/// denied. The Service's address belongs to the remote machine.
struct Mesh {
    pair: SidecarPair,
    service: SocketAddr,
}

/// Starts an application that responds with its name and the request's line in headers.
async fn start_application(name: &'static str) -> SocketAddr {
    let respond = move |head: &str, _| {
        let line = head.lines().next().unwrap_or_default();
        format!(
            "HTTP/1.1 200 OK\r\nconnection: close\r\nname: {name}\r\nline: {line}\r\ncontent-length: 0\r\n\r\n"
        )
    };
    HttpApplication::respond(respond).await.address
}

fn backend(id: &str, role: Role, endpoints: Vec<v1::Endpoint>) -> v1::Upstream {
    let service_port = Some(v1::ServicePort { port: 80, role: role.into(), ..<_>::default() });
    v1::Upstream { id: id.into(), service: id.into(), service_port, endpoints, ..<_>::default() }
}

fn rule(prefix: &str, backend: &str) -> v1::GatewayRoute {
    let path = Some(v1::TextMatch {
        comparison: Some(Comparison::Prefix(prefix.into())),
        ignore_case: false,
    });
    let service = format!("{backend}.shop.svc");
    v1::GatewayRoute {
        name: format!("api.shop{prefix}"),
        r#match: Some(v1::HttpMatch { path, ..<_>::default() }),
        matches_whole_segments: true,
        splits: vec![v1::GatewaySplit {
            backend: backend.into(),
            service,
            weight: 1,
            ..<_>::default()
        }],
        ..<_>::default()
    }
}

impl Mesh {
    async fn start(
        machines: &TestNamespaces,
        canary: SocketAddr,
        routes: Vec<v1::GatewayRoute>,
    ) -> Self {
        let pair =
            SidecarPair::start_with_app("caller", "stable", start_application("stable").await)
                .await;
        let (service, port) = (SocketAddr::new(machines.families[0].there, 80), unused_port());
        let (address, port_of_canary) = (canary.ip().to_string(), canary.port().into());
        let plaintext = v1::Endpoint {
            address,
            port: port_of_canary,
            weight: 1,
            is_plaintext: true,
            ..<_>::default()
        };
        let service_port = Some(v1::ServicePort {
            addresses: vec![service.ip().to_string()],
            port: 80,
            is_cluster_ip: true,
            role: Role::RoutesOnly.into(),
            ..<_>::default()
        });
        pair.server.mesh.update_sidecar_config("caller", |config| {
            config.proxy.as_mut().unwrap().redirected_port = port.into();
            config.upstreams.extend([
                v1::Upstream {
                    id: FRONTEND.into(),
                    service: "routed-api".into(),
                    service_port,
                    ..<_>::default()
                },
                backend("stable", Role::Backend, vec![pair.endpoint()]),
                backend("canary", Role::Backend, vec![plaintext]),
                backend("secret", Role::DeniedBackend, Vec::new()),
            ]);
            let split =
                v1::Split { weight: 1, protocol: v1::Protocol::Http.into(), ..<_>::default() };
            let routes = vec![v1::Route { splits: vec![split], ..<_>::default() }];
            let routing = |id: &str| v1::Routing { upstream: id.into(), routes: routes.clone() };
            config.routings = ["stable", "canary"].map(routing).into();
        });
        let mesh = Self { pair, service };
        mesh.set_routes(routes);
        Rules { port, excluded_users: vec![0], ..Rules::default() }.apply().unwrap();
        eventually("the sidecar has the routes", || async {
            let Ok(stream) = connect_as(APPLICATION_UID, service) else { return false };
            let (mut client, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
            tokio::spawn(connection);
            client.send_request(Request::new(String::new())).await.is_ok()
        })
        .await;
        mesh
    }

    fn set_routes(&self, routes: Vec<v1::GatewayRoute>) {
        self.pair.server.mesh.update_sidecar_config("caller", |config| {
            let encoded_routes = v1::VirtualHost { routes, ..<_>::default() }.encode_to_vec();
            config.virtual_hosts =
                vec![v1::VirtualHost { id: FRONTEND.into(), encoded_routes, ..<_>::default() }];
        });
    }

    /// The task ends when the connection closes.
    async fn connect(&self) -> (SendRequest<String>, tokio::task::JoinHandle<hyper::Result<()>>) {
        let stream = connect_as(APPLICATION_UID, self.service).unwrap();
        let (client, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
        (client, tokio::spawn(connection))
    }
}

/// Returns the status, followed by the values of `headers`.
async fn get(client: &mut SendRequest<String>, path: &str, headers: &[&str]) -> String {
    let request = Request::get(path).header("host", "other").body(String::new()).unwrap();
    client.ready().await.unwrap();
    let response = timeout(TEST_TIMEOUT, client.send_request(request)).await.unwrap().unwrap();
    let values = headers.iter().filter_map(|name| response.headers().get(*name)?.to_str().ok());
    Vec::from_iter([response.status().as_str()].into_iter().chain(values)).join(" ")
}

#[tokio::test]
#[ignore = "needs root and ip"]
async fn rules_choose_the_backend_and_other_ports_pass_through() {
    let machines = TestNamespaces::new();
    let mut rewriting = rule("/old", "stable");
    rewriting.splits[0].path =
        Some(v1::PathChange { replacement: "/new".into(), replaces_whole_path: false });
    let redirect = Some(v1::Redirect { scheme: "https".into(), status: 301, ..<_>::default() });
    let moved = v1::GatewayRoute { redirect, ..rule("/moved", "stable") };
    let routes = vec![rewriting, moved, rule("/canary", "canary"), rule("/secret", "secret")];
    let mesh = Mesh::start(&machines, start_application("canary").await, routes).await;
    for (path, expected) in [
        ("/old/a?b", "200 stable GET /new/a?b HTTP/1.1"),
        ("/canary", "200 canary GET /canary HTTP/1.1"),
        ("/moved/a", "301 https://other/moved/a"),
        ("/secret", "403 denied"),
        ("/older", "404 no_route"),
    ] {
        let headers = ["name", "line", "location", "x-lictor-reason"];
        assert_eq!(get(&mut mesh.connect().await.0, path, &headers).await, expected);
    }
    let labels =
        r#"side="outbound",service="routed-api",route="api.shop/canary",target="canary.shop.svc""#;
    let metric = format!("lictor_sidecar_requests_total{{{labels}");
    eventually("the request is counted", || async { mesh.pair.metric_sum(&metric).await > 0.0 })
        .await;

    let other_port = machines.run_remotely(|| listen(mesh.service.ip()));
    let mut stream = connect_as(APPLICATION_UID, other_port.local_addr().unwrap()).unwrap();
    tokio::spawn(async move {
        let (mut accepted, _) = other_port.accept().await.unwrap();
        let (mut read, mut write) = accepted.split();
        tokio::io::copy(&mut read, &mut write).await
    });
    round_trip(&mut stream, b"not HTTP").await;
}

#[tokio::test]
#[ignore = "needs root and ip"]
async fn open_connection_follows_a_change_and_ends_with_the_last_route() {
    let machines = TestNamespaces::new();
    let canary = start_application("canary").await;
    let mesh = Mesh::start(&machines, canary, vec![rule("/", "stable")]).await;
    let (mut client, connection) = mesh.connect().await;
    assert_eq!(get(&mut client, "/", &["name"]).await, "200 stable");
    mesh.set_routes(vec![rule("/", "canary")]);
    let follows = async {
        while let response = get(&mut client, "/", &["name"]).await
            && response != "200 canary"
        {
            assert_eq!(response, "200 stable");
        }
    };
    timeout(TEST_TIMEOUT, follows).await.unwrap();

    mesh.pair.server.mesh.update_sidecar_config("caller", |config| {
        config.upstreams.truncate(1);
        (config.routings, config.virtual_hosts) = (Vec::new(), Vec::new());
    });
    timeout(TEST_TIMEOUT, connection).await.expect("the idle connection ends").unwrap().unwrap();
}

#[tokio::test]
#[ignore = "needs root and ip"]
async fn http2_request_reaches_an_undeclared_backend_as_http2() {
    let machines = TestNamespaces::new();
    let listener = listen([127, 0, 0, 1].into());
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let mut connection =
            h2::server::handshake(listener.accept().await.unwrap().0).await.unwrap();
        while let Some(Ok((_, mut responder))) = connection.accept().await {
            responder.send_response(Response::new(()), true).unwrap();
        }
    });
    let mesh = Mesh::start(&machines, address, vec![rule("/grpc", "canary")]).await;
    let stream = connect_as(APPLICATION_UID, mesh.service).unwrap();
    let (mut client, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let (response, _) =
        client.send_request(Request::get("http://api/grpc").body(()).unwrap(), true).unwrap();
    assert_eq!(timeout(TEST_TIMEOUT, response).await.unwrap().unwrap().status(), 200);
}
