//! Checks that a pod without a Service or a ServiceAccount joins the mesh, and that a chart can bring
//! its own intentions.

use serde_json::json;

use super::{NAMESPACE, kubectl};
use crate::{
    adoption::wait_for_text,
    kubectl::{Cluster, eventually},
    workloads::{FOREVER, inject, pod, single},
};

fn call(cluster: &Cluster) -> Result<String, String> {
    cluster.exec(NAMESPACE, "worker", "timeout 5 wget -qO- http://japan-app:8080")
}

/// Adds a resource for `japan-app` beside the example's own.
fn add_intention(cluster: &Cluster, resource: &str, action: &str, condition: &str) {
    let sources = json!([{"name": "default", "namespace": NAMESPACE, "action": action}]);
    let spec = json!({"destination": {"name": "japan-app"}, "sources": sources});
    cluster.apply_resources(NAMESPACE, condition, &[("ServiceIntentions", resource, spec)]);
}

fn wait_for_refusal(cluster: &Cluster) {
    eventually("the call is refused", 20, || match call(cluster) {
        Err(error) if error.contains("wget:") => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

pub(crate) fn default_account_calls_by_its_own_intention(cluster: &Cluster) {
    let worker = single("worker", &pod(cluster, "default", &inject(""), "true", FOREVER));
    cluster.apply_to(NAMESPACE, &worker).expect("the pod is admitted");
    kubectl(cluster, &["wait", "--for=condition=Ready", "pod/worker", "--timeout=60s"]);
    call(cluster).expect_err("no intention allows the pod");
    add_intention(cluster, "from-worker", "allow", "Effective");
    wait_for_text("Japan", || call(cluster));
    cluster.lictor(&["intention", "check", "corp-app", "japan-app"]).expect("both resources apply");

    add_intention(cluster, "against-worker", "deny", "Synced");
    let resources = ["serviceintentions/from-worker", "serviceintentions/against-worker"];
    let conflict = r#"--for=jsonpath={.status.conditions[?(@.type=="Effective")].reason}=Conflict"#;
    kubectl(cluster, &[&["wait", conflict], &resources[..]].concat());
    wait_for_refusal(cluster);
    kubectl(cluster, &["delete", resources[1]]);
    wait_for_text("Japan", || call(cluster));

    // The first Service gives the pod a better name, and the old name's intention ends.
    kubectl(cluster, &["expose", "pod", "worker", "--name=suite-worker"]);
    wait_for_text("suite-worker", || cluster.lictor(&["catalog", "services"]));
    wait_for_refusal(cluster);
    kubectl(cluster, &["delete", "pod/worker", "service/suite-worker", resources[0]]);
}
