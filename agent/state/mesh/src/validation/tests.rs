use base64::{Engine as _, prelude::BASE64_STANDARD};
use lictor_core::{fsm, state::watch::ChangedTopics};
use serde_json::{Value, json};

use super::*;

/// `{"keys":[{"kty":"EC"}]}` in base64.
const KEY_SET: &str = "eyJrZXlzIjpbeyJrdHkiOiJFQyJ9XX0=";

fn entry(kind: &str, mut fields: Value) -> ConfigEntry {
    fields["Kind"] = kind.into();
    fields["Name"] = if kind == "proxy-defaults" { "global" } else { "web" }.into();
    ConfigEntry::read(fields).unwrap()
}

fn assert_rejected(kind: &str, fields: Value, path: &str, value: &str) {
    let error = check_sidecar_settings(&entry(kind, fields)).unwrap_err().to_string();
    assert!(error.starts_with(path) && error.contains(value), "{path}: {error}");
}

/// Validates a command like a server, and applies it if it is valid.
fn submit(state: &mut State, command: Command) -> Result<(), String> {
    check_change(state, &command).map_err(|error| error.to_string())?;
    let index = state.index + 1;
    fsm::apply(state, index, command, &mut ChangedTopics::default());
    Ok(())
}

fn write(state: &mut State, kind: &str, fields: Value) -> Result<(), String> {
    let entry = entry(kind, fields);
    check_entry(&entry).map_err(|error| error.to_string())?;
    let command = ConfigEntryCommand::Upsert { entry, expected: None };
    submit(state, Command::ConfigEntry(Box::new(command)))
}

fn delete(state: &mut State, kind: &str) -> Result<(), String> {
    let (kind, name) = (kind.to_owned(), "web".to_owned());
    let command = ConfigEntryCommand::Delete { kind, name, expected: None };
    submit(state, Command::ConfigEntry(Box::new(command)))
}

#[test]
fn validation_uses_the_protocol_that_a_service_inherits() {
    let mut state = State::default();
    write(&mut state, "proxy-defaults", json!({"Config": {"protocol": "http"}})).unwrap();
    write(&mut state, "service-defaults", json!({"MaxInboundConnections": 100})).unwrap();
    let permissions = json!([{"Action": "allow", "HTTP": {"PathPrefix": "/"}}]);
    let sources = json!({"Sources": [{"Name": "db", "Permissions": permissions}]});
    write(&mut state, "service-intentions", sources).unwrap();
    let error = write(&mut state, "proxy-defaults", json!({"Config": {"protocol": "tcp"}}));
    assert!(error.unwrap_err().contains("incompatible with L7 intentions"));
}

#[test]
fn stored_unknown_protocol_is_reported_but_does_not_block_other_writes() {
    let mut state = State::default();
    let stored = json!({"Kind": "service-defaults", "Name": "db", "Protocol": "https"});
    let stored = ConfigEntry::read(stored).unwrap();
    let command = ConfigEntryCommand::Upsert { entry: stored.clone(), expected: None };
    let command = Command::ConfigEntry(Box::new(command));
    let error = submit(&mut state, command.clone()).unwrap_err();
    assert!(error.contains("tcp, http, http2, grpc"), "{error}");

    fsm::apply(&mut state, 1, command, &mut ChangedTopics::default());
    assert!(state.config_entries.get("service-defaults", "db").is_some());
    let warning = review_stored_entry(&state, &stored).unwrap().warning;
    assert!(warning.contains("\"https\""), "{warning}");
    write(&mut state, "service-resolver", json!({"Failover": {"*": {"Service": "db"}}})).unwrap();
    write(&mut state, "proxy-defaults", json!({"Config": {"protocol": "tcp"}})).unwrap();
}

