//! GatewayAccessPolicies and the `ExternalAuth` filter.

use RecordKind::{GatewayAccessPolicy, HttpRoute, TcpRoute};
use lictor_api::types::gateway_api::{ObjectName, PolicyRecord};

use super::*;
use crate::Policy;

const OFFICE: &str = "allowedNetworks: [10.0.0.0/8]";
const LOGIN: &str = "externalAuth: {protocol: HTTP, backendRef: {name: web, port: 80}}";

/// Has the listeners `http` and `db`. The route `shop` has the rules `admin` and `rest`.
fn cluster() -> Cluster {
    let mut cluster =
        Cluster::with_listeners(&format!("{HTTP}, {{name: db, port: 5432, protocol: TCP}}"));
    let admin = format!("{{name: admin, matches: [{{path: {{value: /admin}}}}], {TO_WEB}}}");
    cluster.add_route(HttpRoute, "shop", &format!("rules: [{admin}, {{name: rest, {TO_WEB}}}]"));
    cluster.add_web_route(TcpRoute, "db", "");
    cluster
}

fn with_policy(mut cluster: Cluster, target: &str, rules: &str) -> Outputs {
    let policy = cluster.object("guard", &format!("targetRefs: [{{{target}}}], {rules}"));
    cluster.access_policies.insert(key("guard"), Policy::of(policy));
    cluster.translate()
}

fn policy_record<'a>(outputs: &'a Outputs, name: &ObjectName) -> &'a PolicyRecord {
    match &*outputs.records[&RecordKey { kind: GatewayAccessPolicy, name: name.clone() }] {
        Record::Policy(record) => record,
        other => panic!("{other:?}"),
    }
}

/// Returns `open`, `guarded` or `denied` for the two listeners and the two rules.
fn effects(outputs: &Outputs) -> String {
    let listeners = listener_records(outputs).iter().map(|it| &it.policies);
    let rules = route_record(outputs, "shop").unwrap().rules.iter().map(|it| &it.policies);
    let effect = |names: &Vec<ObjectName>| match names.first() {
        None => "open",
        Some(name) if policy_record(outputs, name).rules.0.problem.is_empty() => "guarded",
        Some(_) => "denied",
    };
    Vec::from_iter(listeners.chain(rules).map(effect)).join(" ")
}

fn conditions(outputs: &Outputs) -> &[Condition] {
    &outputs.policy_statuses[&key("guard")].conditions
}

#[test]
fn target_selects_listeners_or_rules() {
    for (target, expected, status) in [
        ("kind: Gateway, name: edge", "guarded guarded open open", "True"),
        ("kind: Gateway, name: edge, sectionName: db", "open guarded open open", "True"),
        ("kind: HTTPRoute, name: shop", "open open guarded guarded", "True"),
        ("kind: HTTPRoute, name: shop, sectionName: admin", "open open guarded open", "True"),
        (
            "kind: HTTPRoute, name: shop, sectionName: admn",
            "open open denied denied",
            "False TargetNotFound",
        ),
        (
            "kind: Gateway, name: edge, sectionName: htp",
            "denied denied open open",
            "False TargetNotFound",
        ),
        ("kind: HTTPRoute, name: shop, section: admin", "open open denied denied", "False Invalid"),
        ("kind: GRPCRoute, name: shop", "open open open open", "False TargetNotFound"),
    ] {
        let outputs = with_policy(cluster(), target, OFFICE);
        assert_eq!(effects(&outputs), expected, "{target}");
        assert_condition(conditions(&outputs), "Accepted", status);
        assert_eq!(
            outputs.unhealthy_objects().any(|it| it.contains("shop/guard")),
            status != "True"
        );
    }
}

#[test]
fn invalid_or_unresolved_policy_denies_its_target() {
    for (rules, kind, expected) in [
        (
            "allowedNetwork: [10.0.0.0/8]",
            "Accepted",
            r#"False Invalid: the field "spec.allowedNetwork""#,
        ),
        ("allowedNetworks: []", "Accepted", "False Invalid: allowedNetworks is empty"),
        (
            "deniedNetworks: [10.0.0.1/8]",
            "Accepted",
            r#"False Invalid: deniedNetworks[0] is "10.0.0.1/8": use"#,
        ),
        ("rateLimit: {per: 1s}", "Accepted", "False Invalid: rateLimit.requests is 0"),
        (
            "rateLimit: {requests: 1, per: day}",
            "Accepted",
            r#"False Invalid: rateLimit.per is "day""#,
        ),
        ("maxBodyBytes: -1", "Accepted", "False Invalid: maxBodyBytes is 0"),
        ("jwt: {}", "Accepted", "False Invalid: jwt.providers is empty"),
        ("jwt: {providers: [{name: okta, claims: []}]}", "Accepted", "False Invalid: the field"),
        (&LOGIN.replace("web", "login"), "ResolvedRefs", "False BackendNotFound"),
        (&LOGIN.replace("web,", "web, namespace: sso,"), "ResolvedRefs", "False RefNotPermitted"),
    ] {
        let outputs =
            with_policy(cluster(), "kind: HTTPRoute, name: shop, sectionName: admin", rules);
        assert_eq!(effects(&outputs), "open open denied open", "{rules}");
        assert_condition(conditions(&outputs), kind, expected);
        assert_condition(route_conditions(&outputs, "shop"), "ResolvedRefs", "False PolicyInvalid");
    }
}

