//! Request limits, rate limits and passive health checks.

use std::{sync::mpsc, thread, time::Instant};

use serde_json::json;

use crate::rig::{
    application::{Application, INTERCEPT},
    client::Client,
    http1::TIMEOUT,
    mesh::{CALLER, Mesh, run_checks},
};

/// The upstreams `concurrent` and `queued` redirect to `api`, each with its own limits.
struct Services {
    _mesh: Mesh,
    application: Application,
    concurrent: Client,
    queued: Client,
    failing_application: Application,
    flaky: Client,
}

#[test]
fn limits_and_passive_checks_protect_services() {
    let mut mesh = Mesh::start("http");
    let check = json!({ "MaxFailures": 3, "MaxEjectionPercent": 50, "BaseEjectionTime": "2s" });
    let overrides = json!([
        { "Name": "concurrent", "Limits": { "MaxConcurrentRequests": 2 } },
        { "Name": "queued", "Limits": { "MaxConnections": 1, "MaxPendingRequests": 1 } },
        { "Name": "flaky", "PassiveHealthCheck": check },
    ]);
    let defaults = json!({ "UpstreamConfig": { "Overrides": overrides } });
    mesh.write_entry("service-defaults", CALLER, defaults);
    for name in ["concurrent", "queued"] {
        mesh.write_entry("service-resolver", name, json!({ "Redirect": { "Service": "api" } }));
    }
    let route = json!({ "PathPrefix": "/search", "RequestsPerSecond": 1, "RequestsMaxBurst": 3 });
    let limits = json!({ "InstanceLevel": { "RequestsPerSecond": 10_000, "Routes": [route] } });
    mesh.write_entry(
        "service-defaults",
        "api",
        json!({ "Protocol": "http", "RateLimits": limits }),
    );

    let application = mesh.start_instance("api", "api-1");
    let _healthy = mesh.start_instance("flaky", "healthy");
    let failing_application = mesh.start_instance("flaky", "failing");
    let [concurrent, queued, flaky] = mesh.start_caller(["concurrent", "queued", "flaky"]);
    flaky.wait_for_applications(&["failing", "healthy"]);
    let services =
        Services { _mesh: mesh, application, concurrent, queued, failing_application, flaky };
    run_checks!(
        &services,
        [
            requests_above_the_concurrency_limit_get_503,
            requests_wait_for_a_connection_up_to_the_pending_limit,
            requests_above_the_rate_limit_get_429,
            failing_instance_is_ejected_and_returns,
        ]
    );
}

fn requests_above_the_concurrency_limit_get_503(services: &Services) {
    let client = services.concurrent;
    let held = [(); 2].map(|()| {
        (client.start_request("GET /", &[INTERCEPT]), services.application.intercepted_request().1)
    });
    assert_eq!(client.outcome("GET /", &[]), "503 too_many_requests");
    for (mut waiting, mut server) in held {
        server.send_response_head(204, &[]);
        assert_eq!(waiting.read_head().unwrap().status(), 204);
    }
    client.wait_for_outcome("GET /", "api-1");
}

fn requests_wait_for_a_connection_up_to_the_pending_limit(services: &Services) {
    let client = services.queued;
    let _first = client.start_request("GET /", &[INTERCEPT]);
    let (_, mut server) = services.application.intercepted_request();
    let (sender, outcomes) = mpsc::channel();
    thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| sender.send(client.outcome("GET /", &[])).unwrap());
        }
        assert_eq!(outcomes.recv_timeout(TIMEOUT).unwrap(), "503 too_many_requests");
        server.send_response_head(204, &[]);
        assert_eq!(outcomes.recv_timeout(TIMEOUT).unwrap(), "api-1");
    });
}

fn requests_above_the_rate_limit_get_429(services: &Services) {
    services.application.take_requests();
    let start = Instant::now();
    let counts = services.concurrent.count_outcomes(30, "GET /search");
    let refilled = usize::try_from(start.elapsed().as_secs()).unwrap() + 1;
    assert!(counts.keys().eq(["429 rate_limited", "api-1"]), "{counts:?}");
    assert!((3..=3 + refilled).contains(&counts["api-1"]), "{counts:?}");
    assert_eq!(services.application.take_requests().len(), counts["api-1"]);
    assert_eq!(services.concurrent.outcome("GET /", &[]), "api-1");
    services.concurrent.wait_for_outcome("GET /search", "api-1");
}

fn failing_instance_is_ejected_and_returns(services: &Services) {
    services.failing_application.fail_next_requests(100, 500);
    let counts = services.flaky.count_outcomes(16, "GET /");
    assert!(counts.keys().eq(["500", "healthy"]) && counts["500"] == 3, "{counts:?}");
    services.failing_application.fail_next_requests(0, 500);
    services.flaky.wait_for_outcome("GET /", "failing");
}
