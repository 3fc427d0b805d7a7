//! Tests of every shape of Service and EndpointSlice.

use serde_json::{Value, json};

use super::*;
use crate::controllers::routes::fixtures::{endpoint, patched_service, patched_slice};

/// Returns the route settings of a patched Service as JSON, or `null` if it gets no route.
fn route_settings_json(patch: &Value) -> Value {
    let service = CompactService::from_service(patched_service("web", patch), Naming::Plain, false);
    json!(service.map(|service| service.settings))
}

/// Returns the compact form of a patched slice as JSON, or `null` if no route includes it.
fn compact_slice(patch: &Value) -> Value {
    json!(
        CompactSlice::from_endpoint_slice(patched_slice("web-a", "web", patch))
            .map(|compact| compact.slice)
    )
}

#[test]
fn keeps_only_tcp_ports_sorted_by_name() {
    let ports = json!([
        {"name": "http", "port": 80, "protocol": "TCP"},
        {"name": "dns", "port": 53, "protocol": "UDP"},
        {"name": "signal", "port": 2905, "protocol": "SCTP"},
        {"name": "admin", "port": 9090},
    ]);
    let expected = json!([{"Name": "admin", "Port": 9090}, {"Name": "http", "Port": 80}]);
    assert_eq!(route_settings_json(&json!({"spec": {"ports": ports}}))["Ports"], expected);
    assert_eq!(compact_slice(&json!({"ports": ports}))["Ports"], expected);
}

#[test]
fn collects_cluster_external_and_load_balancer_ips() {
    let route = route_settings_json(&json!({
        "spec": {
            "clusterIP": "fd00::1",
            "clusterIPs": ["fd00::1", "10.96.0.1"],
            "externalIPs": ["192.0.2.9", "192.0.2.1"],
        },
        "status": {"loadBalancer": {"ingress": [
            {"ip": "192.0.2.1"},
            {"ip": "192.0.2.2", "ipMode": "VIP"},
            {"ip": "192.0.2.3", "ipMode": "Proxy"},
            {"hostname": "lb.example.com"},
        ]}},
    }));
    assert_eq!(route["ClusterIPs"], json!(["10.96.0.1", "fd00::1"]));
    assert_eq!(route["ExternalIPs"], json!(["192.0.2.1", "192.0.2.2", "192.0.2.9"]));
}

#[test]
fn reads_session_affinity_and_traffic_policy() {
    let timeout = json!({"clientIP": {"timeoutSeconds": 60}});
    for (spec, field, expected) in [
        (json!({"sessionAffinity": "None"}), "AffinitySeconds", Value::Null),
        (json!({"sessionAffinity": "ClientIP"}), "AffinitySeconds", json!(10_800)),
        (
            json!({"sessionAffinity": "ClientIP", "sessionAffinityConfig": timeout}),
            "AffinitySeconds",
            json!(60),
        ),
        (json!({"internalTrafficPolicy": "Cluster"}), "IsNodeLocal", Value::Null),
        (json!({"internalTrafficPolicy": "Local"}), "IsNodeLocal", json!(true)),
    ] {
        assert_eq!(route_settings_json(&json!({"spec": spec}))[field], expected, "{spec}");
    }
}

#[test]
fn services_that_kube_proxy_does_not_route_have_no_addresses() {
    for patch in [
        json!({"spec": {"clusterIP": "None", "clusterIPs": ["None"]}}),
        json!({"spec": {"type": "ExternalName", "externalName": "db.example", "clusterIPs": null}}),
        json!({"metadata": {"labels": {"service.kubernetes.io/service-proxy-name": "other"}}}),
    ] {
        assert_eq!(route_settings_json(&patch)["ClusterIPs"], json!([]), "{patch}");
    }
}

#[test]
fn ignored_service_has_route_but_no_mesh_name() {
    let patch = json!({"metadata": {"labels": {"consul.hashicorp.com/service-ignore": "true"}}});
    let names = |ignores_consul| {
        let service = patched_service("web", &patch);
        CompactService::from_service(service, Naming::WithNamespace, ignores_consul)
            .unwrap()
            .candidate_mesh_names
    };
    assert!(names(false).is_empty());
    assert_eq!(names(true), ["web-shop", "web", "web.shop"]);
}

#[test]
fn skips_slices_that_cannot_receive_connections() {
    for patch in [
        json!({"addressType": "FQDN"}),
        json!({"metadata": {"labels": null}}),
        json!({"ports": [{"port": 53, "protocol": "UDP"}, {"name": "any"}]}),
        json!({"endpoints": []}),
    ] {
        assert_eq!(compact_slice(&patch), Value::Null, "{patch}");
    }
}

#[test]
fn derives_endpoint_state_from_conditions() {
    use EndpointState::{NotReady, Ready, Terminating};
    for (conditions, expected) in [
        (json!({}), Ready),
        (json!({"ready": true}), Ready),
        // With `publishNotReadyAddresses`, every endpoint is reported as ready.
        (json!({"ready": true, "serving": false, "terminating": true}), Ready),
        (json!({"ready": false}), NotReady),
        (json!({"ready": false, "serving": true, "terminating": true}), Terminating),
        (json!({"ready": false, "terminating": true}), Terminating),
        (json!({"ready": false, "serving": false, "terminating": true}), NotReady),
    ] {
        let endpoint = json!({"addresses": ["10.0.0.1"], "conditions": conditions});
        let endpoint = compact_endpoint(serde_json::from_value(endpoint).unwrap()).unwrap();
        assert_eq!(endpoint.state, expected, "{conditions}");
    }
}

#[test]
fn keeps_first_address_pod_node_and_hints_in_sorted_order() {
    let hints = json!({"forZones": [{"name": "b"}, {"name": "a"}], "forNodes": [{"name": "k0"}]});
    let endpoints = json!([
        {"addresses": ["10.0.0.9", "10.0.0.1"], "nodeName": "k0", "hints": hints},
        endpoint(2),
    ]);
    let expected = json!([
        {"Address": "10.0.0.2", "Pod": 2},
        {"Address": "10.0.0.9", "Node": "k0", "ForZones": ["a", "b"], "ForNodes": ["k0"]},
    ]);
    assert_eq!(compact_slice(&json!({"endpoints": endpoints}))["Endpoints"], expected);
}
