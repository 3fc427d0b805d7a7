//! Request and idle timeouts.

use std::{
    io::ErrorKind,
    time::{Duration, Instant},
};

use harness::wait::pause;
use serde_json::json;

use crate::rig::{
    application::INTERCEPT,
    mesh::{Mesh, Pair, run_checks},
};

/// The value of every timeout. It leaves a request time to reach the application on a busy host.
const LIMIT: Duration = Duration::from_secs(1);

#[test]
fn configured_timeouts_end_requests() {
    let mut mesh = Mesh::start("http");
    let routes = [
        ("/request", json!({ "RequestTimeout": "1s" })),
        ("/idle", json!({ "IdleTimeout": "1s" })),
        ("/inbound", json!({ "Service": "slow" })),
    ]
    .map(|(path, to)| json!({ "Match": { "HTTP": { "PathExact": path } }, "Destination": to }));
    mesh.write_entry("service-router", "api", json!({ "Routes": routes }));
    let defaults = json!({ "Protocol": "http", "LocalRequestTimeoutMs": 1000 });
    mesh.write_entry("service-defaults", "slow", defaults);
    let _slow = mesh.start_instance("slow", "slow");
    let pair = Pair::start_in(mesh);
    pair.client.wait_for_outcome("GET /inbound", "slow");
    run_checks!(
        &pair,
        [
            silent_application_gets_504,
            only_the_idle_timeout_spares_active_streams,
            request_timeout_starts_after_the_upload,
            request_timeout_fires_while_the_client_does_not_read,
            idle_timeout_ends_a_silent_websocket,
        ]
    );
}

fn silent_application_gets_504(pair: &Pair) {
    let start = Instant::now();
    let mut clients = ["GET /request", "GET /idle", "GET /inbound", "GET /"]
        .map(|request| (request, pair.client.start_request(request, &[INTERCEPT])));
    // The request for `/inbound` goes to another application.
    let mut servers = [(); 3].map(|()| pair.application.intercepted_request());
    let [limited @ .., (_, unlimited)] = &mut clients;
    for (request, client) in limited {
        assert_eq!(client.read_message().unwrap().outcome(), "504 request_timeout", "{request}");
        assert!(start.elapsed() >= LIMIT, "{request} ended after {:?}", start.elapsed());
    }
    let (_, server) = servers.iter_mut().find(|(request, _)| request.target() == "/").unwrap();
    server.send_response_head(204, &[]);
    assert_eq!(unlimited.read_head().unwrap().status(), 204);
}

fn only_the_idle_timeout_spares_active_streams(pair: &Pair) {
    let start_stream = |request: &str| {
        let mut client = pair.client.start_request(request, &[INTERCEPT]);
        let (_, mut server) = pair.application.intercepted_request();
        server.send_response_head(200, &["transfer-encoding: chunked"]);
        (client.read_head().unwrap(), client, server)
    };
    let (mut limited_response, mut limited_client, mut limited_server) =
        start_stream("GET /request");
    let (mut idle_response, mut idle_client, mut idle_server) = start_stream("GET /idle");
    let start = Instant::now();
    while start.elapsed() < LIMIT * 3 / 2 {
        // This write fails once the request timeout has closed the connection.
        limited_server.try_send("4\r\ntick\r\n").ok();
        idle_server.send_chunk("tick");
        assert_eq!(idle_client.read_chunk().unwrap(), b"tick");
        pause(LIMIT / 10);
    }
    limited_server.try_send("0\r\n\r\n").ok();
    limited_client.assert_body_is_truncated(&mut limited_response);
    idle_client.assert_body_is_truncated(&mut idle_response);
}

fn request_timeout_starts_after_the_upload(pair: &Pair) {
    let mut client = pair.client.start_request("PUT /request", &[INTERCEPT, "content-length: 2"]);
    client.send("a");
    let (mut request, mut server) = pair.application.intercepted_request();
    pause(LIMIT * 3 / 2);
    let ended = Instant::now();
    client.send("b");
    server.read_body(&mut request).unwrap();
    assert_eq!(client.read_message().unwrap().outcome(), "504 request_timeout");
    assert!(ended.elapsed() >= LIMIT, "the request ended after {:?}", ended.elapsed());
}

fn request_timeout_fires_while_the_client_does_not_read(pair: &Pair) {
    let _client = pair.client.start_request("GET /request", &[INTERCEPT]);
    let (_, mut server) = pair.application.intercepted_request();
    server.send_response_head(200, &["content-length: 9000000000"]);
    let error = std::iter::repeat_with(|| server.try_send([0; 16 << 10])).find_map(Result::err);
    let kind = error.map(|error| error.kind());
    assert!(matches!(kind, Some(ErrorKind::ConnectionReset | ErrorKind::BrokenPipe)), "{kind:?}");
}

fn idle_timeout_ends_a_silent_websocket(pair: &Pair) {
    let headers = [INTERCEPT, "connection: upgrade", "upgrade: websocket"];
    let mut client = pair.client.start_request("GET /idle", &headers);
    let (_, mut server) = pair.application.intercepted_request();
    server.send("HTTP/1.1 101 Switching\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n");
    assert_eq!(client.read_head().unwrap().status(), 101);
    assert_eq!(client.read_line().unwrap_err().kind(), ErrorKind::ConnectionReset);
}
