//! The timeout of each attempt, and the pause between attempts.

use std::time::{Duration, Instant};

use lictor_api::mesh::v1::{self, Protocol};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    time::timeout,
};

use super::fixture::{Gateway, NAME, plaintext};
use crate::support::{TEST_TIMEOUT, eventually, request};

const BACKOFF: Duration = Duration::from_millis(300);

/// Returns the connection of the next request, without a response.
async fn receive_request(backend: &TcpListener) -> TcpStream {
    let (mut stream, _) = timeout(TEST_TIMEOUT, backend.accept()).await.unwrap().unwrap();
    assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
    stream
}

#[tokio::test]
async fn attempt_that_times_out_is_retried_only_if_its_method_is_safe() {
    let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let gateway = Gateway::start(Protocol::Http, &[plaintext(backend.local_addr().unwrap())]).await;
    gateway.server.mesh.update_sidecar_config(NAME, |config| {
        let backoff_ms = BACKOFF.as_millis().try_into().unwrap();
        let retry = v1::RetryPolicy {
            max_retries: 1,
            backoff_ms,
            attempt_timeout_ms: 1_000,
            ..<_>::default()
        };
        config.virtual_hosts[0].routes[0].splits[0].retry = Some(retry);
    });
    eventually("an attempt has a timeout", || async {
        let posting = timeout(Duration::from_secs(3), request(gateway.http, "POST /"));
        let (page, _unanswered) = tokio::join!(posting, receive_request(&backend));
        page.is_ok_and(|page| page.unwrap().starts_with("HTTP/1.1 504 "))
    })
    .await;
    assert!(timeout(Duration::ZERO, backend.accept()).await.is_err(), "the POST was repeated");

    let began = Instant::now();
    let (page, _connections) = tokio::join!(request(gateway.http, "GET /"), async {
        let (first, mut second) =
            (receive_request(&backend).await, receive_request(&backend).await);
        assert!(began.elapsed() >= Duration::from_secs(1) + BACKOFF);
        second.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf").await.unwrap();
        (first, second)
    });
    // The timeout also covers the body, and a reset can discard the part that was sent.
    assert!(page.as_ref().map_or(true, |page| page.ends_with("half")), "{page:?}");
}
