//! Tests the CNI plugin, which lets transparent pods run without a privileged init container.

use crate::{
    install::{self, Before, CNI_NET_DIR},
    kubectl::{Cluster, RESTRICTED_LABEL, RESTRICTED_NAMESPACE, TRANSPARENT_LABELS, eventually},
    workloads::{FOREVER, pod, single},
};

const NODES: [&str; 2] = ["node1", "node2"];
const PLUGIN_NAME: &str = "lictor-cni";

const MANIFESTS: &str = "apiVersion: v1
kind: ServiceAccount
metadata: {name: archive}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: clerk}
---
apiVersion: v1
kind: Service
metadata: {name: archive}
spec: {selector: {app: archive}, ports: [{port: 80, targetPort: http}]}
---
apiVersion: consul.hashicorp.com/v1alpha1
kind: ServiceIntentions
metadata: {name: archive}
spec: {destination: {name: archive}, sources: [{name: clerk, action: allow}]}
";
const ON_NODE2: &str = "spec:
  nodeSelector: {kubernetes.io/hostname: node2}
  tolerations: [{key: lictor.dev/test, operator: Exists}]";

/// Returns the nodes whose network configuration names the plugin.
fn nodes_with_plugin(cluster: &Cluster) -> Vec<&'static str> {
    let path = format!("{CNI_NET_DIR}/10-bridge.conflist");
    let has_plugin = |node: &&str| {
        let read = ["tests/kubernetes/cluster", "exec", "--node", node, "cat", &path];
        let list = cluster.run("bash", &read, "").unwrap_or_else(|error| panic!("{error}"));
        assert!(list.contains("\"bridge\""), "{node} has lost its network plugin: {list}");
        list.contains(PLUGIN_NAME)
    };
    NODES.into_iter().filter(has_plugin).collect()
}

/// A pod on node1 calls a pod on node2 through the mesh. Both pods pass the Pod Security level
/// `restricted`, and the called pod refuses plaintext.
pub(crate) fn restricted_pods_are_transparent(cluster: &Cluster) {
    // In a full run, an earlier step has enabled the plugin.
    if nodes_with_plugin(cluster).is_empty() {
        install::upgrade(cluster);
    }
    assert_eq!(nodes_with_plugin(cluster), NODES);

    cluster.recreate_namespace(
        RESTRICTED_NAMESPACE,
        &[&TRANSPARENT_LABELS[..], &[RESTRICTED_LABEL]].concat(),
    );
    let serve =
        "trap 'exit 0' TERM; echo archive > /tmp/index.html; httpd -f -p 8080 -h /tmp & wait";
    let archive = pod(cluster, "archive", "", "true", serve).replacen("spec:", ON_NODE2, 1);
    let clerk = pod(cluster, "clerk", "", "true", FOREVER);
    let all = [MANIFESTS.to_owned(), single("archive", &archive), single("clerk", &clerk)].concat();
    cluster.apply_to(RESTRICTED_NAMESPACE, &all).unwrap_or_else(|error| panic!("{error}"));
    let ready = ["wait", "--for=condition=Ready", "pod", "--all", "--timeout=120s"];
    cluster.kubectl(&[&["-n", RESTRICTED_NAMESPACE], &ready[..]].concat());

    let call = "timeout 5 wget -qO- http://archive";
    let response =
        eventually("the call succeeds", 30, || cluster.exec(RESTRICTED_NAMESPACE, "clerk", call));
    assert_eq!(response, "archive");
    let address =
        ["-n", RESTRICTED_NAMESPACE, "get", "pod", "archive", "-o", "jsonpath={.status.podIP}"];
    for place in
        [format!("{}:8080", cluster.kubectl(&address)), format!("archive.{RESTRICTED_NAMESPACE}")]
    {
        cluster.assert_refuses_plaintext(&place);
    }
    cluster.kubectl(&["delete", "namespace", RESTRICTED_NAMESPACE, "--wait=false"]);
}

/// Checks that uninstalling the release has removed the plugin from each node's network
/// configuration.
pub(crate) fn uninstall_removes_plugin(cluster: &Cluster, _: &Before) {
    if !cluster.is_test_cluster() {
        println!("  skipped: this step needs the cluster that run.sh creates");
        return;
    }
    eventually("no node uses the plugin", 30, || match nodes_with_plugin(cluster) {
        nodes if nodes.is_empty() => Ok(()),
        nodes => Err(format!("{nodes:?}")),
    });
}
