//! A gateway's backends without a sidecar.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response};
use lictor_api::mesh::v1::{self, Protocol};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use super::fixture::{
    BACKEND, Gateway, Http2Client, NAME, backend, plaintext, split, start_named_application,
};
use crate::support::{
    HOUR, HttpApplication, Server, TEST_TIMEOUT, destination, eventually, exchange, listen,
    request, round_trip, start_echo_server, unused_address,
};

#[tokio::test]
async fn backend_neither_sends_nor_receives_the_headers_of_sidecars() {
    let application = HttpApplication::start(
        "HTTP/1.1 200 OK\r\nx-lictor-unreached: 1\r\nx-lictor-peer: 1\r\n\
         x-lictor-reason: denied\r\ncontent-length: 2\r\n\r\nok",
    )
    .await;
    let gateway = Gateway::start(Protocol::Http, &[plaintext(application.address)]).await;
    let forged = "GET / HTTP/1.1\r\nx-forwarded-client-cert: forged\r\nx-lictor-peer: 1\r\nend:";
    // The application closes each connection without notice.
    for count in 1..=3 {
        let page = request(gateway.http, forged).await.unwrap();
        assert!(page.ends_with("ok") && !page.contains("x-lictor-"), "{page}");
        assert_eq!(application.request_heads().len(), count);
    }
    let head = &application.request_heads()[0];
    assert!(!head.contains("x-lictor-") && !head.contains("client-cert"), "{head}");
}

#[tokio::test]
async fn cluster_mixes_transports_and_fails_over() {
    let server = Server::start(HOUR);
    let in_mesh = start_named_application("mesh").await;
    let outside = start_named_application("plaintext").await;
    let sidecar = destination(&server, "api", in_mesh.address).await;
    let endpoints = [
        server.mesh.endpoint("api", sidecar.handle.public_address().unwrap()),
        plaintext(outside.address),
        plaintext(unused_address()),
    ];
    let gateway = Gateway::start_with(server, Protocol::Http, &endpoints, |_| ()).await;
    for address in [gateway.http, gateway.tcp] {
        let mut names = BTreeSet::new();
        for _ in 0..40 {
            let page = request(address, "GET /").await.unwrap();
            names.insert(page.rsplit('\n').next().unwrap().to_owned());
        }
        assert_eq!(Vec::from_iter(names), ["mesh", "plaintext"], "{address}");
    }
}

#[tokio::test]
async fn endpoint_that_gains_an_identity_gets_no_more_plaintext() {
    let application = start_keep_alive_application().await;
    let gateway = Gateway::start(Protocol::Http, &[plaintext(application)]).await;
    assert!(gateway.get().await.starts_with("HTTP/1.1 204 "));
    gateway.publish_endpoints(&[gateway.server.mesh.endpoint("api", application)]);
    let is_refused = || async { gateway.get().await.starts_with("HTTP/1.1 503 ") };
    eventually("the pooled connection is not used", is_refused).await;
}

/// Starts an application that keeps its connections open, and closes those that start with TLS.
async fn start_keep_alive_application() -> SocketAddr {
    let listener = listen(Ipv4Addr::LOCALHOST.into());
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                while stream.read_u8().await.is_ok_and(|first| first == b'G') {
                    read_head(&mut stream).await;
                    stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
                }
            });
        }
    });
    address
}

async fn read_head(stream: &mut TcpStream) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(timeout(TEST_TIMEOUT, stream.read_u8()).await.expect("a head in time").unwrap());
    }
    String::from_utf8(head).unwrap()
}

#[tokio::test]
async fn websocket_reaches_the_backend() {
    const UPGRADE: &str = "connection: upgrade\r\nupgrade: websocket\r\n\r\n";
    let listener = listen(Ipv4Addr::LOCALHOST.into());
    let endpoint = plaintext(listener.local_addr().unwrap());
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        assert!(read_head(&mut stream).await.contains("upgrade: websocket"));
        let response = format!("HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}");
        stream.write_all(response.as_bytes()).await.unwrap();
        let (mut reader, mut writer) = stream.split();
        drop(tokio::io::copy(&mut reader, &mut writer).await);
    });
    let gateway = Gateway::start(Protocol::Http, &[endpoint]).await;
    let mut client = TcpStream::connect(gateway.http).await.unwrap();
    let request = format!("GET / HTTP/1.1\r\nhost: test\r\n{UPGRADE}");
    client.write_all(request.as_bytes()).await.unwrap();
    let head = read_head(&mut client).await;
    assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
    round_trip(&mut client, b"frame").await;
}

#[tokio::test]
async fn grpc_call_survives_a_refused_stream_on_a_new_connection() {
    let listener = listen(Ipv4Addr::LOCALHOST.into());
    let endpoint = plaintext(listener.local_addr().unwrap());
    tokio::spawn(async move {
        for refuses in [true, false] {
            tokio::spawn(serve_grpc(listener.accept().await.unwrap().0, refuses));
        }
    });
    let gateway = Gateway::start(Protocol::Grpc, &[endpoint]).await;
    let mut client = Http2Client::connect(gateway.http).await;
    // The backend accepts no third connection, so the later calls use the pool.
    for _ in 0..3 {
        let (response, trailers) = client.post("application/grpc").await;
        assert_eq!(response.body(), b"reply", "{response:?}");
        assert_eq!(trailers["grpc-status"], "0");
        assert!(!response.headers().contains_key("x-lictor-unreached"));
    }
}

async fn serve_grpc(stream: TcpStream, refuses: bool) {
    let mut connection = h2::server::handshake(stream).await.unwrap();
    while let Some(Ok((_request, mut responder))) = connection.accept().await {
        if refuses {
            responder.send_reset(h2::Reason::REFUSED_STREAM);
            continue;
        }
        let response = Response::builder()
            .header("content-type", "application/grpc")
            .header("x-lictor-unreached", "1");
        let mut body = responder.send_response(response.body(()).unwrap(), false).unwrap();
        body.send_data(Bytes::from_static(b"reply"), false).unwrap();
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", HeaderValue::from_static("0"));
        body.send_trailers(trailers).unwrap();
    }
}

#[tokio::test]
async fn tcp_listener_draws_its_splits_by_weight() {
    let gateway = Gateway::start(Protocol::Tcp, &[plaintext(start_echo_server().await)]).await;
    assert_eq!(exchange(gateway.tcp, b"half-closed").await.unwrap(), b"half-closed");

    let mut backends = Vec::new();
    for name in ["first", "second", "unused"] {
        backends.push(backend(name, &[plaintext(start_named_application(name).await.address)]));
    }
    gateway.server.mesh.update_sidecar_config(NAME, |config| {
        config.upstreams.extend(backends);
        let invalid = v1::GatewaySplit { error_status: 500, ..split(BACKEND, 1) };
        config.gateway.as_mut().unwrap().listeners[1].tcp_splits =
            vec![split("unused", 0), split("first", 1), split("second", 1), invalid];
    });
    let get = || async {
        let response = exchange(gateway.tcp, b"GET / HTTP/1.1\r\n\r\n").await;
        let page = response.map_or("reset".to_owned(), |bytes| String::from_utf8(bytes).unwrap());
        page.rsplit('\n').next().unwrap().to_owned()
    };
    eventually("the splits arrive", || async { get().await == "first" }).await;
    let mut results = BTreeSet::new();
    for _ in 0..60 {
        results.insert(get().await);
    }
    assert_eq!(Vec::from_iter(results), ["first", "reset", "second"]);
}
