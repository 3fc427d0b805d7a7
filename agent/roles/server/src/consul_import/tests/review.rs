//! Tests that records are validated like writes, and that lost restrictions are marked.

use lictor_api::types::acl::ANONYMOUS_ACCESSOR;
use rcgen::{BasicConstraints, CertificateParams, CustomExtension, IsCa, KeyPair, date_time_ymd};

use super::*;

/// Returns the ordinary warnings, and those that weaken security.
fn split_warnings(report: &ImportReport) -> (String, String) {
    let lines = |weakens: bool| {
        let warnings = report.warnings().into_iter().filter(|it| it.weakens_security == weakens);
        warnings.map(|warning| warning.to_lines()).collect::<Vec<_>>().join("\n")
    };
    (lines(false), lines(true))
}

fn review(records: &[(u8, Value)]) -> (String, String) {
    split_warnings(&convert_consul_state(&mut &consul_state(records)[..], MEMORY_BYTES).unwrap().1)
}

fn web_entry(kind: &str, mut fields: Value) -> (u8, Value) {
    fields["Name"] = if kind == PROXY_DEFAULTS { "global" } else { "web" }.into();
    entry_record(kind, &fields)
}

fn all_http() -> (u8, Value) {
    web_entry(PROXY_DEFAULTS, json!({"Config": {"protocol": "http"}}))
}

fn ext_authz(config: &Value) -> Value {
    json!([{"Name": "builtin/ext-authz", "Arguments": {"Config": config}}])
}

fn local_target() -> Value {
    json!({"Target": {"URI": "127.0.0.1:9191"}})
}

#[test]
fn entries_that_fail_closed_are_named_with_their_effect() {
    let headers = json!({"Set": {"x-from": "%HOSTNAME%"}});
    let unknown_subset = json!({"Service": "db", "ServiceSubset": "v9"});
    let permissions = json!([{"Action": "deny", "HTTP": {"PathRegex": "("}}]);
    for (kind, fields, expected) in [
        (
            "service-router",
            json!({"Routes": [{"Destination": {"RequestHeaders": headers}}]}),
            "wrong service",
        ),
        (
            "service-router",
            json!({"Routes": [{"Destination": unknown_subset}]}),
            "connections to the service fail",
        ),
        (
            "service-intentions",
            json!({"Sources": [{"Name": "a", "Permissions": permissions}]}),
            "callers are denied",
        ),
        ("service-defaults", json!({"ExternalSNI": "db.example"}), "ExternalSNI is stored"),
        (
            "ingress-gateway",
            json!({"Listeners": [{"Port": 0, "Services": [{"Name": "db"}]}]}),
            "Listeners[0].Port",
        ),
        (
            "http-route",
            json!({"Rules": [{"Filters": {"JWT": {"Providers": [{"Name": "gone"}]}}}]}),
            "Provider Name: gone",
        ),
        ("service-defaults", json!({"Mode": "sideways"}), "skipped"),
        (
            "service-defaults",
            json!({"EnvoyExtensions": [{"Name": "builtin/otel-access-logging"}]}),
            "not applied",
        ),
    ] {
        let (warnings, risks) = review(&[all_http(), web_entry(kind, fields)]);
        assert!(warnings.contains(&format!("{kind}/web")), "{expected}: {warnings}");
        assert!(warnings.contains(expected), "{expected}: {warnings}");
        assert_eq!(risks, "", "{expected}");
    }
}

#[test]
fn destinations_and_links_are_restored_and_reviewed() {
    let destination = |address: &str| {
        web_entry("service-defaults", json!({"Destination": {"Addresses": [address], "Port": 443}}))
    };
    let gateway = |link: Value| web_entry("terminating-gateway", json!({"Services": [link]}));
    let (link, without_ca) = (json!({"Name": "web"}), json!({"Name": "web", "SNI": "db.example"}));
    let (warnings, risks) = review(&[destination("db.example"), gateway(link)]);
    assert!(!warnings.contains("/web") && risks.is_empty(), "{warnings}{risks}");
    let (warnings, _) = review(&[destination("db.example")]);
    assert!(warnings.contains("Destination is not applied"), "{warnings}");
    let (warnings, _) = review(&[destination("db.example:443"), gateway(without_ca.clone())]);
    for expected in ["restored, but a write would reject it", "Destination.Port", "add CAFile"] {
        assert!(warnings.contains(expected), "{expected}: {warnings}");
    }
    let exported = json!({"Kind": "terminating-gateway", "Name": "out", "Services": [without_ca]});
    let (_, risks) = split_warnings(&review_exported_entries(vec![exported]));
    assert!(risks.contains("terminating-gateway/out"), "{risks}");
}

