//! Request and idle timeouts.

use std::time::{Duration, Instant};

use harness::wait::pause;
use serde_json::json;

use super::{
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
    run_checks!(&pair, [silent_application_gets_504, only_the_idle_timeout_spares_active_streams]);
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
