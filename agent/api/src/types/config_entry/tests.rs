mod random;

use serde_json::json;

use super::*;

fn read(document: Value) -> Value {
    match ConfigEntry::read(document.clone()) {
        Ok(entry) => entry.to_value(),
        other => panic!("{document}: {other:?}"),
    }
}

/// The examples come from Consul's documentation and the tests of its Go client.
#[test]
fn normalizes_alternative_spellings() {
    for (written, form) in [
        (
            json!({"kind": "service-defaults", "name": "web", "protocol": "HTTP"}),
            json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http",
                "TransparentProxy": {}, "MeshGateway": {}, "Expose": {}}),
        ),
        (
            json!({"Kind": "proxy-defaults", "Config": [{"protocol": "http"}], "Hash": 7,
                "mesh_gateway": [{"mode": "local"}], "Meta": {"a": 1}, "CreateIndex": 3}),
            json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"},
                "TransparentProxy": {}, "MeshGateway": {"Mode": "local"}, "Expose": {},
                "AccessLogs": {}, "Meta": {"a": "1"}}),
        ),
        (
            json!({"Kind": "mesh", "Namespace": "default", "Peering": {}}),
            json!({"Kind": "mesh", "TransparentProxy": {"MeshDestinationsOnly": false},
                "Peering": {"PeerThroughMeshGateways": false}}),
        ),
        (
            json!({"Kind": "service-resolver", "Name": "web", "default_subset": "v1",
                "subsets": [{"v1": {"filter": "Service.Meta.version == v1"}}, {"v2": {}}],
                "connect_timeout": "90s", "failover": {"*": {"datacenters": "dc2"}}}),
            json!({"Kind": "service-resolver", "Name": "web", "ConnectTimeout": "1m30s",
                "DefaultSubset": "v1",
                "Subsets": {"v1": {"Filter": "Service.Meta.version == v1"}, "v2": {}},
                "Failover": {"*": {"Datacenters": ["dc2"]}}}),
        ),
        (
            json!({"Kind": "service-splitter", "Name": "web", "Splits": [
                {"Weight": 90.0, "ServiceSubset": "v1"}, {"Weight": "10", "Service": "new"}]}),
            json!({"Kind": "service-splitter", "Name": "web", "Splits": [
                {"Weight": 90, "ServiceSubset": "v1"}, {"Weight": 10, "Service": "new"}]}),
        ),
        (
            json!({"Kind": "service-router", "Name": "web", "Routes": {
                "Match": {"HTTP": {"PathPrefix": "/a", "Methods": ["get"]}},
                "Destination": {"RequestTimeout": 5_000_000_000_u64, "NumRetries": 0}}}),
            json!({"Kind": "service-router", "Name": "web", "Routes": [{
                "Match": {"HTTP": {"PathPrefix": "/a", "Methods": ["GET"]}},
                "Destination": {"RequestTimeout": "5s"}}]}),
        ),
        (
            json!({"Kind": "service-router", "Name": "web", "Routes": [
                {"Destination": {"RequestTimeout": "-1s", "IdleTimeout": -1}}]}),
            json!({"Kind": "service-router", "Name": "web", "Routes": [{"Destination": {}}]}),
        ),
        (
            json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": [{"Port": 80,
                "Services": [{"Name": "web", "PassiveHealthCheck": {"Interval": "2s",
                    "MaxEjectionPercent": 0}}]}]}),
            json!({"Kind": "ingress-gateway", "Name": "in", "TLS": {"Enabled": false},
                "Listeners": [{"Port": 80, "Protocol": "tcp", "Services": [{"Name": "web",
                    "Hosts": null, "PassiveHealthCheck": {"Interval": 2_000_000_000,
                    "MaxEjectionPercent": 0}}]}]}),
        ),
    ] {
        let entry = read(written);
        assert_eq!(entry, form);
        assert_eq!(read(entry), form, "normalization must be idempotent");
    }
}

#[test]
fn null_counts_as_absent() {
    let with_nulls = json!({"kind": null, "Kind": "service-router", "Name": "web", "name": null,
        "Unknown": null,
        "Routes": [{"Match": null, "Destination": {"Service": "a", "Unknown": null}}]});
    let plain = json!({"Kind": "service-router", "Name": "web",
        "Routes": [{"Destination": {"Service": "a"}}]});
    assert_eq!(read(with_nulls), plain);
    assert!(read_permissions(vec![Value::Null]).is_err());
    // Without the null item, the permission would allow every method.
    let permission = json!({"Action": "allow", "HTTP": {"PathPrefix": "/", "Methods": [null]}});
    let entry = json!({"Kind": "service-intentions", "Name": "db",
        "Sources": [{"Name": "web", "Permissions": [permission]}]});
    assert!(ConfigEntry::read(entry).is_err());
}

