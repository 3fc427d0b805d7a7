//! The HTTP settings, L7 intentions and external authorization that a sidecar receives.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use lictor_api::{
    mesh::v1::{self, jwt_provider::Keys, remote_key_set::TrustedCa},
    types::{catalog::NodeService, config_entry::ConfigEntry},
};
use lictor_core::{
    fsm::{Command, ConfigEntryCommand},
    state::{State, Topic, WatchSet},
};
use serde_json::{Value, json};

use super::{TEST_OPTIONS, apply, compile, compile_messages, state_with_ca, web_proxy};
use crate::{
    intention,
    proxy::{CompileOptions, Subject},
};

/// Stores the entries. Intentions are stored without validation, as the first release did.
fn state_with_entries(entries: &[Value]) -> State {
    let mut state = state_with_ca();
    for entry in entries.iter().cloned() {
        let entry = match entry["Kind"].as_str() {
            Some("service-intentions") => ConfigEntry::try_from(entry).unwrap(),
            _ => ConfigEntry::read(entry).unwrap(),
        };
        let command = ConfigEntryCommand::Upsert { entry, expected: None };
        apply(&mut state, Command::ConfigEntry(Box::new(command)));
    }
    state
}

fn web_intentions(sources: &Value, jwt: &Value) -> Value {
    json!({"Kind": "service-intentions", "Name": "web", "Sources": sources, "JWT": jwt})
}

/// Returns an extension that fails closed if it is `required`, and open otherwise.
fn ext_authz(service_kind: &str, target: &Value, required: bool) -> Value {
    let config = json!({service_kind: {"Target": target}, "FailureModeAllow": !required});
    json!({"Name": "builtin/ext-authz", "Required": required, "Arguments": {"Config": config}})
}

fn proxy_with_config(config: &Value) -> NodeService {
    let mut proxy = web_proxy();
    proxy.proxy.config = serde_json::from_value(config.clone()).unwrap();
    proxy
}

#[test]
fn registration_overrides_service_and_proxy_defaults() {
    let global = json!({"Kind": "proxy-defaults",
        "Config": {"Protocol": "HTTP2", "local_request_timeout_ms": "100"}});
    let service = json!({"Kind": "service-defaults", "Name": "web", "Protocol": "grpc",
        "LocalRequestTimeoutMs": 200});
    let inbound = |entries: &[Value], config: Value| {
        let proxy = compile(&state_with_entries(entries), &proxy_with_config(&config)).proxy;
        let http = proxy.inbound_http?;
        Some((http.protocol(), http.request_timeout_ms, http.omit_client_certificate))
    };
    let both = [global, service];
    assert_eq!(inbound(&[], json!({})), None);
    assert_eq!(inbound(&both[..1], json!({})), Some((v1::Protocol::Http2, 100, false)));
    assert_eq!(inbound(&both, json!({})), Some((v1::Protocol::Grpc, 200, false)));
    let own = json!({"protocol": "http", "local_request_timeout_ms": 0});
    assert_eq!(inbound(&both, own), Some((v1::Protocol::Http, 0, false)));
    assert_eq!(inbound(&both, json!({"protocol": "tcp"})), None);
}

