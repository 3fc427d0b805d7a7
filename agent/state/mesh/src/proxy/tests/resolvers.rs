//! Tests for the endpoints that `service-resolver` entries select for explicit upstreams.

use CheckStatus::{Critical, Passing, Warning};

use super::{transparent::upsert_entry_command, *};
use crate::{chain, targets::Catalogs};

pub(super) const DB_UPSTREAM: &str = "db:127.0.0.1:5000";

pub(super) fn write_entry(state: &mut State, kind: &str, name: &str, mut fields: Value) {
    fields["Kind"] = kind.into();
    fields["Name"] = name.into();
    apply(state, upsert_entry_command(fields));
}

pub(super) fn write_resolver(state: &mut State, name: &str, fields: Value) {
    write_entry(state, "service-resolver", name, fields);
}

pub(super) fn version_subsets() -> Value {
    json!({"v1": {"Filter": "Service.Meta.version == v1"},
        "v2": {"Filter": "Service.Meta.version == v2"}})
}

/// Registers a proxy of `service` on the node `SERVICE-VERSION`.
pub(super) fn register_version(
    state: &mut State,
    service: &str,
    version: &str,
    status: CheckStatus,
) {
    let mut proxy = sidecar_for_service(service, 21000);
    proxy.meta.insert("version".to_owned(), version.to_owned());
    proxy.tags = vec!["blue".to_owned()];
    register(state, &format!("{service}-{version}"), proxy, status);
}

/// Describes an upstream as `NODES | BACKUP_NODES`.
pub(super) fn describe_nodes(upstream: &Upstream) -> String {
    let nodes = |endpoints: &[Endpoint]| {
        endpoints.iter().map(|it| it.node.as_str()).collect::<Vec<_>>().join(" ")
    };
    format!("{} | {}", nodes(&upstream.endpoints), nodes(&upstream.backup_endpoints))
}

fn db_upstream(state: &State) -> Upstream {
    compile(state, &web_proxy()).upstreams[DB_UPSTREAM].clone()
}

#[test]
fn default_subset_selects_by_meta_tags_and_health() {
    let mut state = state_with_ca();
    for (version, status) in [("v1", Passing), ("v2", Warning), ("v3", Critical)] {
        register_version(&mut state, "db", version, status);
    }
    for (subset, expected) in [
        (json!({"Filter": "Service.Meta.version == v2"}), "db-v2 | "),
        (json!({"Filter": "blue in Service.Tags"}), "db-v1 db-v2 | "),
        (json!({"Filter": "blue in Service.Tags", "OnlyPassing": true}), "db-v1 | "),
    ] {
        write_resolver(&mut state, "db", json!({"DefaultSubset": "s", "Subsets": {"s": subset}}));
        assert_eq!(describe_nodes(&db_upstream(&state)), expected);
    }
}

#[test]
fn redirect_keeps_the_upstream_name_and_expects_the_target_identity() {
    let mut state = state_with_ca();
    register_version(&mut state, "db", "v1", Passing);
    register_version(&mut state, "new", "v1", Passing);
    write_resolver(&mut state, "db", json!({"Redirect": {"Service": "new"}}));
    for supports_http in [false, true] {
        let options = CompileOptions { supports_http, ..TEST_OPTIONS };
        let compiled = transparent::compile_with_topics(&state, &web_proxy(), options).0;
        let upstream = &compiled.upstreams[DB_UPSTREAM];
        assert_eq!((&*upstream.service, &*describe_nodes(upstream)), ("db", "new-v1 | "));
        assert!(upstream.endpoints[0].spiffe_id.ends_with("/svc/new"));
        assert!(compiled.routings.is_empty());
    }
}

#[test]
fn failover_uses_the_first_two_targets_with_healthy_instances() {
    let mut state = state_with_ca();
    let targets = json!([{"Datacenter": "dc2"}, {"Peer": "far"}, {"Service": "empty"},
        {"Service": "a"}, {"Service": "b"}]);
    write_resolver(&mut state, "db", json!({"Failover": {"*": {"Targets": targets}}}));
    assert_eq!(db_upstream(&state).unsupported, "");
    for (service, status, expected) in [
        ("b", Passing, "b-v1 | "),
        ("a", Passing, "a-v1 | b-v1"),
        ("db", Passing, "db-v1 | a-v1"),
        ("a", Critical, "db-v1 | b-v1"),
        ("db", Critical, "b-v1 | "),
    ] {
        register_version(&mut state, service, "v1", status);
        assert_eq!(describe_nodes(&db_upstream(&state)), expected);
    }
    let location = chain::Location { datacenter: "dc1", trust_domain: "" };
    let chain = chain::compile(&state.config_entries, "db", location, &<_>::default()).unwrap();
    let catalogs = Catalogs { state: &state, datacenter: "dc1", remote: None };
    let targets = catalogs.resolve_targets(&chain, &chain.start_node);
    assert_eq!(targets.iter().map(|it| it.healthy).collect::<Vec<_>>(), [0, 0, 0, 0, 0, 1]);
}

