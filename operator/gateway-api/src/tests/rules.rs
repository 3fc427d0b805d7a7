//! Matches, filters, timeouts and invalid rules.

use lictor_api::{
    mesh::v1::{self, text_match::Comparison},
    spiffe::is_service_name,
    types::gateway_api::{
        RecordKind::{self, GrpcRoute, HttpRoute},
        RouteRule,
    },
};

use super::{
    Cluster, HTTP, TO_WEB, assert_condition, describe, gateway_status, route_conditions,
    route_record, splits,
};
use crate::names::{object_name, route_label};

/// Converts a valid rule that forwards to `web`.
fn convert(kind: RecordKind, rule: &str) -> RouteRule {
    let mut cluster = Cluster::with_listeners(HTTP);
    cluster.add_route(kind, "pay", &format!("rules: [{{{TO_WEB}, {rule}}}]"));
    let outputs = cluster.translate();
    assert_condition(route_conditions(&outputs, "pay"), "Accepted", "True");
    route_record(&outputs, "pay").unwrap().rules[0].clone()
}

fn comparison(text: Option<&v1::TextMatch>) -> Comparison {
    text.unwrap().comparison.clone().unwrap()
}

#[test]
fn the_first_of_duplicate_conditions_counts() {
    let rule = convert(
        HttpRoute,
        "matches: [{method: GET, headers: [{name: X-A, value: one}, {name: x-a, value: two}], \
         queryParams: [{name: q, value: 'a+', type: RegularExpression}, {name: Q, value: b}, \
         {name: q, value: c}]}]",
    );
    let v1::HttpMatch { path, headers, query_parameters, methods } = &rule.matches[0].0;
    assert_eq!(comparison(path.as_ref()), Comparison::Prefix("/".to_owned()));
    assert_eq!((headers.len(), query_parameters.len(), methods.len()), (1, 2, 1));
    assert_eq!(comparison(headers[0].value.as_ref()), Comparison::Exact("one".to_owned()));
    assert_eq!(comparison(query_parameters[0].value.as_ref()), Comparison::Regex("a+".to_owned()));
    assert!(rule.actions.0.matches_whole_segments);
}

#[test]
fn grpc_methods_become_paths() {
    for (method, expected) in [
        ("service: a.B, method: Get", Comparison::Exact("/a.B/Get".to_owned())),
        ("service: .a.B", Comparison::Prefix("/a.B/".to_owned())),
        ("method: Get", Comparison::Suffix("/Get".to_owned())),
        (
            "type: RegularExpression, method: '^Get.*$'",
            Comparison::Regex("/(?:[^/]+)/(?:Get.*)".to_owned()),
        ),
    ] {
        let rule = convert(GrpcRoute, &format!("matches: [{{method: {{{method}}}}}]"));
        assert_eq!(comparison(rule.matches[0].0.path.as_ref()), expected);
    }
}

#[test]
fn header_values_stay_text_and_an_empty_prefix_is_the_root() {
    let rule = convert(
        HttpRoute,
        "filters: [{type: ResponseHeaderModifier, responseHeaderModifier: {set: [\
         {name: a, value: '%REQ(cookie)% 5%'}, {name: A, value: b}]}}, {type: URLRewrite, \
         urlRewrite: {hostname: b.test, \
         path: {type: ReplacePrefixMatch, replacePrefixMatch: ''}}}]",
    );
    let actions = rule.actions.0;
    let header = v1::Header { name: "a".to_owned(), value: "%%REQ(cookie)%% 5%%".to_owned() };
    assert_eq!(actions.response_headers[0].set, [header]);
    let root = v1::PathChange { replacement: "/".to_owned(), replaces_whole_path: false };
    assert_eq!(actions.splits[0].path, Some(root));
    assert_eq!(actions.splits[0].host, "b.test");
}

#[test]
fn redirects_and_cors_need_no_backend() {
    let mut cluster = Cluster::with_listeners(HTTP);
    let spec = "rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https, \
                port: 8443, statusCode: 308}}, {type: CORS, \
                cors: {allowOrigins: ['*'], allowCredentials: true, maxAge: 9}}]}]";
    cluster.add_route(HttpRoute, "pay", spec);
    let outputs = cluster.translate();
    let actions = &route_record(&outputs, "pay").unwrap().rules[0].actions.0;
    let redirect = actions.redirect.as_ref().unwrap();
    assert_eq!((redirect.scheme.as_str(), redirect.port, redirect.status), ("https", 8443, 308));
    assert_eq!(actions.cors.as_ref().unwrap().max_age_seconds, 9);
}

