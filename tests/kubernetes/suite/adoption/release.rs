//! Switches a Service between two versions under load.

use serde_json::json;

use super::{NAMESPACE, call, load::Load, wait_for_text};
use crate::{
    kubectl::Cluster,
    workloads::{FOREVER, pod, single},
};

const SERVE: &str =
    "trap 'exit 0' TERM; echo ok > /tmp/index.html; httpd -f -p 8080 -h /tmp & wait";
const URL: &str = "http://suite-shop";

fn kubectl(cluster: &Cluster, arguments: &[&str]) -> String {
    cluster.kubectl(&[&["-n", NAMESPACE], arguments].concat())
}

fn pod_manifest(cluster: &Cluster, name: &str, account: &str, line: &str) -> String {
    let labels = (format!("{{app: {account}}}"), format!("{{release: {name}}}"));
    single(name, &pod(cluster, account, "", "true", line).replacen(&labels.0, &labels.1, 1))
}

fn select(cluster: &Cluster, version: &str) {
    let spec =
        json!({"selector": {"release": version}, "ports": [{"port": 80, "targetPort": 8080}]});
    let metadata = json!({"name": "suite-shop"});
    let service =
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec});
    cluster.apply_to(NAMESPACE, &service.to_string()).expect("the Service applies");
}

/// Everyone may call the pods that have no other name, as `green` does until the switch.
pub(crate) fn default_account_keeps_the_intentions(cluster: &Cluster) {
    select(cluster, "blue");
    let pods = [
        pod_manifest(cluster, "blue", "default", SERVE),
        pod_manifest(cluster, "green", "default", SERVE),
        pod_manifest(cluster, "customer", "default", FOREVER),
        pod_manifest(cluster, "intruder", "batch", FOREVER),
    ];
    cluster.apply_to(NAMESPACE, &pods.concat()).expect("the pods are admitted");
    kubectl(cluster, &["wait", "--for=condition=Ready", "pod", "-l", "release", "--timeout=90s"]);
    let fallback = format!("default.{NAMESPACE}");
    let allow = |source: &str, destination: &str| {
        let sources = json!([{"name": source, "action": "allow"}]);
        json!({"destination": {"name": destination}, "sources": sources})
    };
    let resources = [
        ("ServiceIntentions", "suite-shop", allow(&fallback, "suite-shop")),
        ("ServiceIntentions", "suite-open", allow("*", &fallback)),
    ];
    cluster.apply_resources(NAMESPACE, "Synced", &resources);
    wait_for_text("ok", || call(cluster, "customer", URL));

    let (allowed, denied) =
        (Load::start(cluster, "customer", URL), Load::start(cluster, "intruder", URL));
    select(cluster, "green");
    allowed.wait_for_more_calls();
    kubectl(cluster, &["delete", "pod", "blue"]);
    allowed.finish(true);
    denied.finish(false);
    let objects =
        ["service/suite-shop", "serviceintentions/suite-shop", "serviceintentions/suite-open"];
    kubectl(cluster, &[&["delete"], &objects[..]].concat());
    kubectl(cluster, &["delete", "pod", "-l", "release"]);
}
