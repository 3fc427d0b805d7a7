//! Tests that ordinary manifests leave no pod of a transparent namespace unprotected.

use crate::{
    kubectl::{Cluster, PROTECTED_NAMESPACE as NAMESPACE, SYSTEM, TRANSPARENT_LABELS, eventually},
    stream::Stream,
};

const MANIFESTS: &str = include_str!("protection.yaml");

fn kubectl(cluster: &Cluster, arguments: &[&str]) -> String {
    cluster.kubectl(&[&["-n", NAMESPACE], arguments].concat())
}

fn manifests(cluster: &Cluster) -> String {
    MANIFESTS.replace("localhost/lictor-test-tools:1", &cluster.tools)
}

fn apply(cluster: &Cluster, yaml: &str) {
    cluster.apply_to(NAMESPACE, yaml).unwrap_or_else(|error| panic!("{error}"));
}

/// Evaluates a JSONPath on the newest pod with the label `app`.
fn pod_field(cluster: &Cluster, app: &str, path: &str) -> String {
    let (label, path) = (format!("app={app}"), format!("jsonpath={{.items[-1:]{path}}}"));
    kubectl(
        cluster,
        &["get", "pods", "-l", &label, "--sort-by=.metadata.creationTimestamp", "-o", &path],
    )
}

/// Sends a request with a forged identity header from `pod`. Returns the response or the error.
fn get(cluster: &Cluster, pod: &str, url: &str) -> String {
    let line = format!(
        "timeout 8 wget -qO- --header x-forwarded-client-cert:URI=a/svc/forged {url} 2>&1 || true"
    );
    cluster.exec(NAMESPACE, pod, &line).unwrap_or_else(|error| panic!("{error}"))
}

fn wait_for_response(cluster: &Cluster, pod: &str, url: &str, expected: &str) {
    eventually(url, 30, || match get(cluster, pod, url) {
        response if response.contains(expected) => Ok(()),
        response => Err(response),
    });
}

fn create_service(cluster: &Cluster, name: &str, app: &str) {
    let spec = format!("{{selector: {{app: {app}}}, ports: [{{port: 8080}}]}}");
    apply(
        cluster,
        &format!("{{apiVersion: v1, kind: Service, metadata: {{name: {name}}}, spec: {spec}}}"),
    );
}

pub(crate) fn probes_and_hooks_open_no_port(cluster: &Cluster) {
    // The operator records a namespace that opts out, and later its opt-in.
    cluster.recreate_namespace(NAMESPACE, &["lictor.dev/connect-inject=false"]);
    eventually("the operator records the opt-out", 20, || {
        let history = ["-n", SYSTEM, "get", "configmap/lictor-injection-history", "-o", "yaml"];
        let history = cluster.try_kubectl(&history)?;
        if history.contains(&format!("\"{NAMESPACE}\":null")) { Ok(()) } else { Err(history) }
    });
    cluster.kubectl(
        &[&["label", "--overwrite", "namespace", NAMESPACE], &TRANSPARENT_LABELS[..]].concat(),
    );
    apply(cluster, &manifests(cluster));
    kubectl(cluster, &["rollout", "status", "deployment/invoices", "--timeout=120s"]);
    kubectl(cluster, &["wait", "--for=condition=Ready", "pod", "--all", "--timeout=120s"]);
    let address = pod_field(cluster, "invoices", ".status.podIP");
    for port in [8080, 8443, 9090] {
        cluster.assert_refuses_plaintext(&format!("{address}:{port}"));
    }
    for path in ["drain", "who"] {
        let response =
            cluster.client(&format!("timeout 8 wget -qO- http://{address}:20400/cgi-bin/{path}"));
        assert!(response.contains("404"), "{path}: {response}");
    }
    // A reader of the pod's spec knows the token, but does not connect from the node.
    let token = pod_field(cluster, "invoices", ".spec.containers[0].lifecycle.preStop..value");
    let header = format!("--header 'x-lictor-hook-token: {token}'");
    cluster.client(&format!("timeout 8 wget -qO- {header} http://{address}:20800/cgi-bin/drain"));
    eventually("the sidecar refuses the hook", 20, || {
        let log = kubectl(cluster, &["logs", "deployment/invoices", "-c", "lictor-sidecar"]);
        if log.contains("refused a connection to a lifecycle hook") { Ok(()) } else { Err(log) }
    });
    let log = kubectl(cluster, &["logs", "deployment/invoices", "-c", "app"]);
    assert!(!log.contains("drained"), "{log}");
}

pub(crate) fn invalid_annotation_is_a_warning_on_the_deployment(cluster: &Cluster) {
    let patch = r#"{"spec": {"template": {"metadata": {"annotations":
        {"lictor.dev/sidecar-proxy-memory-limit": "128MB"}}}}}"#;
    let warning =
        cluster.warnings(&["-n", NAMESPACE, "patch", "deployment/invoices", "-p", patch], "");
    assert!(
        warning.contains("its pods will be rejected") && warning.contains("128Mi"),
        "{warning}"
    );
}

