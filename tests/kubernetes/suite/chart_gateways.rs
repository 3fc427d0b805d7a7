//! Tests the chart's terminating, ingress and mesh gateways.
//!
//! A TLS server outside the mesh is linked twice: as a destination for callers that use TLS
//! themselves, and as a registered service to which the gateway originates TLS.

use harness::certificate::ServerCertificate;
use serde_json::{Value, json};

use crate::{
    kubectl::{Cluster, DEMO, EGRESS_NAMESPACE, SYSTEM, TRANSPARENT_LABELS, eventually, request},
    workloads::{FOREVER, pod, single},
};

const OUTSIDE_HOST: &str = "outside.lictor-demo.svc.cluster.local";
const OUTSIDE_PORT: u16 = 8443;
const INGRESS_PORT: u16 = 8080;
const CA_SECRET: &str = "outside-ca";
const DESTINATION: &str = "outside-destination";
const REGISTERED: &str = "outside-registered";
/// The pod that intentions allow. It is also the backend of the ingress gateway.
const ALLOWED_POD: &str = "buyer";
const DENIED_POD: &str = "visitor";
/// The catalog names of the gateways, which are also the names of their custom resources.
const GATEWAYS: [&str; 3] = ["terminating-gateway", "ingress-gateway", "mesh-gateway"];

fn apply(cluster: &Cluster, namespace: &str, manifests: &str) {
    cluster.apply_to(namespace, manifests).unwrap_or_else(|error| panic!("{error}"));
}

fn service_manifest(name: &str, port: u16) -> String {
    format!(
        "---\napiVersion: v1\nkind: Service\nmetadata: {{name: {name}}}\n\
         spec: {{selector: {{app: {name}}}, ports: [{{port: {port}}}]}}\n"
    )
}

fn account_manifest(name: &str) -> String {
    format!("---\napiVersion: v1\nkind: ServiceAccount\nmetadata: {{name: {name}}}\n")
}

/// Starts the TLS server in a pod without a sidecar, and stores its CA for the gateway.
fn start_outside_server(cluster: &Cluster) {
    let ServerCertificate { ca_pem, key_pair_pem } = ServerCertificate::issue(&[OUTSIDE_HOST]);
    let serve = format!(
        "trap 'exit 0' TERM; cd /tmp; echo outside > index.html; echo '{key_pair_pem}' > tls.pem; \
         openssl s_server -quiet -WWW -accept {OUTSIDE_PORT} -cert tls.pem & wait"
    );
    cluster.kubectl(&["-n", DEMO, "delete", "pod/outside", "--ignore-not-found"]);
    let server = single("outside", &pod(cluster, "outside", "", "true", &serve));
    let manifests =
        [account_manifest("outside"), service_manifest("outside", OUTSIDE_PORT), server];
    apply(cluster, DEMO, &manifests.concat());
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": CA_SECRET},
        "stringData": {"tls.crt": ca_pem},
    });
    apply(cluster, SYSTEM, &secret.to_string());
}

fn start_callers(cluster: &Cluster) {
    cluster.recreate_namespace(EGRESS_NAMESPACE, &TRANSPARENT_LABELS);
    let serve = "trap 'exit 0' TERM; hostname > /tmp/index.html; httpd -f -p 8080 -h /tmp & wait";
    let mut manifests = service_manifest(ALLOWED_POD, 8080);
    for (name, command) in [(ALLOWED_POD, serve), (DENIED_POD, FOREVER)] {
        manifests += &account_manifest(name);
        manifests += &single(name, &pod(cluster, name, "", "true", command));
    }
    apply(cluster, EGRESS_NAMESPACE, &manifests);
}

fn intention(source: &str, destination: &str) -> Value {
    json!({"destination": {"name": destination}, "sources": [{"name": source, "action": "allow"}]})
}

