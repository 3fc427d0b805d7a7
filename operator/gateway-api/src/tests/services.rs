//! Tests of routes whose parent is a Service.

use lictor_api::types::attached_route::OverriddenEntry;

use super::*;
use crate::RouteConflicts;
use RecordKind::{GrpcRoute, HttpRoute, TcpRoute};

fn mesh(ports: &str) -> Cluster {
    let mut cluster = Cluster::with_listeners(HTTP);
    cluster.service_conflicts = Some(ServiceConflicts::new());
    cluster.add_service("api", &format!("ports: [{ports}]"));
    cluster
}

/// `more` is added to the reference to the Service `shop/api`.
fn on_api(more: &str) -> String {
    format!("parentRefs: [{{group: '', kind: Service, namespace: shop, name: api, {more}}}]")
}

fn attached_ports(outputs: &Outputs, name: &str) -> Vec<u16> {
    route_record(outputs, name).iter().flat_map(|it| &it.services).map(|it| it.port).collect()
}

#[test]
fn reference_selects_only_http_ports() {
    let mixed = "{name: http, port: 81}, {name: a, port: 82, appProtocol: http}, {name: b, port: 8080}, \
                 {name: grpc-api, port: 7070}, {name: https, port: 444}, {name: c, port: 5432}, \
                 {name: d, port: 9000}, {name: http-tls, port: 83, appProtocol: tls}";
    for (ports, kind, reference, expected, accepted) in [
        (mixed, HttpRoute, "", &[81, 82, 7070, 8080][..], "True Accepted"),
        (mixed, GrpcRoute, "", &[7070], "True"),
        (mixed, HttpRoute, "port: 9000", &[9000], "True"),
        (mixed, HttpRoute, "sectionName: d", &[9000], "True"),
        (mixed, HttpRoute, "sectionName: d, port: 81", &[], "False NoMatchingParent"),
        (mixed, HttpRoute, "port: 83", &[], "False UnsupportedValue"),
        ("{port: 9898}", HttpRoute, "", &[9898], "True"),
        ("{port: 80}", GrpcRoute, "", &[80], "True"),
        ("{port: 443}", HttpRoute, "", &[], "False NoMatchingParent"),
        ("{name: a, port: 1}, {name: b, port: 2}", HttpRoute, "", &[], "False NoMatchingParent"),
        ("{port: 80, protocol: UDP}", HttpRoute, "port: 80", &[], "False NoMatchingParent"),
        ("{port: 80}", TcpRoute, "port: 80", &[], "False UnsupportedValue"),
    ] {
        let mut cluster = mesh(ports);
        cluster.add_web_route(kind, "canary", &on_api(reference));
        let outputs = cluster.translate();
        assert_eq!(attached_ports(&outputs, "canary"), expected, "{kind:?} {reference} on {ports}");
        assert_condition(route_conditions(&outputs, "canary"), "Accepted", accepted);
    }
}

#[test]
fn rule_without_any_weight_is_reported() {
    for (weight, problems) in [(0, 1), (1, 0)] {
        let mut cluster = mesh("{port: 80}");
        let backends = format!(
            "{{name: web, port: 80, weight: 0}}, {{name: api, port: 80, weight: {weight}}}"
        );
        let spec = format!("{}, rules: [{{backendRefs: [{backends}]}}]", on_api(""));
        cluster.add_route(HttpRoute, "canary", &spec);
        let outputs = cluster.translate();
        let unhealthy = outputs.unhealthy_objects().filter(|it| it.contains("ZeroWeights"));
        assert_eq!(unhealthy.count(), problems);
    }
}

#[test]
fn status_names_the_ports_without_the_route() {
    let mut cluster = mesh("{name: http, port: 80}, {name: db, port: 7000}");
    cluster.add_web_route(HttpRoute, "canary", &on_api(""));
    let expected =
        "True Accepted: transparent pods follow the route on port 80, but not on port 7000";
    assert_condition(route_conditions(&cluster.translate(), "canary"), "Accepted", expected);
}

#[test]
fn unusable_parent_gets_a_status() {
    for (parent, expected) in [
        ("group: core, kind: Service, name: api", "True"),
        (
            "group: '', kind: Service, name: gone",
            "False NoMatchingParent: the Service \"shop/gone\"",
        ),
        ("group: '', kind: Service, name: headless", "False UnsupportedValue"),
        (
            "group: gateway.networking.k8s.io, kind: Service, name: api",
            "False NoMatchingParent: a Service is in the core",
        ),
    ] {
        let mut cluster = mesh("{port: 80}");
        cluster.add_service("headless", "clusterIP: None, ports: [{port: 80}]");
        cluster.add_web_route(HttpRoute, "canary", &format!("parentRefs: [{{{parent}}}]"));
        let outputs = cluster.translate();
        assert_condition(route_conditions(&outputs, "canary"), "Accepted", expected);
        assert_eq!(route_record(&outputs, "canary").is_some(), expected == "True");
    }
}

#[test]
fn route_needs_the_feature_and_new_servers() {
    let mut cluster = mesh("{port: 80}");
    cluster.add_web_route(HttpRoute, "canary", &on_api(""));
    assert_eq!(cluster.translate().backend_uses[0].parents, [object_name("shop", "api")]);
    cluster.has_old_servers = true;
    let outputs = cluster.translate();
    assert_condition(route_conditions(&outputs, "canary"), "Accepted", "False Pending");
    assert!(route_record(&outputs, "canary").is_none());
    cluster.service_conflicts = None;
    assert!(cluster.translate().route_statuses.is_empty());
}

