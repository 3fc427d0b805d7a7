//! The limits and the load balancing policy of a service behind a terminating gateway.

use std::{collections::BTreeSet, time::Instant};

use harness::eventually;
use serde_json::{Value, json};

use crate::rig::{
    application::INTERCEPT,
    mesh::{Pair, run_checks},
};

#[test]
fn gateway_applies_the_settings_of_a_linked_service() {
    let pair = Pair::start_behind_gateway();
    run_checks!(
        &pair,
        [rate_limit_and_local_timeout_apply, header_hash_keeps_users_on_one_instance]
    );
}

fn write_defaults(pair: &Pair, mut defaults: Value) {
    defaults["Protocol"] = json!("http");
    pair.mesh.write_entry("service-defaults", "api", defaults);
}

fn rate_limit_and_local_timeout_apply(pair: &Pair) {
    let route = json!({ "PathPrefix": "/search", "RequestsPerSecond": 1, "RequestsMaxBurst": 3 });
    let limits = json!({ "InstanceLevel": { "RequestsPerSecond": 10_000, "Routes": [route] } });
    write_defaults(pair, json!({ "RateLimits": limits, "LocalRequestTimeoutMs": 2000 }));
    pair.client.wait_for_outcome("GET /search", "429 rate_limited");

    pair.application.take_requests();
    let start = Instant::now();
    let counts = pair.client.count_outcomes(30, "GET /search");
    let refilled = usize::try_from(start.elapsed().as_secs()).unwrap() + 1;
    let allowed = counts.get("api-1").copied().unwrap_or_default();
    assert!(allowed <= 3 + refilled && counts["429 rate_limited"] == 30 - allowed, "{counts:?}");
    assert_eq!(pair.application.take_requests().len(), allowed);
    assert_eq!(pair.client.outcome("GET /", &[]), "api-1");

    // The application holds an intercepted request without a response.
    assert_eq!(pair.client.send("GET /", &[INTERCEPT]).status(), 504);
    write_defaults(pair, json!({}));
}

fn header_hash_keeps_users_on_one_instance(pair: &Pair) {
    let _second = pair.mesh.start_external_instance("api", "api-2");
    pair.client.wait_for_applications(&["api-1", "api-2"]);
    let policies = json!([{ "Field": "header", "FieldValue": "x-user" }]);
    let balancer = json!({ "Policy": "ring_hash", "HashPolicies": policies });
    pair.mesh.write_entry("service-resolver", "api", json!({ "LoadBalancer": balancer }));

    let mut connection = pair.client.connect();
    let mut instance_of = |user: u32| {
        connection.exchange("GET /", &[&format!("x-user: {user}")], b"").unwrap().outcome()
    };
    let instances = eventually("each user to stay on one instance", || {
        // The odd count shifts a round robin between the two passes.
        let first: Vec<String> = (0..61).map(&mut instance_of).collect();
        let second: Vec<String> = (0..61).map(&mut instance_of).collect();
        (first == second).then_some(first)
    });
    let used: BTreeSet<&str> = instances.iter().map(String::as_str).collect();
    assert_eq!(used, BTreeSet::from(["api-1", "api-2"]));
}
