//! Redirected connections to destinations outside the mesh. A sidecar takes the place of the
//! terminating gateway, and the host names end in `.localhost`, so they need no name server.

use std::{net::SocketAddr, sync::Arc};

use lictor_api::mesh::v1;
use lictor_redirect::Rules;
use rustls::{ClientConfig, ClientConnection, RootCertStore, crypto::aws_lc_rs};
use rustls_pki_types::ServerName;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use crate::support::{
    HttpApplication, Running, SidecarPair, TEST_TIMEOUT, TcpRelay, TestNamespaces, connect_as,
    destination, eventually, exchange_on_connection, listen, start_echo_server, unused_port,
};

/// The rules redirect the connections of this user, and not those of root.
const APPLICATION_UID: u32 = 1000;

/// A transparent proxy with host-name destinations on the port of a server outside the mesh.
struct Destinations {
    /// Its destination echoes, and has the name `db.localhost` and the address `by_address`.
    pair: SidecarPair,
    outside: TcpRelay,
    by_address: SocketAddr,
    _api: Running,
}

impl Destinations {
    async fn start(machines: &TestNamespaces, outside: SocketAddr) -> Self {
        let family = &machines.families[0];
        let outside =
            TcpRelay::with_listener(machines.run_remotely(|| listen(family.there)), outside);
        let by_address = SocketAddr::new(family.nowhere, 5432);
        let pair = SidecarPair::start_echo("visitor", "linked-db").await;
        let mesh = &pair.server.mesh;
        mesh.update_sidecar_config("linked-api", |config| {
            let http = v1::InboundHttp { protocol: v1::Protocol::Http.into(), ..<_>::default() };
            config.proxy.as_mut().unwrap().inbound_http = Some(http);
        });
        let api = destination(&pair.server, "linked-api", start_site("linked").await.address).await;
        let api_endpoint = mesh.endpoint("linked-api", api.handle.public_address().unwrap());
        let (port, redirected_port) = (outside.address.port(), unused_port());
        let upstreams = [
            upstream("linked-db", &by_address.ip().to_string(), 5432, vec![pair.endpoint()]),
            upstream("linked-db", "db.localhost", port, vec![pair.endpoint()]),
            upstream("linked-api", "api.localhost", port, vec![api_endpoint]),
            upstream("linked-empty", "empty.localhost", port, Vec::new()),
        ];
        mesh.update_sidecar_config("visitor", |config| {
            let protocol = v1::Protocol::Http.into();
            let splits = vec![v1::Split { weight: 1, protocol, ..<_>::default() }];
            let routes = vec![v1::Route { splits, ..<_>::default() }];
            config.routings = vec![v1::Routing { upstream: "api.localhost".to_owned(), routes }];
            config.upstreams.extend(upstreams);
            config.proxy.as_mut().unwrap().redirected_port = redirected_port.into();
        });
        Rules { port: redirected_port, excluded_users: vec![0], ..Rules::default() }
            .apply()
            .unwrap();
        eventually("the IP destination responds", || echoes(by_address, b"hello!")).await;
        Self { pair, outside, by_address, _api: api }
    }

    async fn forbid_other_destinations(&self) {
        self.pair.server.mesh.update_sidecar_config("visitor", |config| {
            config.proxy.as_mut().unwrap().mesh_destinations_only = true;
        });
        eventually("other hosts are forbidden", || async {
            let mut stream = connect_as(APPLICATION_UID, self.outside.address).unwrap();
            get(&mut stream, "other.localhost").await.starts_with("HTTP/1.1 403")
        })
        .await;
    }
}

fn upstream(service: &str, address: &str, port: u16, endpoints: Vec<v1::Endpoint>) -> v1::Upstream {
    let destination = v1::ExternalDestination { address: address.to_owned(), port: port.into() };
    let (id, service) = (address.to_owned(), service.to_owned());
    v1::Upstream { id, service, destination: Some(destination), endpoints, ..<_>::default() }
}

/// Starts an HTTP application whose responses have the line `name`.
async fn start_site(name: &'static str) -> HttpApplication {
    HttpApplication::respond(move |_, _| {
        let length = name.len() + 1;
        format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{name}\n")
    })
    .await
}

fn client_hello(host: &'static str) -> Vec<u8> {
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    let name = ServerName::try_from(host).unwrap();
    let mut hello = Vec::new();
    ClientConnection::new(Arc::new(config), name).unwrap().write_tls(&mut hello).unwrap();
    hello
}

/// rustls cannot send a port, so `_443` stands for it.
fn client_hello_with_port(host: &'static str) -> Vec<u8> {
    let mut hello = client_hello(host);
    let end = hello.windows(host.len()).position(|it| it == host.as_bytes()).unwrap() + host.len();
    hello[end - "_443".len()] = b':';
    hello
}

async fn echoes(to: SocketAddr, bytes: &[u8]) -> bool {
    let response = exchange_on_connection(async { connect_as(APPLICATION_UID, to) }, bytes).await;
    response.is_ok_and(|response| response == bytes)
}

async fn get(stream: &mut TcpStream, host: &str) -> String {
    send(stream, &format!("GET / HTTP/1.1\r\nhost: {host}\r\n\r\n")).await
}

/// Sends a request, and reads a response whose body is one line.
async fn send(stream: &mut TcpStream, request: &str) -> String {
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    while !response.ends_with(b"\n") || response.ends_with(b"\r\n") {
        let read = timeout(TEST_TIMEOUT, stream.read_buf(&mut response)).await.unwrap().unwrap();
        assert!(read > 0, "closed after {:?}", String::from_utf8_lossy(&response));
    }
    String::from_utf8(response).unwrap()
}

