//! Certificate renewal and root rotation under traffic.

use std::time::Duration;

use lictor_api::mesh::v1;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};
use tonic::Status;

use crate::support::{
    HOUR, HttpApplication, Server, SidecarPair, TEST_TIMEOUT, config, destination, eventually,
    round_trip, start, start_echo_server, tls_connect, tls_echo, wait_until_ready,
};

#[tokio::test]
async fn renewal_interrupts_no_connection() {
    let server = Server::start(Duration::from_secs(6));
    let mut signed = server.mesh.watch_signed_count();
    let pair = SidecarPair::start(server, "web", "echo", start_echo_server().await, |_| ()).await;
    let first = pair.source.handle.certificate().unwrap();

    let mut open = pair.connect().await;
    let renewals = signed.wait_for(|count| *count >= 6);
    let traffic = async {
        loop {
            assert!(pair.echoes().await, "a new connection");
            round_trip(&mut open, b"the old connection").await;
        }
    };
    tokio::select! {
        renewed = timeout(TEST_TIMEOUT, renewals) => assert!(renewed.is_ok(), "not renewed in time"),
        () = traffic => {}
    }
    assert_ne!(pair.source.handle.certificate().unwrap(), first);
}

#[tokio::test]
async fn renamed_service_renews_exactly_once() {
    let pair = SidecarPair::start_echo("web", "echo").await;
    let mut signed = pair.server.mesh.watch_signed_count();
    assert_eq!(*signed.borrow_and_update(), 2);
    pair.server.mesh.update_sidecar_config("web", |response| {
        response.proxy.as_mut().unwrap().service = "shop".to_owned();
    });
    let renewed = timeout(TEST_TIMEOUT, signed.wait_for(|count| *count == 3)).await.is_ok();
    assert!(renewed, "no new certificate");
    assert!(pair.echoes().await);
    assert_eq!(*signed.borrow(), 3);
}

#[tokio::test]
async fn renewal_shares_the_stream_connection_until_the_server_fails() {
    let server = Server::start(HOUR);
    let web = start(config(server.address, "web"));
    wait_until_ready(&web).await;
    let (mesh, first) = (&server.mesh, web.handle.certificate());
    *mesh.sign_failures.lock().unwrap() =
        vec![Status::unavailable("no leader"), Status::resource_exhausted("rate limit")];
    mesh.update_sidecar_config("web", |response| {
        response.proxy.as_mut().unwrap().service = "shop".to_owned();
    });
    eventually("it is renewed", || async { web.handle.certificate() != first }).await;
    let calls = mesh.sign_calls.lock().unwrap().clone();
    let is_shared: Vec<bool> = calls[1..].iter().map(|it| it.shares_watch_connection).collect();
    assert_eq!(is_shared, [true, true, false]);
    assert!(calls.iter().all(|it| !it.is_renewal), "a certificate for a new name is urgent");
}

#[tokio::test]
async fn root_rotation_renews_certificates_without_errors() {
    // With certificates valid for 40 seconds, the earliest regular renewal is after 24 seconds. Any
    // earlier renewal is caused by the root rotation.
    let server = Server::start(Duration::from_secs(40));
    let mut signed = server.mesh.watch_signed_count();
    let pair = SidecarPair::start(server, "web", "echo", start_echo_server().await, |_| ()).await;
    assert_eq!(*signed.borrow_and_update(), 2);
    pair.server.mesh.rotate_root_ca();
    let renewed = timeout(Duration::from_secs(18), signed.wait_for(|count| *count == 4));
    let traffic = async {
        loop {
            assert!(pair.echoes().await);
        }
    };
    tokio::select! {
        renewed = renewed => assert!(renewed.is_ok(), "not renewed in time"),
        () = traffic => {}
    }
    assert!(pair.echoes().await);
}

/// Checks that a sidecar renews its certificate after a root CA rotation, if it got the certificate
/// before its configuration stream opened. If `waits_for_roots` is true, the stream delivers the
/// old roots before the rotation.
async fn check_renewal_after_root_rotation(waits_for_roots: bool) {
    // With certificates valid for 40 seconds, the earliest regular renewal is after 24 seconds. Any
    // earlier renewal is caused by the root rotation.
    let server = Server::start(Duration::from_secs(40));
    server.mesh.holds_streams.send_replace(true);
    let web = start(config(server.address, "web"));
    eventually("it has a certificate", || async { web.handle.certificate().is_some() }).await;
    if waits_for_roots {
        server.mesh.holds_streams.send_replace(false);
        wait_until_ready(&web).await;
    }
    let mut signed = server.mesh.watch_signed_count();
    assert_eq!(*signed.borrow_and_update(), 1);
    server.mesh.rotate_root_ca();
    server.mesh.holds_streams.send_replace(false);
    let renewed = timeout(Duration::from_secs(18), signed.wait_for(|count| *count == 2));
    assert!(renewed.await.is_ok(), "not renewed in time");
    let calls = server.mesh.sign_calls.lock().unwrap().clone();
    assert_eq!([calls[0].is_renewal, calls[1].is_renewal], [false, true]);
}

