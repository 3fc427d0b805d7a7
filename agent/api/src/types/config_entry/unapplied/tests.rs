use serde_json::{Value, json};

use super::{
    super::{
        MESH, PROXY_DEFAULTS, SERVICE_DEFAULTS, SERVICE_INTENTIONS,
        kinds::{self as schema, Field, Type},
    },
    *,
};

/// The fields that take effect, or that only describe the service, as `kind.path`.
const APPLIED: &[&str] = &[
    "mesh.TransparentProxy",
    "proxy-defaults.Expose.Paths",
    "proxy-defaults.Mode",
    "proxy-defaults.TransparentProxy",
    "service-defaults.Expose.Paths",
    "service-defaults.LocalConnectTimeoutMs",
    "service-defaults.MaxInboundConnections",
    "service-defaults.Mode",
    "service-defaults.Protocol",
    "service-defaults.TransparentProxy",
];
/// The applied fields below `UpstreamConfig.Defaults` and `UpstreamConfig.Overrides`.
const APPLIED_TO_UPSTREAMS: &[&str] = &[
    "ConnectTimeoutMs",
    "Limits.MaxConnections",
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
        while let Type::Optional(inner) | Type::List(inner) = of {
            of = inner;
        }
        match of {
            Type::Object(fields) => leaves(&path, fields, found),
            Type::Refused(_) | Type::Dropped => {}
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
        _ => format!("{SERVICE_DEFAULTS}.{}", setting.path()),
    };
    for limitation in TABLE {
        match limitation.scope {
            Scope::Kinds(kinds) => claims.extend(kinds.iter().map(|kind| (*kind).to_owned())),
            Scope::Fields(settings) | Scope::PodsOnly(settings) => {
                claims.extend(settings.iter().map(claim));
            }
            Scope::ProxyConfigExcept(_) => claims.push(format!("{PROXY_DEFAULTS}.Config")),
            Scope::Permissions => claims.push(SERVICE_INTENTIONS.to_owned()),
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
fn unapplied_kind_warns_for_the_whole_entry() {
    let splitter = json!({"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 100}]});
    let found = unapplied(splitter).unwrap();
    let expected = "service-splitter entries are stored but not applied: traffic is not split";
    assert_eq!((found.partial, found.warning.as_str()), (false, expected));
    assert!(kinds().contains(&UnappliedKind { kind: found.kind, warning: found.warning }));
}

#[test]
fn applied_and_empty_fields_get_no_warning() {
    for entry in [
        json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http",
            "MutualTLSMode": "strict", "MeshGateway": {"Mode": "none"}, "Expose": {"Checks": false},
            "UpstreamConfig": {"Overrides": [{"Name": "db", "Limits": {"MaxConnections": 1}}]}}),
        json!({"Kind": "proxy-defaults", "AccessLogs": {"Enabled": false},
            "Config": {"protocol": "http", "envoy_prometheus_bind_addr": "0.0.0.0:9102"}}),
        json!({"Kind": "mesh", "TransparentProxy": {"MeshDestinationsOnly": true}, "TLS": {}}),
        json!({"Kind": "service-intentions", "Name": "db",
            "Sources": [{"Name": "web", "Action": "deny"}]}),
    ] {
        assert_eq!(unapplied(entry), None);
    }
}

#[test]
fn unapplied_fields_are_named_with_their_consequence() {
    let overrides = json!([{"Name": "a"}, {"Name": "b", "Limits": {"MaxPendingRequests": 1}}]);
    let found = unapplied(json!({"Kind": "service-defaults", "Name": "web",
        "mutual_tls_mode": "permissive", "LocalRequestTimeoutMs": 5,
        "UpstreamConfig": {"Overrides": overrides}}));
    let found = found.unwrap();
    assert!(found.partial);
    assert_eq!(
        found.warning,
        "MutualTLSMode applies only to Kubernetes pods: other sidecars always require mTLS; \
         LocalRequestTimeoutMs, UpstreamConfig.Overrides.Limits.MaxPendingRequests are stored but \
         not applied: sidecars proxy TCP and do not see requests"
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
fn l7_permissions_are_reported_as_denying_their_sources() {
    let allow = json!([{"Action": "allow", "HTTP": {"PathPrefix": "/"}}]);
    let sources = json!([{"Name": "web", "Permissions": allow}, {"Name": "a", "Action": "allow"}]);
    assert_eq!(
        warning(json!({"Kind": "service-intentions", "Name": "db", "Sources": sources})),
        "L7 permissions are stored but not applied: all connections from web to db are denied"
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
fn only_a_required_extension_is_rejected() {
    for (kind, name) in [(SERVICE_DEFAULTS, "web"), (PROXY_DEFAULTS, "global")] {
        let entry = |required: Value| {
            let extensions = json!([{"name": "builtin/lua"},
                {"name": "builtin/ext-authz", "required": required}]);
            ConfigEntry::read(json!({"kind": kind, "name": name, "envoy_extensions": extensions}))
                .unwrap()
        };
        assert_eq!(entry(json!(false)).check_required_extensions(), Ok(()));
        assert!(entry(json!(false)).unapplied().is_some());
        for required in [json!(true), json!("true"), json!(1)] {
            let error = entry(required).check_required_extensions().unwrap_err().to_string();
            let expected = "EnvoyExtensions[1] (\"builtin/ext-authz\") is Required";
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
