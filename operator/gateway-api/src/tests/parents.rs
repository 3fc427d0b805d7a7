//! The attachment of routes to listeners.

use lictor_api::types::gateway_api::RecordKind::{GrpcRoute, HttpRoute, TcpRoute};

use super::{
    Cluster, HTTP, assert_condition, describe, gateway_status, key, record_key, route_conditions,
    route_record, splits, yaml,
};

#[test]
fn a_route_without_a_matching_listener_is_rejected() {
    for (kind, name, spec, reason) in [
        (HttpRoute, "pay", "parentRefs: [{name: edge, sectionName: other}]", "NoMatchingParent"),
        (HttpRoute, "pay", "parentRefs: [{name: edge, port: 81}]", "NoMatchingParent"),
        (HttpRoute, "pay", "parentRefs: [{name: edge, future: 1}]", "UnsupportedValue"),
        (HttpRoute, "pay", "hostnames: [a.test]", "NoMatchingListenerHostname"),
        (HttpRoute, "bank/pay", "", "NotAllowedByListeners"),
        (TcpRoute, "pay", "", "NotAllowedByListeners"),
    ] {
        let listener = "{name: http, port: 80, protocol: HTTP, hostname: '*.a.test'}";
        let mut cluster = Cluster::with_listeners(listener);
        cluster.add_web_route(kind, name, spec);
        let outputs = cluster.translate();
        assert_condition(route_conditions(&outputs, name), "Accepted", &format!("False {reason}"));
        assert_eq!(route_record(&outputs, name), None);
        assert_eq!(gateway_status(&outputs, "edge").listeners[0].attached_routes, 0);
    }
}

#[test]
fn a_listener_gets_one_attachment_with_the_shared_hostnames() {
    let mut cluster =
        Cluster::with_listeners("{name: http, port: 80, protocol: HTTP, hostname: '*.a.test'}");
    let spec = "hostnames: ['*.test', x.y.a.test, b.test], \
                parentRefs: [{name: edge}, {name: edge, namespace: shop, port: 80}]";
    cluster.add_web_route(HttpRoute, "pay", spec);
    let outputs = cluster.translate();
    let attachments = &route_record(&outputs, "pay").unwrap().attachments;
    assert_eq!(attachments.len(), 1);
    assert_eq!(attachments[0].hostnames, ["*.a.test", "x.y.a.test"]);
    assert_eq!(attachments[0].wider_hostname, "*.test");
    assert_eq!(outputs.route_statuses[&record_key(HttpRoute, "pay")].len(), 2);
    assert_eq!(gateway_status(&outputs, "edge").listeners[0].attached_routes, 1);
}

#[test]
fn only_a_valid_selector_admits_a_namespace() {
    for (selector, is_valid, is_admitted) in [
        ("{}", true, true),
        ("{matchLabels: {team: pay}}", true, true),
        ("{matchLabels: {team: web}}", true, false),
        ("{matchExpressions: [{key: team, operator: In, values: [pay]}]}", true, true),
        ("{matchExpressions: [{key: team, operator: DoesNotExist}]}", true, false),
        ("{matchExpressions: [{key: team, operator: NotIn, values: []}]}", false, false),
        ("{matchExpressions: [{key: team, operator: Like}]}", false, false),
        ("null", false, false),
    ] {
        let mut cluster = Cluster::with_listeners(&format!(
            "{{name: http, port: 80, protocol: HTTP, \
             allowedRoutes: {{namespaces: {{from: Selector, selector: {selector}}}}}}}"
        ));
        cluster.namespace_labels.insert(key("/bank"), yaml("{team: pay}"));
        cluster.add_web_route(HttpRoute, "bank/pay", "");
        cluster.add_web_route(HttpRoute, "unknown/pay", "");
        let outputs = cluster.translate();
        assert_eq!(route_record(&outputs, "bank/pay").is_some(), is_admitted, "{selector}");
        assert_eq!(route_record(&outputs, "unknown/pay"), None);
        let conditions = &gateway_status(&outputs, "edge").listeners[0].conditions;
        assert_condition(conditions, "ResolvedRefs", if is_valid { "True" } else { "False" });
    }
}

