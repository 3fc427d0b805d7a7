//! Tests the injection webhook: errors, warnings and injection by namespace label.

use crate::{
    kubectl::{Cluster, DEMO, SHOP, eventually},
    workloads::{FOREVER, inject, pod, single},
};

/// A pod with an invalid annotation is rejected, and the API server returns the webhook's error
/// message to the user.
pub(crate) fn bad_annotation_is_refused(cluster: &Cluster) {
    for (key, value, named) in [
        ("connect-service-upstreams", "japan-app:none", "japan-app:none"),
        ("connect-inject", "maybe", "maybe"),
        ("connect-service-port", "nosuch", "nosuch"),
    ] {
        let both = if key == "connect-inject" { String::new() } else { inject("") };
        let annotations = format!("{both}, consul.hashicorp.com/{key}: \"{value}\"");
        let pod = pod(cluster, "default", &annotations, "true", FOREVER);
        let refusal = cluster.apply(&single("refused", &pod)).expect_err("the pod is refused");
        assert!(refusal.contains(named) && refusal.contains(key), "{key}: {refusal}");
    }
}

/// Annotations without effect produce a warning.
pub(crate) fn unknown_annotations_are_named(cluster: &Cluster) {
    let annotations =
        inject(", lictor.dev/conect-service: web, consul.hashicorp.com/consul-dns: \"true\"");
    let pod = single("warned", &pod(cluster, "default", &annotations, "true", FOREVER));
    let warnings = cluster.warnings(&["-n", DEMO, "apply", "-f", "-"], &pod);
    for sentence in [
        "lictor.dev/conect-service is unknown on pods and has no effect",
        "consul.hashicorp.com/consul-dns has no effect here",
    ] {
        assert!(warnings.contains(sentence), "{warnings}");
    }
}

/// Pods in a labeled namespace get a sidecar without an annotation. They must become ready even
/// without cluster DNS, under a CPU quota, and with an application that kubelet cannot reach.
pub(crate) fn labeled_namespace_injects(cluster: &Cluster) {
    let namespace = format!(
        "apiVersion: v1\nkind: Namespace\nmetadata:\n  name: {SHOP}\n  labels:\n    \
         lictor.dev/connect-inject: \"true\"\n    pod-security.kubernetes.io/enforce: restricted\n    \
         lictor.dev/transparent-proxy: \"false\"\n\
         ---\napiVersion: v1\nkind: ResourceQuota\nmetadata: {{name: cpu}}\n\
         spec: {{hard: {{limits.cpu: \"4\"}}}}\n"
    );
    apply_manifests(cluster, &namespace);
    eventually("the namespace has its default objects", 30, || {
        let found = ["-n", SHOP, "get", "serviceaccount/default", "configmap/lictor-roots"];
        cluster.try_kubectl(&found)
    });
    let line =
        "trap 'exit 0' TERM; echo > /tmp/index.html; httpd -f -p 127.0.0.1:8080 -h /tmp & wait";
    let settings = ", lictor.dev/probe-localhost: \"true\"";
    let mut all = String::new();
    for (name, dns) in [
        ("without-dns", "dnsPolicy: None\n  dnsConfig: {nameservers: [192.0.2.1]}"),
        ("with-node-dns", "dnsPolicy: Default"),
    ] {
        let pod = pod(cluster, name, settings, "true", line)
            .replacen("exec: {command: [sh, -c, \"true\"]}", "httpGet: {path: /, port: http}", 1)
            .replacen("spec:", &format!("spec:\n  {dns}"), 1);
        all += &format!("---\napiVersion: v1\nkind: ServiceAccount\nmetadata: {{name: {name}}}\n");
        all += &pod_with_cpu_limit(name, &pod);
    }
    all += "---\napiVersion: consul.hashicorp.com/v1alpha1\nkind: ServiceIntentions\n\
            metadata: {name: without-dns}\n\
            spec: {destination: {name: without-dns}, sources: [{name: \"*\", action: allow}]}\n";
    // Retry, because a new ResourceQuota rejects all pods until the quota controller has processed
    // it.
    eventually("the pods are admitted", 30, || cluster.apply_to(SHOP, &all));
    let ready = ["wait", "--for=condition=Ready", "pod", "--all", "--timeout=90s"];
    cluster.kubectl(&[&["-n", SHOP], &ready[..]].concat());
    let first = "jsonpath={.items[*].spec.initContainers[0].name}";
    let first = cluster.kubectl(&["-n", SHOP, "get", "pods", "-o", first]);
    assert_eq!(first, "lictor-sidecar lictor-sidecar");
}

/// Returns a pod manifest with the CPU limit that the quota requires.
fn pod_with_cpu_limit(name: &str, pod: &str) -> String {
    // The request would default to the limit, and a few such pods would fill a small node.
    let resources = "resources: {requests: {cpu: 10m}, limits: {cpu: 500m}}\n      ports:";
    single(name, &pod.replacen("ports:", resources, 1))
}

/// Creates a pod in the labeled namespace. `annotations` has the format that [`pod`] takes.
pub(crate) fn create(cluster: &Cluster, name: &str, annotations: &str) -> Result<String, String> {
    let pod = pod(cluster, "default", annotations, "true", FOREVER);
    cluster.apply_to(SHOP, &pod_with_cpu_limit(name, &pod))
}

fn apply_manifests(cluster: &Cluster, yaml: &str) {
    cluster.apply_to(SHOP, yaml).unwrap_or_else(|error| panic!("{error}"));
}
