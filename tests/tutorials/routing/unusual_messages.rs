//! HTTP/1.1 messages that real clients and servers send, and that libraries reject or change.

use std::time::Duration;

use harness::wait::pause;
use serde_json::json;

use crate::rig::{
    application::INTERCEPT,
    mesh::{Mesh, Pair, run_checks},
};

#[test]
fn unusual_http1_messages_pass() {
    let mesh = Mesh::start("http");
    let route = json!({ "Match": { "HTTP": { "PathPrefix": "/old/" } }, "Destination": { "PrefixRewrite": "/" } });
    mesh.write_entry("service-router", "api", json!({ "Routes": [route] }));
    let pair = Pair::start_in(mesh);
    run_checks!(
        &pair,
        [
            query_arrives_unchanged,
            rewritten_request_names_its_original_target,
            early_response_survives_a_failed_upload,
            early_response_keeps_the_connection_or_announces_its_end,
            empty_body_gets_status_100,
            unannounced_trailers_arrive,
            unknown_transfer_coding_gets_502,
            connection_survives_the_release_of_its_buffers,
        ]
    );
}

fn query_arrives_unchanged(pair: &Pair) {
    let mut client = pair.client.connect();
    for (sent, received) in [
        (r#"/find?filter={"a":"<|>"}&b=%22"#, r#"/find?filter={"a":"<|>"}&b=%22"#),
        ("/a?b|é", "/a?b|é"),
        ("/<a>?b<c", "/%3Ca%3E?b<c"),
        ("/old/a?b<c", "/a?b<c"),
    ] {
        assert_eq!(client.exchange(&format!("PUT {sent}"), &[], b"<|").unwrap().outcome(), "api-1");
        let request = pair.application.take_last_request();
        assert_eq!((request.target(), &request.body[..]), (received, &b"<|"[..]));
    }
}

fn rewritten_request_names_its_original_target(pair: &Pair) {
    pair.client.send("GET /old/a?b", &["x-envoy-original-path: /forged"]);
    let request = pair.application.take_last_request();
    assert_eq!(request.header_values("x-envoy-original-path"), ["/old/a?b"]);
}

fn early_response_survives_a_failed_upload(pair: &Pair) {
    for _ in 0..20 {
        let mut client =
            pair.client.start_request("PUT /", &[INTERCEPT, "content-length: 9000000"]);
        std::thread::scope(|scope| {
            // The upload fails once the sidecar has stopped discarding it.
            scope.spawn(|| client.try_send(vec![0; 2 << 20]).ok());
            let (_, mut server) = pair.application.intercepted_request();
            server.send_response_head(413, &["content-length: 0"]);
        });
        assert_eq!(client.read_head().unwrap().outcome(), "413");
    }
}

fn early_response_keeps_the_connection_or_announces_its_end(pair: &Pair) {
    let mut client = pair.client.connect();
    for (framing, announced) in
        [("content-length: 100000", &[][..]), ("transfer-encoding: chunked", &["close"])]
    {
        client.send_request_head("PUT /", &[INTERCEPT, framing]);
        let (_, mut server) = pair.application.intercepted_request();
        server.send_response_head(413, &["content-length: 0"]);
        assert_eq!(client.read_head().unwrap().header_values("connection"), announced, "{framing}");
        if announced.is_empty() {
            client.send([b'x'; 100_000]);
            assert_eq!(client.exchange("GET /", &[], b"").unwrap().outcome(), "api-1");
        }
    }
}

fn empty_body_gets_status_100(pair: &Pair) {
    let mut client =
        pair.client.start_request("PUT /", &["expect: 100-continue", "content-length: 0"]);
    assert_eq!(client.read_head().unwrap().status(), 100);
    assert_eq!(client.read_message().unwrap().outcome(), "api-1");
}

fn unannounced_trailers_arrive(pair: &Pair) {
    let mut client = pair.client.connect();
    for body in ["4\r\npart\r\n", ""] {
        client.send_request_head("GET /", &[INTERCEPT]);
        let (_, mut server) = pair.application.intercepted_request();
        server.send_response_head(200, &["transfer-encoding: chunked"]);
        server.send(format!("{body}0\r\nx-error: incomplete\r\n\r\n"));
        let trailers = client.read_message().unwrap().trailers;
        assert_eq!(trailers, [("x-error".to_owned(), "incomplete".to_owned())]);
    }
}

fn unknown_transfer_coding_gets_502(pair: &Pair) {
    let mut client = pair.client.start_request("GET /", &[INTERCEPT]);
    let (_, mut server) = pair.application.intercepted_request();
    server.send_response_head(200, &["transfer-encoding: gzip, chunked"]);
    assert_eq!(client.read_message().unwrap().outcome(), "502 upstream_reset");
}

fn connection_survives_the_release_of_its_buffers(pair: &Pair) {
    let mut client = pair.client.connect();
    // Each pause is longer than the time after which an idle connection frees its buffers.
    for part in [
        "GET /1 HTTP/1.1\r\nhost: a\r\n\r\n",
        "PUT /2?< HTTP/1.1\r\nho",
        "st: a\r\ncontent-length: 2\r\n\r\na",
        "b",
    ] {
        client.send(part);
        pause(Duration::from_millis(400));
    }
    client.send(
        "PUT /3 HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\ntransfer-encoding: chunked\r\n\r\n",
    );
    let outcomes = [(); 3].map(|()| client.read_message().unwrap().outcome());
    assert_eq!(outcomes, ["api-1", "api-1", "400 bad_request"]);
    let request = pair.application.take_last_request();
    assert_eq!((request.target(), &request.body[..]), ("/2?<", &b"ab"[..]));
}
