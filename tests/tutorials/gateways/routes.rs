//! Matches and filters of HTTP routes.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::fixture::{Edge, filtered_rule, prefix_rule, rule};
use crate::rig::application::INTERCEPT;

pub(super) fn most_specific_rule_wins(edge: &mut Edge) {
    let path = |match_type: &str, value: &str| json!({ "Match": match_type, "Value": value });
    let beta = json!([{ "Match": "exact", "Name": "beta", "Value": "1" }]);
    // The least specific rule is first, so the written order cannot explain the results.
    let rules = [
        ("root", json!({ "Path": path("prefix", "/") })),
        ("api", json!({ "Path": path("prefix", "/api") })),
        ("query", json!({ "Path": path("prefix", "/api"), "Query": beta })),
        ("header", json!({ "Path": path("prefix", "/api"), "Headers": beta })),
        ("orders", json!({ "Path": path("segment-prefix", "/api/orders") })),
        ("new", json!({ "Path": path("exact", "/api/orders/new"), "Method": "POST" })),
    ]
    .map(|(name, conditions)| {
        json!({
            "Matches": [conditions], "Services": [{ "Name": "blue" }],
            "ResponseFilters": { "Headers": [{ "Set": { "x-rule": name } }] },
        })
    });
    let client = edge.serve("precedence", json!({}), &rules);
    client.wait_for_outcome("GET /", "blue");
    for (request, headers, expected) in [
        ("GET /other", &[][..], "root"),
        ("GET /api", &[], "api"),
        ("GET /apiary", &[], "api"),
        ("GET /api?beta=1", &[], "query"),
        ("GET /api?beta=2", &[], "api"),
        ("GET /api?beta=1", &["beta: 1"], "header"),
        ("GET /api/orders", &["beta: 1"], "orders"),
        ("GET /api/orders/7", &[], "orders"),
        ("GET /api/orders-old", &[], "api"),
        ("GET /other/../api/orders", &[], "orders"),
        ("GET /api/orders/new", &[], "orders"),
        ("POST /api/orders/new", &[], "new"),
        ("POST /api/orders/new/1", &[], "orders"),
    ] {
        let response = client.send(request, headers);
        assert_eq!(response.header_values("x-rule"), [expected], "{request} {headers:?}");
    }
}

pub(super) fn only_the_most_specific_host_is_searched(edge: &mut Edge) {
    let client = edge.add_listener(json!({ "Name": "hosts" }));
    edge.write_http_route("any-shop", "hosts", &["*.shop.test"], &[prefix_rule("/", "blue")]);
    edge.write_http_route("eu-shop", "hosts", &["eu.shop.test"], &[prefix_rule("/cart", "green")]);
    client.with_host("eu.shop.test").wait_for_outcome("GET /cart", "green");
    for (host, request, expected) in [
        ("EU.shop.test.:8080", "GET /cart", "green"),
        ("eu.shop.test", "GET /", "404 no_route"),
        ("us.shop.test", "GET /cart", "blue"),
        ("shop.test", "GET /cart", "404 no_route"),
    ] {
        assert_eq!(client.with_host(host).outcome(request, &[]), expected, "{host} {request}");
    }
}

pub(super) fn exact_hostname_precedes_a_wider_one(edge: &mut Edge) {
    let client = edge.add_listener(json!({ "Name": "www", "Hostname": "www.shop.test" }));
    let client = client.with_host("www.shop.test");
    edge.write_http_route("wide", "www", &["*.shop.test"], &[prefix_rule("/", "blue")]);
    client.wait_for_outcome("GET /cart", "blue");
    edge.write_http_route("exact", "www", &["www.shop.test"], &[prefix_rule("/", "green")]);
    client.wait_for_outcome("GET /cart", "green");
}

pub(super) fn weights_are_relative(edge: &mut Edge) {
    let services = json!([{ "Name": "blue", "Weight": 3 }, { "Name": "green", "Weight": 1 }]);
    let client = edge.serve("weights", json!({}), &[json!({ "Services": services })]);
    client.wait_for_applications(&["blue", "green"]);
    let counts = client.count_outcomes(200, "GET /");
    // The range is five standard deviations to each side.
    assert!(counts.len() == 2 && (120..=180).contains(&counts["blue"]), "{counts:?}");

    for (name, blue, expected) in
        [("rollback", Value::Null, &["blue"][..]), ("unset", json!(0), &["blue", "green"])]
    {
        let services =
            json!([{ "Name": "blue", "Weight": blue }, { "Name": "green", "Weight": 0 }]);
        let client = edge.serve(name, json!({}), &[json!({ "Services": services })]);
        client.wait_for_applications(expected);
        assert_eq!(client.count_outcomes(40, "GET /").len(), expected.len(), "{name}");
    }
}

pub(super) fn path_and_host_are_rewritten(edge: &mut Edge) {
    let rewrite = |mut rule: Value, change: Value| {
        rule["Filters"] = json!({ "URLRewrite": change });
        rule
    };
    let rules = [
        rewrite(rule("segment-prefix", "/v1", "blue"), json!({ "Path": "/" })),
        rewrite(rule("exact", "/health", "blue"), json!({ "Path": "/status/live" })),
        rewrite(prefix_rule("/public", "blue"), json!({ "Path": "/static/" })),
        rewrite(prefix_rule("/legacy", "blue"), json!({ "Hostname": "legacy.test" })),
    ];
    let client = edge.serve("rewrites", json!({}), &rules);
    client.wait_for_outcome("GET /v1", "blue");
    for (path, expected) in [
        ("/v1", "/"),
        ("/v1/orders?id=7", "/orders?id=7"),
        ("/health?full", "/status/live?full"),
        ("/public/logo.png", "/static/logo.png"),
        ("/legacy/a", "/legacy/a"),
    ] {
        assert_eq!(client.outcome(&format!("GET {path}"), &[]), "blue", "{path}");
        assert_eq!(edge.blue.take_last_request().target(), expected, "{path}");
    }
    client.send("GET /legacy", &["x-forwarded-host: forged.test"]);
    let request = edge.blue.take_last_request();
    assert_eq!(request.header_values("host"), ["legacy.test"]);
    assert_eq!(request.header_values("x-forwarded-host"), ["shop.test"]);

    // The rewritten path would be `/static/../admin`.
    assert_eq!(client.send("GET /public../admin", &[]).status(), 400);
    assert!(edge.blue.take_requests().is_empty());
}

