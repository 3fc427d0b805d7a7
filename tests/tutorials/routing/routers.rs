//! Route matches, rewrites, header changes and metrics per route.

use harness::{eventually, fetch};
use serde_json::{Value, json};

use crate::rig::{
    application::INTERCEPT,
    mesh::{Mesh, Pair, run_checks},
};

/// Returns the routes of `api`. The first routes lead to the service `other`.
fn routes() -> Vec<Value> {
    let changes = json!({
        "Add": { "x-added": "route" },
        "Set": { "x-replaced": "route", "x-client": "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%" },
        "Remove": ["x-removed"],
    });
    let to_other = [
        json!({ "PathExact": "/counted" }),
        json!({ "PathExact": "/orders" }),
        json!({ "PathPrefix": "/img" }),
        json!({ "PathPrefix": "/Docs", "CaseInsensitive": true }),
        json!({ "PathRegex": "/users/[a-z]+" }),
        json!({ "Header": [
            { "Name": "X-Team", "Exact": "blue" },
            { "Name": "x-opt-out", "Present": true, "Invert": true },
        ] }),
        json!({ "Header": [{ "Name": "x-region", "Prefix": "eu-", "Invert": true }] }),
        json!({ "QueryParam": [{ "Name": "page", "Regex": "[0-9]+" }] }),
        json!({ "PathPrefix": "/cart", "Methods": ["DELETE"] }),
    ];
    let to_api = [
        (json!({ "PathPrefix": "/v1/" }), json!({ "PrefixRewrite": "/v2/" })),
        (json!({ "PathExact": "/health" }), json!({ "PrefixRewrite": "/status" })),
        (json!({ "PathPrefix": "/img/late" }), json!({})),
        (
            json!({ "PathExact": "/headers" }),
            json!({ "RequestHeaders": changes, "ResponseHeaders": changes }),
        ),
    ];
    let to_other = to_other.map(|condition| (condition, json!({ "Service": "other" })));
    let route = |(on, to): (Value, Value)| json!({ "Match": { "HTTP": on }, "Destination": to });
    to_other.into_iter().chain(to_api).map(route).collect()
}

#[test]
fn routers_select_and_change_requests() {
    let mut mesh = Mesh::start("http");
    mesh.write_entry("service-router", "api", json!({ "Routes": routes() }));
    let _other = mesh.start_instance("other", "other");
    let pair = Pair::start_in(mesh);
    pair.client.wait_for_outcome("GET /orders", "other");
    run_checks!(
        &pair,
        [
            first_matching_route_applies,
            prefix_rewrite_keeps_the_query,
            headers_change_in_both_directions,
            requests_are_counted_per_route,
            invalid_route_is_refused_when_written,
        ]
    );
}

fn first_matching_route_applies(pair: &Pair) {
    for (request, headers, expected) in [
        ("GET /orders?sort=date", &[][..], "other"),
        ("GET /orders/7", &[], "api-1"),
        ("GET /ORDERS", &[], "api-1"),
        ("GET /imgur", &[], "other"),
        ("GET /img/late", &[], "other"),
        ("GET /dOCS/index", &[], "other"),
        ("GET /users/ann", &[], "other"),
        ("GET /users/ann/7", &[], "api-1"),
        ("GET /", &["x-team: blue"], "other"),
        ("GET /", &["x-team: bluer"], "api-1"),
        ("GET /", &["x-team: blue", "x-opt-out: 1"], "api-1"),
        ("GET /", &["x-region: us-east"], "other"),
        ("GET /", &["x-region: eu-west"], "api-1"),
        ("GET /?sort=date&page=3", &[], "other"),
        ("GET /?page=3rd", &[], "api-1"),
        ("DELETE /cart/7", &[], "other"),
        ("GET /cart/7", &[], "api-1"),
    ] {
        assert_eq!(pair.client.outcome(request, headers), expected, "{request} {headers:?}");
    }
}

fn prefix_rewrite_keeps_the_query(pair: &Pair) {
    for (sent, received) in
        [("/v1/items?next=/v1/", "/v2/items?next=/v1/"), ("/health?full", "/status?full")]
    {
        assert_eq!(pair.client.outcome(&format!("GET {sent}"), &[]), "api-1");
        assert_eq!(pair.application.take_last_request().target(), received);
    }
}

fn headers_change_in_both_directions(pair: &Pair) {
    let original = ["x-added: original", "x-replaced: original", "x-removed: original"];
    let headers = [&original[..], &[INTERCEPT]].concat();
    let mut client = pair.client.start_request("GET /headers", &headers);
    let (request, mut server) = pair.application.intercepted_request();
    server.send_response_head(204, &original);
    for message in [request, client.read_head().unwrap()] {
        assert_eq!(message.header_values("x-added"), ["original", "route"], "{message:?}");
        assert_eq!(message.header_values("x-replaced"), ["route"], "{message:?}");
        assert_eq!(message.header_values("x-client"), ["127.0.0.1"], "{message:?}");
        assert!(message.header_values("x-removed").is_empty(), "{message:?}");
    }
}

fn requests_are_counted_per_route(pair: &Pair) {
    assert_eq!(pair.client.count_outcomes(7, "GET /counted?user=ann")["other"], 7);
    let url = format!("http://127.0.0.1:{}/metrics", pair.mesh.metrics_port);
    for metric in
        ["lictor_sidecar_requests_total{", "lictor_sidecar_request_duration_seconds_count{"]
    {
        let labels = [r#"side="outbound""#, r#"route="1""#, r#"target="other""#];
        eventually(&format!("{metric} to count 7 requests of the first route"), || {
            let page = fetch::get(&url);
            let mut series = page.lines().filter(|line| line.starts_with(metric));
            let line = series.find(|line| labels.iter().all(|label| line.contains(label)))?;
            line.ends_with(" 7").then_some(())
        });
    }
    assert!(!fetch::get(&url).contains("/counted"), "paths would make the labels unbounded");
}

fn invalid_route_is_refused_when_written(pair: &Pair) {
    let unknown_variable = json!({ "Set": { "x-client": "%NO_SUCH_VARIABLE%" } });
    for (route, invalid_value) in [
        (json!({ "Match": { "HTTP": { "PathRegex": "/users/(" } } }), "/users/("),
        (json!({ "Destination": { "RequestHeaders": unknown_variable } }), "NO_SUCH_VARIABLE"),
        (json!({ "Destination": { "RetryOn": ["sometimes"] } }), "sometimes"),
        (json!({ "Destination": { "ServiceSubset": "missing" } }), "missing"),
    ] {
        let error =
            pair.mesh.try_write_entry("service-router", "api", json!({ "Routes": [route] }));
        assert!(error.contains(invalid_value), "{route}: {error}");
    }
    assert_eq!(pair.client.outcome("GET /orders", &[]), "other");
}
