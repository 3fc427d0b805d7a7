use serde_json::json;

use super::*;

fn parse_arguments(arguments: &Value, required: bool) -> Result<ExtAuthz, String> {
    ExtAuthz::parse(&EnvoyExtension {
        name: EXT_AUTHZ.to_owned(),
        required,
        arguments: arguments.as_object().unwrap().clone(),
        ..EnvoyExtension::default()
    })
}

#[test]
fn reads_grpc_service_from_hcl_blocks_with_any_key_spelling() {
    let arguments = json!({"proxy_type": "connect-proxy", "listenerType": "inbound", "config": [{
        "stat_prefix": "authz", "ClearRouteCache": true, "StatusOnError": 503.0,
        "grpc_service": [{
            "target": [{"service": [{"name": "authz"}], "timeout": "1.5s"}],
            "InitialMetadata": {"Key": "X-Tenant", "Value": "shop"},
        }],
    }]});
    let settings = v1::ExternalAuthorization {
        grpc: true,
        timeout_ms: 1_500,
        status_on_error: 503,
        added_headers: vec![v1::Header { name: "x-tenant".to_owned(), value: "shop".to_owned() }],
        ..v1::ExternalAuthorization::default()
    };
    let target = ExtAuthzTarget::Service("authz".to_owned());
    assert_eq!(parse_arguments(&arguments, true), Ok(ExtAuthz { target, settings }));
    assert!(!parse_arguments(&arguments, false).unwrap().settings.allow_on_error);
}

#[test]
fn reads_http_service_with_header_lists() {
    let arguments = json!({"Config": {"HttpService": {
        "Target": {"URI": "http://localhost:9191"},
        "PathPrefix": "/check",
        "AuthorizationRequest": {"AllowedHeaders": [{"Prefix": "X-", "IgnoreCase": true}]},
        "AuthorizationResponse": {"AllowedUpstreamHeaders": [{"Exact": "x-user"}]},
    }}});
    let ExtAuthz { target, settings } = parse_arguments(&arguments, true).unwrap();
    assert_eq!(target, ExtAuthzTarget::Address("127.0.0.1:9191".parse().unwrap()));
    assert_eq!((settings.grpc, settings.path_prefix.as_str()), (false, "/check"));
    let matcher =
        |comparison, ignore_case| [v1::TextMatch { comparison: Some(comparison), ignore_case }];
    assert_eq!(settings.allowed_headers, matcher(Comparison::Prefix("X-".to_owned()), true));
    assert_eq!(settings.upstream_headers, matcher(Comparison::Exact("x-user".to_owned()), false));
}

#[test]
fn reads_body_settings_and_limits_their_size() {
    let parse = |body: Value| {
        let service = json!({"Target": {"URI": "localhost:9191"}});
        let arguments = json!({"Config": {"GrpcService": service, "WithRequestBody": body}});
        parse_arguments(&arguments, false).unwrap()
    };
    assert_eq!(parse(json!({})).settings.request_body, None);
    let largest = parse(json!([{"max_request_bytes": 1_048_576, "AllowPartialMessage": true}]));
    let expected =
        v1::AuthorizationBody { max_bytes: 1 << 20, allow_partial: true, pack_as_bytes: false };
    assert_eq!(largest.settings.request_body, Some(expected));
    assert_eq!(largest.check_body_limit(), Ok(()));
    for bytes in [1_048_577_u64, 1 << 32] {
        let problem = parse(json!({"MaxRequestBytes": bytes})).check_body_limit().unwrap_err();
        assert!(problem.contains("MaxRequestBytes must be at most 1048576"), "{problem}");
    }
}

#[test]
fn rejects_invalid_and_unsupported_arguments_by_name() {
    for (parent, key, value, expected) in [
        ("", "ListenerType", json!("outbound"), "ListenerType \"outbound\" is not supported"),
        ("", "ProxyType", json!("api-gateway"), "set it to \"connect-proxy\""),
        ("", "InsertOptions", json!({"Location": "First"}), "InsertOptions is not supported"),
        ("", "Config", json!({}), "exactly one of GrpcService or HttpService"),
        ("/Config", "GrpcService", json!({}), "exactly one of GrpcService or HttpService"),
        ("/Config", "FailOpen", json!(true), "Arguments.Config.FailOpen is unknown"),
        ("/Config", "WithRequestBody", json!({"MaxRequestBytes": 0}), "must be at least 1"),
        ("/Config", "WithRequestBody", json!({"PackAsBytes": true}), "must be at least 1"),
        ("/Config", "WithRequestBody", json!({"Max": 1}), "WithRequestBody.Max is unknown"),
        ("/Config", "IncludePeerCertificate", json!(true), "IncludePeerCertificate is not"),
        ("/Config", "StatusOnError", json!(42), "from 200 to 599, not 42"),
        ("/Config/HttpService", "PathPrefix", json!("check"), "starts with '/'"),
        (
            "/Config/HttpService",
            "AuthorizationRequest",
            json!({"AllowedHeaders": [{"Exact": "a", "Prefix": "b"}]}),
            "AllowedHeaders[0]: exactly one of",
        ),
        (
            "/Config/HttpService",
            "AuthorizationRequest",
            json!({"HeadersToAdd": [{"Key": "a b"}]}),
            "\"a b\" is not a valid header name",
        ),
        ("/Config/HttpService/Target", "URI", json!("192.0.2.1:80"), "must be a loopback address"),
        ("/Config/HttpService/Target", "URI", json!("https://localhost:1"), "without TLS"),
        ("/Config/HttpService/Target", "Service", json!({"Name": "a"}), "one of Service or URI"),
        ("/Config/HttpService/Target", "Timeout", json!(5), "a duration with a unit"),
    ] {
        let mut arguments = json!({"Config": {"HttpService": {"Target": {"URI": "[::1]:9191"}}}});
        assert!(parse_arguments(&arguments, true).is_ok());
        arguments.pointer_mut(parent).unwrap()[key] = value;
        let problem = parse_arguments(&arguments, true).unwrap_err();
        assert!(problem.contains(expected), "{key}: {problem}");
    }
}