#[test]
fn inheriting_service_may_fail_over_to_tcp_but_not_route_there() {
    let mut state = State::default();
    write(&mut state, "proxy-defaults", json!({"Config": {"protocol": "http"}})).unwrap();
    write(&mut state, "service-defaults", json!({})).unwrap();
    let entry =
        ConfigEntry::read(json!({"Kind": "service-defaults", "Name": "db", "Protocol": "tcp"}));
    let command = ConfigEntryCommand::Upsert { entry: entry.unwrap(), expected: None };
    submit(&mut state, Command::ConfigEntry(Box::new(command))).unwrap();
    write(&mut state, "service-resolver", json!({"Failover": {"*": {"Service": "db"}}})).unwrap();
    let routes = json!({"Routes": [{"Destination": {"Service": "db"}}]});
    let error = write(&mut state, "service-router", routes).unwrap_err();
    assert!(error.contains("inconsistent protocols"), "{error}");
}

#[test]
fn invalid_route_is_named_with_its_position_and_value() {
    let valid = json!({"Match": {"HTTP": {"PathRegex": "/a+"}}});
    let prefix = json!({"HTTP": {"PathPrefix": "/a"}});
    for (route, field, value) in [
        (json!({"Match": {"HTTP": {"PathRegex": "/(b"}}}), "Match.HTTP", "/(b"),
        (
            json!({"Match": prefix, "Destination": {"PrefixRewrite": "/a b"}}),
            "Destination.PrefixRewrite",
            "/a b",
        ),
        (
            json!({"Destination": {"ResponseHeaders": {"Set": {"a": "%UNKNOWN%"}}}}),
            "Destination.ResponseHeaders",
            "UNKNOWN",
        ),
    ] {
        for position in 0..5 {
            let mut routes = vec![valid.clone(); 4];
            routes.insert(position, route.clone());
            let path = format!("Routes[{position}].{field}: ");
            assert_rejected("service-router", json!({"Routes": routes}), &path, value);
        }
    }
}

#[test]
fn invalid_splits_and_resolver_settings_are_rejected() {
    let splits = json!([{"Weight": -10}, {"Weight": 110, "Service": "new"}]);
    assert_rejected("service-splitter", json!({"Splits": splits}), "Splits[0].Weight", "-10");
    let splits = json!([{"Weight": 100, "RequestHeaders": {"Add": {"a b": "c"}}}]);
    let path = "Splits[0].RequestHeaders";
    assert_rejected("service-splitter", json!({"Splits": splits}), path, "a b");
    let subsets = json!({"Subsets": {"v1": {"Filter": "Service.Version == 1"}}});
    assert_rejected("service-resolver", subsets, "Filter for subset \"v1\"", "Version");
    for (sizes, value) in [
        (json!({"MinimumRingSize": 9_000_000}), "9000000"),
        (json!({"MinimumRingSize": 20, "MaximumRingSize": 10}), "MaximumRingSize 10"),
    ] {
        let fields = json!({"LoadBalancer": {"Policy": "ring_hash", "RingHashConfig": sizes}});
        let path = "LoadBalancer.RingHashConfig.MinimumRingSize";
        assert_rejected("service-resolver", fields, path, value);
    }
}

#[test]
fn invalid_rate_limits_are_rejected() {
    let route = |route: Value| json!({"Routes": [route]});
    for (limits, field, value) in [
        (json!({"RequestsPerSecond": -1}), "RequestsPerSecond", "-1"),
        (json!({"RequestsMaxBurst": 5}), "RequestsPerSecond", "not 0"),
        (route(json!({"PathExact": "/"})), "Routes[0].RequestsPerSecond", "not 0"),
        (route(json!({"RequestsPerSecond": 1})), "Routes[0].PathExact", "only one"),
        (route(json!({"RequestsPerSecond": 1, "PathRegex": "(a"})), "Routes[0]: ", "(a"),
    ] {
        let fields = json!({"RateLimits": {"InstanceLevel": limits}});
        let path = format!("RateLimits.InstanceLevel.{field}");
        assert_rejected("service-defaults", fields, &path, value);
    }
}