#[test]
fn only_a_route_for_its_own_pods_needs_no_grant() {
    let to_shop = "rules: [{backendRefs: [{namespace: shop, name: web, port: 80}]}]";
    let api = "{group: '', kind: Service, namespace: shop, name: api}";
    for (parents, expected) in [
        (api.to_owned(), "shop/web:80:http*1"),
        (format!("{api}, {{group: '', kind: Service, name: own}}"), "500*1"),
        (format!("{api}, {{name: edge}}"), "500*1"),
    ] {
        let mut cluster = mesh("{port: 80}");
        cluster.add_service("team/own", "ports: [{port: 80}]");
        cluster.add_gateway("team/edge", &format!("listeners: [{HTTP}]"));
        cluster.add_route(HttpRoute, "team/own", &format!("parentRefs: [{parents}], {to_shop}"));
        assert_eq!(splits(&cluster.translate(), "team/own"), [expected], "{parents}");
    }
}

#[test]
fn grpc_route_takes_its_port_from_http_routes_of_its_namespace() {
    let mut cluster = mesh("{name: http, port: 80}, {name: grpc, port: 7070}");
    cluster.add_web_route(HttpRoute, "all", &on_api(""));
    cluster.add_web_route(HttpRoute, "one", &on_api("port: 7070"));
    cluster.add_web_route(HttpRoute, "team/own", &on_api("port: 7070"));
    cluster.add_web_route(GrpcRoute, "grpc", &on_api(""));
    let outputs = cluster.translate();
    let ports = ["all", "one", "team/own", "grpc"].map(|name| attached_ports(&outputs, name));
    assert_eq!(ports, [vec![80], vec![], vec![7070], vec![7070]]);
    assert_condition(route_conditions(&outputs, "one"), "Accepted", "False Conflicted");
}

#[test]
fn rejected_route_takes_requests_only_if_it_may_restrict_access() {
    for (rule, has_record) in [
        (format!("timeouts: {{request: soon}}, {TO_WEB}"), false),
        (format!("filters: [{{type: ExtensionRef, extensionRef: {{}}}}], {TO_WEB}"), true),
    ] {
        let mut cluster = mesh("{port: 80}");
        cluster.add_route(HttpRoute, "bad", &format!("{}, rules: [{{{rule}}}]", on_api("")));
        let outputs = cluster.translate();
        assert_condition(route_conditions(&outputs, "bad"), "Accepted", "False");
        assert_eq!(route_record(&outputs, "bad").is_some(), has_record, "{rule}");
    }
}

#[test]
fn newest_routes_of_a_namespace_exceed_its_limit() {
    let ports = Vec::from_iter((1..=100).map(|it| format!("{{name: http-{it}, port: {it}}}")));
    let mut cluster = mesh(&ports.join(", "));
    for number in 0..100 {
        cluster.add_web_route(HttpRoute, &format!("route-{number}"), &on_api(""));
    }
    cluster.add_web_route(HttpRoute, "team/own", &on_api(""));
    let outputs = cluster.translate();
    for (name, expected) in
        [("route-0", "True"), ("route-99", "False LimitExceeded"), ("team/own", "True")]
    {
        assert_condition(route_conditions(&outputs, name), "Accepted", expected);
        assert_eq!(route_record(&outputs, name).is_some(), expected == "True");
    }
}

#[test]
fn thousand_routes_with_a_shared_backend_fit_in_a_namespace() {
    let mut cluster = mesh("{port: 80}");
    for number in 0..1000 {
        cluster.add_web_route(HttpRoute, &format!("route-{number}"), &on_api(""));
    }
    assert_eq!(cluster.translate().unhealthy_objects().count(), 0);
}

#[test]
fn status_names_everything_that_does_not_apply() {
    let mut cluster = mesh("{port: 80}");
    cluster.add_web_route(HttpRoute, "canary", &format!("hostnames: [api.test], {}", on_api("")));
    let conflicts = RouteConflicts {
        overridden_entries: vec![OverriddenEntry {
            kind: "service-splitter".into(),
            name: "api".into(),
        }],
        upstream_callers: ["shop/jobs".to_owned()].into(),
        old_sidecars: Arc::new(["shop/old".to_owned()].into()),
        exceeded_limit: Some(lictor_api::types::route_memory::OpenRouteLimit::Cluster),
    };
    let key = (record_key(HttpRoute, "canary"), object_name("shop", "api"));
    cluster.service_conflicts = Some([(key, conflicts)].into());
    let outputs = cluster.translate();
    for (kind, names) in [
        ("lictor.dev/UnsupportedField", &["hostnames"][..]),
        ("lictor.dev/OverridesConfigEntries", &["service-splitter api"]),
        ("lictor.dev/IgnoredByCallers", &["upstreams of shop/jobs", "sidecars of shop/old"]),
        ("lictor.dev/IgnoredByCallers", &["LimitExceeded", "routes of the cluster"]),
    ] {
        let found = describe(route_conditions(&outputs, "canary"), kind);
        assert!(names.iter().all(|name| found.contains(name)), "{found}");
    }
    assert_eq!(outputs.unhealthy_objects().count(), 1);
}
