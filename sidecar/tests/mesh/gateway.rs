//! A gateway as it runs in a pod: its readiness, its hosts and its shutdown.

mod fixture;
mod mesh_backends;
mod mirrors;
mod plaintext_backends;
mod retries;
mod tls_backends;
mod tls_listeners;

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use lictor_api::mesh::v1::{self, Protocol};
use lictor_sidecar::{
    Config,
    pod::{Listeners, Settings},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use self::fixture::{Gateway, Http2Client, NAME, plaintext, start_named_application};
use crate::support::{
    HOUR, Server, TEST_TIMEOUT, config, eventually, request, start, unused_address, unused_port,
    wait_until_ready,
};

#[tokio::test]
async fn pod_is_ready_once_its_listeners_are_open_and_stays_ready() {
    let mut server = Server::start(HOUR);
    let busy = std::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
    let (busy_port, port) = (busy.local_addr().unwrap().port(), unused_port());
    let listen_on = |port: u16| {
        let addresses = vec!["::".to_owned()];
        let listener = v1::GatewayListener { port: port.into(), addresses, ..<_>::default() };
        server.mesh.update_sidecar_config(NAME, |config| {
            config.proxy.as_mut().unwrap().bind_port = 20000;
            config.gateway = Some(v1::Gateway { listeners: vec![listener], ..<_>::default() });
        });
    };
    listen_on(busy_port);
    let public_listener = Some(unused_address());
    let pod = start(Config { public_listener, ..config(server.address, NAME) });
    let probe = unused_address();
    let settings = Settings { ready: Some(probe), ..Settings::default() };
    let _listeners = Listeners::open(settings, &pod.handle, &pod.stop).unwrap();
    let is_busy = || async { pod.handle.check().is_err_and(|it| it.contains("already in use")) };
    eventually("the busy port is reported", is_busy).await;

    listen_on(port);
    wait_until_ready(&pod).await;
    assert_eq!(pod.handle.public_address(), None);
    server.kill();
    let page = request(SocketAddr::from((Ipv4Addr::LOCALHOST, port)), "GET /").await.unwrap();
    assert!(page.starts_with("HTTP/1.1 404 "), "{page}");
    let page = request(probe, "GET /ready").await.unwrap();
    assert!(page.starts_with("HTTP/1.1 200 "), "{page}");
}

#[tokio::test]
async fn gateway_without_listeners_is_ready() {
    let server = Server::start(HOUR);
    server.mesh.update_sidecar_config(NAME, |config| config.gateway = Some(<_>::default()));
    wait_until_ready(&start(config(server.address, NAME))).await;
}

#[tokio::test]
async fn requests_and_preflights_reach_the_fallback_host() {
    let application = start_named_application("fallback").await;
    let gateway = Gateway::start(Protocol::Http, &[plaintext(application.address)]).await;
    gateway.server.mesh.update_sidecar_config(NAME, |config| {
        let any = &mut config.virtual_hosts[0];
        let allow_origins = vec!["https://a.test".to_owned()];
        any.routes[0].cors = Some(v1::Cors { allow_origins, ..<_>::default() });
        let (id, hosts) = ("exact".to_owned(), vec!["test".to_owned()]);
        let (port, fallback) = (any.port, any.id.clone());
        config.virtual_hosts.push(v1::VirtualHost { id, port, hosts, fallback, ..<_>::default() });
    });
    let preflight = "OPTIONS / HTTP/1.1\r\norigin: https://a.test\r\n\
                     access-control-request-method: PUT\r\nend:";
    eventually("the preflight is answered", || async {
        let page = request(gateway.http, preflight).await.unwrap();
        page.starts_with("HTTP/1.1 204 ") && page.contains("allow-origin: https://a.test")
    })
    .await;
    assert!(gateway.get().await.ends_with("fallback"));
}

#[tokio::test]
async fn shutdown_delay_serves_clients_and_tells_them_to_reconnect() {
    let application = start_named_application("served").await;
    let endpoints = [plaintext(application.address)];
    let gateway = Gateway::start_with(Server::start(HOUR), Protocol::Http, &endpoints, |config| {
        config.limits.shutdown_delay = HOUR;
    })
    .await;
    let old_http1 = TcpStream::connect(gateway.http).await.unwrap();
    let mut old_http2 = Http2Client::connect(gateway.http).await;
    assert_eq!(old_http2.post("").await.0.status(), 200);

    gateway.running.stop.cancel();
    eventually("the shutdown begins", || async { gateway.running.handle.check().is_err() }).await;
    let new_http1 = TcpStream::connect(gateway.http).await.unwrap();
    for mut stream in [old_http1, new_http1] {
        stream.write_all(b"GET / HTTP/1.1\r\nhost: test\r\n\r\n").await.unwrap();
        let mut page = String::new();
        timeout(TEST_TIMEOUT, stream.read_to_string(&mut page)).await.expect("closed").unwrap();
        assert!(page.contains("connection: close\r\n") && page.ends_with("served"), "{page}");
    }
    let new_http2 = Http2Client::connect(gateway.http).await;
    for mut client in [old_http2, new_http2] {
        assert_eq!(client.post("").await.0.status(), 200);
        timeout(TEST_TIMEOUT, client.connection).await.expect("GOAWAY").unwrap().unwrap();
    }
    assert!(!gateway.running.task.is_finished());
}

#[tokio::test]
async fn gateway_exits_after_its_delay_and_a_sidecar_ignores_it() {
    let mut gateway = Gateway::start_with(Server::start(HOUR), Protocol::Http, &[], |config| {
        config.limits.shutdown_delay = Duration::from_millis(50);
    })
    .await;
    let mut settings = config(gateway.server.address, "web");
    settings.limits.shutdown_delay = HOUR;
    let mut sidecar = start(settings);
    wait_until_ready(&sidecar).await;
    for running in [&mut gateway.running, &mut sidecar] {
        running.stop.cancel();
        timeout(TEST_TIMEOUT, &mut running.task).await.expect("ends").unwrap().unwrap();
    }
}
