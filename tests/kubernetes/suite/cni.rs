//! Tests the CNI plugin, which lets transparent pods run without a privileged init container.

use serde_json::json;

use crate::{
    install::{self, Before, CNI_NET_DIR},
    kubectl::{Cluster, RESTRICTED_LABEL, RESTRICTED_NAMESPACE, TRANSPARENT_LABELS, eventually},
    workloads::{FOREVER, indent, pod, single},
};

pub(crate) const NODES: [&str; 2] = ["node1", "node2"];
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

/// Limits the plugin's DaemonSet to `nodes`, and waits until exactly those have the plugin.
fn run_plugin_on(cluster: &Cluster, nodes: &[&str]) {
    let only = (nodes.len() == 1).then(|| json!({"kubernetes.io/hostname": nodes[0]}));
    let patch = json!({"spec": {"template": {"spec": {"nodeSelector": only}}}}).to_string();
    cluster.kubectl(&["-n", "kube-system", "patch", "daemonset", PLUGIN_NAME, "-p", &patch]);
    cluster.kubectl(&[
        "-n",
        "kube-system",
        "rollout",
        "status",
        "daemonset",
        PLUGIN_NAME,
        "--timeout=90s",
    ]);
    wait_for_plugin_on(cluster, nodes);
}

/// Waits until exactly `nodes` have the plugin.
pub(crate) fn wait_for_plugin_on(cluster: &Cluster, nodes: &[&str]) {
    eventually("the nodes have the plugin", 60, || match nodes_with_plugin(cluster) {
        found if found == nodes => Ok(()),
        found => Err(format!("{found:?}")),
    });
}

/// A pod on node1 calls a pod on node2 through the mesh. Both pods pass the Pod Security level
/// `restricted`, and the called pod refuses plaintext. That pod is created before node2 has the
/// plugin, so the operator must replace it.
pub(crate) fn restricted_pods_are_transparent(cluster: &Cluster) {
    // An earlier step has enabled the plugin, unless this step runs alone.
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
    let archive = format!(
        "---\napiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: archive}}\n\
         spec:\n  selector: {{matchLabels: {{app: archive}}}}\n  template:{}\n",
        indent(4, &archive)
    );
    run_plugin_on(cluster, &NODES[..1]);
    let all = [MANIFESTS.to_owned(), archive, single("clerk", &clerk)].concat();
    cluster.apply_to(RESTRICTED_NAMESPACE, &all).unwrap_or_else(|error| panic!("{error}"));
    eventually("the pod on node2 fails to start", 60, || {
        let pods = cluster.try_kubectl(&[
            "-n",
            RESTRICTED_NAMESPACE,
            "get",
            "pods",
            "-l",
            "app=archive",
        ])?;
        if pods.contains("Error") || pods.contains("CrashLoop") { Ok(()) } else { Err(pods) }
    });
    run_plugin_on(cluster, &NODES);
    cluster.kubectl(&[
        "-n",
        RESTRICTED_NAMESPACE,
        "rollout",
        "status",
        "deployment/archive",
        "--timeout=120s",
    ]);
    let ready = ["wait", "--for=condition=Ready", "pod/clerk", "--timeout=120s"];
    cluster.kubectl(&[&["-n", RESTRICTED_NAMESPACE], &ready[..]].concat());

    let call = "timeout 5 wget -qO- http://archive";
    let response =
        eventually("the call succeeds", 30, || cluster.exec(RESTRICTED_NAMESPACE, "clerk", call));
    assert_eq!(response, "archive");
    let address =
        ["-n", RESTRICTED_NAMESPACE, "get", "endpoints/archive", "-o=jsonpath={..addresses[0].ip}"];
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
    wait_for_plugin_on(cluster, &[]);
}