#[test]
fn the_older_of_an_http_and_a_grpc_route_keeps_shared_hosts() {
    for (older, newer, has_conflict) in [
        ("a.test", "a.test", true),
        ("'*.test'", "x.a.test", true),
        ("x.a.test", "'*.test'", true),
        ("", "a.test", true),
        ("a.test", "", true),
        ("a.test", "b.test", false),
        ("a.test", "'*.a.test'", false),
    ] {
        let mut cluster = Cluster::with_listeners(HTTP);
        cluster.add_web_route(GrpcRoute, "older", &format!("hostnames: [{older}]"));
        cluster.add_web_route(HttpRoute, "newer", &format!("hostnames: [{newer}]"));
        let outputs = cluster.translate();
        assert!(route_record(&outputs, "older").is_some());
        assert_eq!(route_record(&outputs, "newer").is_none(), has_conflict, "{older} {newer}");
        let accepted = describe(route_conditions(&outputs, "newer"), "Accepted");
        assert_eq!(accepted.contains("GRPCRoute \"shop/older\""), has_conflict, "{accepted}");
    }
}

#[test]
fn a_tcp_listener_accepts_all_routes_and_serves_the_oldest() {
    let mut cluster = Cluster::with_listeners("{name: db, port: 5432, protocol: TCP}");
    cluster.add_web_route(TcpRoute, "older", "");
    cluster.add_web_route(TcpRoute, "newer", "");
    let outputs = cluster.translate();
    assert_eq!(splits(&outputs, "older"), ["shop/web:80:tcp*1"]);
    assert_eq!(route_record(&outputs, "newer"), None);
    assert_condition(route_conditions(&outputs, "newer"), "Accepted", "True Accepted");
    assert!(describe(route_conditions(&outputs, "newer"), "Accepted").contains("\"shop/older\""));
    assert_eq!(gateway_status(&outputs, "edge").listeners[0].attached_routes, 2);
}

#[test]
fn the_objects_of_other_controllers_get_no_output() {
    let mut cluster = Cluster::with_listeners(HTTP);
    cluster.add_web_route(
        HttpRoute,
        "mesh",
        "parentRefs: [{group: '', kind: Service, name: edge}]",
    );
    assert!(cluster.translate().route_statuses.is_empty());

    cluster.add_web_route(HttpRoute, "pay", "");
    let class = cluster.classes.get_mut(&key("/lictor")).unwrap();
    class.spec.controller_name = "example.com/other".to_owned();
    let outputs = cluster.translate();
    assert!(outputs.class_statuses.is_empty() && outputs.gateway_statuses.is_empty());
    assert!(outputs.route_statuses.is_empty() && outputs.records.is_empty());

    cluster.http_routes.get_mut(&key("pay")).unwrap().status =
        yaml("parents: [{parentRef: {name: edge}, controllerName: lictor.dev/gateway-controller}]");
    assert!(cluster.translate().route_statuses[&record_key(HttpRoute, "pay")].is_empty());
}

#[test]
fn a_route_ranks_by_its_most_specific_hostname_once_the_servers_can_store_that() {
    for (hostnames, has_old_servers, expected) in [
        ("'*.test', '*.b.test'", false, "*.b.test"),
        ("'*.b.test', a.b.test", false, ""),
        ("'*.b.test'", true, ""),
    ] {
        let mut cluster =
            Cluster::with_listeners("{name: http, port: 80, protocol: HTTP, hostname: a.b.test}");
        cluster.has_old_servers = has_old_servers;
        cluster.add_web_route(HttpRoute, "pay", &format!("hostnames: [{hostnames}]"));
        let outputs = cluster.translate();
        assert_eq!(route_record(&outputs, "pay").unwrap().attachments[0].wider_hostname, expected);
    }
}
