//! Malformed, ambiguous and oversized requests. A test in `protocols` runs these checks.

use crate::rig::{http1::request_head, mesh::Pair};

fn request_with_both_framings() -> String {
    request_head("POST /", &["content-length: 5", "transfer-encoding: chunked"]) + "0\r\n\r\n"
}

fn request_with_header_size(kibibytes: usize) -> String {
    request_head("GET /", &[&format!("x-large: {}", "a".repeat(kibibytes << 10))])
}

/// `count` includes the `host` header.
fn request_with_header_count(count: usize) -> String {
    let headers: Vec<String> = (1..count).map(|number| format!("x-{number}: 1")).collect();
    request_head("GET /", &headers.iter().map(String::as_str).collect::<Vec<_>>())
}

pub(super) fn invalid_requests_never_reach_the_application(pair: &Pair) {
    let with_headers = |headers: &[&str]| request_head("POST /", headers);
    let (malformed, too_large) = ("400 bad_request", "431 bad_request");
    pair.application.take_requests();
    for (case, request, expected) in [
        ("length, then chunked", request_with_both_framings(), malformed),
        (
            "chunked, then length",
            with_headers(&["transfer-encoding: chunked", "content-length: 5"]) + "0\r\n\r\n",
            malformed,
        ),
        ("two lengths", with_headers(&["content-length: 0", "content-length: 1"]), malformed),
        ("no host", "GET / HTTP/1.1\r\n\r\n".to_owned(), malformed),
        ("two hosts", with_headers(&["host: other.test"]), malformed),
        ("space in a header name", with_headers(&["x bad: 1"]), malformed),
        ("61 KiB of headers", request_with_header_size(61), too_large),
        ("101 headers", request_with_header_count(101), too_large),
    ] {
        let mut client = pair.client.connect();
        client.send(request);
        let response = client.read_head().unwrap_or_else(|error| panic!("{case}: {error}"));
        assert_eq!(response.outcome(), expected, "{case}");
    }
    assert_eq!(pair.client.outcome("GET /valid", &[]), "api-1");
    let requests = pair.application.take_requests();
    assert!(requests.iter().map(|request| request.target()).eq(["/valid"]), "{requests:?}");
}

pub(super) fn ambiguous_request_is_refused_on_a_used_connection(pair: &Pair) {
    pair.application.take_requests();
    let mut client = pair.client.connect();
    let pipelined = [
        request_head("GET /before", &[]),
        request_with_both_framings(),
        request_head("GET /", &[]),
    ];
    client.send(pipelined.concat());
    assert_eq!(client.read_message().unwrap().outcome(), "api-1");
    assert_eq!(client.read_message().unwrap().outcome(), "400 bad_request");
    client.read_head().expect_err("the sidecar closes the connection");
    let requests = pair.application.take_requests();
    assert!(requests.iter().map(|request| request.target()).eq(["/before"]), "{requests:?}");
}

pub(super) fn heads_below_the_limits_are_forwarded(pair: &Pair) {
    for request in [request_with_header_size(59), request_with_header_count(90)] {
        let mut client = pair.client.connect();
        client.send(request);
        assert_eq!(client.read_message().unwrap().outcome(), "api-1");
    }
}
