//! Tests HTTPS through a Gateway to a mesh pod. `conformance.sh` tests the rest of the Gateway API.

pub(crate) mod access_policies;
pub(crate) mod mesh_routes;
pub(crate) mod production;
pub(crate) mod rollouts;
pub(crate) mod tls;
mod traffic;

use std::fs;

use serde_json::json;
use tempfile::NamedTempFile;

use crate::{
    kubectl::{Cluster, DIRECT_LABEL, GATEWAY_NAMESPACE, RESTRICTED_LABEL, eventually},
    ownership::SUITE_LABEL,
    stream::Stream,
    workloads::{inject, pod, single},
};

const HOST: &str = "kiosk.example.test";
/// The body and status of the backend's response, as [`request_command`] prints them.
const BACKEND_RESPONSE: &str = "kiosk 200";
const GATEWAY_POD_LABEL: &str = "gateway.networking.k8s.io/gateway-name=edge";
/// The kinds of the objects that the Gateway API's standard channel installs.
const INSTALLED_KINDS: &str = "crd,validatingadmissionpolicies,validatingadmissionpolicybindings";

fn kubectl(cluster: &Cluster, arguments: &[&str]) -> String {
    cluster.kubectl(&[&["-n", GATEWAY_NAMESPACE], arguments].concat())
}

fn apply(cluster: &Cluster, manifests: &str) {
    cluster.apply_to(GATEWAY_NAMESPACE, manifests).unwrap_or_else(|error| panic!("{error}"));
}

/// Installs the Gateway API's CRDs if the cluster has none. Their label selects them for deletion.
fn install_crds(cluster: &Cluster) {
    if cluster.try_kubectl(&["get", "crd", "gateways.gateway.networking.k8s.io"]).is_ok() {
        return;
    }
    let directory = cluster.run("bash", &["tests/kubernetes/gateway-crds.sh"], "");
    let directory = directory.unwrap_or_else(|error| panic!("{error}"));
    let label = ["label", "--local", "-f", &directory, SUITE_LABEL, "-o", "json"];
    let created = cluster.run("kubectl", &["create", "-f", "-"], &cluster.kubectl(&label));
    created.unwrap_or_else(|error| panic!("{error}"));
    cluster.kubectl(&["wait", "--for=condition=Established", "crd", "-l", SUITE_LABEL]);
}

/// Writes a new self-signed certificate to the listener's Secret, and returns it as a PEM file.
fn replace_certificate(cluster: &Cluster) -> NamedTempFile {
    let issued = rcgen::generate_simple_self_signed([HOST.to_owned()]).expect("a valid name");
    let secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": "edge"},
        "type": "kubernetes.io/tls",
        "stringData": {"tls.crt": issued.cert.pem(), "tls.key": issued.signing_key.serialize_pem()},
    });
    apply(cluster, &secret.to_string());
    let file = NamedTempFile::new().expect("a temporary file");
    fs::write(&file, issued.cert.pem()).expect("the file is writable");
    file
}

fn set_intention(cluster: &Cluster, action: &str) {
    let sources =
        json!([{"name": "edge", "action": action}, {"name": "kiosk-gateway", "action": action}]);
    let spec = json!({"destination": {"name": "kiosk"}, "sources": sources});
    cluster.apply_resources(GATEWAY_NAMESPACE, "Synced", &[("ServiceIntentions", "kiosk", spec)]);
}

/// Creates the backend, the Gateway and its routes, and returns the Gateway's address.
fn deploy(cluster: &Cluster) -> String {
    // Only the sidecar can reach a loopback port, so a response proves that the gateway uses mTLS.
    let serve = "trap 'exit 0' TERM; printf kiosk > /tmp/index.html; mkdir /tmp/cgi-bin; \
                 printf '#!/bin/sh\\necho\\necho $HTTP_X_FORWARDED_FOR $HTTP_HOST' > /tmp/cgi-bin/seen; \
                 chmod +x /tmp/cgi-bin/seen; \
                 httpd -f -p 127.0.0.1:8080 -h /tmp & wait";
    let backend = single("kiosk", &pod(cluster, "kiosk", &inject(""), "true", serve));
    apply(cluster, &[include_str!("gateway.yaml"), &backend].concat());
    kubectl(cluster, &["wait", "--for=condition=Programmed", "gateway/edge", "--timeout=90s"]);
    kubectl(cluster, &["wait", "--for=condition=Ready", "pod/kiosk", "--timeout=90s"]);
    let accepted =
        "--for=jsonpath={.status.parents[*].conditions[?(@.type==\"Accepted\")].status}=True";
    kubectl(cluster, &["wait", accepted, "httproutes,grpcroutes,tcproutes", "--all"]);
    kubectl(cluster, &["get", "gateway/edge", "-o=jsonpath={.status.addresses[0].value}"])
}