#[tokio::test]
async fn renews_if_root_rotates_after_sidecar_receives_roots() {
    check_renewal_after_root_rotation(true).await;
}

#[tokio::test]
async fn renews_if_root_rotates_before_sidecar_receives_roots() {
    check_renewal_after_root_rotation(false).await;
}

#[tokio::test]
async fn renews_untrusted_certificate_immediately() {
    let pair = SidecarPair::start_echo("web", "founded-anew").await;
    let mut signed = pair.server.mesh.watch_signed_count();
    assert_eq!(*signed.borrow_and_update(), 2);
    pair.server.mesh.rotate_root_ca();
    pair.server.mesh.remove_first_root();
    // The timeout is well below 30 s, which is the maximum random delay of a renewal when the old
    // root stays trusted.
    let renewed = timeout(Duration::from_secs(5), signed.wait_for(|count| *count >= 4));
    assert!(renewed.await.is_ok(), "not renewed at once");
    eventually("the service answers", || pair.echoes()).await;
}

#[tokio::test]
async fn removing_a_root_resets_and_rejects_its_connections() {
    let server = Server::start(Duration::from_secs(10));
    let pair =
        SidecarPair::start(server, "web", "orphaned", start_echo_server().await, |_| ()).await;
    let mesh = &pair.server.mesh;
    let stolen = mesh.ca.leaf(&[mesh.ca.id("web").to_string()]);
    assert_eq!(tls_echo(pair.public, Some(stolen.clone())).await.unwrap(), 6);
    let certificates = || {
        (pair.source.handle.certificate().unwrap(), pair.destination.handle.certificate().unwrap())
    };
    let (source, destination) = certificates();
    let mut old = pair.connect().await;
    round_trip(&mut old, b"old").await;

    mesh.rotate_root_ca();
    eventually("both sides have certificates of the new root", || async {
        let (newer_source, newer_destination) = certificates();
        newer_source != source && newer_destination != destination
    })
    .await;
    let mut new = pair.connect().await;
    round_trip(&mut new, b"new").await;
    round_trip(&mut old, b"old").await;

    mesh.remove_first_root();
    let cut = timeout(TEST_TIMEOUT, old.read(&mut [0; 3])).await;
    assert!(cut.expect("cut in time").is_err(), "a reset, not an orderly end");
    eventually("a certificate of the removed root is refused", || async {
        tls_echo(pair.public, Some(stolen.clone())).await.is_err()
    })
    .await;
    round_trip(&mut new, b"new").await;
    assert!(pair.echoes().await);
    // At least one of the two sidecars counts the connection as revoked. The other sidecar may see
    // only a reset.
    eventually("a sidecar reports the revocation", || async {
        pair.closed_connection_count("inbound", "revoked").await
            + pair.closed_connection_count("outbound", "revoked").await
            >= 1.0
    })
    .await;
}

#[tokio::test]
async fn new_roots_end_another_proxys_http_connection_only_with_a_response() {
    const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: pages\r\n\r\n";
    let app = HttpApplication::start("HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await;
    let server = Server::start(HOUR);
    server.mesh.update_sidecar_config("pages", |config| {
        let http = v1::InboundHttp { protocol: v1::Protocol::Http.into(), ..<_>::default() };
        config.proxy.as_mut().unwrap().inbound_http = Some(http);
    });
    let sidecar = destination(&server, "pages", app.address).await;
    let (ca, public) = (&server.mesh.ca, sidecar.handle.public_address().unwrap());
    let certificate = ca.leaf(&[ca.id("web").to_string()]);
    let mut stream = tls_connect(public, Some(certificate), &["http/1.1"]).await.unwrap();
    for is_last in [false, true] {
        if is_last {
            server.mesh.rotate_root_ca();
            let closed = timeout(Duration::from_secs(2), stream.read(&mut [0])).await;
            assert!(closed.is_err(), "the idle connection has ended: {closed:?}");
        }
        stream.write_all(REQUEST).await.unwrap();
        let mut response = Vec::with_capacity(4096);
        timeout(TEST_TIMEOUT, stream.read_buf(&mut response)).await.unwrap().unwrap();
        let response = String::from_utf8(response).unwrap().to_lowercase();
        assert!(response.starts_with("http/1.1 204"), "{response}");
        assert_eq!(response.contains("connection: close"), is_last, "{response}");
    }
}