#[test]
fn grant_for_policies_allows_a_service_in_another_namespace() {
    let mut cluster = cluster();
    cluster.add_service("sso/web", "ports: [{port: 80}]");
    let from = "from: [{group: lictor.dev, kind: GatewayAccessPolicy, namespace: shop}]";
    let grant = cluster.object("sso/login", &format!("{from}, to: [{{group: '', kind: Service}}]"));
    cluster.grants.insert(key("sso/login"), grant);
    let outputs = with_policy(
        cluster,
        "kind: HTTPRoute, name: shop",
        &LOGIN.replace("web,", "web, namespace: sso,"),
    );
    assert_eq!(effects(&outputs), "open open guarded guarded");
    let used = outputs.backend_uses.iter().find(|it| it.services == [object_name("sso", "web")]);
    assert_eq!(used.unwrap().gateways, [object_name("shop", "edge")]);
}

#[test]
fn status_names_a_missing_jwt_provider_and_a_tcp_listener() {
    let outputs = with_policy(
        cluster(),
        "kind: Gateway, name: edge",
        "jwt: {providers: [{name: Okta}, {name: auth0}]}",
    );
    assert_condition(
        conditions(&outputs),
        "Accepted",
        "False Invalid: jwt and externalAuth need HTTP",
    );
    assert_condition(
        conditions(&outputs),
        "ResolvedRefs",
        r#"False JWTProviderNotFound: the JWTProvider "auth0""#,
    );
    let outputs = with_policy(cluster(), "kind: TCPRoute, name: db", "maxBodyBytes: 5");
    assert_condition(conditions(&outputs), "Accepted", "False Invalid: maxBodyBytes needs HTTP");
}

#[test]
fn old_servers_get_denying_routes_instead_of_policies() {
    let old = || Cluster { has_old_servers: true, ..cluster() };
    let outputs = with_policy(old(), "kind: HTTPRoute, name: shop, sectionName: admin", OFFICE);
    assert_eq!(splits(&outputs, "shop"), ["500*1", "shop/web:80:http*1"]);
    assert_eq!(route_record(&outputs, "shop").unwrap().rules[0].actions.0.jwt.len(), 1);
    assert_condition(conditions(&outputs), "Accepted", "False Pending");
    assert_fits_old_servers(&outputs);

    let outputs = with_policy(old(), "kind: Gateway, name: edge, sectionName: http", OFFICE);
    assert!(route_record(&outputs, "shop").is_none() && route_record(&outputs, "db").is_some());
}

#[test]
fn filter_is_a_policy_of_its_rule() {
    let filter = |settings: &str| format!("filters: [{{type: ExternalAuth, {settings}}}]");
    let of_backend = format!("backendRefs: [{{name: web, port: 80, {}}}]", filter(LOGIN));
    for (rule, effect, kind, status) in [
        (format!("{}, {TO_WEB}", filter(LOGIN)), "guarded", "ResolvedRefs", "True"),
        (
            format!("{}, {TO_WEB}", filter(&LOGIN.replace("web", "gone"))),
            "denied",
            "ResolvedRefs",
            "False BackendNotFound",
        ),
        (
            format!("{}, {TO_WEB}", filter(&LOGIN.replace("HTTP", "SOAP"))),
            "denied",
            "PartiallyInvalid",
            "True",
        ),
        (format!("{}, {TO_WEB}", filter("")), "denied", "PartiallyInvalid", "True"),
        (of_backend, "denied", "PartiallyInvalid", "True"),
    ] {
        let mut cluster = cluster();
        cluster.add_route(HttpRoute, "shop", &format!("rules: [{{{rule}}}, {{{TO_WEB}}}]"));
        let outputs = cluster.translate();
        assert_eq!(effects(&outputs), format!("open open {effect} open"), "{rule}");
        assert!(route_record(&outputs, "shop").unwrap().rules[0].has_access_filter);
        assert_condition(route_conditions(&outputs, "shop"), kind, status);
    }
}

#[test]
fn route_on_a_service_reports_its_filter_and_is_no_target() {
    let mut cluster = Cluster { service_conflicts: Some(<_>::default()), ..cluster() };
    let rule = format!("{{filters: [{{type: ExternalAuth, {LOGIN}}}], {TO_WEB}}}");
    let parent = "parentRefs: [{group: '', kind: Service, name: web}]";
    cluster.add_route(HttpRoute, "inner", &format!("{parent}, rules: [{rule}]"));
    let outputs = with_policy(cluster, "kind: HTTPRoute, name: inner", OFFICE);
    assert_condition(
        route_conditions(&outputs, "inner"),
        "Accepted",
        "False UnsupportedValue: Rule 1: only Gateways",
    );
    assert!(route_record(&outputs, "inner").unwrap().rules[0].has_access_filter);
    assert_condition(conditions(&outputs), "Accepted", "False TargetNotFound");
}
