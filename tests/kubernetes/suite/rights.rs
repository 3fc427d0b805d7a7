//! Compares the release's RBAC permissions with its requests in the API server's audit log.

use std::{collections::BTreeSet, env, fs, path::Path};

use serde_json::Value;

use crate::{kubectl::Cluster, steps};

/// Permissions that the release needs but that no step of this suite exercises.
const UNTESTED_PERMISSIONS: [&str; 12] = [
    // Server-side apply needs `create` for new objects, but is logged as a patch.
    "operator: create configmaps",
    "operator: create deployments",
    "operator: create poddisruptionbudgets",
    "operator: create serviceaccounts",
    "operator: create services",
    // With `OwnerReferencesPermissionEnforcement`, as on OpenShift, setting an object's owner
    // requires `delete` on the object.
    "operator: delete clusterrolebindings",
    "operator: delete clusterroles",
    // This permission is needed for the ConfigMap `coredns-custom`, which kubeadm clusters do not
    // have.
    "operator: delete configmaps",
    "operator: delete rolebindings",
    "operator: delete roles",
    // Needed to remove the finalizers that earlier versions set.
    "operator: patch serviceintentions",
    "server: create configmaps",
];

/// `install::install_at_once` checks the use of this permission. Earlier steps use it only by chance.
const REINSTALL_PERMISSION: &str = "operator: patch statefulsets/status";

/// Compares the permissions of the operator and the servers with their requests since the
/// installation.
pub(crate) fn are_used(cluster: &Cluster) {
    let log = env::var_os("LICTOR_KUBE_DIR").map(|dir| Path::new(&dir).join("log/audit.log"));
    let Some(log) = log.and_then(|path| fs::read_to_string(path).ok()) else {
        println!("  skipped: only the cluster that run.sh makes has an audit log");
        return;
    };
    let requests = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let (mut used, mut refused) = (BTreeSet::new(), BTreeSet::new());
    for request in requests {
        let account = request["user"]["username"].as_str().unwrap_or_default();
        let Some(component) = account.strip_prefix("system:serviceaccount:lictor:lictor-") else {
            continue;
        };
        let object = &request["objectRef"];
        let resource = match object["subresource"].as_str() {
            Some(part) => format!("{}/{part}", text(&object["resource"])),
            None => text(&object["resource"]).to_owned(),
        };
        let right = format!("{component}: {} {resource}", text(&request["verb"]));
        // Quotas and terminating namespaces also cause status 403, so use the message to recognize
        // an RBAC denial.
        let status = &request["responseStatus"];
        if status["code"] == 403 && text(&status["message"]).contains(" cannot ") {
            refused.insert(right);
        } else {
            used.insert(right);
        }
    }
    assert!(refused.is_empty(), "the release lacks rights: {refused:#?}");
    if !steps::is_full_run() {
        println!("  skipped the check for unused permissions: it needs the steps of a full run");
        return;
    }
    used.insert(REINSTALL_PERMISSION.to_owned());
    let unused: Vec<_> = granted_permissions(cluster).difference(&used).cloned().collect();
    assert_eq!(unused, UNTESTED_PERMISSIONS, "rights that the release has and does not use");
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the permissions of the release's roles, as `COMPONENT: VERB RESOURCE`.
fn granted_permissions(cluster: &Cluster) -> BTreeSet<String> {
    // The cleanup roles are used only when the release is uninstalled later, and the user roles never.
    let label =
        "app.kubernetes.io/instance=lictor,app.kubernetes.io/component notin (cleanup,user-role)";
    let roles = cluster.kubectl(&["get", "clusterroles,roles", "-A", "-l", label, "-o", "json"]);
    let roles: Value = serde_json::from_str(&roles).expect("kubectl writes JSON");
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mut granted = BTreeSet::new();
    for role in list(&roles["items"]) {
        let component = text(&role["metadata"]["labels"]["app.kubernetes.io/component"]).to_owned();
        for rule in list(&role["rules"]) {
            for resource in list(&rule["resources"]) {
                for verb in list(&rule["verbs"]) {
                    granted.insert(format!("{component}: {} {}", text(&verb), text(&resource)));
                }
            }
        }
    }
    assert!(!granted.is_empty(), "the release has roles");
    granted
}
