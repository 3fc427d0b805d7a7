//! Checks the documented behavior of the examples, with requests through the sidecars.

use std::collections::BTreeSet;

use harness::eventually;
use jiff::Timestamp;
use serde_json::json;

use super::shop::Shop;
use crate::rig::mesh::CALLER;

type Check = fn(&mut Shop);

/// Each check runs after the examples below its page and heading.
pub(super) const CHECKS: &[(&str, &str, Check)] = &[
    ("traffic/routing.md", "Route requests", billing_requests_are_rewritten),
    ("traffic/load-balancing.md", "Failover", backup_replaces_a_failed_service),
    ("traffic/load-balancing.md", "Sticky sessions", user_stays_on_one_instance),
    ("traffic/canaries.md", "1. Label the versions", label_the_running_version),
    ("traffic/canaries.md", "2. Define the subsets", new_version_gets_no_requests),
    ("traffic/canaries.md", "3. Split the requests", canary_gets_a_share_while_healthy),
    ("traffic/retries.md", "Retries, timeouts and limits", get_is_retried_twice),
    ("traffic/retries.md", "Rate limits", logins_are_limited),
    ("traffic/l7-intentions.md", "Authorize HTTP requests", only_listed_requests_pass),
    ("traffic/l7-intentions.md", "Path normalization", escaped_slash_is_rejected),
    ("traffic/l7-intentions.md", "Require a JWT", token_opens_only_the_listed_paths),
    ("traffic/l7-intentions.md", "Ask an external authorization service", authorizer_decides),
    ("traffic/l7-intentions.md", "Send the request body", authorizer_gets_a_partial_body),
    ("operations/monitoring.md", "Request logs", successful_request_is_logged),
    ("operations/monitoring.md", "Tracing", collector_gets_a_span),
];

/// Returns the distinct outcomes of twenty requests.
fn distinct_outcomes(shop: &Shop, request: &str, headers: &[&str]) -> BTreeSet<String> {
    (0..20).map(|_| shop.client.outcome(request, headers)).collect()
}

fn billing_requests_are_rewritten(shop: &mut Shop) {
    eventually("requests to reach both instances of billing", || {
        let outcomes = distinct_outcomes(shop, "GET /billing/invoices", &[]);
        outcomes.iter().eq(["billing-1", "billing-2"]).then_some(())
    });
    assert_eq!(shop.billing[0].take_last_request().target(), "/invoices");
    assert_eq!(shop.client.outcome("GET /", &[]), "api-1");
}

fn backup_replaces_a_failed_service(shop: &mut Shop) {
    for (health, expected) in [("fail", "backup"), ("pass", "api-1")] {
        shop.mesh.set_health("api-1", health);
        shop.client.wait_for_outcome("GET /", expected);
    }
}

fn user_stays_on_one_instance(shop: &mut Shop) {
    eventually("one instance of billing to serve the user", || {
        let outcomes = distinct_outcomes(shop, "GET /billing/", &["x-user-id: ada"]);
        (outcomes.len() == 1 && outcomes.first()?.starts_with("billing-")).then_some(())
    });
}

fn label_the_running_version(shop: &mut Shop) {
    shop.api.push(shop.mesh.start_instance("api", "v1"));
    shop.client.wait_for_outcome("GET /", "v1");
}

fn new_version_gets_no_requests(shop: &mut Shop) {
    shop.api.push(shop.mesh.start_instance("api", "v2"));
    shop.client.wait_for_applications(&["v1"]);
}

/// Leaves `v2` unhealthy, so that `v1` answers the requests of the later checks.
fn canary_gets_a_share_while_healthy(shop: &mut Shop) {
    let counts = eventually("the canary to get requests", || {
        let counts = shop.client.count_outcomes(200, "GET /");
        counts.contains_key("v2").then_some(counts)
    });
    assert!(counts.len() == 2 && counts["v1"] > 2 * counts["v2"], "{counts:?}");
    shop.mesh.set_health("v2", "fail");
    eventually("v1 to take the canary's share", || {
        (shop.client.count_outcomes(200, "GET /").get("v1") == Some(&200)).then_some(())
    });
}

