//! Kubernetes objects and mesh pods for tests. All are in namespace `shop`. Pod number N has the
//! ID N and the Nth address of 10.0.0.0/16.

use std::{net::IpAddr, sync::Arc};

use k8s_openapi::api::{core::v1::Service, discovery::v1::EndpointSlice};
use kube::runtime::watcher::Event;
use lictor_api::{pod::PodId, types::kubernetes::EndpointProxy};
use serde_json::{Value, json};

use super::mesh_pod::{MeshPod, MeshPods};

pub(super) fn address(pod: u16) -> IpAddr {
    let [high, low] = pod.to_be_bytes();
    IpAddr::from([10, 0, high, low])
}

/// Returns a Service with a selector and port 80, after applying a JSON merge patch.
pub(super) fn patched_service(name: &str, patch: &Value) -> Service {
    let mut service = json!({
        "metadata": {"namespace": "shop", "name": name, "uid": format!("uid-{name}")},
        "spec": {"selector": {"app": name}, "clusterIPs": ["10.96.0.1"], "ports": [{"port": 80}]},
    });
    json_patch::merge(&mut service, patch);
    serde_json::from_value(service).unwrap()
}

pub(super) fn service(name: &str) -> Service {
    patched_service(name, &json!({}))
}

/// Returns a slice with port 8080, after applying a JSON merge patch.
pub(super) fn patched_slice(name: &str, service: &str, patch: &Value) -> EndpointSlice {
    let labels = json!({"kubernetes.io/service-name": service});
    let mut slice = json!({
        "metadata": {"namespace": "shop", "name": name, "labels": labels},
        "addressType": "IPv4",
        "ports": [{"port": 8080}],
        "endpoints": [endpoint(1)],
    });
    json_patch::merge(&mut slice, patch);
    serde_json::from_value(slice).unwrap()
}

pub(super) fn slice(
    name: &str,
    service: &str,
    pods: impl IntoIterator<Item = u16>,
) -> EndpointSlice {
    let endpoints: Vec<Value> = pods.into_iter().map(endpoint).collect();
    patched_slice(name, service, &json!({"endpoints": endpoints}))
}

pub(super) fn endpoint(pod: u16) -> Value {
    let uid = format!("00000000-0000-{pod:04x}-8000-000000000000");
    json!({"addresses": [address(pod)], "targetRef": {"kind": "Pod", "uid": uid}})
}

pub(super) fn mesh_pod(service: &str, pod: u16) -> MeshPod {
    let proxy = EndpointProxy {
        service: service.to_owned(),
        former_service: String::new(),
        selected_by: Vec::new(),
        address: address(pod),
        port: 20000,
        default_port: 8080,
    };
    MeshPod {
        id: Some(PodId(pod.into())),
        namespace: "shop".to_owned(),
        proxies: vec![proxy],
        served: None,
    }
}

pub(super) fn mesh_pods(service: &str, pods: impl IntoIterator<Item = u16>) -> MeshPods {
    pods.into_iter().map(|pod| (address(pod), Arc::new(mesh_pod(service, pod)))).collect()
}

/// Returns the watch events of a complete list.
pub(super) fn list_events<K>(objects: impl IntoIterator<Item = K>) -> Vec<Event<K>> {
    let objects = objects.into_iter().map(Event::InitApply);
    [Event::Init].into_iter().chain(objects).chain([Event::InitDone]).collect()
}
