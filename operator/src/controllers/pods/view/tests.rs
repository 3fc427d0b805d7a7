//! Tests of which watch events queue which pods for reconciliation.

use std::collections::BTreeSet;

use lictor_operator_base::claims::{Naming, Owners};
use serde_json::{Value, json};

use super::*;
use crate::catalog::registration::{PodContext, desired_state};

fn pod(namespace: &str, name: &str, extra: Value) -> Pod {
    let mut pod = json!({
        "metadata": {
            "namespace": namespace, "name": name, "uid": name,
            "labels": {"lictor.dev/connect-inject-status": "injected"},
        },
        "spec": {"nodeName": "k0", "serviceAccountName": "web", "containers": [{
            "name": "app", "image": "app", "env": [{"name": "A", "value": "b"}],
            "ports": [{"name": "http", "containerPort": 8080}],
        }], "initContainers": [{"name": "lictor-sidecar"}]},
        "status": {"podIP": "10.0.0.7", "conditions": [{"type": "Ready", "status": "True"}]},
    });
    json_patch::merge(&mut pod, &extra);
    serde_json::from_value(pod).unwrap()
}

fn key(namespace: &str, name: &str) -> Key {
    (namespace.to_owned(), name.to_owned())
}

/// Returns an object cache that contains these pods and has no pending changes.
fn view(pods: &[(&str, &str)]) -> View {
    let mut view = View::default();
    for (namespace, name) in pods {
        view.pod(Event::Apply(pod(namespace, name, json!({}))));
    }
    assert_eq!(view.take_pods(usize::MAX).len(), pods.len());
    view
}

#[test]
fn the_ports_of_a_native_sidecar_are_kept() {
    let ports = json!([{"name": "login", "containerPort": 4443}]);
    let proxy = json!({"name": "proxy", "restartPolicy": "Always", "ports": ports});
    let kept = strip_pod(pod("shop", "a", json!({"spec": {"initContainers": [proxy]}})), false);
    assert_eq!(lictor_operator_base::pod::resolve_port(&kept, "login"), Some(4443));
}

#[test]
fn ignores_changes_to_unused_fields() {
    let mut view = view(&[("shop", "a")]);
    let changed = json!({
        "metadata": {"resourceVersion": "2", "annotations": {"other.example/at": "now"}},
        "spec": {"containers": [{
            "name": "app", "image": "new", "ports": [{"name": "http", "containerPort": 8080}],
        }]},
        "status": {"containerStatuses": [], "conditions": [
            {"type": "Ready", "status": "True", "lastProbeTime": "2026-01-01T00:00:00Z"},
            {"type": "Initialized", "status": "True"},
        ]},
    });
    view.pod(Event::Apply(pod("shop", "a", changed)));
    assert!(!view.has_work());
}

#[test]
fn stripped_pod_has_same_desired_state() {
    let annotations = json!({
        "lictor.dev/connect-service": "web", "consul.hashicorp.com/service-tags": "a,b",
        "lictor.dev/connect-service-upstreams": "db:5000",
    });
    let status = json!({"podIPs": [{"ip": "10.0.0.7"}, {"ip": "fd00::7"}]});
    let pod = pod("shop", "a", json!({"metadata": {"annotations": annotations}, "status": status}));
    let mut view = View::default();
    view.pod(Event::Apply(pod.clone()));
    let foreign_nodes = BTreeSet::new();
    let desired_for = |pod: &Pod| {
        let context = PodContext {
            protocols: None,
            services: &[],
            registered_proxies: &[],
            is_terminating: false,
            locality: None,
            zone: "",
            foreign_nodes: &foreign_nodes,
            has_id_conflict: false,
            cluster: "east",
            release_namespace: "lictor",
            has_gateway_api: false,
            naming: Naming::Plain,
            supports_routes: true,
            supports_selection: true,
            transitions: <_>::default(),
        };
        let desired = desired_state(pod, None, context, &mut Owners::new());
        assert_eq!((desired.services, desired.notices), (vec!["web".to_owned()], vec![]));
        desired.wanted
    };
    assert_eq!(desired_for(&view.get(&key("shop", "a")).unwrap()), desired_for(&pod));
}

