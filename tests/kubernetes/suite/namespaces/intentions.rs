//! Tests intentions between namespaces, and references to unknown namespaces.

use serde_json::{Value, json};

use super::{
    HASHI_APP_IN_PRODUCTION, JAPAN_CANARY, LEGACY, PG, PRODUCTION, SHOP_IN_PRODUCTION,
    SHOP_PRIMARY, STAGING,
    calls::{Call, Caller, assert_calls, wait_for_calls},
    japan_response, pod_address, wait_for_chain,
};
use crate::kubectl::{Cluster, SYSTEM};

/// Returns a ServiceIntentions resource in the form that [`Cluster::apply_resources`] takes.
fn resource<'a>(name: &'a str, destination: &str, sources: Value) -> (&'a str, &'a str, Value) {
    ("ServiceIntentions", name, json!({"destination": {"name": destination}, "sources": sources}))
}

/// Replaces the sources of `destination`, and waits until the servers store them.
pub(crate) fn set_sources(cluster: &Cluster, namespace: &str, destination: &str, sources: Value) {
    let name = if destination == "*" { "all" } else { destination };
    cluster.apply_resources(namespace, "Synced", &[resource(name, destination, sources)]);
}

/// Returns the transparent and the explicit call from `caller` to production's `hashi-app`.
fn hashi_calls(caller: Caller, is_allowed: bool) -> [Call; 2] {
    let response = format!("Hashi@{PRODUCTION}");
    [format!("hashi-app.{PRODUCTION}:8080").as_str(), HASHI_APP_IN_PRODUCTION].map(|address| {
        if is_allowed { caller.reaches(address, &response) } else { caller.fails(address) }
    })
}

pub(crate) fn sources_select_namespaces(cluster: &Cluster) {
    let own = |name: &str| json!({"name": name, "action": "allow"});
    let staging = |name: &str| json!({"name": name, "namespace": STAGING, "action": "allow"});
    // Each case admits a caller that the previous case denies.
    let cases: [(Vec<Value>, &[Caller], &[Caller]); 4] = [
        (vec![own("shop"), own("pg")], &[SHOP_PRIMARY], &[PG]),
        (vec![staging("pg")], &[PG], &[SHOP_PRIMARY, JAPAN_CANARY]),
        (vec![own("*")], &[SHOP_PRIMARY], &[PG]),
        (vec![staging("*")], &[PG, JAPAN_CANARY], &[SHOP_PRIMARY]),
    ];
    assert_calls(cluster, &hashi_calls(PG, false));
    for (mut sources, allowed, denied) in cases {
        // Concurrent steps call the example.
        sources.push(own("hashicorpjapan-app"));
        set_sources(cluster, PRODUCTION, "hashi-app", sources.into());
        for &caller in allowed {
            wait_for_calls(cluster, &hashi_calls(caller, true));
        }
        for &caller in denied {
            wait_for_calls(cluster, &hashi_calls(caller, false));
        }
    }
}

/// The mesh denies by default, so an administrator first allows staging to call all services. The
/// rule is limited to staging because other steps rely on the default.
pub(crate) fn team_sets_default_deny(cluster: &Cluster) {
    let shop = format!("shop.{PRODUCTION}");
    let pg = format!("{}:8080", pod_address(cluster, STAGING, "member=pg-0"));
    let sources = json!([{"name": "*", "namespace": STAGING, "action": "allow"}]);
    set_sources(cluster, SYSTEM, "*", sources);
    let shop_addresses = [shop.as_str(), SHOP_IN_PRODUCTION];
    wait_for_calls(cluster, &shop_addresses.map(|to| JAPAN_CANARY.reaches(to, "shop-primary")));
    wait_for_calls(cluster, &[JAPAN_CANARY.reaches(&pg, "pg-0")]);

    set_sources(cluster, PRODUCTION, "*", json!([{"name": "*", "action": "deny"}]));
    wait_for_calls(cluster, &shop_addresses.map(|to| JAPAN_CANARY.fails(to)));
    // Other namespaces and the team's intentions for single services are unaffected.
    assert_calls(cluster, &[JAPAN_CANARY.reaches(&pg, "pg-0"), PG.reaches(&shop, "shop-primary")]);
    wait_for_chain(cluster, PRODUCTION, &japan_response(PRODUCTION));
    for namespace in [SYSTEM, PRODUCTION] {
        cluster.kubectl(&["-n", namespace, "delete", "serviceintentions", "all"]);
    }
}

/// Asserts the reason of a condition. `object` has the form `KIND/NAME`.
fn assert_reason(cluster: &Cluster, namespace: &str, object: &str, condition: &str, reason: &str) {
    let path = format!("jsonpath={{.status.conditions[?(@.type==\"{condition}\")].reason}}");
    let found = cluster.kubectl(&["-n", namespace, "get", object, "-o", &path]);
    assert_eq!(found, reason, "{condition} of {namespace}/{object}");
}

pub(crate) fn unknown_namespace_is_reported(cluster: &Cluster) {
    let (name, unknown) = ("unintentionalapp", "lictor-nowhere");
    let sources = json!([{"name": "pg", "namespace": unknown, "action": "allow"}]);
    let redirect = json!({"redirect": {"service": "shop", "namespace": unknown}});
    let resources = [resource(name, name, sources), ("ServiceResolver", name, redirect)];
    cluster.apply_resources(PRODUCTION, "Effective=False", &resources);
    for (kind, condition, reason) in [
        ("serviceintentions", "Synced", "Synced"),
        ("serviceintentions", "Effective", "UnknownNamespace"),
        ("serviceresolver", "Synced", "UnknownNamespace"),
    ] {
        assert_reason(cluster, PRODUCTION, &format!("{kind}/{name}"), condition, reason);
    }
}

/// Asserts that the legacy namespace cannot write the intentions of `destination`.
pub(super) fn assert_not_configurable_from_legacy(cluster: &Cluster, destination: &str) {
    let foreign = resource("foreign", destination, json!([{"name": "till", "action": "allow"}]));
    cluster.apply_resources(LEGACY, "Synced=False", &[foreign]);
    assert_reason(cluster, LEGACY, "serviceintentions/foreign", "Synced", "DestinationNotOwned");
    cluster.kubectl(&["-n", LEGACY, "delete", "serviceintentions/foreign"]);
}
