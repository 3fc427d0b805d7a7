use serde_json::{Value, json};

use super::{
    super::{
        JWT_PROVIDER, MESH, PROXY_DEFAULTS, SERVICE_DEFAULTS,
        kinds::{self as schema, Field, Type},
    },
    table::Setting::{Jwt, Mesh, Proxy},
    *,
};

/// The fields that take effect, or that only describe the service, as `kind.path`. The few
/// gateway fields without effect get a warning or an error from `lictor-validation`.
const APPLIED: &[&str] = &[
    "api-gateway",
    "exported-services",
    "file-system-certificate",
    "http-route",
    "ingress-gateway",
    "inline-certificate",
    "jwt-provider.Audiences",
    "jwt-provider.CacheConfig",
    "jwt-provider.ClockSkewSeconds",
    "jwt-provider.Forwarding",
    "jwt-provider.Issuer",
    "jwt-provider.JSONWebKeySet.Local",
    "jwt-provider.JSONWebKeySet.Remote.CacheDuration",
    "jwt-provider.JSONWebKeySet.Remote.FetchAsynchronously",
    "jwt-provider.JSONWebKeySet.Remote.JWKSCluster.ConnectTimeout",
    "jwt-provider.JSONWebKeySet.Remote.JWKSCluster.TLSCertificates.TrustedCA",
    "jwt-provider.JSONWebKeySet.Remote.RequestTimeoutMs",
    "jwt-provider.JSONWebKeySet.Remote.RetryPolicy",
    "jwt-provider.JSONWebKeySet.Remote.URI",
    "jwt-provider.JSONWebKeySet.Remote.UseSNI",
    "jwt-provider.Locations",
    "mesh.HTTP",
    "mesh.Peering",
    "mesh.TransparentProxy",
    "proxy-defaults.AccessLogs.Enabled",
    "proxy-defaults.Expose.Paths",
    "proxy-defaults.MeshGateway",
    "proxy-defaults.Mode",
    "proxy-defaults.PrioritizeByLocality",
    "proxy-defaults.TransparentProxy",
    "service-defaults.Destination",
    "service-defaults.Expose.Paths",
    "service-defaults.LocalConnectTimeoutMs",
    "service-defaults.LocalRequestTimeoutMs",
    "service-defaults.MaxInboundConnections",
    "service-defaults.MaxRequestHeadersKB",
    "service-defaults.MeshGateway",
    "service-defaults.Mode",
    "service-defaults.Protocol",
    "service-defaults.RateLimits",
    "service-defaults.TransparentProxy",
    "service-intentions",
    "service-defaults.UpstreamConfig.Overrides.Peer",
    "service-resolver.ConnectTimeout",
    "service-resolver.DefaultSubset",
    "service-resolver.Failover.Datacenters",
    "service-resolver.Failover.Service",
    "service-resolver.Failover.ServiceSubset",
    "service-resolver.Failover.Targets.Datacenter",
    "service-resolver.Failover.Targets.Peer",
    "service-resolver.Failover.Targets.Service",
    "service-resolver.Failover.Targets.ServiceSubset",
    "service-resolver.LoadBalancer",
    "service-resolver.PrioritizeByLocality",
    "service-resolver.Redirect.Datacenter",
    "service-resolver.Redirect.Peer",
    "service-resolver.Redirect.Service",
    "service-resolver.Redirect.ServiceSubset",
    "service-resolver.RequestTimeout",
    "service-resolver.Subsets",
    "service-router",
    "service-splitter",
    "tcp-route",
    "terminating-gateway",
];
/// The applied fields below `UpstreamConfig.Defaults` and `UpstreamConfig.Overrides`.
const APPLIED_TO_UPSTREAMS: &[&str] = &[
    "ConnectTimeoutMs",
    "Limits",
    "MeshGateway",
    "Name",
    "PassiveHealthCheck.BaseEjectionTime",
    "PassiveHealthCheck.EnforcingConsecutive5xx",
    "PassiveHealthCheck.MaxEjectionPercent",
    "PassiveHealthCheck.MaxFailures",
    "Protocol",
];

fn unapplied(entry: Value) -> Option<UnappliedEntry> {
    ConfigEntry::read(entry).unwrap().unapplied()
}

