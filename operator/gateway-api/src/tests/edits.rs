//! An edit is applied, reported or rejected. It stops traffic only if it may restrict access.

use lictor_api::types::gateway_api::RecordKind::HttpRoute;

use self::Effect::*;
use super::{Cluster, HTTP, TO_WEB, key, record_key, route_record, splits};
use crate::{
    Outputs,
    edits::{EditVerdict, review_gateway, review_route},
    retired_statuses,
};

#[derive(Debug, PartialEq)]
enum Effect {
    Applied,
    Reported,
    Rejected,
    Stopped,
}

fn effect(verdict: &EditVerdict, outputs: &Outputs) -> Effect {
    let serves =
        route_record(outputs, "pay").is_some() && splits(outputs, "pay") == ["shop/web:80:http*1"];
    match (verdict, serves, outputs.unhealthy_objects().count()) {
        (Ok(_), true, 0) => Applied,
        (Ok(_), true, _) => Reported,
        (Ok(warnings), false, 1..) if !warnings.is_empty() => Stopped,
        (Err(_), false, 1..) => Rejected,
        other => panic!("{other:?}"),
    }
}

fn serving() -> (Cluster, Outputs) {
    let mut cluster = Cluster::with_listeners(HTTP);
    cluster.add_web_route(HttpRoute, "pay", "");
    let outputs = cluster.translate();
    (cluster, outputs)
}

#[test]
fn edits_of_a_gateway() {
    for (listener, spec, expected) in [
        ("", "addresses: [{value: 192.0.2.1}]", Applied),
        ("", "addresses: [{value: 192.0.2.2}]", Reported),
        ("", "addresses: [{type: Hostname, value: a.test}]", Reported),
        ("", "addresses: [{type: NamedAddress, value: a}]", Reported),
        ("", "tls: {backend: {clientCertificateRef: {name: a}}}", Reported),
        ("{name: b, port: 80, protocol: UDP}", "", Reported),
        ("{name: b, port: 80, protocol: TCP}", "", Rejected),
        ("", "infrastructure: {parametersRef: {name: a}}", Rejected),
        ("", "firewall: {}", Stopped),
    ] {
        let (mut cluster, mut before) = serving();
        let mut old = cluster.gateways[&key("edge")].clone();
        cluster.add_gateway("edge", &format!("listeners: [{HTTP}, {listener}], {spec}"));
        let new = &cluster.gateways[&key("edge")];
        assert_eq!(
            review_gateway([old.clone(), new.clone()], &[], |_| None),
            Ok(vec![]),
            "not served"
        );
        old.status = before.gateway_statuses.remove(&key("edge"));
        assert_eq!(
            effect(&review_gateway([old, new.clone()], &[], |_| None), &cluster.translate()),
            expected,
            "{listener}{spec}"
        );
    }
}

#[test]
fn edits_of_a_route() {
    let header = |verb| {
        format!(
            "filters: [{{type: RequestHeaderModifier, \
         requestHeaderModifier: {{{verb}: [{{name: Host, value: a.test}}]}}}}]"
        )
    };
    for (fields, expected) in [
        (&*header("set"), Applied),
        ("retry: {attempts: 0}", Applied),
        ("filters: [{type: RequestMirror, requestMirror: {}}]", Reported),
        ("sessionPersistence: {}", Reported),
        ("retry: {backoff: 1s}", Applied),
        ("retry: {}, timeouts: {backendRequest: 1s}", Applied),
        (&*header("add"), Rejected),
        ("matches: [{path: {type: RegularExpression, value: '('}}]", Rejected),
        ("filters: [{type: ExternalAuth, externalAuth: {}}]", Stopped),
    ] {
        let (mut cluster, before) = serving();
        let mut old = cluster.http_routes.remove(&key("pay")).unwrap();
        old.status.parents = before.route_statuses[&record_key(HttpRoute, "pay")].clone();
        cluster.add_route(HttpRoute, "pay", &format!("rules: [{{{TO_WEB}, {fields}}}]"));
        let outputs = cluster.translate();
        let verdict = review_route([old, cluster.http_routes.remove(&key("pay")).unwrap()]);
        assert_eq!(effect(&verdict, &outputs), expected, "{fields}");
        if fields == header("set") {
            assert_eq!(
                route_record(&outputs, "pay").unwrap().rules[0].actions.0.splits[0].host,
                "a.test"
            );
        }
    }
}

#[test]
fn turning_the_feature_off_fails_only_its_own_statuses() {
    let (mut cluster, mut before) = serving();
    cluster.add_gateway("foreign", "listeners: []");
    cluster.gateways.get_mut(&key("foreign")).unwrap().spec.gateway_class_name = "other".to_owned();
    cluster.gateways.get_mut(&key("edge")).unwrap().status =
        before.gateway_statuses.remove(&key("edge"));
    cluster.http_routes.get_mut(&key("pay")).unwrap().status.parents =
        before.route_statuses[&record_key(HttpRoute, "pay")].clone();
    let set = cluster.object("team", "parentRef: {name: edge}");
    let outputs = retired_statuses(&crate::ServedObjects {
        classes: &cluster.classes,
        gateways: &cluster.gateways,
        listener_sets: &[(key("team"), set)].into(),
        routes: [
            &cluster.http_routes,
            &cluster.grpc_routes,
            &cluster.tcp_routes,
            &cluster.tls_routes,
        ],
        tls_policies: &cluster.tls_policies,
        access_policies: &cluster.access_policies,
    });
    assert_eq!(
        Vec::from_iter(outputs.unhealthy_objects()),
        [
            "Gateway shop/edge (ControllerDisabled)",
            "ListenerSet shop/team (ControllerDisabled)",
            "HTTPRoute shop/pay (ControllerDisabled)"
        ]
    );
}
