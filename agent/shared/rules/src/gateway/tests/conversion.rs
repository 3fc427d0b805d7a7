use std::time::Duration;

use lictor_api::types::config_entry::{
    ConfigEntry, HttpsRedirect, IngressService, ListenerClients,
};
use serde_json::{Value, json};

use super::*;

fn convert_rule(rule: &Value) -> Vec<v1::GatewayRoute> {
    let entry = ConfigEntry::read(json!({"Kind": "http-route", "Name": "a", "Rules": [rule]}));
    let Ok(ConfigEntry::HttpRoute(route)) = entry else { panic!("{entry:?}") };
    convert::http_rule("a/1", &route.rules[0])
}

fn removal(name: &str) -> v1::HeaderChanges {
    v1::HeaderChanges { remove: strings(&[name]), ..Default::default() }
}

#[test]
fn each_match_becomes_a_route_with_the_same_actions() {
    let condition =
        |kind: &str, name: &str, value: &str| json!({"Match": kind, "Name": name, "Value": value});
    let routes = convert_rule(&json!({"Services": [{"Name": "web"}], "Matches": [
        {"Path": {"Match": "segment-prefix", "Value": "/a"}, "Method": "put"},
        {"Path": {"Match": "exact", "Value": "/b"}, "Query": [condition("regex", "v", "[12]")]},
        {"Path": {"Match": "regex", "Value": "/c[0-9]"}},
        {"Path": {"Value": "/d"},
            "Headers": [condition("present", "x-a", ""), condition("suffix", "x-b", "z")]},
    ]}));
    assert!(routes.iter().all(|it| it.name == "a/1" && it.splits[0].backend == "web"));
    let matches = RouteMatches::compile(&routes).unwrap();
    for (request, expected) in [
        ("PUT /a/1", Some(0)),
        ("PUT /ab", None),
        ("GET /a", None),
        ("GET /b?v=2", Some(1)),
        ("GET /b?v=3", None),
        ("GET /b/?v=2", None),
        ("GET /c7", Some(2)),
        ("GET /de | x-a: 1 | x-b: yz", Some(3)),
        ("GET /de | x-a: 1 | x-b: zy", None),
        ("GET /de | x-b: yz", None),
    ] {
        assert_eq!(matches.first_match(&parse_request(request)), expected, "{request}");
    }
    let without_matches = convert_rule(&json!({}));
    assert!(matches!(&without_matches[..], [only] if only.r#match.is_none()));
}

#[test]
fn filters_of_a_service_replace_those_of_the_rule_except_headers() {
    let route = convert_rule(&json!({
        "Filters": {
            "URLRewrite": {"Path": "/v1", "Hostname": "rule.test"},
            "TimeoutFilter": {"RequestTimeout": "2s", "IdleTimeout": "1s"},
            "RetryFilter": {"NumRetries": 3, "RetryOnConnectFailure": true},
            "Headers": [{"Remove": ["a"]}],
        },
        "ResponseFilters": {"Headers": [{"Remove": ["b"]}]},
        "Services": [{"Name": "old"}, {
            "Name": "new", "Weight": 9,
            "Filters": {"URLRewrite": {"Path": "/v2"}, "TimeoutFilter": {"IdleTimeout": "5s"},
                "RetryFilter": {}, "Headers": [{"Remove": ["c"]}]},
            "ResponseFilters": {"Headers": [{"Remove": ["d"]}]},
        }],
    }))
    .remove(0);
    let split = |name: &str, weight, path| v1::GatewaySplit {
        backend: name.to_owned(),
        service: name.to_owned(),
        weight,
        path: Some(replace_prefix(path)),
        ..Default::default()
    };
    let conditions = strings(&["connect-failure"]);
    let old = v1::GatewaySplit {
        host: "rule.test".to_owned(),
        request_timeout_ms: 2000,
        idle_timeout_ms: 1000,
        retry: Some(v1::RetryPolicy {
            max_retries: 3,
            conditions,
            status_codes: Vec::new(),
            ..<_>::default()
        }),
        ..split("old", 1, "/v1")
    };
    let new = v1::GatewaySplit {
        idle_timeout_ms: 5000,
        request_headers: vec![removal("c")],
        response_headers: vec![removal("d")],
        ..split("new", 9, "/v2")
    };
    assert_eq!(route.splits, [old, new]);
    assert_eq!(route.request_headers, [removal("a")]);
    assert_eq!(route.response_headers, [removal("b")]);
}

#[test]
fn jwt_requirement_of_one_service_applies_to_the_whole_rule() {
    let jwt = |name: &str| json!({"JWT": {"Providers": [{"Name": name}]}});
    let services = json!([{"Name": "open"}, {"Name": "closed", "Filters": jwt("okta")}]);
    let route = convert_rule(&json!({"Filters": jwt("auth0"), "Services": services})).remove(0);
    let mut providers: Vec<_> = route.jwt.iter().map(|it| it.providers[0].name.as_str()).collect();
    providers.sort_unstable();
    assert_eq!(providers, ["auth0", "okta"]);
}

#[test]
fn redirect_and_cors_keep_every_field() {
    let route = convert_rule(&json!({"Filters": {
        "Redirect": {"Scheme": "https", "Hostname": "b", "Port": 1, "Path": "/c",
            "StatusCode": 301},
        "CORS": {"AllowOrigins": ["https://a"], "AllowMethods": ["PUT"], "AllowHeaders": ["x-a"],
            "ExposeHeaders": ["x-b"], "AllowCredentials": true, "MaxAge": "10m"},
    }}))
    .remove(0);
    let (scheme, host, path) = ("https".to_owned(), "b".to_owned(), Some(replace_prefix("/c")));
    assert_eq!(route.redirect, Some(v1::Redirect { scheme, host, port: 1, path, status: 301 }));
    let cors = v1::Cors {
        allow_origins: strings(&["https://a"]),
        allow_methods: strings(&["PUT"]),
        allow_headers: strings(&["x-a"]),
        expose_headers: strings(&["x-b"]),
        allow_credentials: true,
        max_age_seconds: 600,
    };
    assert_eq!(route.cors, Some(cors));
}

#[test]
fn ingress_route_sends_every_request_to_the_named_service() {
    let service = json!({"Name": "*", "CORS": {"AllowOrigins": ["*"]},
        "RequestHeaders": {"Remove": ["a"]}, "ResponseHeaders": {"Remove": ["b"]}});
    let service: IngressService = serde_json::from_value(service).unwrap();
    let route = convert::ingress_route("web", &service);
    assert!(route.name.is_empty() && route.r#match.is_none() && route.cors.is_some());
    assert!(matches!(&route.splits[..], [only] if only.service == "web" && only.weight == 1));
    assert_eq!(route.request_headers, [removal("a")]);
    assert_eq!(route.response_headers, [removal("b")]);
}

#[test]
fn https_redirect_keeps_the_method_by_default() {
    assert_eq!(convert::listener_options(None, None, None), v1::GatewayListener::default());
    let clients = ListenerClients {
        proxy_protocol: true,
        trusted_hops: 2,
        trusted_proxies: strings(&["::1"]),
        max_connections: 3,
    };
    for (status_code, status) in [(0, 308), (301, 301)] {
        let redirect = HttpsRedirect { port: 8443, status_code };
        let scheme = "https".to_owned();
        let expected = v1::GatewayListener {
            proxy_protocol: true,
            trusted_hops: 2,
            trusted_proxies: strings(&["::1"]),
            max_connections_per_client: 3,
            https_redirect: Some(v1::Redirect { scheme, port: 8443, status, ..Default::default() }),
            ..Default::default()
        };
        assert_eq!(convert::listener_options(Some(&clients), Some(&redirect), None), expected);
    }
}

#[test]
fn short_timeout_does_not_become_zero() {
    let millis = |nanos| convert::timeout_millis(Duration::from_nanos(nanos));
    assert_eq!([0, 1, 1_000_000, 1_000_001].map(millis), [0, 1, 1, 2]);
    assert_eq!(convert::timeout_millis(Duration::MAX), u64::MAX);
}