#[test]
fn http_keys_of_the_proxy_config_are_checked() {
    for (key, valid, invalid) in [
        ("local_request_timeout_ms", json!("5000"), json!("5s")),
        ("max_request_headers_kb", json!(96), json!(100_000)),
        ("tracing_otlp_url", json!("http://collector:4318/v1/traces"), json!("collector:4318")),
        ("tracing_otlp_url", json!("http://[::1]"), json!("https://collector:4318")),
        ("tracing_otlp_url", json!("http://collector"), json!("http://collector:port")),
        ("tracing_sample_percent", json!(0.5), json!(101)),
        ("tracing_propagation", json!("b3"), json!("jaeger")),
    ] {
        let defaults = entry("proxy-defaults", json!({"Config": {key: valid}}));
        assert_eq!(check_sidecar_settings(&defaults), Ok(()));
        let (path, value) = (format!("Config.{key}"), invalid.to_string());
        assert_rejected("proxy-defaults", json!({"Config": {key: invalid}}), &path, &value);
    }
}

#[test]
fn unusable_key_sets_are_rejected() {
    let plugin = json!({"TLSCertificates": {"CaCertificateProviderInstance": {}}});
    let inline = |json: &str| json!({"Local": {"JWKS": BASE64_STANDARD.encode(json)}});
    for (keys, text) in [
        (inline(r#"{"keys": [{"kty": "EC"}, {"kty": "oct", "k": "AA"}]}"#), "Local.Filename"),
        (inline(r#"{"keys": [{"kty": "DSA"}, 1]}"#), "RSA, EC or OKP"),
        (json!({"Local": {"JWKS": "{}"}}), "base64"),
        (json!({"Local": {"JWKS": "e30="}}), "\"keys\""),
        (json!({"Remote": {"URI": "file:///keys"}}), "file:///keys"),
        (json!({"Remote": {"URI": "https://a.test", "JWKSCluster": plugin}}), "use TrustedCA"),
    ] {
        assert_rejected("jwt-provider", json!({"JSONWebKeySet": keys}), "JSONWebKeySet.", text);
    }
}

#[test]
fn invalid_permission_is_rejected_in_an_entry_and_on_its_own() {
    let permissions = json!([{"Action": "allow", "HTTP": {"PathExact": "/"}},
        {"Action": "deny", "HTTP": {"PathRegex": "/(b"}}]);
    let fields = json!({"Sources": [
        {"Name": "a", "Action": "deny"}, {"Name": "b", "Permissions": permissions}]});
    assert_rejected("service-intentions", fields.clone(), "Sources[1].Permissions[1].HTTP", "/(b");
    let ConfigEntry::ServiceIntentions(stored) = entry("service-intentions", fields) else {
        panic!("the entry has another kind");
    };
    let (destination, source) = (stored.name, stored.sources[1].clone());
    let command = Command::Intention(Box::new(IntentionCommand::Upsert { destination, source }));
    let error = submit(&mut State::default(), command).unwrap_err();
    assert!(error.starts_with("Permissions[1].HTTP: "), "{error}");
}

#[test]
fn jwt_requirement_needs_an_http_protocol_and_its_provider() {
    let jwt = json!({"Providers": [{"Name": "Web"}]});
    let permissions = json!([{"Action": "allow", "JWT": jwt}]);
    for fields in [
        json!({"JWT": jwt, "Sources": [{"Name": "a", "Action": "allow"}]}),
        json!({"Sources": [{"Name": "a", "Permissions": permissions}]}),
    ] {
        let state = &mut State::default();
        let error = write(state, "service-intentions", fields.clone()).unwrap_err();
        assert!(error.contains("has protocol \"tcp\""), "{error}");
        write(state, "service-defaults", json!({"Protocol": "http"})).unwrap();
        let error = write(state, "service-intentions", fields.clone()).unwrap_err();
        assert!(error.contains("JWT Provider does not exist. Provider Name: Web"), "{error}");
        let provider = json!({"JSONWebKeySet": {"Local": {"JWKS": KEY_SET}}});
        write(state, "jwt-provider", provider).unwrap();
        write(state, "service-intentions", fields).unwrap();
        let error = delete(state, "jwt-provider").unwrap_err();
        assert!(error.contains("referenced by an intention"), "{error}");
        delete(state, "service-intentions").unwrap();
        delete(state, "jwt-provider").unwrap();
    }
}

#[test]
fn jwt_requirement_is_rejected_for_the_wildcard_destination() {
    let fields = json!({"Kind": "service-intentions", "Name": "*",
        "JWT": {"Providers": [{"Name": "a"}]}, "Sources": [{"Name": "a", "Action": "allow"}]});
    let error = check_entry(&ConfigEntry::read(fields).unwrap()).unwrap_err().to_string();
    assert!(error.starts_with("JWT cannot be specified"), "{error}");
}

#[test]
fn rate_limits_need_an_http_protocol() {
    let limits = json!({"InstanceLevel": {"RequestsPerSecond": 1}});
    let state = &mut State::default();
    let error = write(state, "service-defaults", json!({"RateLimits": limits})).unwrap_err();
    assert!(error.contains("incompatible with RateLimits"), "{error}");
    write(state, "service-defaults", json!({"Protocol": "grpc", "RateLimits": limits})).unwrap();
}

#[test]
fn rejected_protocol_change_names_the_dependent_entry() {
    let permissions = json!([{"Action": "allow", "HTTP": {"PathExact": "/"}}]);
    for (kind, fields) in [
        ("service-router", json!({"Routes": [{}]})),
        ("service-splitter", json!({"Splits": [{"Weight": 100}]})),
        ("service-intentions", json!({"Sources": [{"Name": "a", "Permissions": permissions}]})),
    ] {
        let state = &mut State::default();
        write(state, "service-defaults", json!({"Protocol": "http"})).unwrap();
        write(state, "service-resolver", json!({})).unwrap();
        write(state, kind, fields).unwrap();
        let error = delete(state, "service-defaults").unwrap_err();
        assert!(error.contains(&format!("the {kind} entry \"web\"")), "{error}");
    }
}

#[test]
fn choice_count_must_be_between_2_and_100() {
    for (count, is_valid) in [(0, true), (1, false), (2, true), (100, true), (101, false)] {
        let config = json!({"ChoiceCount": count});
        let balancer = json!({"Policy": "least_request", "LeastRequestConfig": config});
        let resolver = entry("service-resolver", json!({"LoadBalancer": balancer}));
        assert_eq!(check_sidecar_settings(&resolver).is_ok(), is_valid, "{count}");
    }
}

#[test]
fn hash_policies_of_a_tcp_service_get_a_warning() {
    let balancer = json!({"Policy": "maglev", "HashPolicies": [{"SourceIP": true}]});
    let resolver = entry("service-resolver", json!({"LoadBalancer": balancer}));
    let state = &mut State::default();
    let warning = unapplied_settings(&state.config_entries, &resolver).unwrap().warning;
    assert!(warning.contains("SourceIP"), "{warning}");
    write(state, "service-defaults", json!({"Protocol": "http"})).unwrap();
    assert_eq!(unapplied_settings(&state.config_entries, &resolver), None);
}

#[test]
fn invalid_stored_entry_is_reported_with_its_error() {
    let review = |regex: &str| {
        let routes = json!({"Routes": [{"Match": {"HTTP": {"PathRegex": regex}}}]});
        review_stored_entry(&State::default(), &entry("service-router", routes))
    };
    assert_eq!(review("/a+"), None);
    let warning = review("/(\u{e9}").unwrap().warning;
    assert!(warning.contains("Routes[0].Match.HTTP") && warning.is_ascii(), "{warning}");
}

#[test]
fn written_order_and_case_of_intentions_are_no_fault() {
    let sources = json!([{"Name": "Shop", "Action": "allow"}, {"Name": "api", "Action": "deny"}]);
    let mut stored = entry("service-intentions", json!({"Sources": sources}));
    let ConfigEntry::ServiceIntentions(intentions) = &mut stored else { panic!() };
    intentions.record_written_form();
    assert_eq!(review_stored_entry(&State::default(), &stored), None);
}

#[test]
fn stored_entries_are_checked_against_each_other() {
    let mut state = State::default();
    let mut store = |kind: &str, fields: Value| {
        let entry = entry(kind, fields);
        let command = ConfigEntryCommand::Upsert { entry: entry.clone(), expected: None };
        let index = state.index + 1;
        let command = Command::ConfigEntry(Box::new(command));
        fsm::apply(&mut state, index, command, &mut ChangedTopics::default());
        review_stored_entry(&state, &entry).map(|it| it.warning).unwrap_or_default()
    };
    let router = json!({"Routes": [{"Destination": {"Service": "db"}}]});
    let warning = store("service-router", router.clone());
    assert!(warning.ends_with("named \"web\"; connections to the service fail"), "{warning}");
    // Anybody may read `proxy-defaults`, so its review must not name the router.
    assert_eq!(store("proxy-defaults", json!({"Config": {"protocol": "tcp"}})), "");
    assert_eq!(store("proxy-defaults", json!({"Config": {"protocol": "http"}})), "");
    assert_eq!(store("service-router", router), "");
    let sources = json!([{"Name": "api", "Action": "allow"}]);
    assert_eq!(store("service-intentions", json!({"Sources": sources})), "");
    let jwt = json!({"Providers": [{"Name": "gone"}]});
    let warning = store("service-intentions", json!({"Sources": sources, "JWT": jwt}));
    assert!(warning.contains("Provider Name: gone; callers are denied"), "{warning}");
    let routes: Vec<Value> = (0..2000)
        .map(|number| json!({"Destination": {"Service": format!("{number:0>200}")}}))
        .collect();
    let warning = store("service-router", json!({"Routes": routes}));
    assert!(warning.contains("would have more than"), "{warning}");
}

#[test]
fn gateways_and_routes_need_their_jwt_provider() {
    let jwt = json!({"JWT": {"Providers": [{"Name": "WEB"}]}});
    let listener = json!({"Name": "main", "Port": 80, "Protocol": "http", "Default": jwt});
    let rule = json!({"Services": [{"Name": "shop", "Filters": jwt}]});
    for (kind, fields) in [
        ("api-gateway", json!({"Listeners": [listener]})),
        ("http-route", json!({"Parents": [{"Name": "later"}], "Rules": [rule]})),
    ] {
        let mut state = State::default();
        let error = write(&mut state, kind, fields.clone()).unwrap_err();
        assert_eq!(error, "Referenced JWT Provider does not exist. Provider Name: WEB");
        let review = review_stored_entry_alone(entry(kind, fields.clone()));
        assert!(review.contains("Provider Name: WEB; the gateway rejects"), "{review}");

        let keys = json!({"JSONWebKeySet": {"Local": {"JWKS": KEY_SET}}});
        write(&mut state, "jwt-provider", keys).unwrap();
        write(&mut state, kind, fields).unwrap();
        let error = delete(&mut state, "jwt-provider").unwrap_err();
        assert!(error.ends_with(&format!("{kind} name: web")), "{error}");
        delete(&mut state, kind).unwrap();
        delete(&mut state, "jwt-provider").unwrap();
    }
}

fn review_stored_entry_alone(entry: ConfigEntry) -> String {
    let mut state = State::default();
    crate::fixtures::store(&mut state, entry.clone());
    review_stored_entry(&state, &entry).unwrap().warning
}
