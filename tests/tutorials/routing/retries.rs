//! Configured retries, and the retry of requests that reached no application.

use std::{thread, time::Instant};

use harness::{eventually, ports};
use nix::sys::signal::Signal;
use serde_json::json;

use crate::rig::{
    application::INTERCEPT,
    http1::TIMEOUT,
    mesh::{Mesh, Pair, run_checks},
};

const MAX_RETRIED_BODY_BYTES: usize = 1 << 20;

#[test]
fn routes_retry_under_their_conditions() {
    let mesh = Mesh::start("http");
    let routes = [
        ("/status", json!({ "NumRetries": 3, "RetryOnStatusCodes": [503] })),
        ("/condition-only", json!({ "RetryOn": ["gateway-error"] })),
        ("/count-only", json!({ "NumRetries": 3 })),
        ("/reset", json!({ "RetryOn": ["reset"] })),
    ]
    .map(|(path, to)| json!({ "Match": { "HTTP": { "PathExact": path } }, "Destination": to }));
    mesh.write_entry("service-router", "api", json!({ "Routes": routes }));
    let pair = Pair::start_in(mesh);
    run_checks!(
        &pair,
        [
            only_matching_statuses_are_retried,
            bodies_up_to_one_mebibyte_are_retried,
            reset_is_retried_only_if_configured,
            application_cannot_claim_to_be_unreached,
            budget_limits_retries,
        ]
    );
}

fn only_matching_statuses_are_retried(pair: &Pair) {
    for (path, failures, status, outcome, attempts) in [
        ("/status", 2, 503, "api-1", 3),
        ("/status", 9, 503, "503", 4),
        ("/status", 1, 500, "500", 1),
        ("/condition-only", 9, 502, "502", 2),
        ("/count-only", 1, 503, "503", 1),
        ("/", 1, 503, "503", 1),
    ] {
        pair.application.fail_next_requests(failures, status);
        let case = format!("{path} after {failures} responses with {status}");
        assert_eq!(pair.client.post(path, b"order").outcome(), outcome, "{case}");
        let requests = pair.application.take_requests();
        assert_eq!(requests.len(), attempts, "{case}");
        assert!(requests.iter().all(|request| request.body == b"order"), "{case}: {requests:?}");
    }
}

fn bodies_up_to_one_mebibyte_are_retried(pair: &Pair) {
    for (size, outcome, attempts) in
        [(MAX_RETRIED_BODY_BYTES, "api-1", 2), (MAX_RETRIED_BODY_BYTES + 1, "503", 1)]
    {
        let body: Vec<u8> = (0..251).cycle().take(size).collect();
        pair.application.fail_next_requests(1, 503);
        assert_eq!(pair.client.post("/status", &body).outcome(), outcome, "{size} bytes");
        let requests = pair.application.take_requests();
        assert_eq!(requests.len(), attempts, "{size} bytes");
        assert!(requests.iter().all(|request| request.body == body), "{size} bytes");
    }
}

fn reset_is_retried_only_if_configured(pair: &Pair) {
    let send_and_reset = |request: &str| {
        let mut client = pair.client.start_request(request, &[INTERCEPT, "content-length: 5"]);
        client.send("order");
        let (mut request, mut server) = pair.application.intercepted_request();
        server.read_body(&mut request).unwrap();
        client
    };
    assert_eq!(send_and_reset("POST /").read_message().unwrap().outcome(), "503 upstream_reset");

    let mut client = send_and_reset("POST /reset");
    let (mut retried, mut server) = pair.application.intercepted_request();
    server.read_body(&mut retried).unwrap();
    assert_eq!(retried.body, b"order");
    server.send_response_head(204, &[]);
    assert_eq!(client.read_head().unwrap().status(), 204);
}

fn application_cannot_claim_to_be_unreached(pair: &Pair) {
    let mut client = pair.client.start_request("POST /", &[INTERCEPT, "content-length: 0"]);
    let (_, mut server) = pair.application.intercepted_request();
    server.send_response_head(503, &["x-lictor-unreached: 1", "content-length: 4"]);
    server.send("mine");
    let response = client.read_message().unwrap();
    assert_eq!((response.outcome().as_str(), &response.body[..]), ("503", &b"mine"[..]));
    assert!(response.header_values("x-lictor-unreached").is_empty(), "{response:?}");
}

fn budget_limits_retries(pair: &Pair) {
    const CONNECTIONS: usize = 20;
    const REQUESTS: usize = 200;
    pair.application.fail_next_requests(4 * REQUESTS, 503);
    let (client, start) = (pair.client, Instant::now());
    thread::scope(|scope| {
        for _ in 0..CONNECTIONS {
            scope.spawn(move || {
                let counts = client.count_outcomes(REQUESTS / CONNECTIONS, "GET /status");
                assert!(counts.keys().eq(["503"]), "{counts:?}");
            });
        }
    });
    // The budget holds at most 100 retries. It grows by 20 % of the requests and by 10 per second.
    let seconds = usize::try_from(start.elapsed().as_secs()).unwrap() + 1;
    let budget = 100 + REQUESTS / 5 + 10 * seconds;
    let retries = pair.application.take_requests().len() - REQUESTS;
    assert!((REQUESTS / 10..=budget).contains(&retries), "{retries} retries in {seconds} s");
}

#[test]
fn unreached_requests_go_to_another_instance() {
    let mut mesh = Mesh::start("http");
    let staying = mesh.start_instance("api", "staying");
    let _leaving = mesh.start_instance("api", "leaving");
    mesh.start_sidecar("api", "without-application", ports::free(), 1);
    mesh.set_health("without-application", "fail");
    let [client] = mesh.start_caller(["api"]);
    client.wait_for_applications(&["leaving", "staying"]);

    // The instances stay healthy in the catalog, so only a retry can avoid a failure.
    client.assert_no_request_fails_during(|| {
        mesh.set_health("without-application", "pass");
        let sidecar = mesh.sidecar_process("without-application");
        eventually("a request to the instance without an application", || {
            sidecar.log().contains("dial_failed").then_some(())
        });

        let sidecar = mesh.sidecar_process("leaving");
        sidecar.signal(Signal::SIGTERM);
        assert!(sidecar.wait(TIMEOUT).success());
        client.wait_for_applications(&["staying"]);
    });
    let requests = staying.take_requests();
    let mut posts = requests.iter().filter(|request| request.start_line.starts_with("POST "));
    assert!(posts.all(|request| request.body == b"order"), "a retried request lost its body");
}

#[test]
fn retry_avoids_the_instance_that_failed() {
    let mut mesh = Mesh::start("http");
    // Status 409 ejects no instance.
    let route = json!({ "Destination": { "NumRetries": 1, "RetryOnStatusCodes": [409] } });
    mesh.write_entry("service-router", "api", json!({ "Routes": [route] }));
    let failing = mesh.start_instance("api", "api-2");
    let pair = Pair::start_in(mesh);
    pair.client.wait_for_applications(&["api-1", "api-2"]);
    failing.fail_next_requests(1000, 409);
    let client = pair.client;
    // Concurrent requests take turns between an attempt and its retry.
    thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                assert_eq!(client.count_outcomes(8, "GET /"), [("api-1".into(), 8)].into())
            });
        }
    });
    assert!(!failing.take_requests().is_empty());
}