#[test]
fn cors_with_credentials_from_any_origin_is_accepted_with_a_warning() {
    let warning = "True CredentialsFromAnyOrigin: Rule 1";
    for (origin, credentials, expected) in [
        ("*", true, warning),
        ("https://*", true, warning),
        ("https://*.a.test", true, "absent"),
        ("*", false, "absent"),
    ] {
        let mut cluster = Cluster::with_listeners(HTTP);
        let cors = format!("{{allowOrigins: ['{origin}'], allowCredentials: {credentials}}}");
        let spec = format!("rules: [{{{TO_WEB}, filters: [{{type: CORS, cors: {cors}}}]}}]");
        cluster.add_route(HttpRoute, "pay", &spec);
        let outputs = cluster.translate();
        let conditions = route_conditions(&outputs, "pay");
        assert_condition(conditions, "Accepted", "True Accepted");
        assert_condition(conditions, "lictor.dev/InsecureCORS", expected);
    }
}

#[test]
fn the_shortest_timeout_applies_and_zero_disables() {
    for (timeouts, expected) in [
        ("", 0),
        ("request: 1m30s", 90_000),
        ("request: 10s, backendRequest: 500ms", 500),
        ("request: 0s, backendRequest: 2s", 2_000),
        ("request: 0s", 31_536_000_000_u64),
    ] {
        let rule = convert(HttpRoute, &format!("timeouts: {{{timeouts}}}"));
        assert_eq!(rule.actions.0.splits[0].request_timeout_ms, expected, "{timeouts}");
    }
}

#[test]
fn retries_cover_status_codes_and_unprocessed_requests() {
    let fields = "retry: {codes: [503], attempts: 3, backoff: 1s}, timeouts: {request: 9s, backendRequest: 2s}";
    let split = convert(HttpRoute, fields).actions.0.splits.remove(0);
    let expected = v1::RetryPolicy {
        max_retries: 3,
        conditions: ["connect-failure", "refused-stream", "unavailable"].map(str::to_owned).into(),
        status_codes: vec![503],
        backoff_ms: 1_000,
        attempt_timeout_ms: 2_000,
    };
    assert_eq!((split.retry, split.request_timeout_ms), (Some(expected), 9_000));
    let split = convert(HttpRoute, "retry: {attempts: 0}").actions.0.splits.remove(0);
    assert_eq!(split.retry.unwrap().max_retries, 0, "it replaces the retries of a router");
}

#[test]
fn an_invalid_rule_fails_its_requests_and_leaves_the_others_working() {
    for (rule, named) in [
        ("filters: [{type: ExternalAuth, externalAuth: {protocol: HTTP}}]", "externalAuth.service"),
        ("filters: [{type: ExtensionRef, extensionRef: {name: auth}}]", "ExtensionRef"),
        ("filters: [{type: URLRewrite, urlRewrite: {future: 1}}]", "urlRewrite.future"),
        ("filters: [{type: URLRewrite, cors: {}}]", "do not match its type"),
        ("filters: [{type: RequestRedirect, requestRedirect: {}}]", "backendRefs"),
        ("filters: [{type: CORS, cors: {allowOrigins: ['a.test/b']}}]", "cors.allowOrigins"),
        (
            "filters: [{type: RequestHeaderModifier, requestHeaderModifier: {remove: [host]}}]",
            "\"host\"",
        ),
        (
            "matches: [{path: {type: Exact, value: /a}}], filters: [{type: URLRewrite, \
             urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /b}}}]",
            "PathPrefix",
        ),
        ("matches: [{sourceNetwork: office}]", "matches.sourceNetwork"),
        ("matches: [{}, {path: {type: RegularExpression, value: '('}}]", "regular expression"),
    ] {
        let mut cluster = Cluster::with_listeners(HTTP);
        cluster.add_route(
            HttpRoute,
            "pay",
            &format!("rules: [{{{TO_WEB}}}, {{{TO_WEB}, {rule}}}]"),
        );
        let outputs = cluster.translate();
        assert_eq!(splits(&outputs, "pay"), ["shop/web:80:http*1", "500*1"], "{rule}");
        assert_eq!(route_record(&outputs, "pay").unwrap().rules[1].matches.len(), 1, "{rule}");
        let conditions = route_conditions(&outputs, "pay");
        assert_condition(conditions, "Accepted", "True Accepted");
        assert_condition(conditions, "PartiallyInvalid", "True UnsupportedValue: Dropped Rule 2");
        assert!(describe(conditions, "PartiallyInvalid").contains(named), "{conditions:?}");
    }
}