/// Returns the kind, name and spec of the custom resources in the release's namespace.
fn administrator_resources() -> [(&'static str, &'static str, Value); 6] {
    let destination = json!({"destination": {"addresses": [OUTSIDE_HOST], "port": OUTSIDE_PORT}});
    let registration = json!({
        "node": "outside", "address": OUTSIDE_HOST,
        "service": {"name": REGISTERED, "port": OUTSIDE_PORT},
    });
    let ca_file = format!("/consul/userconfig/{CA_SECRET}/ca.pem");
    let linked = json!([{"name": DESTINATION}, {"name": REGISTERED, "caFile": ca_file}]);
    let listener =
        json!({"port": INGRESS_PORT, "protocol": "tcp", "services": [{"name": ALLOWED_POD}]});
    [
        ("ServiceDefaults", DESTINATION, destination),
        ("Registration", REGISTERED, registration),
        ("ServiceIntentions", DESTINATION, intention(ALLOWED_POD, DESTINATION)),
        ("ServiceIntentions", REGISTERED, intention(ALLOWED_POD, REGISTERED)),
        ("TerminatingGateway", "terminating-gateway", json!({"services": linked})),
        ("IngressGateway", "ingress-gateway", json!({"listeners": [listener]})),
    ]
}

fn upgrade_release(cluster: &Cluster, enables_gateways: bool) {
    let items = json!([{"key": "tls.crt", "path": "ca.pem"}]);
    let volumes = json!([{"type": "secret", "name": CA_SECRET, "items": items}]);
    let service = json!({"type": "ClusterIP", "ports": [{"port": INGRESS_PORT}]});
    let values = json!({
        "terminatingGateways": {
            "enabled": enables_gateways, "defaults": {"replicas": 1, "extraVolumes": volumes},
        },
        "ingressGateways": {
            "enabled": enables_gateways, "defaults": {"replicas": 1, "service": service},
        },
        "meshGateway": {
            "enabled": enables_gateways, "replicas": 1, "service": {"type": "ClusterIP"},
        },
    });
    let command = "upgrade lictor charts/lictor --reset-then-reuse-values -f - --wait --timeout=2m";
    let arguments = Vec::from_iter(["-n", SYSTEM].into_iter().chain(command.split(' ')));
    cluster.run("helm", &arguments, &values.to_string()).unwrap_or_else(|error| panic!("{error}"));
}

/// Returns the servers' HTTP response, with its status line and headers.
fn get(cluster: &Cluster, path: &str) -> String {
    cluster.client(&request("GET", path, cluster.token(), ""))
}

fn wait_for_text(what: &str, text: &str, probe: impl Fn() -> Result<String, String>) {
    eventually(what, 30, || match probe()? {
        output if output.contains(text) => Ok(()),
        output => Err(output),
    });
}

pub(crate) fn deploy(cluster: &Cluster) {
    start_outside_server(cluster);
    start_callers(cluster);
    cluster.apply_resources(SYSTEM, "Synced", &administrator_resources());
    upgrade_release(cluster, true);
    let ready = ["wait", "--for=condition=Ready", "pods", "--all", "--timeout=60s"];
    cluster.kubectl(&[&["-n", EGRESS_NAMESPACE], &ready[..]].concat());
}

pub(crate) fn only_allowed_pod_reaches_outside_server(cluster: &Cluster) {
    let over_tls = format!(
        "printf 'GET /index.html HTTP/1.0\\r\\n\\r\\n' | timeout 3 openssl s_client -quiet \
         -connect {OUTSIDE_HOST}:{OUTSIDE_PORT} -servername {OUTSIDE_HOST} 2> /dev/null | tail -n 1"
    );
    let in_plaintext =
        format!("timeout 3 wget -qO- http://{REGISTERED}.virtual.consul/index.html || true");
    let calls = [(DESTINATION, over_tls), (REGISTERED, in_plaintext)];
    for (service, call) in &calls {
        let call_from = |pod: &str| cluster.exec(EGRESS_NAMESPACE, pod, call);
        wait_for_text(service, "outside", || call_from(ALLOWED_POD));
        assert_eq!(call_from(DENIED_POD).as_deref(), Ok(""), "{service} has no intention");
    }

    // The second pod succeeds with an intention, so nothing else has caused its failures.
    let intentions = [DESTINATION, REGISTERED]
        .map(|name| ("ServiceIntentions", name, intention(DENIED_POD, name)));
    cluster.apply_resources(SYSTEM, "Synced", &intentions);
    for (service, call) in &calls {
        wait_for_text(service, "outside", || cluster.exec(EGRESS_NAMESPACE, DENIED_POD, call));
    }
}

