//! Startup and shutdown: readiness, draining, and rejection by the servers.

use std::{net::Ipv4Addr, time::Duration};

use lictor_sidecar::{Config, config::Limits, probe};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use crate::support::{
    HOUR, Server, SidecarPair, TEST_TIMEOUT, client_config, config, destination, eventually,
    exchange, round_trip, start, start_counting_echo, start_echo_server, unused_address,
    wait_until_ready,
};

#[tokio::test]
async fn drain_finishes_open_transfers_and_closes_listener() {
    let mut pair = SidecarPair::start_echo("web", "echo").await;
    let mut open = pair.connect().await;
    round_trip(&mut open, b"one").await;

    pair.destination.stop.cancel();
    eventually("the public listener is closed", || async {
        TcpStream::connect(pair.public).await.is_err()
    })
    .await;
    open.write_all(b"two").await.unwrap();
    open.shutdown().await.unwrap();
    let mut rest = Vec::new();
    timeout(TEST_TIMEOUT, open.read_to_end(&mut rest)).await.unwrap().unwrap();
    assert_eq!(rest, b"two");
    let ended = timeout(TEST_TIMEOUT, &mut pair.destination.task).await;
    assert!(ended.expect("ends once drained").unwrap().is_ok());
}

#[tokio::test]
async fn upstreams_stay_open_during_drain() {
    let mut pair = SidecarPair::start_echo("web", "echo").await;
    let mut open = pair.connect().await;
    round_trip(&mut open, b"one").await;
    pair.source.stop.cancel();
    eventually("the drain has begun", || async {
        pair.source.handle.check() == Err("shutting down".to_owned())
    })
    .await;
    assert!(pair.echoes().await);

    drop(open);
    let ended = timeout(TEST_TIMEOUT, &mut pair.source.task).await;
    assert!(ended.expect("ends with the last connection").unwrap().is_ok());
}

#[tokio::test]
async fn accepts_inbound_during_drain_if_configured() {
    let (server, bind) = (Server::start(HOUR), unused_address());
    let limits = Limits { accepts_while_draining: true, ..Limits::default() };
    let destination = start(Config {
        public_listener: Some((Ipv4Addr::LOCALHOST, 0).into()),
        local_app: Some(start_echo_server().await),
        limits,
        ..config(server.address, "patient")
    });
    wait_until_ready(&destination).await;
    let endpoint = server.mesh.endpoint("patient", destination.handle.public_address().unwrap());
    server.mesh.set_upstream("web", "patient", bind, &[endpoint]);
    let client = start(client_config(&server, "web", "patient", bind));
    wait_until_ready(&client).await;

    let mut open = TcpStream::connect(bind).await.unwrap();
    round_trip(&mut open, b"one").await;
    destination.stop.cancel();
    eventually("the drain has begun", || async { destination.handle.check().is_err() }).await;
    assert_eq!(exchange(bind, b"two").await.unwrap(), b"two");
}

#[tokio::test]
async fn resets_upload_that_outlasts_the_drain() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let app = listener.local_addr().unwrap();
    let application = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(b"go").await.unwrap();
        stream.read_to_end(&mut Vec::new()).await
    });
    let server = Server::start(HOUR);
    let limits = Limits { drain: Duration::from_millis(200), ..Limits::default() };
    let destination = start(Config {
        public_listener: Some((Ipv4Addr::LOCALHOST, 0).into()),
        local_app: Some(app),
        limits,
        ..config(server.address, "store")
    });
    wait_until_ready(&destination).await;
    let bind = unused_address();
    let endpoint = server.mesh.endpoint("store", destination.handle.public_address().unwrap());
    server.mesh.set_upstream("web", "store", bind, &[endpoint]);
    let client = start(client_config(&server, "web", "store", bind));
    wait_until_ready(&client).await;

    let mut upload = TcpStream::connect(bind).await.unwrap();
    upload.write_all(b"half of it").await.unwrap();
    upload.read_exact(&mut [0; 2]).await.unwrap();
    destination.stop.cancel();
    let received = timeout(TEST_TIMEOUT, application).await.unwrap().unwrap();
    assert!(received.is_err(), "the application has read {received:?}");
    let cut = timeout(TEST_TIMEOUT, upload.read(&mut [0; 1])).await.expect("cut in time");
    assert!(cut.is_err(), "the client has read {cut:?}");
}

#[tokio::test]
async fn enforces_intentions_during_drain() {
    let pair = SidecarPair::start_echo("web", "draining").await;
    let mut open = pair.connect().await;
    round_trip(&mut open, b"one").await;
    pair.destination.stop.cancel();
    eventually("the drain has begun", || async { pair.destination.handle.check().is_err() }).await;
    pair.server.mesh.set_intentions("draining", true, &[("web", false)]);
    // Wait only half of the drain period, so that the end of the drain cannot be the cause of the
    // reset.
    let cut = timeout(Duration::from_secs(5), open.read(&mut [0; 1])).await;
    assert!(cut.expect("cut in time").is_err(), "a reset, not an orderly end");
}