#[test]
fn a_rejected_route_still_keeps_its_requests_from_broader_routes() {
    for spec in [
        "rules: [{backendRefs: [{name: web, port: 80, filters: [{type: ExtensionRef}]}]}]",
        "rules: [{backendRefs: [{name: web, port: 80, tls: {}}]}]",
        "rules: [{backendRefs: [{name: web, port: 80}]}], requireLogin: true",
    ] {
        let mut cluster = Cluster::with_listeners(HTTP);
        cluster.add_route(HttpRoute, "pay", spec);
        let outputs = cluster.translate();
        assert_eq!(splits(&outputs, "pay"), ["500*1"], "{spec}");
        assert!(route_record(&outputs, "pay").unwrap().backends.is_empty());
        let conditions = route_conditions(&outputs, "pay");
        assert_condition(conditions, "Accepted", "False UnsupportedValue");
        assert_condition(conditions, "PartiallyInvalid", "absent");
        assert_eq!(gateway_status(&outputs, "edge").listeners[0].attached_routes, 0);
    }
}

#[test]
fn invalid_matches_and_hostnames_never_widen_a_route() {
    let mut cluster = Cluster::with_listeners(HTTP);
    let matches = "matches: [{path: {type: RegularExpression, value: '('}}]";
    cluster.add_route(HttpRoute, "regex", &format!("rules: [{{{TO_WEB}, {matches}}}]"));
    cluster.add_web_route(HttpRoute, "host", &format!("hostnames: [{}.test]", "a".repeat(64)));
    let outputs = cluster.translate();
    for name in ["regex", "host"] {
        assert_eq!(route_record(&outputs, name), None);
        assert_condition(route_conditions(&outputs, name), "Accepted", "False UnsupportedValue");
    }
}

#[test]
fn a_malformed_header_value_fails_only_the_requests_of_a_specific_path() {
    let mut cluster = Cluster::with_listeners(HTTP);
    let headers = "headers: [{name: a, type: RegularExpression, value: '('}, {name: b, value: c}]";
    for (name, path) in [("admin", "/admin"), ("root", "/")] {
        let matches = format!("matches: [{{path: {{value: '{path}'}}, {headers}}}]");
        cluster.add_route(HttpRoute, name, &format!("rules: [{{{TO_WEB}, {matches}}}]"));
    }
    let outputs = cluster.translate();
    assert_eq!(route_record(&outputs, "root"), None);
    assert_eq!(splits(&outputs, "admin"), ["500*1"]);
    let kept = &route_record(&outputs, "admin").unwrap().rules[0].matches[0].0;
    assert_eq!(comparison(kept.path.as_ref()), Comparison::Prefix("/admin".to_owned()));
    assert_eq!(Vec::from_iter(kept.headers.iter().map(|it| it.value.is_some())), [false, true]);
    assert_condition(route_conditions(&outputs, "admin"), "Accepted", "False UnsupportedValue");
}

#[test]
fn rule_names_are_valid_traffic_labels() {
    assert_eq!(convert(HttpRoute, "").actions.0.name, "pay.shop/1");
    assert_eq!(convert(HttpRoute, "name: cart").actions.0.name, "pay.shop/cart");
    let label = |last: &str| {
        let name = format!("{}{last}", "a".repeat(252));
        route_label(&object_name(&"n".repeat(63), &name), &name)
    };
    let long = label("b");
    assert!(long.len() <= 128 && long.splitn(2, '/').all(is_service_name), "{long}");
    assert_ne!(long, label("c"));
}