fn warning(entry: Value) -> String {
    unapplied(entry).map(|entry| entry.warning).unwrap_or_default()
}

/// Collects the paths of all fields that can hold a value.
fn leaves(parent: &str, fields: &[Field], found: &mut Vec<String>) {
    for field in fields {
        let (path, mut of) = (format!("{parent}.{}", field.name), &field.of);
        while let Type::Optional(inner) | Type::List(inner) | Type::Map(inner) = of {
            of = inner;
        }
        match of {
            Type::Object(fields) => leaves(&path, fields, found),
            Type::Refused(_) | Type::Dropped | Type::OneOf(["default"], _) => {}
            _ => found.push(path),
        }
    }
}

#[test]
fn every_field_is_either_applied_or_in_the_table() {
    let mut claims: Vec<String> = APPLIED.iter().map(|path| (*path).to_owned()).collect();
    for block in ["Defaults", "Overrides"] {
        let path = |path: &&str| format!("service-defaults.UpstreamConfig.{block}.{path}");
        claims.extend(APPLIED_TO_UPSTREAMS.iter().map(path));
    }
    let claim = |setting: &Setting| match setting {
        Proxy(..) => format!("{PROXY_DEFAULTS}.{}", setting.path()),
        Mesh(..) => format!("{MESH}.{}", setting.path()),
        Jwt(..) => format!("{JWT_PROVIDER}.{}", setting.path()),
        _ => format!("{SERVICE_DEFAULTS}.{}", setting.path()),
    };
    for limitation in TABLE {
        match limitation.scope {
            Scope::Fields(settings) | Scope::PodsOnly(settings) => {
                claims.extend(settings.iter().map(claim));
            }
            Scope::UnknownProxyConfig => claims.push(format!("{PROXY_DEFAULTS}.Config")),
            Scope::EnvoyOnlyConfig => {}
            Scope::Extensions => claims.extend(
                [SERVICE_DEFAULTS, PROXY_DEFAULTS].map(|kind| format!("{kind}.EnvoyExtensions")),
            ),
        }
    }
    let mut fields = Vec::new();
    schema::all().iter().for_each(|kind| leaves(kind.name, kind.fields, &mut fields));
    let covers = |claim: &str, field: &str| {
        field.strip_prefix(claim).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    };
    for field in &fields {
        assert_eq!(claims.iter().filter(|claim| covers(claim, field)).count(), 1, "{field}");
    }
    for claim in &claims {
        assert!(fields.iter().any(|field| covers(claim, field)), "{claim} is not a field");
    }
}

#[test]
fn applied_and_empty_fields_get_no_warning() {
    for entry in [
        json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http",
            "MutualTLSMode": "strict", "MeshGateway": {"Mode": "local"},
            "Expose": {"Checks": false},
            "UpstreamConfig": {"Overrides": [{"Name": "db", "Limits": {"MaxConnections": 1}}]}}),
        json!({"Kind": "proxy-defaults", "AccessLogs": {"Enabled": true},
            "Config": {"protocol": "http", "envoy_prometheus_bind_addr": "0.0.0.0:9102"}}),
        json!({"Kind": "proxy-defaults", "Config": {"envoy_gateway_no_default_bind": true}}),
        json!({"Kind": "ingress-gateway", "Name": "in"}),
        json!({"Kind": "mesh", "TransparentProxy": {"MeshDestinationsOnly": true}, "TLS": {}}),
        json!({"Kind": "service-intentions", "Name": "db",
            "Sources": [{"Name": "web", "Action": "deny"}]}),
        json!({"Kind": "service-resolver", "Name": "web", "Failover": {"*": {"Service": "old"}}}),
    ] {
        assert_eq!(unapplied(entry), None);
    }
}

#[test]
fn unapplied_fields_are_named_with_their_consequence() {
    let overrides = json!([{"Name": "a"}, {"Name": "b", "EnvoyClusterJSON": "{}"}]);
    let found = unapplied(json!({"Kind": "service-defaults", "Name": "web",
        "mutual_tls_mode": "permissive", "BalanceInboundConnections": "exact_balance",
        "UpstreamConfig": {"Overrides": overrides}}));
    let found = found.unwrap();
    assert!(found.partial);
    assert_eq!(
        found.warning,
        "MutualTLSMode applies only to Kubernetes pods: other sidecars always require mTLS; \
         BalanceInboundConnections, UpstreamConfig.Overrides.EnvoyClusterJSON are stored but not \
         applied: neither lictor's sidecar nor Envoy receives such settings"
    );
}