#[tokio::test]
async fn shutdown_under_load_loses_no_connection() {
    let pair = SidecarPair::start_echo("web", "replaced").await;
    let (stop, mut clients) = (CancellationToken::new(), JoinSet::new());
    for _ in 0..8 {
        let (stop, bind) = (stop.clone(), pair.bind);
        clients.spawn(async move {
            while !stop.is_cancelled() {
                assert_eq!(exchange(bind, b"hello!").await.unwrap(), b"hello!");
            }
        });
    }
    for _ in 0..5 {
        let app = start_counting_echo().await;
        let mut other = destination(&pair.server, "replaced", app.address).await;
        let public = other.handle.public_address().unwrap();
        pair.publish_endpoints(&[pair.endpoint(), pair.server.mesh.endpoint("replaced", public)]);
        eventually("the other instance is used", || async { app.connections_and_bytes().0 > 0 })
            .await;
        other.stop.cancel();
        let ended = timeout(TEST_TIMEOUT, &mut other.task).await;
        assert!(ended.expect("ends once drained").unwrap().is_ok());
    }
    stop.cancel();
    clients.join_all().await;
}

#[tokio::test]
async fn probe_reports_readiness_or_the_reason() {
    let mut server = Server::start(HOUR);
    let address = server.address;
    let (admin, orphan_admin) = (unused_address(), unused_address());
    let sidecar = start(Config { admin: Some(admin), ..config(address, "web") });
    wait_until_ready(&sidecar).await;
    assert_eq!(probe::probe(admin).await, Ok("ready".to_owned()));
    server.kill();
    let _orphan = start(Config { admin: Some(orphan_admin), ..config(address, "web") });
    eventually("the probe says why", || async {
        let answer = probe::probe(orphan_admin).await.unwrap_err();
        answer.starts_with("not ready: waiting for a certificate: ")
    })
    .await;
    assert!(probe::probe(unused_address()).await.is_err());
}

/// A readiness probe waits for a sidecar that is still starting. If the probe failed at once, the
/// kubelet would see readiness only at its next probe, a second later.
#[tokio::test]
async fn probe_waits_for_starting_sidecar() {
    let (server, admin) = (Server::start(HOUR), unused_address());
    let _sidecar = start(Config { admin: Some(admin), ..config(server.address, "web") });
    // Let the sidecar open its ports and request its certificate.
    tokio::task::yield_now().await;
    assert_eq!(probe::probe(admin).await, Ok("ready".to_owned()));
}

#[tokio::test]
async fn waiting_probe_outlasts_a_closed_admin_port() {
    let (server, admin) = (Server::start(HOUR), unused_address());
    let mut waiting = Box::pin(probe::wait_until_ready(admin, Duration::from_secs(30)));
    let early = tokio::time::timeout(Duration::from_millis(100), &mut waiting).await;
    assert!(early.is_err(), "{early:?}");
    let _sidecar = start(Config { admin: Some(admin), ..config(server.address, "web") });
    assert_eq!(waiting.await, Ok("ready".to_owned()));
}

/// A sidecar is ready even if its upstreams have no instances. Otherwise two services that call
/// each other could never start.
#[tokio::test]
async fn readiness_does_not_depend_on_upstreams() {
    let (server, bind) = (Server::start(HOUR), unused_address());
    server.mesh.set_upstream("web", "absent", bind, &[]);
    let sidecar = start(client_config(&server, "web", "absent", bind));
    wait_until_ready(&sidecar).await;
    assert!(sidecar.handle.upstream_address("absent").is_some());
}

/// A pod that is deleted during startup must terminate immediately.
#[tokio::test]
async fn shuts_down_while_waiting_for_servers() {
    let mut sidecar = start(config(unused_address(), "web"));
    eventually("it waits", || async {
        let state = sidecar.handle.check();
        state.is_err_and(|reason| reason.starts_with("waiting for a certificate"))
    })
    .await;
    sidecar.stop.cancel();
    // Wait only half of the drain period, to show that the sidecar exits without waiting for that
    // period to end.
    let ended = timeout(Duration::from_secs(5), &mut sidecar.task).await;
    assert!(ended.expect("nothing is open").unwrap().is_ok());
}

#[tokio::test]
async fn exits_with_server_message_on_final_rejection() {
    let server = Server::start(HOUR);
    let mut sidecar = start(config(server.address, "forbidden"));
    let ended = timeout(TEST_TIMEOUT, &mut sidecar.task).await.expect("ends").unwrap();
    assert_eq!(
        lictor_api::error::chain(&ended.unwrap_err()),
        "the server refused a certificate: service \"forbidden\" is not yours"
    );
}
