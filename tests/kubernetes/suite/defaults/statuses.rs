//! Checks that the status of a ServiceIntentions resource tells whether it is enforced.

use serde_json::json;

use super::{Example, NAMESPACE, kubectl};
use crate::{
    kubectl::{Cluster, eventually},
    workloads::{FOREVER, pod, single},
};

const RESOURCE: &str = "serviceintentions/japan-app";

/// Waits until the condition `Effective` has this status and reason, separated by a space.
fn wait_for_effect(cluster: &Cluster, expected: &str) {
    let condition = r#".status.conditions[?(@.type=="Effective")]"#;
    let path = format!("jsonpath={{{condition}.status}} {{{condition}.reason}}");
    eventually(expected, 30, || match kubectl(cluster, &["get", RESOURCE, "-o", &path]) {
        found if found.starts_with(expected) => Ok(()),
        found => Err(found),
    });
}

fn allow(cluster: &Cluster, sources: &[&str]) {
    let sources =
        Vec::from_iter(sources.iter().map(|name| json!({"name": name, "action": "allow"})));
    let spec = json!({"destination": {"name": "japan-app"}, "sources": sources});
    cluster.apply_resources(NAMESPACE, "Synced", &[("ServiceIntentions", "japan-app", spec)]);
}

pub(crate) fn effective_means_enforced(cluster: &Cluster) {
    allow(cluster, &["corp-app", "crop-app"]);
    wait_for_effect(cluster, "False UnknownSource");
    allow(cluster, &["corp-app"]);
    wait_for_effect(cluster, "True");
    // The Service selects this pod, which has no sidecar.
    let open = single("open", &pod(cluster, "japan-app", "", "true", FOREVER));
    cluster.apply_to(NAMESPACE, &open).expect("the pod is admitted");
    wait_for_effect(cluster, "False NoSidecar");
    kubectl(cluster, &["delete", "pod", "open"]);
    wait_for_effect(cluster, "True");
}

pub(crate) fn emergency_deny_stays(cluster: &Cluster) {
    let example = Example::connect(cluster);
    let intention = |arguments: &[&str]| {
        cluster.lictor(&[&["intention"], arguments, &["corp-app", "japan-app"]].concat())
    };
    let is_denied = || example.call().is_ok_and(|response| !response.contains("HashiCorp Japan"));
    example.wait_for_response();
    intention(&["create", "-replace", "-deny"]).expect("a deny is accepted");
    eventually("the call fails", 5, || is_denied().then_some(()).ok_or_else(String::new));
    wait_for_effect(cluster, "False EmergencyDeny");

    allow(cluster, &["corp-app", "hashi-app"]);
    eventually("the edit is applied", 20, || {
        cluster.lictor(&["intention", "check", "hashi-app", "japan-app"])
    });
    assert!(is_denied(), "the edit keeps the deny");
    let listed = kubectl(cluster, &["get", RESOURCE, "-o", "jsonpath={.status.emergencyDenies}"]);
    assert_eq!(listed, r#"["corp-app"]"#);
    let refusal = intention(&["create", "-replace", "-allow"]).expect_err("an allow is refused");
    assert!(refusal.contains(&format!("kubectl -n {NAMESPACE} edit")), "{refusal}");

    intention(&["delete"]).expect("the deny can be lifted");
    example.wait_for_response();
    wait_for_effect(cluster, "True");
}