/// Returns a shell command that sends a request from a node and trusts only `certificate`. It
/// prints one line with the body and status, or with the error.
fn request_command(address: &str, certificate: &NamedTempFile) -> String {
    let certificate = certificate.path().display();
    format!(
        "echo $(curl --disable --silent --show-error --noproxy {HOST} --max-time 10 \
         --cacert \"{certificate}\" --resolve {HOST}:443:{address} \
         --write-out \" %{{http_code}}\" https://{HOST}/ 2>&1)"
    )
}

fn wait_for_response(cluster: &Cluster, request: &str, suffix: &str) {
    let command = ["tests/kubernetes/cluster", "exec", "sh", "-c", request];
    eventually(&format!("the gateway responds with {suffix}"), 30, || {
        let response = cluster.run("bash", &command, "")?;
        if response.ends_with(suffix) { Ok(()) } else { Err(response) }
    });
}

/// Returns the name and restart count of each gateway pod.
fn gateway_pods(cluster: &Cluster) -> String {
    let columns = "-o=custom-columns=:.metadata.name,:.status.containerStatuses[0].restartCount";
    kubectl(cluster, &["get", "pods", "-l", GATEWAY_POD_LABEL, "--no-headers", columns])
}

/// Runs `change` while `client` prints responses on a node, and panics if a request fails.
fn under_requests(client: &[&str], change: impl FnOnce()) {
    let node = concat!(env!("CARGO_MANIFEST_DIR"), "/kubernetes/cluster");
    let responses = Stream::spawn(node, &[&["exec"], client].concat());
    let expect_responses = |count: usize| {
        for _ in 0..count {
            responses.wait_for("the gateway responds", 15, |response| {
                assert_eq!(response, BACKEND_RESPONSE);
                true
            });
        }
    };
    expect_responses(5);
    change();
    let during = responses.arrived();
    let failed: Vec<_> =
        during.iter().map(|(_, line)| line).filter(|line| *line != BACKEND_RESPONSE).collect();
    assert!(failed.is_empty(), "{} of {} requests failed: {failed:#?}", failed.len(), during.len());
    expect_responses(5);
    println!("  {} requests during the change", during.len());
}

pub(crate) fn serves_https_through_changes(cluster: &Cluster) {
    install_crds(cluster);
    cluster.recreate_namespace(GATEWAY_NAMESPACE, &[RESTRICTED_LABEL, DIRECT_LABEL]);
    let first_certificate = replace_certificate(cluster);
    let address = deploy(cluster);
    let pods = gateway_pods(cluster);

    let request = request_command(&address, &first_certificate);
    set_intention(cluster, "deny");
    wait_for_response(cluster, &request, " 403");
    let event = cluster.event(GATEWAY_NAMESPACE, "IntentionDenied", "kiosk");
    assert!(event.contains("edge") && event.contains("kiosk"), "{event}");
    set_intention(cluster, "allow");
    wait_for_response(cluster, &request, BACKEND_RESPONSE);

    let second_certificate = replace_certificate(cluster);
    let request = request_command(&address, &second_certificate);
    wait_for_response(cluster, &request, BACKEND_RESPONSE);
    assert_eq!(gateway_pods(cluster), pods, "a new certificate restarts nothing");

    under_requests(&["sh", "-c", &format!("while :; do {request}; sleep 0.05; done")], || {
        let old_pod = kubectl(cluster, &["get", "pods", "-l", GATEWAY_POD_LABEL, "-o=name"]);
        kubectl(cluster, &["rollout", "restart", "deployment/edge"]);
        kubectl(cluster, &["rollout", "status", "deployment/edge", "--timeout=90s"]);
        kubectl(cluster, &["wait", "--for=delete", &old_pod, "--timeout=60s"]);
    });
}

/// Moves the Gateway to another controller. The Gateway still exists, so only the operator can
/// delete its workload.
pub(crate) fn other_class_removes_workload(cluster: &Cluster) {
    let patch = json!({"spec": {"gatewayClassName": "other"}}).to_string();
    kubectl(cluster, &["patch", "gateway/edge", "--type=merge", "-p", &patch]);
    kubectl(cluster, &["wait", "--for=condition=lictor.dev/UnsupportedField", "gateway/edge"]);
    kubectl(cluster, &["get", "service/edge"]);
    apply(
        cluster,
        "apiVersion: gateway.networking.k8s.io/v1\nkind: GatewayClass\n\
         metadata: {name: other}\nspec: {controllerName: example.test/other}",
    );
    let workload = ["deployment/edge", "service/edge", "serviceaccount/edge"];
    kubectl(cluster, &[&["wait", "--for=delete", "--timeout=30s"], &workload[..]].concat());
}

/// The later steps show that the operator keeps working without the CRDs.
pub(crate) fn delete_namespace_and_crds(cluster: &Cluster) {
    cluster.kubectl(&["delete", INSTALLED_KINDS, "-l", SUITE_LABEL, "--timeout=60s"]);
    cluster.kubectl(&["delete", "namespace", GATEWAY_NAMESPACE, "--wait=false"]);
}
