//! HTTP/1 features that must pass through a pair of sidecars, and messages that break off.

use super::bad_input;
use crate::rig::{
    application::INTERCEPT,
    mesh::{Pair, run_checks},
    websocket::assert_websocket_works,
};

const CHUNKED: &str = "transfer-encoding: chunked";

#[test]
fn http1_passes_through_and_bad_input_does_not() {
    let pair = Pair::start();
    run_checks!(
        &pair,
        [
            bodies_stream_in_both_directions,
            trailers_arrive,
            websocket_carries_data_in_both_directions,
            expect_100_continue_is_answered,
            http_1_0_gets_an_unchunked_response,
            head_and_204_keep_the_connection_usable,
            only_hop_by_hop_headers_are_removed,
            truncated_response_does_not_look_complete,
            truncated_upload_does_not_look_complete,
            bad_input::invalid_requests_never_reach_the_application,
            bad_input::ambiguous_request_is_refused_on_a_used_connection,
            bad_input::heads_below_the_limits_are_forwarded,
        ]
    );
}

/// Each side waits for a chunk before the next one is sent, so buffering would cause a timeout.
fn bodies_stream_in_both_directions(pair: &Pair) {
    let mut client = pair.client.start_request("POST /", &[INTERCEPT, CHUNKED]);
    client.send_chunk("first");
    let (mut request, mut server) = pair.application.intercepted_request();
    assert_eq!(server.read_chunk().unwrap(), b"first");
    client.send_chunk("second");
    client.send_chunk("");
    server.read_body(&mut request).unwrap();
    assert_eq!(request.body, b"second");

    server.send_response_head(200, &[CHUNKED]);
    let mut response = client.read_head().unwrap();
    for event in ["one", "two"] {
        server.send_chunk(event);
        assert_eq!(client.read_chunk().unwrap(), event.as_bytes());
    }
    server.send_chunk("");
    client.read_body(&mut response).unwrap();
    assert!(response.body.is_empty(), "{response:?}");
}

fn trailers_arrive(pair: &Pair) {
    let body = "4\r\ndata\r\n0\r\nx-checksum: 42\r\n\r\n";
    let headers = [INTERCEPT, CHUNKED, "te: trailers", "trailer: x-checksum"];
    let mut client = pair.client.start_request("POST /", &headers);
    client.send(body);
    let (mut request, mut server) = pair.application.intercepted_request();
    server.read_body(&mut request).unwrap();
    assert_eq!(request.header_values("te"), ["trailers"]);
    server.send_response_head(200, &[CHUNKED, "trailer: x-checksum"]);
    server.send(body);
    for message in [request, client.read_message().unwrap()] {
        assert_eq!(message.trailers, [("x-checksum".to_owned(), "42".to_owned())], "{message:?}");
    }
}

fn websocket_carries_data_in_both_directions(pair: &Pair) {
    assert_websocket_works(pair.client, &pair.application);
}

fn expect_100_continue_is_answered(pair: &Pair) {
    let headers = ["expect: 100-continue", "content-length: 5"];
    let mut client = pair.client.start_request("PUT /", &headers);
    assert_eq!(client.read_head().unwrap().status(), 100);
    client.send("order");
    assert_eq!(client.read_message().unwrap().outcome(), "api-1");
    assert_eq!(pair.application.take_last_request().body, b"order");
}

fn http_1_0_gets_an_unchunked_response(pair: &Pair) {
    let mut client = pair.client.connect();
    client.send(format!("GET / HTTP/1.0\r\n{INTERCEPT}\r\n\r\n"));
    let (_, mut server) = pair.application.intercepted_request();
    server.send_response_head(200, &[CHUNKED]);
    server.send_chunk("page");
    server.send_chunk("");
    let response = client.read_message().unwrap();
    assert_eq!(response.outcome(), "page");
    assert!(response.header_values("transfer-encoding").is_empty(), "{response:?}");
}

fn head_and_204_keep_the_connection_usable(pair: &Pair) {
    let mut client = pair.client.start_request("HEAD /", &[]);
    let response = client.read_head().unwrap();
    assert_eq!((response.status(), response.header_values("content-length")), (200, vec!["5"]));

    client.send_request_head("GET /", &[INTERCEPT]);
    let (_, mut server) = pair.application.intercepted_request();
    server.send_response_head(204, &[]);
    assert_eq!(client.read_head().unwrap().status(), 204);
    assert_eq!(client.exchange("GET /", &[], b"").unwrap().outcome(), "api-1");
}

fn only_hop_by_hop_headers_are_removed(pair: &Pair) {
    let shared = [
        "connection: x-private",
        "x-private: 1",
        "keep-alive: timeout=5",
        "proxy-connection: keep-alive",
        "set-cookie: a=1",
        "set-cookie: b=2",
    ];
    let headers = [&shared[..], &[INTERCEPT, "x-forwarded-for: 192.0.2.1"]].concat();
    let mut client = pair.client.start_request("GET /", &headers);
    let (request, mut server) = pair.application.intercepted_request();
    assert_eq!(request.header_values("host"), ["shop.test"]);
    assert_eq!(request.header_values("x-forwarded-for"), ["192.0.2.1"]);
    assert_eq!(request.header_values("x-forwarded-proto"), ["http"]);
    assert_eq!(request.header_values("x-request-id").len(), 1, "{request:?}");
    server.send_response_head(204, &shared);
    for message in [request, client.read_head().unwrap()] {
        for name in ["connection", "x-private", "keep-alive", "proxy-connection"] {
            assert!(message.header_values(name).is_empty(), "{name} in {message:?}");
        }
        assert_eq!(message.header_values("set-cookie"), ["a=1", "b=2"]);
    }
}

fn truncated_response_does_not_look_complete(pair: &Pair) {
    for (version, framing, partial_body) in [
        ("HTTP/1.1", CHUNKED, "4\r\nhalf\r\n"),
        ("HTTP/1.1", "content-length: 8", "half"),
        // The end of the connection ends this client's body, so only a reset shows the failure.
        ("HTTP/1.0", CHUNKED, "4\r\nhalf\r\n"),
    ] {
        let mut client = pair.client.connect();
        client.send(format!("GET / {version}\r\nhost: shop.test\r\n{INTERCEPT}\r\n\r\n"));
        let (_, mut server) = pair.application.intercepted_request();
        server.send_response_head(200, &[framing]);
        server.send(partial_body);
        let mut response = client.read_head().unwrap();
        assert_eq!(response.status(), 200);
        drop(server);
        client.assert_body_is_truncated(&mut response);
    }
}

fn truncated_upload_does_not_look_complete(pair: &Pair) {
    for (framing, partial_body) in [(CHUNKED, "4\r\nhalf\r\n"), ("content-length: 8", "half")] {
        let mut client = pair.client.start_request("POST /", &[INTERCEPT, framing]);
        client.send(partial_body);
        let (mut request, mut server) = pair.application.intercepted_request();
        drop(client);
        server.assert_body_is_truncated(&mut request);
    }
}
