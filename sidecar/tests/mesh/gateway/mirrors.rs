//! The copies of requests that a gateway sends to mirrors.

use std::net::{Ipv4Addr, SocketAddr};

use lictor_api::mesh::v1::{self, Protocol};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    time::timeout,
};

use super::fixture::{Gateway, NAME, backend, plaintext, start_named_application};
use crate::support::{
    HttpApplication, TEST_TIMEOUT, UnresponsiveListener, eventually, listen, request,
    unused_address,
};

/// Starts a gateway with one mirror for each address and percentage.
async fn start_gateway(application: SocketAddr, mirrors: &[(SocketAddr, u32)]) -> Gateway {
    let gateway = Gateway::start(Protocol::Http, &[plaintext(unused_address())]).await;
    // The response to a preflight shows an update. The policy precedes the application, because a
    // preflight that is still forwarded could wait there.
    let preflight = "OPTIONS / HTTP/1.1\r\norigin: https://a.test\r\naccess-control-request-method: GET\r\nend:";
    let wait_for_preflight = async |text: &str| {
        let applies = || async { request(gateway.http, preflight).await.unwrap().contains(text) };
        eventually("the update applies", applies).await;
    };
    let cors = v1::Cors { allow_origins: vec!["*".to_owned()], ..<_>::default() };
    gateway.server.mesh.update_sidecar_config(NAME, |config| {
        config.virtual_hosts[0].routes[0].cors = Some(cors.clone());
    });
    wait_for_preflight("HTTP/1.1 204 ").await;
    gateway.server.mesh.update_sidecar_config(NAME, |config| {
        config.upstreams[0].endpoints = vec![plaintext(application)];
        let route = &mut config.virtual_hosts[0].routes[0];
        for &(address, numerator) in mirrors {
            let id = format!("mirror-{}", address.port());
            config.upstreams.push(backend(&id, &[plaintext(address)]));
            config
                .routings
                .push(v1::Routing { upstream: id.clone(), ..config.routings[0].clone() });
            let mirror =
                v1::RequestMirror { backend: id.clone(), service: id, numerator, denominator: 100 };
            route.splits[0].mirrors.push(mirror);
        }
        route.cors = Some(v1::Cors { allow_headers: vec!["x-updated".to_owned()], ..cors });
    });
    wait_for_preflight("x-updated").await;
    gateway
}

/// Returns the first connection, once `body` has arrived on it.
async fn receive_post(application: &TcpListener, body: &[u8]) -> TcpStream {
    let receive = async {
        let (mut stream, mut received) = (application.accept().await.unwrap().0, Vec::new());
        while !received.ends_with(body) {
            assert!(stream.read_buf(&mut received).await.unwrap() > 0);
        }
        stream
    };
    timeout(TEST_TIMEOUT, receive).await.expect("a request in time")
}

#[tokio::test]
async fn failing_mirrors_affect_neither_the_client_nor_other_mirrors() {
    let application = start_named_application("original").await;
    let failing = HttpApplication::start("HTTP/1.1 500 Error\r\nconnection: close\r\n\r\n").await;
    let (unused, unreachable) =
        (start_named_application("").await, UnresponsiveListener::start().await);
    let stalled = listen(Ipv4Addr::LOCALHOST.into());
    let others =
        [unreachable.address, stalled.local_addr().unwrap(), unused_address(), failing.address];
    let gateway = start_gateway(
        application.address,
        &[&others.map(|it| (it, 100))[..], &[(unused.address, 0)]].concat(),
    )
    .await;
    for count in 1..=20 {
        assert!(gateway.get().await.ends_with("original"));
        eventually("the copy arrives once", || async { failing.request_heads().len() == count })
            .await;
    }
    assert_eq!(unused.request_heads(), [""; 0]);
}

#[tokio::test]
async fn copy_has_the_body() {
    let [application, mirror] = [(); 2].map(|()| listen(Ipv4Addr::LOCALHOST.into()));
    let gateway =
        start_gateway(application.local_addr().unwrap(), &[(mirror.local_addr().unwrap(), 100)])
            .await;
    let mut client = TcpStream::connect(gateway.http).await.unwrap();
    let post = b"POST / HTTP/1.1\r\nhost: test\r\ncontent-length: 7\r\n\r\norder=7";
    client.write_all(post).await.unwrap();
    let _original = receive_post(&application, b"order=7").await;
    receive_post(&mirror, b"order=7").await;
}