#[test]
fn unregistered_proxy_gets_mesh_settings_limits_and_tracing() {
    let normalization =
        json!({"MergeSlashes": true, "PathWithEscapedSlashesAction": "REJECT_REQUEST"});
    let state = state_with_entries(&[
        json!({"Kind": "mesh", "HTTP": {"SanitizeXForwardedClientCert": true,
            "Incoming": {"RequestNormalization": normalization}}}),
        json!({"Kind": "proxy-defaults", "AccessLogs": {"Enabled": true}, "Config": {
            "max_request_headers_kb": 70, "tracing_otlp_url": "http://127.0.0.1:4318/v1/traces",
            "tracing_sample_percent": "0.25", "tracing_propagation": "b3"}}),
        json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http",
            "MaxRequestHeadersKB": 96, "RateLimits": {"InstanceLevel": {
                "RequestsPerSecond": 100,
                "Routes": [{"PathPrefix": "/a", "RequestsPerSecond": 5, "RequestsMaxBurst": 9}]}}}),
    ]);
    let mut topics = WatchSet::default();
    let proxy =
        compile_messages(&state, &mut topics, Subject::Service("web"), TEST_OPTIONS).unwrap().proxy;
    assert!(topics.iter().any(|topic| *topic == Topic::ConfigKind("mesh".into())));
    let tracing = v1::Tracing {
        otlp_url: "http://127.0.0.1:4318/v1/traces".to_owned(),
        sampled_per_million: 2_500,
        starts_with_b3: true,
    };
    let settings =
        v1::HttpSettings { max_header_bytes: 96 << 10, log_requests: true, tracing: Some(tracing) };
    assert_eq!(proxy.http, Some(settings));
    let inbound = proxy.inbound_http.unwrap();
    let limits = inbound.rate_limits.iter();
    let limits = limits.map(|it| (it.r#match.is_some(), it.requests_per_second, it.burst));
    assert_eq!(Vec::from_iter(limits), [(true, 5, 9), (false, 100, 100)]);
    assert!(inbound.omit_client_certificate);
    let normalization = inbound.normalization.unwrap();
    assert!(normalization.merge_slashes);
    assert_eq!(normalization.escaped_slashes(), v1::EscapedSlashes::Reject);

    let huge = proxy_with_config(&json!({"max_request_headers_kb": u32::MAX}));
    assert_eq!(compile(&state, &huge).proxy.http.unwrap().max_header_bytes, 8 << 20);
}

#[test]
fn jwt_requirement_denies_connections_and_applies_to_allowed_requests() {
    let sources = json!([{"Name": "a", "Action": "allow"}, {"Name": "b", "Action": "deny"}]);
    let jwt = json!({"Providers": [{"Name": "SSO"}, {"Name": "remote"}, {"Name": "missing"}]});
    let cluster = json!({"TLSCertificates": {"TrustedCA": {"Filename": "/ca.pem"}}});
    let state = state_with_entries(&[
        web_intentions(&sources, &jwt),
        json!({"Kind": "jwt-provider", "Name": "sso",
            "JSONWebKeySet": {"Local": {"JWKS": "eyJrZXlzIjpbXX0="}}}),
        json!({"Kind": "jwt-provider", "Name": "remote", "JSONWebKeySet":
            {"Remote": {"URI": "https://127.0.0.1/keys", "JWKSCluster": cluster}}}),
    ]);
    let entries = &state.config_entries;
    assert!(!intention::decide(&state, "a", "web", true).allow);
    assert_eq!(intention::reachable(entries, "a").count(), 0);
    assert_eq!(Vec::from_iter(intention::possibly_reachable(entries, "a")), ["web"]);
    assert!(intention::may_send(entries, "a", "web", false));
    assert!(!intention::may_send(entries, "b", "web", true));

    let (mut topics, subject) = (WatchSet::default(), Subject::Service("web"));
    let closed = CompileOptions { default_allow: false, ..TEST_OPTIONS };
    let intentions = compile_messages(&state, &mut topics, subject, closed).unwrap().intentions;
    let [allowed, denied] = &intentions.list[..] else { panic!("{intentions:?}") };
    assert!(!allowed.allow && !denied.allow && denied.http.is_none());
    let rules = allowed.http.as_ref().unwrap();
    assert!(rules.otherwise_allow && rules.jwt.as_ref().unwrap().providers.len() == 3);
    let [local, remote] = &intentions.jwt_providers[..] else { panic!("{intentions:?}") };
    assert_eq!((local.name.as_str(), local.clock_skew_seconds), ("SSO", 30));
    assert_eq!(local.keys, Some(Keys::KeySet(r#"{"keys":[]}"#.to_owned())));
    let Some(Keys::RemoteKeySet(keys)) = &remote.keys else { panic!("{remote:?}") };
    assert_eq!(keys.trusted_ca, Some(TrustedCa::CaFile("/ca.pem".to_owned())));
    assert!(topics.iter().any(|topic| *topic == Topic::config_entry("jwt-provider", "missing")));
}

#[test]
fn source_with_permissions_is_watched_for_revocations() {
    let permissions = json!([{"Action": "allow", "HTTP": {"PathPrefix": "/open"}}]);
    let sources = json!([{"Name": "a", "Permissions": permissions}]);
    let state = state_with_entries(&[web_intentions(&sources, &Value::Null)]);
    let (mut topics, subject) = (WatchSet::default(), Subject::Service("web"));
    let closed = CompileOptions { default_allow: false, ..TEST_OPTIONS };
    let intentions = compile_messages(&state, &mut topics, subject, closed).unwrap().intentions;
    let rules = intentions.list[0].http.as_ref().unwrap();
    assert!(rules.permissions[0].allow && !rules.otherwise_allow && !intentions.list[0].allow);
    assert!(topics.iter().any(|topic| matches!(topic, Topic::RevokedOf(_))));
}

#[test]
fn invalid_stored_permission_denies_the_source_entirely() {
    for invalid in [
        json!({"action": "deny", "http": {"path_prefix": "/admin"}}),
        json!({"Action": "deny", "HTTP": {"PathPrefix": "admin"}}),
        json!({"Action": "deny", "HTTP": {"PathRegex": "("}}),
    ] {
        let permissions = json!([{"Action": "allow", "HTTP": {"PathPrefix": "/"}}, invalid]);
        let sources = json!([{"Name": "a", "Permissions": permissions}]);
        let state = state_with_entries(&[web_intentions(&sources, &Value::Null)]);
        let received = compile(&state, &web_proxy()).intentions.list.remove(0);
        assert!(!received.allow, "{invalid}");
        // Only sidecars compile regular expressions.
        let compiles = received.http.map(|it| lictor_rules::Permissions::compile(&it).is_ok());
        assert_eq!(compiles, invalid["HTTP"].get("PathRegex").map(|_| false), "{invalid}");
        let entries = &state.config_entries;
        let stored = entries.get("service-intentions", "web").unwrap();
        assert!(crate::validation::review_stored_entry(&state, stored).is_some(), "{invalid}");
        let (mut request, ()) = http::Request::new(()).into_parts();
        assert!(!intention::decide_request(&state, "a", "web", true, &mut request).allow);
    }
}

#[test]
fn unusable_extension_denies_if_required_and_is_reported_otherwise() {
    let (loopback, db) = (json!({"URI": "localhost:9191"}), json!({"Service": {"Name": "DB"}}));
    let unknown = json!({"Service": {"Name": "authz"}});
    let state = state_with_entries(&[
        json!({"Kind": "proxy-defaults",
            "EnvoyExtensions": [ext_authz("GrpcService", &loopback, false)]}),
        json!({"Kind": "service-defaults", "Name": "web", "EnvoyExtensions": [
            ext_authz("GrpcService", &db, true),
            ext_authz("GrpcService", &unknown, false),
            ext_authz("GrpcService", &unknown, true),
            ext_authz("HttpService", &loopback, true),
        ]}),
    ]);
    let services = compile(&state, &web_proxy()).proxy.external_authorization;
    let addresses = Vec::from_iter(services.iter().map(|it| (&*it.address, it.allow_on_error)));
    let usable = [("127.0.0.1:9191", true), ("127.0.0.1:5000", false)];
    assert_eq!(addresses, [usable[0], usable[1], ("", true), ("", false), ("", false)]);
    assert!(services[2].unavailable.contains("no upstream for \"authz\""));
    assert!(services[4].unavailable.contains("cannot authorize TCP connections"));

    let service = "other".to_owned();
    let conflict = [v1::UpstreamRequest { service, bind_port: 5000, ..Default::default() }];
    let (options, proxy) = (CompileOptions { upstreams: &conflict, ..TEST_OPTIONS }, web_proxy());
    let compiled =
        compile_messages(&state, &mut WatchSet::default(), Subject::Proxy(&proxy), options);
    assert!(!compiled.unwrap().proxy.external_authorization[1].unavailable.is_empty());
}

#[test]
fn sidecar_without_http_support_denies_what_it_cannot_enforce() {
    let permissions = json!([{"Action": "allow", "HTTP": {"PathPrefix": "/"}}]);
    let sources =
        json!([{"Name": "a", "Permissions": permissions}, {"Name": "b", "Action": "allow"}]);
    let compile_old = |extensions: Value| {
        let state = state_with_entries(&[
            json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http",
                "MaxRequestHeadersKB": 96, "EnvoyExtensions": extensions}),
            web_intentions(&sources, &Value::Null),
        ]);
        let old = CompileOptions { supports_http: false, ..TEST_OPTIONS };
        let compiled =
            compile_messages(&state, &mut WatchSet::default(), Subject::Service("web"), old);
        let compiled = compiled.unwrap();
        let (proxy, intentions) = (compiled.proxy, compiled.intentions);
        assert!(proxy.inbound_http.is_none() && proxy.http.is_none());
        assert!(proxy.external_authorization.is_empty());
        assert!(intentions.list.iter().all(|intention| intention.http.is_none()));
        (intentions.default_allow, Vec::from_iter(intentions.list.iter().map(|it| it.allow)))
    };
    let (loopback, unknown) = (json!({"URI": "localhost:1"}), json!({"Service": {"Name": "x"}}));
    for target in [&loopback, &unknown] {
        let optional = json!([ext_authz("GrpcService", target, false)]);
        // The denial of `a` covers `a-sidecar-proxy`.
        assert_eq!(compile_old(optional), (true, vec![false, false, true]));
        let extensions = json!([ext_authz("GrpcService", target, true)]);
        assert_eq!(compile_old(extensions), (false, Vec::new()));
    }
}

#[test]
fn body_check_is_unavailable_to_a_sidecar_that_cannot_send_bodies() {
    let compile_service = |protocol: &str, required: bool, supports_authorization_body: bool| {
        let mut extension = ext_authz("GrpcService", &json!({"URI": "localhost:9191"}), required);
        extension["Arguments"]["Config"]["WithRequestBody"] = json!({"MaxRequestBytes": 8});
        let state = state_with_entries(&[json!({"Kind": "service-defaults", "Name": "web",
            "Protocol": protocol, "EnvoyExtensions": [extension]})]);
        let options = CompileOptions { supports_authorization_body, ..TEST_OPTIONS };
        let compiled =
            compile_messages(&state, &mut WatchSet::default(), Subject::Service("web"), options);
        compiled.unwrap().proxy.external_authorization.remove(0)
    };
    assert_eq!(compile_service("http", true, true).request_body.unwrap().max_bytes, 8);
    for required in [false, true] {
        let old = compile_service("http", required, false);
        assert!(old.unavailable.contains("does not support WithRequestBody"), "{old:?}");
        assert_eq!(old.allow_on_error, !required);
    }
    let tcp = compile_service("tcp", true, false);
    assert_eq!((tcp.address.as_str(), tcp.request_body), ("127.0.0.1:9191", None));
}

#[test]
fn stored_symmetric_keys_are_not_sent_to_sidecars() {
    let keys = BASE64_STANDARD.encode(r#"{"keys": [{"kty": "oct", "k": "AA"}, {"kty": "EC"}]}"#);
    let sources = json!([{"Name": "a", "Action": "allow"}]);
    let state = state_with_entries(&[
        web_intentions(&sources, &json!({"Providers": [{"Name": "sso"}]})),
        json!({"Kind": "jwt-provider", "Name": "sso", "JSONWebKeySet": {"Local": {"JWKS": keys}}}),
    ]);
    let provider = compile(&state, &web_proxy()).intentions.jwt_providers.remove(0);
    assert_eq!(provider.keys, Some(Keys::KeySet(r#"{"keys":[{"kty":"EC"}]}"#.to_owned())));
}
