//! Backends that terminate TLS: nginx, and the servers' web UI.

use serde_json::json;

use super::{
    apply, kubectl,
    production::{address, expect, patch},
    wait_for_response,
};
use crate::{
    kubectl::{Cluster, GATEWAY_NAMESPACE, SYSTEM, eventually},
    workloads::{inject, pod, single},
};

const UI_HOST: &str = "ui.example.test";

/// Returns a pod whose responses have its name and the TLS server name.
fn nginx(cluster: &Cluster, name: &str, annotations: &str, ip: &str) -> String {
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|it| format!("{it}_temp_path /tmp;"));
    let config = format!(
        "daemon off; master_process off; pid /tmp/pid; events {{}} http {{ {} access_log off; \
         server {{ listen {ip}:8080 ssl; ssl_certificate /tls/tls.crt; ssl_certificate_key /tls/tls.key; \
         return 200 \"{name} $ssl_server_name\"; }} }}",
        paths.join(" ")
    );
    let serve =
        format!("echo '{config}' > /tmp/nginx.conf; exec nginx -e stderr -c /tmp/nginx.conf");
    let template = pod(cluster, name, annotations, "true", &serve)
        .replace(&cluster.tools, "localhost/lictor-test-programs:1")
        .replace("volumes: [", "volumes: [{name: tls, secret: {secretName: nginx}}, ")
        .replace("volumeMounts: [", "volumeMounts: [{name: tls, mountPath: /tls}, ");
    single(name, &template)
}

fn set_ca(cluster: &Cluster, pem: &str) {
    let config_map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "nginx"}, "data": {"ca.crt": pem}});
    apply(cluster, &config_map.to_string());
}

fn issue() -> rcgen::CertifiedKey<rcgen::KeyPair> {
    rcgen::generate_simple_self_signed(["nginx.test".to_owned()]).expect("a valid name")
}

fn expect_both(cluster: &Cluster, response: impl Fn(&str) -> String) {
    for name in ["outside", "inside"] {
        expect(cluster, &format!("/{name}"), &response(name));
    }
}

fn wait_for_acceptance(cluster: &Cluster, status: &str) {
    let path = "{.status.ancestors[0].conditions[?(@.type==\"Accepted\")].status}";
    kubectl(
        cluster,
        &["wait", &format!("--for=jsonpath={path}={status}"), "backendtlspolicy/nginx"],
    );
}

pub(crate) fn reaches_nginx(cluster: &Cluster) {
    let issued = issue();
    let files =
        json!({"tls.crt": issued.cert.pem(), "tls.key": issued.signing_key.serialize_pem()});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "nginx"}, "stringData": files});
    apply(cluster, &secret.to_string());
    set_ca(cluster, &issued.cert.pem());
    // Only the sidecar can reach a loopback port.
    let pods = [
        nginx(cluster, "outside", "", "0.0.0.0"),
        nginx(cluster, "inside", &inject(""), "127.0.0.1"),
    ];
    apply(cluster, &[include_str!("tls.yaml"), &pods.concat()].concat());
    kubectl(
        cluster,
        &["wait", "--for=condition=Ready", "pod/outside", "pod/inside", "--timeout=90s"],
    );
    expect_both(cluster, |name| format!("{name} nginx.test 200"));
    wait_for_acceptance(cluster, "True");
    eventually("top lists the copies", 30, || {
        expect(cluster, "/outside", "outside nginx.test 200");
        let table = cluster.lictor(&["top", "-once"])?;
        let is_copy = |row: &str| row.contains("inside") && row.contains("/1/mirror");
        if table.lines().any(is_copy) { Ok(()) } else { Err(table) }
    });
}

pub(crate) fn passes_tls_through(cluster: &Cluster) {
    kubectl(cluster, &["wait", "--for=condition=Accepted=False", "listenerset/nginx"]);
    patch(cluster, "gateway/kiosk", &json!({"allowedListeners": {"namespaces": {"from": "Same"}}}))
        .expect("the request succeeds");
    for (name, response) in [("direct.test", "inside direct.test 200"), ("other.test", "000")] {
        let request = format!(
            "echo $(curl -qsk -m 5 --noproxy '*' -w ' %{{http_code}}' --resolve {name}:8443:{} https://{name}:8443)",
            address(cluster)
        );
        wait_for_response(cluster, &request, response);
    }
    kubectl(cluster, &["delete", "listenerset,tlsroute", "nginx"]);
}

/// nginx would answer plaintext with status 400.
pub(crate) fn follows_the_ca(cluster: &Cluster) {
    let valid = kubectl(cluster, &["get", "configmap/nginx", "-o=jsonpath={.data.ca\\.crt}"]);
    set_ca(cluster, &issue().cert.pem());
    expect_both(cluster, |_| " 503".to_owned());
    eventually("doctor reports the handshakes", 30, || {
        let report = cluster.lictor(&["doctor"]).unwrap_or_else(|report| report);
        if report.contains("outside") && report.contains("handshake_failed") {
            Ok(())
        } else {
            Err(report)
        }
    });
    set_ca(cluster, "damaged");
    expect_both(cluster, |_| " 500".to_owned());
    wait_for_acceptance(cluster, "False");
    set_ca(cluster, &valid);
    expect_both(cluster, |name| format!("{name} nginx.test 200"));
    kubectl(cluster, &["delete", "httproute,backendtlspolicy", "nginx"]);
    kubectl(cluster, &["delete", "pod", "outside", "inside", "--wait=false"]);
}

pub(crate) fn exposes_the_ui(cluster: &Cluster) {
    let objects = format!(
        "apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy
metadata: {{name: ui}}
spec:
  targetRefs: [{{group: '', kind: Service, name: lictor-ui}}]
  validation:
    hostname: lictor-server.lictor.svc
    caCertificateRefs: [{{group: '', kind: ConfigMap, name: lictor-roots}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: ui}}
spec:
  parentRefs: [{{name: kiosk, namespace: {GATEWAY_NAMESPACE}}}]
  hostnames: [{UI_HOST}]
  rules: [{{backendRefs: [{{name: lictor-ui, port: 443}}]}}]"
    );
    cluster.apply_to(SYSTEM, &objects).unwrap_or_else(|error| panic!("{error}"));
    let listener = json!({"name": "http", "protocol": "HTTP", "port": 80, "allowedRoutes": {"namespaces": {"from": "All"}}});
    patch(cluster, "gateway/kiosk", &json!({"listeners": [listener]}))
        .expect("the request succeeds");
    expect(
        cluster,
        &format!("/ui/ -H 'host: {UI_HOST}' | grep -o '<title>.*</title>'"),
        "<title>lictor</title>",
    );
    expect(cluster, &format!("/v1/acl/tokens -H 'host: {UI_HOST}'"), " 403");
    cluster.kubectl(&["-n", SYSTEM, "delete", "httproute,backendtlspolicy", "ui"]);
}