#[test]
fn accepts_intentions_as_consul_returns_them() {
    let entry = json!({"Kind": "service-intentions", "Name": "db", "JWT": null, "Hash": 1,
        "Sources": [{"Name": "web", "Action": "allow", "Precedence": 9, "Type": "consul",
            "Peer": "", "LegacyCreateTime": "2026-01-01T00:00:00Z"}],
        "CreateIndex": 1, "ModifyIndex": 2});
    let Ok(ConfigEntry::ServiceIntentions(read)) = ConfigEntry::read(entry) else { panic!() };
    assert_eq!((&*read.name, &*read.sources[0].name, read.modify_index), ("db", "web", 0));
}

#[test]
fn rejects_invalid_entries_with_consuls_messages() {
    let of = |kind: &str, fields: Value| {
        let mut entry = json!({"Kind": kind, "Name": "web"});
        entry.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        entry
    };
    for (document, text) in [
        (json!({"Name": "web"}), "Payload does not contain a kind/Kind key at the top level"),
        (json!({"Kind": 1}), "Kind value in payload is not a string"),
        (of("sameness-group", json!({})), "sameness-groups are an enterprise-only feature"),
        (
            of("service-splitter", json!({"Splits": [{"Bogus": 1}], "Namespace": "x"})),
            "2 errors occurred:\n\t* invalid config key \"Namespace\", namespaces are a consul \
             enterprise feature\n\t* invalid config key \"Splits[0].Bogus\"\n\n",
        ),
        (of("mesh", json!({})), "invalid name (\"web\"), only \"mesh\" is supported"),
        (of("service-defaults", json!({"Protocol": {}})), "Protocol must be a text, not an object"),
        (
            of("service-defaults", json!({"MutualTLSMode": "x"})),
            "Invalid MutualTLSMode \"x\". Must be one of \"\", \"strict\", or \"permissive\".",
        ),
        (
            of("service-splitter", json!({"Splits": [{"Weight": 99.5}]})),
            "the sum of all split weights must be 100, not 99.500000",
        ),
        (
            of("service-resolver", json!({"DefaultSubset": "v1"})),
            "DefaultSubset \"v1\" is not a valid subset; add it to Subsets in this entry",
        ),
        (
            of("service-resolver", json!({"Failover": {"v9": {"Service": "x"}}})),
            "Bad Failover[\"v9\"]: not a valid subset subset; add it to Subsets in this entry, or \
             use \"*\"",
        ),
        (
            of("service-router", json!({"Routes": [{"Match": {"HTTP": {"PathPrefix": "a"}}}]})),
            "Route[0] PathPrefix doesn't start with '/': \"a\"",
        ),
        (of("bound-api-gateway", json!({})), "Permission denied: only writeable by controller"),
        (
            of(
                "service-resolver",
                json!({"Redirect": {"Service": "b", "Peer": "p",
                "Datacenter": "dc2"}}),
            ),
            "Redirect.Peer cannot be set with Redirect.Datacenter",
        ),
        (
            of(
                "service-resolver",
                json!({"LoadBalancer": {"Policy": "maglev",
                "HashPolicies": [{"Field": "x", "FieldValue": "y"}]}}),
            ),
            "Bad LoadBalancer HashPolicy[0]: \"x\" is not a supported field; the valid values are \
             header, cookie, query_parameter",
        ),
        (
            of("service-defaults", json!({"Mode": "proxy"})),
            "Invalid proxy mode: \"proxy\"; the valid values are transparent, direct",
        ),
        (
            of("service-resolver", json!({"RequestTimeout": u64::MAX})),
            "error decoding \"RequestTimeout\": time: invalid duration \"18446744073709551615ns\"",
        ),
        (
            of("service-resolver", json!({"ConnectTimeout": 5})),
            "error decoding \"ConnectTimeout\": expected a duration with a unit, such as \"5s\", \
             found 5",
        ),
        (
            of("service-defaults", json!({"Protocol": "http", "protocol": "tcp"})),
            "1 error occurred:\n\t* invalid config key \"protocol\"\n\n",
        ),
        (json!([of("mesh", json!({})), {}]), "the entry must be one block, not a list"),
    ] {
        let error = ConfigEntry::read(document.clone()).unwrap_err();
        assert_eq!(error.to_string(), text, "{document}");
    }
}

#[test]
fn unknown_kind_is_rejected_with_the_valid_kinds() {
    let error = ConfigEntry::read(json!({"Kind": "router"})).unwrap_err().to_string();
    assert!(
        error.starts_with("invalid config entry kind: router; the valid kinds are "),
        "{error}"
    );
    assert!(error.contains(SERVICE_ROUTER) && !error.contains(BOUND_API_GATEWAY), "{error}");
}

