//! Tests the `appProtocol` of a port, and a port that is open to one network. Uses the pods that
//! [`super::release`] leaves.

use serde_json::json;

use super::{
    NAMESPACE, call, doctor,
    release::{SERVE, kubectl, pod_url, select, start_pods},
    wait_for_text,
};
use crate::kubectl::Cluster;

pub(crate) fn app_protocol_adds_l7_intentions(cluster: &Cluster) {
    let get = |path: &str| call(cluster, "customer", &format!("http://suite-shop{path}"));
    wait_for_text("suite-shop", || {
        let report = get("/").map(|_| doctor(cluster))?;
        report.lines().find(|line| line.contains("carry HTTP")).map(str::to_owned).ok_or(report)
    });

    // The intention comes first, as it can in one `kubectl apply`.
    let permissions = json!([{"action": "allow", "http": {"pathExact": "/"}}]);
    let sources = json!([{"name": "suite-customer", "permissions": permissions}]);
    let spec = json!({"destination": {"name": "suite-shop"}, "sources": sources});
    cluster.apply_resources(
        NAMESPACE,
        "Synced=False",
        &[("ServiceIntentions", "suite-shop", spec)],
    );
    select(cluster, "red", "http");
    kubectl(cluster, &["wait", "--for=condition=Synced", "serviceintentions/suite-shop"]);
    wait_for_text("403 Forbidden", || Ok(format!("{:?}", get("/index.html"))));
    assert_eq!(get("/").as_deref(), Ok("ok"));
    let names = ["suite-shop", "suite-open", "suite-runner"];
    kubectl(cluster, &[&["delete", "serviceintentions"], &names[..]].concat());
    kubectl(cluster, &["delete", "service", "suite-shop"]);
}

pub(crate) fn open_to_one_network(cluster: &Cluster) {
    let address = kubectl(cluster, &["get", "pod", "visitor", "-o=jsonpath={.status.podIP}"]);
    let bits = if address.contains(':') { 128 } else { 32 };
    let annotation =
        format!(", lictor.dev/transparent-proxy-exclude-inbound-ports: \"8080={address}/{bits}\"");
    start_pods(cluster, &[("listed", "suite-runner", &annotation, SERVE)]);
    let url = pod_url(cluster, "listed");
    wait_for_text("ok", || call(cluster, "visitor", &url));
    cluster.assert_refuses_plaintext(url.trim_start_matches("http://"));
    kubectl(cluster, &["delete", "pod", "-l", "release"]);
}