pub(crate) fn linked_certificate_is_only_for_servers(cluster: &Cluster) {
    let roots = get(cluster, "/v1/connect/ca/roots");
    let (_, rest) = roots.split_once(r#""TrustDomain":""#).unwrap_or_else(|| panic!("{roots}"));
    let domain = rest.split('"').next().unwrap_or_default();
    let selector = "terminating-gateway-name";
    let query = ["-n", SYSTEM, "get", "pods", "-l", selector, "-o=jsonpath={..status.podIP}"];
    let address = cluster.kubectl(&query);
    let read_usages = format!(
        "timeout 5 openssl s_client -connect {address}:8443 \
         -servername {REGISTERED}.default.dc1.internal.{domain} < /dev/null 2> /dev/null | \
         openssl x509 -noout -ext extendedKeyUsage"
    );
    let usages = cluster.exec(DEMO, "outside", &read_usages).unwrap_or_else(|it| panic!("{it}"));
    assert!(usages.contains("Server Auth") && !usages.contains("Client Auth"), "{usages}");
}

/// A link gives the gateway a service's identity, so only an administrator may create one.
pub(crate) fn tenant_links_nothing(cluster: &Cluster) {
    let spec = json!({"services": [{"name": ALLOWED_POD}]});
    let objects =
        ["terminating-gateway", "own"].map(|name| ("TerminatingGateway", name, spec.clone()));
    cluster.apply_resources(EGRESS_NAMESPACE, "Effective=False", &objects);
    let entries = get(cluster, "/v1/config/terminating-gateway");
    assert!(entries.contains(REGISTERED) && !entries.contains(ALLOWED_POD), "{entries}");
}

pub(crate) fn ingress_reaches_pod(cluster: &Cluster) {
    let intention = ("ServiceIntentions", ALLOWED_POD, intention("ingress-gateway", ALLOWED_POD));
    cluster.apply_resources(EGRESS_NAMESPACE, "Synced", &[intention]);
    let call = format!("timeout 5 wget -qO- http://lictor-ingress-gateway.{SYSTEM}:{INGRESS_PORT}");
    wait_for_text("the ingress gateway responds", ALLOWED_POD, || Ok(cluster.client(&call)));
}

pub(crate) fn mesh_gateway_has_wan_address(cluster: &Cluster) {
    let service = ["get", "service/lictor-mesh-gateway", "-o=jsonpath={.spec.clusterIP}"];
    let address = cluster.kubectl(&[&["-n", SYSTEM], &service[..]].concat());
    wait_for_text("a passing mesh gateway", &format!(r#""wan":{{"Address":"{address}""#), || {
        Ok(get(cluster, "/v1/health/service/mesh-gateway?passing"))
    });
}

/// The uninstall steps fail if an object remains in the release's namespace.
pub(crate) fn remove(cluster: &Cluster) {
    upgrade_release(cluster, false);
    let objects = administrator_resources().map(|(kind, name, _)| format!("{kind}/{name}"));
    let mut delete = vec!["-n", SYSTEM, "delete"];
    delete.extend(objects.iter().map(String::as_str));
    cluster.kubectl(&delete);
    cluster.kubectl(&["-n", SYSTEM, "delete", "secret", CA_SECRET]);
    cluster.kubectl(&[
        "-n",
        DEMO,
        "delete",
        "pod,service,serviceaccount",
        "outside",
        "--wait=false",
    ]);
    cluster.kubectl(&["delete", "namespace", EGRESS_NAMESPACE, "--wait=false"]);
    eventually("the gateways leave the catalog", 60, || {
        let services = cluster.lictor(&["catalog", "services"])?;
        let is_listed = services.lines().any(|service| GATEWAYS.contains(&service));
        if is_listed { Err(services) } else { Ok(()) }
    });
}