pub(crate) fn http_rules_apply_on_each_http_port(cluster: &Cluster) {
    for (host, port) in [("invoices", 8080), ("invoices:9090", 9090), ("127.0.0.1:5000", 8080)] {
        wait_for_response(
            cluster,
            "auditor",
            &format!("http://{host}/who"),
            &format!("{port} auditor"),
        );
        let denied = get(cluster, "auditor", &format!("http://{host}/cgi-bin/drain"));
        assert!(denied.contains("403"), "{host}: {denied}");
    }
    let address = pod_field(cluster, "invoices", ".status.podIP");
    wait_for_response(
        cluster,
        "auditor",
        &format!("http://{address}:9090/cgi-bin/who"),
        "9090 auditor",
    );
}

/// Argo Rollouts' Consul plugin stops if these two times differ by more than two seconds.
pub(crate) fn edit_updates_both_sync_times(cluster: &Cluster) {
    let path = r#"jsonpath={.status.lastSyncedTime} {.status.conditions[?(@.type=="Synced")].lastTransitionTime}"#;
    let times = || kubectl(cluster, &["get", "servicerouter/invoices", "-o", path]);
    let before = times();
    let patch = r#"[{"op": "add", "path": "/spec/routes/0/destination/numRetries", "value": 1}]"#;
    kubectl(cluster, &["patch", "servicerouter/invoices", "--type=json", "-p", patch]);
    let after = eventually("the edit is synced", 20, || {
        Some(times()).filter(|it| *it != before).ok_or(before.clone())
    });
    assert!(after.split_once(' ').is_some_and(|(synced, changed)| synced == changed), "{after}");
}

pub(crate) fn new_service_renames_no_pod(cluster: &Cluster) {
    create_service(cluster, "auditor-metrics", "auditor");
    let note = cluster.event(NAMESPACE, "ServiceNameChanges", "auditor");
    assert!(note.contains("lictor.dev/connect-service: \"auditor\""), "{note}");
    assert_eq!(get(cluster, "auditor", "http://invoices/who"), "8080 auditor");
}

/// A pod without an account and a Service is closed to others, and calls under its namespace's
/// fallback name until a Service selects it.
pub(crate) fn fallback_name_lasts_until_a_service_selects_the_pod(cluster: &Cluster) {
    cluster.assert_refuses_plaintext(&format!(
        "{}:8080",
        pod_field(cluster, "unnamed", ".status.podIP")
    ));
    let outside = "echo | timeout 8 openssl s_client -connect kubernetes.default:443 2>&1 || true";
    let response =
        cluster.exec(NAMESPACE, "unnamed", outside).unwrap_or_else(|error| panic!("{error}"));
    assert!(response.contains("BEGIN CERTIFICATE"), "{response}");
    let refused = get(cluster, "unnamed", "http://invoices/cgi-bin/who");
    assert!(!refused.starts_with("8080"), "{refused}");
    let patch =
        r#"[{"op": "add", "path": "/spec/sources/-", "value": {"name": "*", "action": "allow"}}]"#;
    kubectl(cluster, &["patch", "serviceintentions/invoices", "--type=json", "-p", patch]);
    let fallback = format!("8080 default.{NAMESPACE}");
    wait_for_response(cluster, "unnamed", "http://invoices/cgi-bin/who", &fallback);
    create_service(cluster, "reporter", "unnamed");
    wait_for_response(cluster, "unnamed", "http://invoices/who", "8080 reporter");
}

pub(crate) fn doctor_lists_open_ports(cluster: &Cluster) {
    let doctor = ["-n", SYSTEM, "exec", "lictor-server-0", "--", "/lictor", "doctor"];
    let report = cluster.try_kubectl(&doctor).unwrap_or_else(|report| report);
    assert!(report.contains(&format!("{NAMESPACE}/auditor (7000)")), "{report}");
    assert!(!report.contains(&format!("{NAMESPACE}/invoices")), "{report}");
}

/// Deletes the pod of `invoices` while no operator runs. Its hook runs, and its successor has no
/// sidecar.
pub(crate) fn pod_misses_its_sidecar(cluster: &Cluster) {
    let log = Stream::kubectl(&["-n", NAMESPACE, "logs", "-f", "deployment/invoices", "-c", "app"]);
    log.wait_for("the log is open", 20, |line| line == "started");
    kubectl(cluster, &["delete", "pod", "-l", "app=invoices", "--wait=false"]);
    log.wait_for("the hook runs", 20, |line| line == "drained");
    wait_for_first_container(cluster, "tls");
}

pub(crate) fn pod_without_sidecar_is_replaced(cluster: &Cluster) {
    wait_for_first_container(cluster, "lictor-sidecar");
    eventually("an Event reports the eviction", 10, || {
        let events = kubectl(cluster, &["get", "events", "--field-selector", "reason=Replaced"]);
        if events.contains("without a sidecar") { Ok(()) } else { Err(events) }
    });
    cluster.kubectl(&["delete", "namespace", NAMESPACE, "--wait=false"]);
}

fn wait_for_first_container(cluster: &Cluster, expected: &str) {
    eventually(expected, 60, || {
        match pod_field(cluster, "invoices", ".spec.initContainers[0].name") {
            name if name == expected => Ok(()),
            name => Err(name),
        }
    });
}