#[test]
fn lists_destination_services() {
    for (entry, expected) in [
        (
            json!({"Kind": "service-resolver", "Name": "web", "Failover": {
                "*": {"Targets": [{"Service": "b"}, {"Service": "c", "Peer": "p"}]}}}),
            vec!["b"],
        ),
        (
            json!({"Kind": "service-splitter", "Name": "web", "Splits": [
                {"Weight": 50}, {"Weight": 50, "Service": "a"}]}),
            vec!["a"],
        ),
        (
            json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": [
                {"Port": 1, "Protocol": "http", "Services": [{"Name": "*"}, {"Name": "d"}]}]}),
            vec!["d"],
        ),
    ] {
        let entry = ConfigEntry::read(entry).unwrap();
        assert_eq!(entry.destinations().into_iter().collect::<Vec<_>>(), expected);
    }
}

#[test]
fn keeps_unrepresentable_documents_verbatim() {
    for document in [
        json!({"Kind": "future-kind", "Name": "web"}),
        json!({"Kind": "service-router", "Name": "web", "Routes": null, "FutureField": 1}),
        json!({"Kind": "service-router", "Routes": null, "Name": "web"}),
        json!({"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 100.0}]}),
    ] {
        let entry = ConfigEntry::try_from(document.clone()).unwrap();
        assert!(matches!(entry, ConfigEntry::Document(_)), "{entry:?}");
        assert_eq!(serde_json::to_string(&entry).unwrap(), document.to_string());
        assert_eq!(entry.name(), "web");
    }
}

#[test]
fn equality_ignores_key_order() {
    let router = |meta: Value| {
        ConfigEntry::read(json!({"Kind": "service-router", "Name": "web", "Meta": meta})).unwrap()
    };
    let (sorted, reversed) = (json!({"a": "1", "b": "2"}), json!({"b": "2", "a": "1"}));
    assert_eq!(router(sorted.clone()), router(reversed.clone()));
    assert_eq!(router(sorted), ConfigEntry::Document(router(reversed).to_value()));

    let parsed = IntentionPermission::from(json!({"Action": "deny", "HTTP": {"PathExact": "/"}}));
    let unparsed = IntentionPermission::from(json!({"HTTP": {"PathExact": "/"}, "Action": "deny"}));
    assert!(matches!(parsed, IntentionPermission::Parsed(_)));
    assert!(matches!(unparsed, IntentionPermission::Unparsed(_)));
    assert_eq!(parsed, unparsed);
}

/// Servers store the normalized JSON of an entry. Converting that JSON to a struct and back must
/// therefore reproduce it byte for byte.
#[test]
fn random_entries_round_trip_exactly() {
    for kind in kinds::all().iter().filter(|kind| kind.name != BOUND_API_GATEWAY) {
        let mut random = random::Random::new(1);
        let mut accepted = 0;
        for _ in 0..200 {
            let request = random.entry(kind);
            let Ok(normalized) = document::normalize(request.clone()) else { continue };
            if let Some(entry) = ConfigEntry::decode(&normalized) {
                assert_eq!(entry.to_value().to_string(), normalized.to_string());
            }
            let Ok(mut entry) = ConfigEntry::read(request) else { continue };
            accepted += 1;
            // Skip entries with a NaN split weight. Such a weight is stored as `null`, and reading
            // the entry again turns `null` into 0.
            if !normalized.to_string().contains(r#""Weight":null"#) {
                assert_eq!(ConfigEntry::read(entry.to_value()).as_ref(), Ok(&entry));
            }
            entry.set_indexes(3, 4);
            let json = serde_json::to_string(&entry).unwrap();
            let decoded: ConfigEntry = serde_json::from_str(&json).unwrap();
            assert!(!matches!(decoded, ConfigEntry::Document(_)), "{json}");
            assert_eq!(serde_json::to_string(&decoded).unwrap(), json);
        }
        assert!(accepted > 0, "no valid {} entry was generated", kind.name);
    }
}

#[test]
fn route_hosts_can_have_a_wildcard_only_at_their_start() {
    let read = |host: &str| {
        ConfigEntry::read(json!({"Kind": "http-route", "Name": "web", "Hostnames": [host]}))
    };
    assert!(read("*.example.com").is_ok());
    for host in ["*", "a.*", "*.*.example.com"] {
        let error = read(host).unwrap_err().to_string();
        assert!(error.starts_with(&format!("host {host:?} must not be a wildcard")), "{error}");
    }
}