#[test]
fn drops_consul_annotations_when_configured() {
    let annotations = json!({"consul.hashicorp.com/connect-service": "web"});
    let pod = pod("shop", "a", json!({"metadata": {"annotations": annotations}}));
    for ignores_consul in [false, true] {
        let mut view = View { ignores_consul, ..View::default() };
        view.pod(Event::Apply(pod.clone()));
        let kept = view.get(&key("shop", "a")).unwrap();
        assert_eq!(kept.annotations().is_empty(), ignores_consul);
    }
}

#[test]
fn service_change_dirties_pods_that_the_old_or_new_selector_matches() {
    let mut view = View::default();
    for (namespace, color) in
        [("bank", "blue"), ("shop", "blue"), ("shop", "green"), ("shop", "red")]
    {
        let labels = json!({"metadata": {"labels": {"app": "web", "color": color}}});
        view.pod(Event::Apply(pod(namespace, color, labels)));
    }
    assert_eq!(view.take_pods(usize::MAX).len(), 4);
    let service = |color: &str| -> Service {
        let metadata = json!({"namespace": "shop", "name": "front"});
        let spec = json!({"selector": {"app": "web", "color": color}});
        serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
    };
    view.service(Event::Apply(service("blue")));
    assert!(view.take_owners_changed());
    assert_eq!(view.take_pods(usize::MAX), [key("shop", "blue")]);
    view.service(Event::Apply(service("green")));
    assert_eq!(view.take_pods(usize::MAX), [key("shop", "blue"), key("shop", "green")]);
    view.service(Event::Delete(service("green")));
    assert_eq!(view.take_pods(usize::MAX), [key("shop", "green")]);
}

#[test]
fn zone_needs_no_region() {
    let mut view = view(&[("shop", "a")]);
    let node = json!({"metadata": {"name": "k0", "labels": {"topology.kubernetes.io/zone": "1"}}});
    view.node(Event::Apply(serde_json::from_value(node).unwrap()));
    assert_eq!(view.take_pods(usize::MAX).len(), 1);
    assert_eq!((view.zone("k0"), view.locality("k0")), ("1", None));
}

#[test]
fn takes_unready_pods_first_then_oldest() {
    let mut view = view(&[("shop", "a"), ("shop", "b")]);
    let created = |at: &str| json!({"metadata": {"creationTimestamp": at}});
    view.pod(Event::Apply(pod("shop", "c", created("2026-01-02T00:00:00Z"))));
    view.pod(Event::Apply(pod("shop", "d", created("2026-01-01T00:00:00Z"))));
    assert!(!view.is_urgent());
    view.pod(Event::Apply(pod("shop", "b", json!({"status": {"conditions": null}}))));
    assert!(view.is_urgent());
    assert_eq!(view.take_pods(2), [key("shop", "b"), key("shop", "d")]);
    assert_eq!(view.take_pods(2), [key("shop", "c")]);
}

#[test]
fn relist_removes_missing_objects() {
    let mut view = view(&[("shop", "a"), ("shop", "b")]);
    view.pod(Event::Init);
    view.pod(Event::InitApply(pod("shop", "a", json!({}))));
    assert!(!view.has_work(), "not before the list has ended");
    view.pod(Event::InitDone);
    assert_eq!(view.take_pods(usize::MAX), [key("shop", "b")]);
    assert_eq!(view.get(&key("shop", "b")), None);
    assert!(!view.is_synced(), "other kinds have not been listed");
}

#[test]
fn locality_change_dirties_all_pods_once() {
    let mut view = view(&[("shop", "a")]);
    let node = |labels: Value| {
        let node = json!({"metadata": {"name": "k0", "labels": labels}});
        Event::Apply(serde_json::from_value(node).unwrap())
    };
    view.node(node(json!({"arch": "arm64"})));
    assert!(!view.has_work());
    let region = json!({"topology.kubernetes.io/region": "eu", "topology.kubernetes.io/zone": "1"});
    view.node(node(region.clone()));
    assert_eq!(view.take_pods(usize::MAX).len(), 1);
    assert_eq!(view.locality("k0").map(|place| &*place.region), Some("eu"));
    view.node(node(region));
    assert!(!view.has_work());
}

#[test]
fn stripped_service_keeps_scrape_annotations_and_external_ips() {
    let annotations = json!({"prometheus.io/scrape": "true", "prometheus.io/port": "9187"});
    let service =
        json!({"metadata": {"annotations": annotations}, "spec": {"externalIPs": ["192.0.2.9"]}});
    let service: Service = serde_json::from_value(service).unwrap();
    assert_eq!(strip_service(service.clone(), false), service);
}
