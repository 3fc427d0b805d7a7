use lictor_core::state::State;
use serde_json::{Value, json};

use super::*;
use crate::fixtures::{
    api_resolver, caller, entry, inspect, mesh_with_api, mesh_with_external_db, register,
    register_gateway, remote_api, store,
};

/// Returns a mesh that splits the requests for `api` between `v1` and `subset`.
fn split_mesh(resolver: Value, subset: &str, percent: u32) -> State {
    let mut state = mesh_with_api();
    store(&mut state, api_resolver(resolver));
    let splits = json!([{"Weight": 100 - percent, "ServiceSubset": "v1"},
        {"Weight": percent, "ServiceSubset": subset}]);
    store(&mut state, entry("service-splitter", "api", json!({"Splits": splits})));
    state
}

fn empty_targets(state: &State) -> Vec<EmptyTarget> {
    find_empty_targets(inspect(state, None)).targets
}

#[test]
fn reports_the_share_and_the_instances_of_a_target() {
    for (subset, matching_instances) in [("v2", 1), ("v3", 0)] {
        let expected = EmptyTarget {
            upstream: "api".to_owned(),
            route: "default".to_owned(),
            percent: 10.0,
            service: "api".to_owned(),
            subset: subset.to_owned(),
            filter: format!("Service.Meta.version == {subset}"),
            matching_instances,
            service_instances: 2,
            ..EmptyTarget::default()
        };
        assert_eq!(empty_targets(&split_mesh(json!({}), subset, 10)), [expected]);
    }
    assert!(empty_targets(&split_mesh(json!({}), "v3", 0)).is_empty());
}

#[test]
fn healthy_or_unchecked_failover_covers_a_target() {
    for (failover, count) in [
        (json!({"ServiceSubset": "v2"}), 1),
        (json!({"ServiceSubset": "v1"}), 0),
        (json!({"Datacenters": ["dc2"]}), 0),
        (json!({"Targets": [{"Service": "other", "Peer": "unknown"}]}), 1),
    ] {
        let state = split_mesh(json!({"Failover": {"v3": failover}}), "v3", 10);
        assert_eq!(empty_targets(&state).len(), count, "{failover}");
    }
}

#[test]
fn targets_in_other_datacenters_are_checked() {
    let remote = remote_api();
    let foreign = r#"datacenter "foreign" is in another trust domain"#;
    for (fields, expected) in [
        (json!({"Redirect": {"Datacenter": "current"}}), None),
        (json!({"Redirect": {"Datacenter": "stale"}}), None),
        (json!({"Redirect": {"Datacenter": "loading"}}), None),
        (json!({"Redirect": {"Datacenter": "foreign"}}), Some(("foreign", foreign))),
        (json!({"Failover": {"*": {"Datacenters": ["foreign", "current"]}}}), None),
        (json!({"Failover": {"*": {"Datacenters": ["foreign"]}}}), Some(("", foreign))),
    ] {
        let mut state = State::default();
        store(&mut state, entry("service-resolver", "api", fields.clone()));
        let inspection = Inspection { remote: Some(&remote), ..inspect(&state, None) };
        let found = find_empty_targets(inspection).targets;
        assert_eq!(found.first().map(|it| (&*it.datacenter, &*it.problem)), expected, "{fields}");
    }
}

#[test]
fn shadowed_routes_are_omitted() {
    let mut state = mesh_with_api();
    let route = |prefix: &str, service: &str| {
        let conditions = json!({"HTTP": {"PathPrefix": prefix}});
        json!({"Match": conditions, "Destination": {"Service": service}})
    };
    let routes = [route("/old", "gone"), route("/", "api"), route("/new", "gone")];
    store(&mut state, entry("service-router", "front", json!({"Routes": routes})));
    let found = empty_targets(&state);
    assert_eq!(Vec::from_iter(found.iter().map(|it| it.route.as_str())), ["1"]);
}

#[test]
fn tcp_redirect_is_checked() {
    let mut state = State::default();
    store(&mut state, entry("service-resolver", "db", json!({"Redirect": {"Service": "sql"}})));
    let found = empty_targets(&state);
    assert_eq!(Vec::from_iter(found.iter().map(|it| (&*it.service, it.percent))), [("sql", 100.0)]);
    register(&mut state, "sql", "v1", "warning");
    assert!(empty_targets(&state).is_empty());
}

#[test]
fn linked_target_is_empty_until_its_gateway_is_healthy() {
    let mut state = mesh_with_external_db();
    store(&mut state, entry("service-resolver", "sql", json!({"Redirect": {"Service": "db"}})));
    let found = empty_targets(&state);
    let expected = (1, "no terminating gateway of \"db\" has a healthy instance");
    assert_eq!((found[0].service_instances, &*found[0].problem), expected);

    let rules = [r#"service "sql""#, r#"service "db""#, r#"node_prefix """#];
    let viewer = caller(&rules.map(|rule| format!("{rule} {{ policy = \"read\" }}")).join("\n"));
    let found = find_empty_targets(inspect(&state, Some(&viewer)));
    assert!(found.targets.is_empty() && found.is_filtered);

    register_gateway(&mut state, "terminating-gateway", "egress", "passing");
    assert!(empty_targets(&state).is_empty());
}

#[test]
fn viewer_must_see_the_upstream_and_every_instance() {
    let state = split_mesh(json!({}), "v3", 10);
    for (service_rule, node_rule, is_visible) in [
        (r#"service_prefix "api""#, r#"node_prefix """#, true),
        (r#"service "web""#, r#"node_prefix """#, false),
        (r#"service "api""#, r#"node_prefix """#, false),
        (r#"service_prefix "api""#, r#"node "api-v2""#, false),
    ] {
        let rules = [service_rule, node_rule].map(|rule| format!("{rule} {{ policy = \"read\" }}"));
        let viewer = caller(&rules.join("\n"));
        let found = find_empty_targets(inspect(&state, Some(&viewer)));
        let expected = (usize::from(is_visible), !is_visible);
        assert_eq!((found.targets.len(), found.is_filtered), expected, "{rules:?}");
    }
}

#[test]
fn search_ends_at_its_limits() {
    let mut state = State::default();
    for number in 0..=MAX_TARGETS {
        store(&mut state, entry("service-resolver", &format!("s{number}"), json!({})));
    }
    let found = find_empty_targets(inspect(&state, None));
    assert_eq!((found.targets.len(), found.is_truncated), (MAX_TARGETS, true));
    let found = find_empty_targets(Inspection { is_expired: &|| true, ..inspect(&state, None) });
    assert_eq!((found.targets.len(), found.is_truncated), (0, true));
}