#[test]
fn permissive_mode_warns_unless_it_comes_from_a_custom_resource() {
    for mut entry in [
        json!({"Kind": "service-defaults", "Name": "web", "MutualTLSMode": "permissive"}),
        json!({"Kind": "proxy-defaults", "MutualTLSMode": "permissive"}),
        json!({"Kind": "mesh", "AllowEnablingPermissiveMutualTLS": true}),
    ] {
        assert!(warning(entry.clone()).contains("applies only to Kubernetes pods"), "{entry}");
        entry["Meta"] = json!({"k8s-cluster": "prod"});
        assert_eq!(unapplied(entry), None);
    }
}

#[test]
fn resolver_targets_in_datacenters_and_peers_are_applied() {
    let targets = json!([{"Datacenter": "dc2"}, {"Service": "web", "Peer": "east"}]);
    let failover = json!({"*": {"Targets": targets}});
    assert_eq!(
        unapplied(json!({"Kind": "service-resolver", "Name": "web", "Failover": failover})),
        None
    );
}

#[test]
fn warning_is_short_printable_ascii_for_any_keys() {
    let key = |number| (format!("{number}\r\n\u{1b}é{}", "x".repeat(10_000)), json!(1));
    let config: serde_json::Map<_, _> = (0..100).map(key).collect();
    let warning = warning(json!({"Kind": "proxy-defaults", "Config": config}));
    assert!(warning.contains(" and 95 more are stored"), "{warning}");
    assert!(warning.len() < 1024, "{}", warning.len());
    assert!(warning.bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{warning}");
}

#[test]
fn unknown_extension_is_rejected_only_if_it_is_required() {
    for (kind, name) in [(SERVICE_DEFAULTS, "web"), (PROXY_DEFAULTS, "global")] {
        let entry = |required: Value| {
            let extensions = json!([{"name": "builtin/lua"},
                {"name": "builtin/wasm", "required": required}]);
            ConfigEntry::read(json!({"kind": kind, "name": name, "envoy_extensions": extensions}))
                .unwrap()
        };
        assert_eq!(entry(json!(false)).check_required_extensions(), Ok(()));
        assert!(entry(json!(false)).unapplied().is_some());
        for required in [json!(true), json!("true"), json!(1)] {
            let error = entry(required).check_required_extensions().unwrap_err().to_string();
            let expected = "EnvoyExtensions[1] (\"builtin/wasm\") is Required";
            assert!(error.starts_with(expected), "{error}");
        }
    }
}

#[test]
fn only_ext_authz_with_valid_arguments_is_applied() {
    let service = json!({"GrpcService": {"Target": {"URI": "127.0.0.1:9191"}}});
    let entry = |name: &str, required: bool, arguments: Value| {
        let extension = json!({"Name": name, "Required": required, "Arguments": arguments});
        let entry = json!({"Kind": SERVICE_DEFAULTS, "Name": "web", "EnvoyExtensions": extension});
        ConfigEntry::read(entry).unwrap()
    };
    let valid = entry(EXT_AUTHZ, true, json!({"Config": service}));
    assert_eq!((valid.check_required_extensions(), valid.unapplied()), (Ok(()), None));
    let warning = entry(EXT_AUTHZ, false, json!({})).unapplied().unwrap().warning;
    assert!(warning.starts_with("the builtin/ext-authz extension is stored but"), "{warning}");
    let error = entry("builtin/lua", true, json!({})).check_required_extensions().unwrap_err();
    assert!(error.to_string().contains("runs only builtin/ext-authz"), "{error}");
}

#[test]
fn bootstrap_keys_apply_only_to_envoy() {
    let config = json!({"envoy_dogstatsd_url": "udp://127.0.0.1:8125", "envoy_stats_tags": null});
    assert_eq!(
        warning(json!({"Kind": "proxy-defaults", "Name": "global", "Config": config})),
        "only Envoy applies Config.envoy_dogstatsd_url: lictor's sidecar ignores such keys"
    );
}