#[tokio::test]
#[ignore = "needs root and ip"]
async fn first_bytes_select_a_tcp_destination() {
    let machines = TestNamespaces::new();
    let setup = Destinations::start(&machines, start_echo_server().await).await;
    let to = setup.outside.address;
    assert!(echoes(to, &client_hello("db.localhost")).await);
    assert!(echoes(to, &client_hello_with_port("db.localhost_443")).await);
    assert!(echoes(to, b"GET / HTTP/1.1\r\nhost: DB.localhost\r\n\r\n").await);
    assert!(!echoes(to, &client_hello("api.localhost")).await, "an HTTP destination got TLS");
    assert!(!echoes(to, &client_hello("empty.localhost")).await);
    assert!(!echoes(to, &client_hello("db.localhost")[..50]).await);
    assert_eq!(setup.outside.connections(), 0);

    assert!(echoes(to, &client_hello("other.localhost")).await);
    assert!(echoes(to, b"*1\r\n$4\r\nPING\r\n").await);
    assert_eq!(setup.outside.connections(), 2);
    let mut silent = connect_as(APPLICATION_UID, to).unwrap();
    eventually("a silent client is passed through", || async { setup.outside.connections() == 3 })
        .await;
    assert_eq!(send(&mut silent, "late\n").await, "late\n");
    assert!(echoes(to, &client_hello_with_port("other.localhost_443")).await);
    assert_eq!(setup.outside.connections(), 4);
}

#[tokio::test]
#[ignore = "needs root and ip"]
async fn protected_address_on_the_port_of_a_destination_gets_no_plaintext() {
    let machines = TestNamespaces::new();
    let site = start_site("outside").await;
    let setup = Destinations::start(&machines, site.address).await;
    let to = setup.outside.address;
    setup.pair.server.mesh.update_sidecar_config("visitor", |config| {
        config.protected_addresses = vec![to.into()];
    });
    let request = async |host| get(&mut connect_as(APPLICATION_UID, to).unwrap(), host).await;
    let is_refused = || async { request("other.localhost").await.starts_with("HTTP/1.1 403") };
    eventually("the address is protected", is_refused).await;
    let before = setup.outside.connections();
    assert!(is_refused().await && !echoes(to, &client_hello("other.localhost")).await);
    assert!(request("api.localhost").await.ends_with("linked\n"));
    assert_eq!(setup.outside.connections(), before);
}

#[tokio::test]
#[ignore = "needs root and ip"]
async fn plaintext_request_on_the_port_of_a_destination_is_reported_to_each_server() {
    let machines = TestNamespaces::new();
    let site = start_site("outside").await;
    let mut setup = Destinations::start(&machines, site.address).await;
    let (mesh, to) = (Arc::clone(&setup.pair.server.mesh), setup.outside.address);
    *mesh.reports.address_name.lock().unwrap() = Some("billing");
    // The second round starts after the acknowledgment that announces lookups.
    mesh.reports.collect("visitor").await;
    mesh.reports.collect("visitor").await;
    let lookups = || {
        let reports = mesh.reports.received_from("visitor").into_iter();
        reports
            .flat_map(|it| it.report.lookups)
            .filter(|it| it.port == u32::from(to.port()))
            .count()
    };
    let mut stream = connect_as(APPLICATION_UID, to).unwrap();
    assert!(get(&mut stream, "other.localhost").await.ends_with("outside\n"));
    eventually("the call is counted", || async {
        mesh.reports.collect("visitor").await;
        mesh.reports.totals("visitor").contains(&"tcp to billing: calls=1".to_owned())
    })
    .await;
    assert_eq!(lookups(), 1);
    setup.pair.server.restart();
    eventually("the new server gets the lookup", || async { lookups() > 1 }).await;

    let before = lookups();
    mesh.update_sidecar_config("visitor", |config| config.protected_addresses = vec![to.into()]);
    let stream = tokio::sync::Mutex::new(stream);
    eventually("the open connection is refused", || async {
        get(&mut *stream.lock().await, "other.localhost").await.starts_with("HTTP/1.1 403")
    })
    .await;
    eventually("the server learns of the refusal", || async { lookups() > before }).await;
}

#[tokio::test]
#[ignore = "needs root and ip"]
async fn each_request_is_routed_by_its_host() {
    let machines = TestNamespaces::new();
    let site = start_site("outside").await;
    let setup = Destinations::start(&machines, site.address).await;
    let connect = || connect_as(APPLICATION_UID, setup.outside.address).unwrap();
    let mut stream = connect();
    for (host, body) in [
        ("other.localhost", "outside\n"),
        ("api.localhost:80", "linked\n"),
        ("a.test", "outside\n"),
    ] {
        let response = get(&mut stream, host).await;
        assert!(response.ends_with(body), "{host}: {response}");
    }
    let response = get(&mut stream, "db.localhost").await;
    assert!(response.starts_with("HTTP/1.1 421"), "{response}");
    assert_eq!(timeout(TEST_TIMEOUT, stream.read(&mut [0])).await.unwrap().unwrap(), 0);

    let absolute = "GET http://a.test/page HTTP/1.1\r\n";
    send(&mut connect(), &format!("{absolute}host: a.test\r\n\r\n")).await;
    let heads = site.request_heads();
    assert!(heads.len() == 3 && heads[2].starts_with(absolute), "{heads:?}");

    setup.forbid_other_destinations().await;
    assert!(get(&mut connect(), "api.localhost").await.ends_with("linked\n"));
    assert!(echoes(setup.by_address, b"hello!").await);
}
