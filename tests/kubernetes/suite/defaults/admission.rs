//! Checks what the API server tells users of a release with default values.

use serde_json::json;

use super::{NAMESPACE, kubectl};
use crate::{
    kubectl::{Cluster, RESTRICTED_LABEL, SHOP, SYSTEM, eventually},
    operator,
    workloads::{FOREVER, indent, pod, single},
};

const INJECT_LABEL: &str = "lictor.dev/connect-inject=true";
const APPLY: [&str; 5] = ["-n", SHOP, "apply", "-f", "-"];

/// Returns the manifest of a Deployment whose pod has a CPU limit of 200m.
fn deployment(cluster: &Cluster) -> String {
    let limit = "resources: {limits: {cpu: 200m}}\n      ports:";
    let template = pod(cluster, "default", "", "true", FOREVER).replacen("ports:", limit, 1);
    format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: web}}\n\
         spec:\n  selector: {{matchLabels: {{app: default}}}}\n  template:{}\n",
        indent(4, &template)
    )
}

/// Waits for a warning about the Deployment, because the operator learns of changes through watches.
fn wait_for_warning(cluster: &Cluster, texts: &[&str]) {
    let dry_run = [&APPLY[..], &["--dry-run=server", "--warnings-as-errors"]].concat();
    eventually(texts[0], 30, || match cluster.run("kubectl", &dry_run, &deployment(cluster)) {
        Err(warning) if texts.iter().all(|text| warning.contains(text)) => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

pub(crate) fn rejections_are_announced(cluster: &Cluster) {
    let typo = deployment(cluster).replace("suite: lictor", "lictor.dev/conect-inject: \"true\"");
    let warning = cluster.warnings(&["-n", NAMESPACE, "apply", "-f", "-"], &typo);
    assert!(warning.contains("conect-inject is unknown"), "{warning}");
    cluster.recreate_namespace(SHOP, &[INJECT_LABEL, RESTRICTED_LABEL]);
    wait_for_warning(cluster, &["Pod Security", "cni.enabled=true", "transparent-proxy=false"]);
    cluster.kubectl(&["label", "namespace", SHOP, "pod-security.kubernetes.io/enforce-"]);
    cluster.kubectl(&["-n", SHOP, "create", "quota", "cpu", "--hard=limits.cpu=300m"]);
    wait_for_warning(cluster, &["ResourceQuota cpu has no room", "sidecar-proxy-cpu-limit"]);
    cluster.kubectl(&["-n", SHOP, "delete", "quota", "cpu"]);
}

/// Only the pods that would get a sidecar wait for the operator.
pub(crate) fn no_pod_starts_open(cluster: &Cluster) {
    operator::stop(cluster);
    let create = |namespace: &str, annotations: &str| {
        let manifest = single("new", &pod(cluster, "default", annotations, "true", FOREVER));
        let dry_run = ["-n", namespace, "create", "--dry-run=server", "-f", "-"];
        cluster.run("kubectl", &dry_run, &manifest)
    };
    let refusal = create(SHOP, "").expect_err("the pod needs the operator");
    assert!(refusal.contains("namespaces.injector.lictor.dev"), "{refusal}");
    let opted_out = ", lictor.dev/connect-inject: \"false\"";
    for (namespace, annotations) in [(SHOP, opted_out), (NAMESPACE, ""), (SYSTEM, "")] {
        create(namespace, annotations).unwrap_or_else(|error| panic!("{error}"));
    }
    operator::start(cluster);
    cluster.kubectl(&["delete", "namespace", SHOP, "--wait=false"]);
}

pub(crate) fn standard_roles_cover_the_resources(cluster: &Cluster) {
    for (role, can_write) in [("view", false), ("edit", true), ("admin", true)] {
        kubectl(cluster, &["create", "rolebinding", role, "--clusterrole", role, "--user", role]);
        let list = ["-n", NAMESPACE, "get", "serviceintentions", "--as", role];
        eventually("the role can read intentions", 10, || cluster.try_kubectl(&list));
        let check = ["-n", NAMESPACE, "auth", "can-i", "patch", "serviceintentions", "--as", role];
        assert_eq!(cluster.try_kubectl(&check).is_ok(), can_write, "{role}");
    }
}

/// All requests are dry runs. `kubectl drain` sends the eviction, and `helm uninstall` the label.
pub(crate) fn disruptions_are_announced(cluster: &Cluster) {
    let server = "lictor-server-0";
    let eviction =
        json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": server}});
    let path = format!("/api/v1/namespaces/{SYSTEM}/pods/{server}/eviction?dryRun=All");
    let evict = ["create", "--warnings-as-errors", "--raw", &path, "-f", "-"];
    let warning = cluster.run("kubectl", &evict, &eviction.to_string()).expect_err("a warning");
    assert!(warning.contains("is the only server"), "{warning}");
    let release = "secret/sh.helm.release.v1.lictor.v1";
    for command in [
        &["-n", SYSTEM, "label", "--overwrite", release, "status=uninstalling"][..],
        &["delete", "namespace", SYSTEM],
    ] {
        let warning = cluster.warnings(command, "");
        assert!(warning.contains(&format!("still in the mesh: {NAMESPACE}/")), "{warning}");
    }
}
