//! gRPC calls that are canceled, paused or broken, frame by frame.
//!
//! An unrelated call shares every connection, and must survive each check.

use std::{future::poll_fn, time::Duration};

use bytes::Bytes;
use h2::Reason;
use harness::eventually;
use http::Response;
use tokio::{
    net::TcpListener,
    runtime::Builder,
    sync::mpsc::unbounded_channel,
    task::yield_now,
    time::{sleep, timeout},
};

use crate::rig::{
    grpc::{Calls, MESSAGE, connect, handshake, serve, status},
    http1::TIMEOUT,
    mesh::Mesh,
};

#[test]
fn one_call_never_harms_another() {
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let mut mesh = Mesh::start("grpc");
    mesh.start_sidecar("feed", "feed", listener.local_addr().unwrap().port(), 1);
    let [upstream] = mesh.start_caller(["feed"]);
    eventually("the upstream to listen", || upstream.try_connect().ok());
    let checks = async {
        let (sender, accepted) = unbounded_channel();
        let application = tokio::spawn(serve(listener, sender));
        let client = handshake(connect(upstream.port).await).await;
        let calls = &mut Calls { url: "http://feed/a.Feed/Call", client, accepted };
        let (mut watcher, mut watched) = calls.open().await;

        paused_readers_get_all_their_small_messages(calls).await;
        canceled_calls_leave_messages_in_flight(calls).await;
        empty_frames_are_tolerated(calls).await;
        cancellation_passes_a_blocked_upload(calls).await;
        early_response_ends_a_running_upload(calls).await;
        server_cancellation_keeps_its_meaning(calls).await;
        oversized_headers_get_a_status(calls).await;
        expectation_gets_status_100(calls).await;

        watched.sender.send_data(MESSAGE, false).unwrap();
        watcher.read(MESSAGE.len()).await;
        application.abort();
        assert!(watcher.receiver.data().await.is_none());
        assert_eq!(status(&watcher.receiver.trailers().await.unwrap().unwrap()), "14");
    };
    runtime.block_on(async { timeout(6 * TIMEOUT, checks).await }).unwrap();
}

async fn paused_readers_get_all_their_small_messages(calls: &mut Calls) {
    const MESSAGES: usize = 30_000;
    let mut paused = Vec::new();
    for _ in 0..4 {
        let (client, mut server) = calls.open().await;
        (0..MESSAGES).for_each(|_| server.sender.send_data(MESSAGE, false).unwrap());
        paused.push((client, server));
    }
    // This call ends only after the windows of the others are full.
    let (mut client, mut server) = calls.open().await;
    (0..2 * MESSAGES).for_each(|_| server.sender.send_data(MESSAGE, false).unwrap());
    client.read(2 * MESSAGES * MESSAGE.len()).await;
    for (client, _) in &mut paused {
        client.read(MESSAGES * MESSAGE.len()).await;
    }
}

async fn canceled_calls_leave_messages_in_flight(calls: &mut Calls) {
    for _ in 0..200 {
        let (mut client, mut server) = calls.open().await;
        client.sender.send_reset(Reason::CANCEL);
        yield_now().await;
        // A send fails if the cancellation has already arrived.
        (0..500).for_each(|_| drop(server.sender.send_data(MESSAGE, false)));
        assert_eq!(poll_fn(|cx| server.sender.poll_reset(cx)).await.unwrap(), Reason::CANCEL);
    }
}

async fn empty_frames_are_tolerated(calls: &mut Calls) {
    let (mut client, mut server) = calls.open().await;
    for end in [&mut client, &mut server] {
        (0..200).for_each(|_| end.sender.send_data(Bytes::new(), false).unwrap());
        end.sender.send_data(MESSAGE, false).unwrap();
    }
    client.read(MESSAGE.len()).await;
    server.read(MESSAGE.len()).await;
}

async fn cancellation_passes_a_blocked_upload(calls: &mut Calls) {
    let (mut client, mut server) = calls.open().await;
    // The upload is blocked once its window has stayed closed for a while.
    loop {
        client.sender.reserve_capacity(16 << 10);
        let window =
            timeout(Duration::from_millis(500), poll_fn(|cx| client.sender.poll_capacity(cx)));
        let Ok(window) = window.await else { break };
        client.sender.send_data(vec![0; window.unwrap().unwrap()].into(), false).unwrap();
    }
    client.sender.send_reset(Reason::CANCEL);
    assert_eq!(poll_fn(|cx| server.sender.poll_reset(cx)).await.unwrap(), Reason::CANCEL);
}

async fn early_response_ends_a_running_upload(calls: &mut Calls) {
    let (response, mut sender) = calls.start_request(&[]);
    sender.send_data(vec![0; 4 << 20].into(), false).unwrap();
    let (request, mut responder) = calls.accepted.recv().await.unwrap();
    let head = Response::builder().header("grpc-status", 8).body(()).unwrap();
    responder.send_response(head, true).unwrap();
    drop((request, responder));
    assert_eq!(status(response.await.unwrap().headers()), "8");
    assert_eq!(poll_fn(|cx| sender.poll_reset(cx)).await.unwrap(), Reason::NO_ERROR);
}

async fn server_cancellation_keeps_its_meaning(calls: &mut Calls) {
    for (deadline, expected) in [("50m", "4"), ("1H", "1")] {
        let (response, _sender) = calls.start_request(&[("grpc-timeout", deadline)]);
        let (_request, mut responder) = calls.accepted.recv().await.unwrap();
        sleep(Duration::from_millis(50)).await;
        responder.send_reset(Reason::CANCEL);
        assert_eq!(status(response.await.unwrap().headers()), expected, "{deadline}");
    }
    for (sent, received) in
        [(Reason::CANCEL, Reason::CANCEL), (Reason::REFUSED_STREAM, Reason::INTERNAL_ERROR)]
    {
        let (mut client, mut server) = calls.open().await;
        server.sender.send_reset(sent);
        assert_eq!(client.receiver.data().await.unwrap().unwrap_err().reason(), Some(received));
    }
}

async fn oversized_headers_get_a_status(calls: &mut Calls) {
    let (response, _sender) = calls.start_request(&[("x-large", &"a".repeat(70 << 10))]);
    assert_eq!(status(response.await.unwrap().headers()), "8");
}

async fn expectation_gets_status_100(calls: &mut Calls) {
    let (mut response, _sender) = calls.start_request(&[("expect", "100-continue")]);
    let interim = poll_fn(|cx| response.poll_informational(cx)).await;
    assert_eq!(interim.unwrap().unwrap().status(), 100);
    calls.accepted.recv().await.unwrap();
}