fn get_is_retried_twice(shop: &mut Shop) {
    let v1 = &shop.api[1];
    eventually("the second retry to succeed", || {
        v1.fail_next_requests(2, 503);
        (shop.client.outcome("GET /", &[]) == "v1").then_some(())
    });
    v1.fail_next_requests(1, 503);
    assert_eq!(shop.client.outcome("POST /", &[]), "503");
    assert!(shop.client.outcome("GET /billing/", &[]).starts_with("billing-"));
}

fn logins_are_limited(shop: &mut Shop) {
    eventually("the rate limit", || {
        shop.client.count_outcomes(50, "GET /login").contains_key("429 rate_limited").then_some(())
    });
    assert_eq!(shop.client.outcome("GET /", &[]), "v1");
}

fn only_listed_requests_pass(shop: &mut Shop) {
    shop.client.wait_for_outcome("GET /admin", "403 denied");
    assert_permissions_apply(shop, &[]);
}

fn assert_permissions_apply(shop: &Shop, headers: &[&str]) {
    for (request, expected) in [
        ("GET /v1/items", "v1"),
        ("POST /v1/orders", "v1"),
        ("POST /v1/items", "403 denied"),
        ("GET /admin", "403 denied"),
    ] {
        assert_eq!(shop.client.outcome(request, headers), expected, "{request}");
    }
}

fn escaped_slash_is_rejected(shop: &mut Shop) {
    shop.client.wait_for_outcome("GET /v1/a%2Fb", "400 bad_request");
}

pub(super) fn token_header(shop: &Shop) -> String {
    let expiry = Timestamp::now().as_second() + 600;
    let claims =
        json!({ "iss": "https://login.example.com", "aud": "api", "role": "staff", "exp": expiry });
    format!("authorization: Bearer {}", shop.issuer.sign(&claims))
}

fn token_opens_only_the_listed_paths(shop: &mut Shop) {
    shop.client.wait_for_outcome("GET /v1/items", "403 jwt_refused");
    assert_permissions_apply(shop, &[&token_header(shop)]);
}

fn authorizer_decides(shop: &mut Shop) {
    shop.authorizer.fail_next_requests(100_000, 403);
    eventually("both instances of billing to deny requests", || {
        distinct_outcomes(shop, "GET /billing/", &[])
            .iter()
            .eq(["403 external_denied"])
            .then_some(())
    });
    shop.authorizer.fail_next_requests(0, 403);
    eventually("an allowed request", || {
        shop.client.outcome("GET /billing/", &[]).starts_with("billing-").then_some(())
    });
}

fn authorizer_gets_a_partial_body(shop: &mut Shop) {
    eventually("a check with the start of the body", || {
        let status = shop.client.post("/billing/", &[b'x'; 10_000]).status();
        let check = shop.authorizer.take_requests().pop()?;
        (status == 200 && check.body.len() == 8192).then_some(())
    });
}

fn successful_request_is_logged(shop: &mut Shop) {
    eventually("an access log line", || {
        shop.client.send("GET /billing/logged", &[]);
        let log = shop.mesh.sidecar_process(CALLER).log();
        log.contains("path=/billing/logged status=200").then_some(())
    });
}

fn collector_gets_a_span(shop: &mut Shop) {
    let trace_id = "0af7651916cd43dd8448eb211c80319c";
    let sampled = format!("traceparent: 00-{trace_id}-b7ad6b7169203331-01");
    let export = eventually("a span export", || {
        shop.client.send("GET /billing/", &[&sampled]);
        let mut exports = shop.collector.take_requests().into_iter();
        exports.find(|export| String::from_utf8_lossy(&export.body).contains(trace_id))
    });
    assert_eq!(export.target(), "/v1/traces");
}