#[test]
fn optional_authorization_with_a_body_weakens_nothing() {
    let config = json!({"GrpcService": local_target(), "WithRequestBody": {"MaxRequestBytes": 8}});
    let defaults = web_entry("service-defaults", json!({"EnvoyExtensions": ext_authz(&config)}));
    let (_, risks) = review(&[all_http(), defaults]);
    assert_eq!(risks, "");
}

#[test]
fn lost_restrictions_of_entries_weaken_security() {
    let unsupported = json!({"GrpcService": local_target(), "IncludePeerCertificate": true});
    let body = json!({"MaxRequestBytes": 2 << 20, "AllowPartialMessage": true});
    let truncated = json!({"GrpcService": local_target(), "WithRequestBody": body});
    let limits = |level: Value| json!({"InstanceLevel": level});
    let bad_route = json!({"Routes": [{"PathRegex": "(", "RequestsPerSecond": 1}]});
    for (fields, expected) in [
        (json!({"EnvoyExtensions": ext_authz(&unsupported)}), "IncludePeerCertificate"),
        (json!({"EnvoyExtensions": ext_authz(&truncated)}), "only the first"),
        (
            json!({"EnvoyExtensions": ext_authz(&json!({"HttpService": local_target()}))}),
            "protocol tcp",
        ),
        (json!({"EnvoyExtensions": [{"Name": "builtin/wasm"}]}), "builtin/wasm"),
        (json!({"EnvoyExtensions": [{"Name": "builtin/lua", "Required": true}]}), "builtin/lua"),
        (
            json!({"RateLimits": limits(json!({"RequestsPerSecond": 1}))}),
            "incompatible with RateLimits",
        ),
        (json!({"Protocol": "http", "RateLimits": limits(bad_route)}), "Routes[0]"),
        (json!({"UpstreamConfig": {"Defaults": {"EnvoyClusterJSON": "{}"}}}), "EnvoyClusterJSON"),
        (json!({"OnlyOnMondays": true}), "OnlyOnMondays"),
        (json!({"Mode": "sideways", "MaxInboundConnections": 5}), "skipped"),
    ] {
        let (_, risks) = review(&[web_entry("service-defaults", fields)]);
        assert!(risks.contains("service-defaults/web"), "{expected}: {risks}");
        assert!(risks.contains(expected), "{expected}: {risks}");
    }
    let listener = json!({"Config": {"envoy_public_listener_json": "{}"}});
    let (_, risks) = review(&[web_entry(PROXY_DEFAULTS, listener)]);
    assert!(risks.contains("proxy-defaults/global (Config.envoy_public_listener_json"), "{risks}");
}

#[test]
fn lost_jwt_requirements_of_routes_weaken_security() {
    let rules = |jwt: Value| json!([{"Filters": {"JWT": jwt}}]);
    let valid = rules(json!({"Providers": [{"Name": "okta"}]}));
    let unknown_field = rules(json!({"Providers": [{"Name": "okta", "Scopes": ["admin"]}]}));
    for (fields, expected) in [
        (json!({"Rules": valid, "Hostnames": ["example.*"]}), "skipped"),
        (json!({"Rules": unknown_field}), "Scopes"),
        (json!({"Rules": rules(json!({}))}), "requires no token"),
    ] {
        let (_, risks) = review(&[web_entry("http-route", fields)]);
        assert!(risks.contains("http-route/web"), "{expected}: {risks}");
        assert!(risks.contains(expected), "{expected}: {risks}");
    }
    let exported = json!({"Kind": "http-route", "Name": "web", "Rules": valid});
    let (_, risks) = split_warnings(&review_exported_entries(vec![exported]));
    assert!(risks.contains("Provider Name: okta"), "{risks}");
}

#[test]
fn proxies_are_checked_with_their_registration() {
    let risks = |central: &Value, registered: &Value| {
        let proxy = json!({"DestinationServiceName": "web", "EnvoyExtensions": registered});
        let service = json!({"ID": "p", "Service": "p", "Kind": "connect-proxy", "Proxy": proxy});
        let records = [
            node_record("n"),
            (REGISTER, json!({"Node": "n", "Service": service})),
            web_entry("service-defaults", json!({"EnvoyExtensions": central})),
        ];
        review(&records).1
    };
    let working = ext_authz(&json!({"GrpcService": local_target()}));
    assert_eq!(risks(&working, &working), "");
    assert!(risks(&json!([]), &working).contains("n/p (Proxy.EnvoyExtensions"));
    let in_mesh = ext_authz(&json!({"GrpcService": {"Target": {"Service": {"Name": "authz"}}}}));
    assert!(risks(&in_mesh, &Value::Null).contains("no upstream for \"authz\""));
}

