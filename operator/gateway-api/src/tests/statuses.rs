//! The merge of statuses.

use k8s_openapi::jiff::Timestamp;
use lictor_api::types::gateway_api::RecordKind::HttpRoute;
use serde_json::{Value, json};

use super::{Cluster, HTTP, assert_condition, key, record_key, yaml};
use crate::{
    class_status_update, gateway_status_update,
    objects::{GatewayClass, GrpcRoute, RouteStatus},
    route_status_update,
};

fn at(seconds: i64) -> Timestamp {
    Timestamp::new(seconds, 5).unwrap()
}

fn foreign_condition() -> Value {
    json!({
        "type": "example.com/Audited", "status": "Unknown", "reason": "Waiting", "message": "",
        "lastTransitionTime": "2001-02-03T04:05:06.700+01:00", "detail": [1],
    })
}

fn foreign_parent() -> Value {
    json!({
        "parentRef": {"name": "edge", "future": true}, "controllerName": "example.com/other",
        "conditions": [foreign_condition()], "future": {},
    })
}

/// Returns the status that a controller would write for the route `pay`, and stores it.
fn update_route(cluster: &mut Cluster, seconds: i64) -> Option<RouteStatus> {
    let outputs = cluster.translate();
    let desired = &outputs.route_statuses[&record_key(HttpRoute, "pay")];
    let route = cluster.http_routes.get_mut(&key("pay")).unwrap();
    route.status = route_status_update(route, desired, at(seconds))?;
    Some(route.status.clone())
}

#[test]
fn a_route_keeps_foreign_entries_and_transition_times() {
    let mut cluster = Cluster::with_listeners(HTTP);
    cluster.add_web_route(HttpRoute, "pay", "");
    let stale = json!({
        "parentRef": {"namespace": "shop", "name": "edge"},
        "controllerName": "lictor.dev/gateway-controller",
        "conditions": [foreign_condition(), {"type": "PartiallyInvalid", "status": "True"}],
    });
    cluster.http_routes.get_mut(&key("pay")).unwrap().status =
        serde_json::from_value(json!({"parents": [stale, foreign_parent()]})).unwrap();
    let written = update_route(&mut cluster, 1).unwrap();
    assert_condition(&written.parents[0].conditions, "PartiallyInvalid", "absent");
    assert_eq!(json!(written)["parents"][0]["conditions"][0], foreign_condition());
    assert_eq!(json!(written)["parents"][1], foreign_parent());
    assert_eq!(update_route(&mut cluster, 2), None);

    cluster.services.clear();
    let written = update_route(&mut cluster, 3).unwrap();
    let own = &written.parents[0].conditions[1..];
    let times: Vec<&str> = own.iter().map(|it| it.last_transition_time.as_str()).collect();
    assert_eq!(times, ["1970-01-01T00:00:01Z", "1970-01-01T00:00:03Z"]);

    cluster.gateways.clear();
    let written = update_route(&mut cluster, 4).unwrap();
    assert_eq!(json!(written), json!({"parents": [foreign_parent()]}));
}

#[test]
fn a_full_status_causes_no_write() {
    let mut cluster = Cluster::with_listeners(HTTP);
    cluster.add_web_route(HttpRoute, "pay", "");
    let parents = vec![foreign_parent(); 32];
    cluster.http_routes.get_mut(&key("pay")).unwrap().status =
        serde_json::from_value(json!({"parents": parents})).unwrap();
    assert_eq!(update_route(&mut cluster, 1), None);
}

#[test]
fn a_gateway_keeps_foreign_conditions_and_clears_its_addresses() {
    let mut cluster = Cluster::with_listeners(HTTP);
    cluster.workloads.clear();
    let desired = cluster.translate().gateway_statuses.remove(&key("edge")).unwrap();
    let mut gateway = cluster.gateways[&key("edge")].clone();
    let current = json!({
        "addresses": [{"type": "IPAddress", "value": "192.0.2.1"}],
        "conditions": [foreign_condition()],
        "listeners": [{"name": "gone"}, {"name": "http", "conditions": [foreign_condition()]}],
    });
    gateway.status = serde_json::from_value(current).unwrap();
    let written = json!(gateway_status_update(&gateway, &desired, at(1)));
    assert_eq!(written["addresses"], json!([]));
    assert_eq!(written["conditions"][0], foreign_condition());
    assert_eq!(written["listeners"][0]["conditions"][0], foreign_condition());
    gateway.status = serde_json::from_value(written).unwrap();
    assert_eq!(gateway_status_update(&gateway, &desired, at(2)), None);
}

#[test]
fn a_class_tolerates_pruned_features_and_replaces_outdated_ones() {
    let cluster = Cluster::with_listeners(HTTP);
    let desired = cluster.translate().class_statuses.remove(&key("/lictor")).unwrap();
    assert!(desired.supported_features.iter().map(|it| it["name"].as_str()).is_sorted());
    let mut class = cluster.classes[&key("/lictor")].clone();
    class.status = class_status_update(&class, &desired, at(1));
    assert_eq!(class_status_update(&class, &desired, at(2)), None);
    class.status.as_mut().unwrap().supported_features.truncate(1);
    assert!(class_status_update(&class, &desired, at(2)).is_some());
    class.status.as_mut().unwrap().supported_features.clear();
    assert_eq!(class_status_update(&class, &desired, at(2)), None);
}

#[test]
fn objects_of_older_crds_deserialize() {
    let route: GrpcRoute = yaml("{apiVersion: a/v1alpha2, kind: GRPCRoute, metadata: {name: a}}");
    assert_eq!(route.types.unwrap().api_version, "a/v1alpha2");
    let class: GatewayClass = yaml("{metadata: {name: a}, status: {supportedFeatures: [Gateway]}}");
    assert_eq!(class.status.unwrap().supported_features, [json!("Gateway")]);
}

#[test]
fn a_warning_disappears_with_its_cause() {
    let named = "{name: www, port: 80, protocol: HTTP, hostname: www.a.test}";
    let mut cluster = Cluster::with_listeners(&format!("{HTTP}, {named}"));
    let mut status = RouteStatus::default();
    for (hostname, expected) in [("www.a.test", "True"), ("api.a.test", "absent")] {
        let spec =
            format!("hostnames: [{hostname}], parentRefs: [{{name: edge, sectionName: http}}]");
        cluster.add_web_route(HttpRoute, "pay", &spec);
        cluster.http_routes.get_mut(&key("pay")).unwrap().status = status;
        status = update_route(&mut cluster, 1).unwrap();
        assert_condition(&status.parents[0].conditions, "lictor.dev/HostnameTaken", expected);
    }
}