#[test]
fn upstream_names_the_targets_of_its_endpoints() {
    let mut state = state_with_ca();
    let failover = json!({"*": {"Targets": [{"ServiceSubset": "v2"}, {"Service": "other"}]}});
    let resolver =
        json!({"DefaultSubset": "v1", "Subsets": version_subsets(), "Failover": failover});
    write_resolver(&mut state, "db", resolver);
    for (service, version, status, expected) in [
        ("db", "v1", Critical, ["db/v1", ""]),
        ("other", "v1", Passing, ["other/", ""]),
        ("db", "v2", Passing, ["db/v2", "other/"]),
        ("db", "v1", Passing, ["db/v1", "db/v2"]),
    ] {
        register_version(&mut state, service, version, status);
        let upstream = db_upstream(&state);
        let names = [upstream.active_target, upstream.backup_target].map(|target| {
            target.map(|it| format!("{}/{}", it.service, it.subset)).unwrap_or_default()
        });
        assert_eq!(names, expected);
    }
}

#[test]
fn unusable_resolver_gives_a_reason() {
    let mut state = state_with_ca();
    register_version(&mut state, "db", "v1", Passing);
    for (resolver, reason) in [
        (json!({"Redirect": {"Service": "a", "ServiceSubset": "v9"}}), "subset named \"v9\""),
        (json!({"DefaultSubset": "s", "Subsets": {"s": {"Filter": "Nope == 1"}}}), "\"Nope\""),
    ] {
        write_resolver(&mut state, "db", resolver);
        let upstream = db_upstream(&state);
        assert!(upstream.unsupported.contains(reason), "{upstream:?}");
        assert!(upstream.endpoints.is_empty());
    }
}

#[test]
fn target_that_the_token_may_not_read_has_no_endpoints() {
    let mut state = state_with_ca();
    register_version(&mut state, "secret", "v1", Passing);
    write_resolver(&mut state, "db", json!({"Failover": {"*": {"Service": "secret"}}}));
    let viewer = caller_with_rules(
        r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }
        service "secret" { policy = "deny" }"#,
    );
    let options = CompileOptions { viewer: Some(&viewer), ..TEST_OPTIONS };
    let compile = |state: &State| {
        transparent::compile_with_topics(state, &web_proxy(), options).0.upstreams[DB_UPSTREAM]
            .clone()
    };
    assert!(compile(&state).unsupported.contains("'service:read' on \"secret\""));
    register_version(&mut state, "db", "v1", Passing);
    let upstream = compile(&state);
    assert_eq!((&*describe_nodes(&upstream), &*upstream.unsupported), ("db-v1 | ", ""));
}

#[test]
fn upstream_connect_timeout_overrides_that_of_the_resolver() {
    let mut state = state_with_ca();
    write_resolver(&mut state, "db", json!({"RequestTimeout": "1s"}));
    assert_eq!(db_upstream(&state).connect_timeout_ms, 5_000);
    write_resolver(&mut state, "db", json!({"ConnectTimeout": "2s"}));
    assert_eq!(db_upstream(&state).connect_timeout_ms, 2_000);
    let defaults = json!({"UpstreamConfig": {"Defaults": {"ConnectTimeoutMs": 300}}});
    write_entry(&mut state, "service-defaults", "web", defaults);
    assert_eq!(db_upstream(&state).connect_timeout_ms, 300);
}

#[test]
fn locality_tiers_precede_failover_targets() {
    let located = |mut proxy: NodeService, region: &str, zone: &str| {
        let locality = Locality { region: region.to_owned(), zone: zone.to_owned() };
        proxy.locality = Some(Box::new(locality));
        proxy
    };
    let register_db = |state: &mut State, (region, zone): (&str, &str), status| {
        let proxy = located(sidecar_for_service("db", 21000), region, zone);
        register(state, &format!("{region}-{zone}"), proxy, status);
    };
    let web = located(web_proxy(), "eu", "a");
    let selected = |state: &State| describe_nodes(&compile(state, &web).upstreams[DB_UPSTREAM]);
    let mut state = transparent::state_with_services(&["spare"]);
    for place in [("eu", "a"), ("eu", "b"), ("us", "a")] {
        register_db(&mut state, place, Passing);
    }
    assert_eq!(selected(&state), "eu-a eu-b us-a | ");
    let global = json!({"PrioritizeByLocality": {"Mode": "failover"}});
    write_entry(&mut state, "proxy-defaults", "global", global);
    assert_eq!(selected(&state), "eu-a | eu-b");
    write_resolver(&mut state, "db", json!({"PrioritizeByLocality": {"Mode": "none"}}));
    assert_eq!(selected(&state), "eu-a eu-b us-a | ");
    write_resolver(&mut state, "db", json!({"Failover": {"*": {"Service": "spare"}}}));
    for (place, expected) in [(("eu", "a"), "eu-b | us-a"), (("eu", "b"), "us-a | spare")] {
        register_db(&mut state, place, Critical);
        assert_eq!(selected(&state), expected);
    }
}