#[test]
fn acl_objects_are_validated_like_writes() {
    let policy =
        |name: &str, rules: &str| (ACL_POLICY, json!({"ID": name, "Name": name, "Rules": rules}));
    let templates = json!([{"TemplateName": "builtin/workload-identity"}]);
    let (warnings, risks) = review(&[
        policy("typo", r#"keys "a" { policy = "read" }"#),
        policy("applied", r#"namespace "default" { key "a" { policy = "deny" } }"#),
        policy("scoped", r#"namespace "shop" { key "a" { policy = "deny" } }"#),
        (ACL_TOKEN, json!({"AccessorID": "t", "SecretID": "s", "TemplatedPolicies": templates})),
        (
            ACL_TOKEN,
            json!({"AccessorID": ANONYMOUS_ACCESSOR, "SecretID": "anonymous", "Rules": "x"}),
        ),
        (ACL_ROLE, json!({"ID": "r", "Name": "ops", "TemplatedPolicies": templates})),
        (ACL_AUTH_METHOD, json!({"Name": "k8s", "Type": "kubernetes"})),
        (
            ACL_BINDING_RULE,
            json!({"ID": "b", "AuthMethod": "k8s", "BindType": "service", "BindName": "${lower(a)}"}),
        ),
    ]);
    for expected in ["typo (", "t (invalid templated", "ops (invalid templated", "b of k8s ("] {
        assert!(warnings.contains(expected), "{expected}: {warnings}");
    }
    assert!(risks.contains("scoped (") && risks.contains("the anonymous token"), "{risks}");
    assert!(warnings.contains("applied (") && !risks.contains("applied ("), "{risks}");
    assert_eq!(risks.lines().count(), 2, "{risks}");
}

#[test]
fn root_that_cannot_issue_certificates_is_named() {
    let is_named = |provider: &str, change: fn(&mut CertificateParams)| {
        let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::default());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        let pem = params.self_signed(&key).unwrap().pem();
        let vault = json!({"Address": "https://vault.example", "Token": "t", "RootPKIPath": "r"});
        let settings = if provider == "vault" { vault } else { json!({}) };
        let (warnings, _) = review(&[
            (CA_ROOT, json!({"ID": "ab:cd", "RootCert": pem, "Active": true})),
            (CA_CONFIG, json!({"ClusterID": "c", "Provider": provider, "Config": settings})),
            (CA_PROVIDER_STATE, json!({"PrivateKey": key.serialize_pem()})),
        ]);
        warnings.contains("no working certificate") && warnings.contains("ab:cd")
    };
    let permit_other_uris: fn(&mut CertificateParams) = |params| {
        let constraints = b"\x30\x0e\xa0\x0c\x30\x0a\x86\x08.example".to_vec();
        params
            .custom_extensions
            .push(CustomExtension::from_oid_content(&[2, 5, 29, 30], constraints));
    };
    for provider in ["consul", "vault"] {
        assert!(!is_named(provider, |_| {}), "{provider}");
        assert!(is_named(provider, permit_other_uris), "{provider}");
        assert!(
            is_named(provider, |params| params.not_after = date_time_ymd(2001, 1, 1)),
            "{provider}"
        );
    }
}

#[test]
fn exported_intentions_that_a_write_rejects_weaken_security() {
    let sources =
        json!([{"Name": "a", "Action": "deny"}, {"Name": "b", "Peer": "*", "Action": "allow"}]);
    let (warnings, risks) = split_warnings(&review_exported_entries(vec![
        json!({"Kind": "service-intentions", "Name": "db", "Sources": sources}),
        json!({"Kind": "service-splitter", "Name": "db", "Splits": [{"Weight": 100}]}),
        json!({"Kind": "service-defaults", "Name": "web", "EnvoyExtensions": [{"Name": "builtin/lua"}]}),
    ]));
    assert!(warnings.contains("service-splitter/db"), "{warnings}");
    assert!(risks.contains("service-intentions/db") && risks.contains("builtin/lua"), "{risks}");
}
