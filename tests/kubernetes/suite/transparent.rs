//! Tests transparent proxy mode as `docs/kubernetes/transparent.md` sets it up. Pods call services
//! by name and are only reachable through the mesh.

use crate::{
    docs,
    kubectl::{Cluster, TRANSPARENT, eventually},
    workloads::{FOREVER, indent, pod, single},
};

/// The names under which the pod `reader` calls the service `library`. The last entry is the
/// address of an explicit upstream.
const SERVICE_HOST_NAMES: [&str; 4] =
    ["library", "library.lictor-transparent.svc", "library.virtual.consul", "127.0.0.1:5000"];

/// Returns the manifests of the test service `library`: a Deployment with an HTTP probe, and a
/// Service. They are applied before the namespace joins the mesh.
fn library_service_manifests(cluster: &Cluster) -> String {
    let serve =
        "trap 'exit 0' TERM; echo library > /tmp/index.html; httpd -f -p 8080 -h /tmp & wait";
    let (command, http) = ("exec: {command: [sh, -c, \"true\"]}", "httpGet: {path: /, port: http}");
    let template = pod(cluster, "library", "", "true", serve).replacen(command, http, 1);
    format!(
        "apiVersion: v1\nkind: Namespace\nmetadata: {{name: {TRANSPARENT}}}\n---\n\
         apiVersion: v1\nkind: ServiceAccount\nmetadata: {{name: library}}\n---\n\
         apiVersion: v1\nkind: ServiceAccount\nmetadata: {{name: reader}}\n---\n\
         apiVersion: v1\nkind: Service\nmetadata: {{name: library}}\n\
         spec: {{selector: {{app: library}}, ports: [{{port: 80, targetPort: http}}]}}\n---\n\
         apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: library}}\n\
         spec:\n  selector: {{matchLabels: {{app: library}}}}\n  template:{}\n",
        indent(4, &template)
    )
}

fn apply_manifests(cluster: &Cluster, yaml: &str) {
    cluster.apply_to(TRANSPARENT, yaml).unwrap_or_else(|error| panic!("{error}"));
}

/// Runs kubectl in the namespace that uses transparent proxy mode.
fn kubectl(cluster: &Cluster, arguments: &[&str]) -> String {
    cluster.kubectl(&[&["-n", TRANSPARENT], arguments].concat())
}

/// Runs a shell command in the pod `reader`.
fn run_in_reader_pod(cluster: &Cluster, line: &str) -> Result<String, String> {
    cluster.exec(TRANSPARENT, "reader", line)
}

/// With an intention, the pod `reader` reaches the service `library` under each of its names, and
/// still reaches destinations outside the mesh. Pods outside the mesh cannot reach `library`, but
/// kubelet's probes can.
pub(crate) fn pods_call_services_by_name(cluster: &Cluster) {
    apply_manifests(cluster, &library_service_manifests(cluster));
    eventually("the namespace has its default objects", 30, || {
        let found = ["get", "serviceaccount/default", "configmap/lictor-roots"];
        cluster.try_kubectl(&[&["-n", TRANSPARENT], &found[..]].concat())
    });
    let commands = docs::below("transparent.md", "## Add a namespace").replace("shop", TRANSPARENT);
    let done = cluster.run("bash", &["-euo", "pipefail", "-c", &commands], "");
    done.unwrap_or_else(|error| panic!("{error}"));
    let upstream = ", lictor.dev/connect-service-upstreams: \"library:5000\"";
    apply_manifests(cluster, &single("reader", &pod(cluster, "reader", upstream, "true", FOREVER)));
    kubectl(cluster, &["rollout", "status", "deployment/library", "--timeout=60s"]);
    kubectl(cluster, &["wait", "--for=condition=Ready", "pod/reader", "--timeout=60s"]);

    let call =
        |name: &str| run_in_reader_pod(cluster, &format!("timeout 5 wget -qO- http://{name}"));
    // Retry, because a `library` pod from before the restart has no sidecar and may still respond
    // briefly.
    eventually("no intention lets the reader in", 20, || {
        call(SERVICE_HOST_NAMES[0]).map_or(Ok(()), Err)
    });
    let intention = "apiVersion: consul.hashicorp.com/v1alpha1\nkind: ServiceIntentions\n\
                     metadata: {name: library}\nspec:\n  destination: {name: library}\n  \
                     sources: [{name: reader, action: allow}]\n";
    apply_manifests(cluster, intention);
    for name in SERVICE_HOST_NAMES {
        eventually(name, 20, || match call(name)? {
            answer if answer == "library" => Ok(()),
            answer => Err(answer),
        });
    }

    let injected = "app=library,lictor.dev/connect-inject-status=injected";
    let address = "jsonpath={.items[0].status.podIP}";
    let address = kubectl(cluster, &["get", "pods", "-l", injected, "-o", address]);
    for place in [format!("{address}:8080"), format!("library.{TRANSPARENT}")] {
        cluster.assert_refuses_plaintext(&place);
    }
    let outside = "dig +tcp +search +short kubernetes.default.svc; \
                   echo | timeout 5 openssl s_client -connect kubernetes.default:443 2>&1 || true";
    let answer = run_in_reader_pod(cluster, outside).unwrap_or_else(|error| panic!("{error}"));
    let has_address = answer.starts_with(|first: char| first.is_ascii_digit());
    assert!(has_address && answer.contains("BEGIN CERTIFICATE"), "{answer}");
    kubectl(cluster, &["wait", "--for=condition=Ready", "pod", "-l", injected, "--timeout=5s"]);
    cluster.kubectl(&["delete", "namespace", TRANSPARENT, "--wait=false"]);
}