pub(super) fn redirects_keep_the_rest_of_the_url(edge: &mut Edge) {
    let redirect = |prefix: &str, redirect: Value| {
        let path = json!({ "Match": "prefix", "Value": prefix });
        json!({ "Matches": [{ "Path": path }], "Filters": { "Redirect": redirect } })
    };
    let rules = [
        prefix_rule("/", "blue"),
        redirect("/old", json!({ "Path": "/new" })),
        redirect("/blog", json!({ "Scheme": "https", "Hostname": "blog.test", "StatusCode": 301 })),
    ];
    let client = edge.serve("redirects", json!({}), &rules).with_host("shop.test:8080");
    client.wait_for_outcome("GET /", "blue");
    edge.blue.take_requests();
    for (request, status, location) in [
        ("GET /old/cart?id=7", 302, "http://shop.test:8080/new/cart?id=7"),
        ("GET /blog/1", 301, "https://blog.test/blog/1"),
    ] {
        let response = client.send(request, &[]);
        assert_eq!(
            (response.status(), response.header_values("location")),
            (status, vec![location])
        );
    }
    assert!(edge.blue.take_requests().is_empty());
}

pub(super) fn timeouts_end_requests(edge: &mut Edge) {
    let rules = [
        prefix_rule("/", "blue"),
        filtered_rule("/request", json!({ "TimeoutFilter": { "RequestTimeout": "1s" } })),
        filtered_rule("/idle", json!({ "TimeoutFilter": { "IdleTimeout": "1s" } })),
    ];
    let client = edge.serve("timeouts", json!({}), &rules);
    client.wait_for_outcome("GET /", "blue");
    let start = Instant::now();
    let [limited @ .., (mut unlimited, mut server)] =
        ["GET /request", "GET /idle", "GET /"].map(|request| {
            (client.start_request(request, &[INTERCEPT]), edge.blue.intercepted_request().1)
        });
    for (mut waiting, _server) in limited {
        assert_eq!(waiting.read_message().unwrap().outcome(), "504 request_timeout");
        assert!(start.elapsed() >= Duration::from_secs(1), "ended after {:?}", start.elapsed());
    }
    server.send_response_head(204, &[]);
    assert_eq!(unlimited.read_head().unwrap().status(), 204);
}

pub(super) fn matching_statuses_are_retried(edge: &mut Edge) {
    let retry = json!({ "RetryFilter": { "NumRetries": 2, "RetryOnStatusCodes": [503] } });
    let rules = [prefix_rule("/", "blue"), filtered_rule("/retry", retry)];
    let client = edge.serve("retries", json!({}), &rules);
    client.wait_for_outcome("GET /", "blue");
    for (path, failures, status, outcome, attempts) in [
        ("/retry", 2, 503, "blue", 3),
        ("/retry", 3, 503, "503", 3),
        ("/retry", 1, 500, "500", 1),
        ("/", 1, 503, "503", 1),
    ] {
        edge.blue.fail_next_requests(failures, status);
        assert_eq!(client.post(path, b"order").outcome(), outcome, "{path} {failures} {status}");
        let bodies: Vec<Vec<u8>> =
            edge.blue.take_requests().into_iter().map(|it| it.body).collect();
        assert_eq!(bodies, vec![b"order".to_vec(); attempts], "{path} {failures} {status}");
        // A success resets the failure count of the passive health check.
        assert_eq!(client.outcome("GET /", &[]), "blue");
    }
}

pub(super) fn reset_of_a_backend_is_not_retried_as_its_status(edge: &mut Edge) {
    let retry = json!({ "RetryFilter": { "RetryOnStatusCodes": [503] } });
    let client = edge.serve("resets", json!({}), &[filtered_rule("/", retry)]);
    client.wait_for_outcome("GET /", "blue");
    let mut connection = client.start_request("POST /charge", &[INTERCEPT, "content-length: 0"]);
    // A second attempt would get no response.
    drop(edge.blue.intercepted_request());
    assert_eq!(connection.read_message().unwrap().outcome(), "503 upstream_reset");
}

pub(super) fn rewrite_cannot_name_a_group(edge: &mut Edge) {
    let write = |path: &str| {
        let mut with_group = rule("regex", "/old/(.*)", "blue");
        with_group["Filters"] = json!({ "URLRewrite": { "Path": path } });
        let route = json!({ "Parents": [{ "Name": "other" }], "Rules": [with_group] });
        edge.mesh.try_write_entry("http-route", "groups", route)
    };
    for (path, is_rejected) in [("/new/$1", true), ("/a$request_uri", true), ("/$metadata", false)]
    {
        assert_eq!(write(path).contains("refers to a group or a variable"), is_rejected, "{path}");
    }
    edge.mesh.delete_entry("http-route", "groups");
}
