//! A Gateway beside its application, cert-manager, a load balancer, other webhooks and node drains.

use serde_json::{Value, json};

use super::{BACKEND_RESPONSE, apply, kubectl, under_requests, wait_for_response};
use crate::{
    kubectl::{Cluster, GATEWAY_NAMESPACE, eventually},
    workloads::{pod, single},
};

const DEPLOYMENT: &str = "deployment/kiosk-gateway";
const PODS: &str = "gateway.networking.k8s.io/gateway-name=kiosk";
const CLIENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/kubernetes/keep_alive.py");

fn object(kind: &str, name: &str, spec: &Value) -> String {
    json!({"apiVersion": "gateway.networking.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}).to_string()
}

pub(super) fn route(name: &str, rule: &Value) -> String {
    object("HTTPRoute", name, &json!({"parentRefs": [{"name": "kiosk"}], "rules": [rule]}))
}

fn set_filters(cluster: &Cluster, filters: &Value) -> Result<String, String> {
    let rule = json!({"filters": filters, "backendRefs": [{"name": "kiosk", "port": 80}]});
    cluster.apply_to(GATEWAY_NAMESPACE, &route("plain", &rule))
}

pub(super) fn patch(cluster: &Cluster, target: &str, spec: &Value) -> Result<String, String> {
    cluster.try_kubectl(&[
        "-n",
        GATEWAY_NAMESPACE,
        "patch",
        target,
        "--type=merge",
        "-p",
        &json!({"spec": spec}).to_string(),
    ])
}

pub(super) fn address(cluster: &Cluster) -> String {
    kubectl(cluster, &["get", "gateway/kiosk", "-o=jsonpath={.status.addresses[0].value}"])
}

pub(super) fn expect(cluster: &Cluster, path_and_flags: &str, suffix: &str) {
    let request = format!(
        "echo $(curl -qs -m 5 --noproxy '*' -w ' %{{http_code}}' {}{path_and_flags})",
        address(cluster)
    );
    wait_for_response(cluster, &request, suffix);
}

pub(crate) fn has_its_applications_name(cluster: &Cluster) {
    let listener = json!({"name": "http", "protocol": "HTTP", "port": 80});
    apply(
        cluster,
        &object(
            "Gateway",
            "kiosk",
            &json!({"gatewayClassName": "lictor", "listeners": [listener]}),
        ),
    );
    set_filters(cluster, &json!([])).expect("the request succeeds");
    kubectl(cluster, &["wait", "--for=condition=Programmed", "gateway/kiosk", "--timeout=90s"]);
    expect(cluster, "/", BACKEND_RESPONSE);
    let takeover = patch(cluster, "service/edge", &json!({"selector": {"app": "edge"}}));
    assert!(takeover.expect_err("a rejection").contains("gateway-workload-name"));
}

pub(crate) fn edits_stop_no_request(cluster: &Cluster) {
    let address = address(cluster);
    under_requests(&["python3", CLIENT, &address], || {
        patch(cluster, "gateway/kiosk", &json!({"addresses": [{"value": address}]}))
            .expect("the request succeeds");
        let parameters = json!({"parametersRef": {"group": "", "kind": "ConfigMap", "name": "a"}});
        let rejection = patch(cluster, "gateway/kiosk", &json!({"infrastructure": parameters}));
        assert!(rejection.expect_err("a rejection").contains("would stop traffic"));

        let host = |verb: &str| json!({"type": "RequestHeaderModifier", "requestHeaderModifier": {verb: [{"name": "Host", "value": "inner.test"}]}});
        assert!(
            set_filters(cluster, &json!([host("add")]))
                .expect_err("a rejection")
                .contains("would stop traffic")
        );
        let mirror = json!({"type": "RequestMirror", "requestMirror": {"backendRef": {"name": "missing", "port": 80}}});
        set_filters(cluster, &json!([mirror, host("set")])).expect("the request succeeds");
        expect(cluster, "/cgi-bin/seen", "inner.test 200");
        eventually("doctor reports the mirror", 30, || {
            let report = cluster.lictor(&["doctor"]).unwrap_or_else(|report| report);
            if report.contains("/plain (BackendNotFound)") { Ok(()) } else { Err(report) }
        });
        set_filters(cluster, &json!([])).expect("the request succeeds");
    });
}

pub(crate) fn trusts_only_its_load_balancer(cluster: &Cluster) {
    let annotate = |setting: &str| {
        kubectl(cluster, &["annotate", "gateway/kiosk", &format!("lictor.dev/gateway-{setting}")])
    };
    let forwarded = "/cgi-bin/seen -H 'x-forwarded-for: 203.0.113.9' | grep -c 203.0.113.9";
    annotate("trusted-hops=1");
    kubectl(cluster, &["wait", "--for=condition=Programmed=False", "gateway/kiosk"]);
    expect(cluster, "/", BACKEND_RESPONSE);
    expect(cluster, forwarded, "0");
    annotate("trusted-proxies=0.0.0.0/0");
    expect(cluster, forwarded, "1");
    annotate("proxy-protocol=true");
    expect(cluster, "/ --haproxy-protocol", BACKEND_RESPONSE);
    expect(cluster, "/", "000");
    annotate("proxy-protocol-");
    expect(cluster, "/", BACKEND_RESPONSE);
}

/// The objects have the names, the label and the port that cert-manager gives them.
pub(crate) fn reaches_an_acme_solver(cluster: &Cluster) {
    const NAME: &str = "cm-acme-http-solver-abcde";
    const LABEL: &str = "acme.cert-manager.io/http01-solver: 'true'";
    const DIRECTORY: &str = "/.well-known/acme-challenge";
    cluster.kubectl(&["label", "namespace", GATEWAY_NAMESPACE, "lictor.dev/connect-inject=true"]);
    let serve = format!(
        "mkdir -p /tmp{DIRECTORY}; echo proof > /tmp{DIRECTORY}/token; httpd -f -p 8089 -h /tmp"
    );
    let solver = pod(cluster, "default", "", "true", &serve)
        .replace("app: default", LABEL)
        .replace("name: app", "name: acmesolver")
        .replace("8080", "8089");
    apply(
        cluster,
        &format!(
            "{}---\napiVersion: v1\nkind: Service\nmetadata: {{name: {NAME}}}\n\
         spec: {{selector: {{{LABEL}}}, ports: [{{name: http, port: 8089}}]}}",
            single(NAME, &solver)
        ),
    );
    let path = format!("{DIRECTORY}/token");
    apply(
        cluster,
        &route(
            NAME,
            &json!({"matches": [{"path": {"type": "Exact", "value": path}}], "backendRefs": [{"name": NAME, "port": 8089}]}),
        ),
    );
    expect(cluster, &path, "proof 200");
    assert_eq!(kubectl(cluster, &["get", "pod", NAME, "-o=jsonpath={.spec.initContainers}"]), "");
    kubectl(cluster, &["delete", "httproute,pod", NAME, "--wait=false"]);
}

/// The pods also have another webhook's init container, and a user has scaled them.
pub(crate) fn drain_fails_no_request(cluster: &Cluster) {
    let security = kubectl(
        cluster,
        &["get", DEPLOYMENT, "-o=jsonpath={.spec.template.spec.containers[0].securityContext}"],
    );
    let security: Value = serde_json::from_str(&security).expect("kubectl prints JSON");
    let agent = json!({"name": "agent", "image": cluster.tools, "command": ["true"], "securityContext": security});
    patch(
        cluster,
        DEPLOYMENT,
        &json!({"replicas": 2, "template": {"spec": {"initContainers": [agent]}}}),
    )
    .expect("the request succeeds");
    kubectl(cluster, &["rollout", "status", DEPLOYMENT, "--timeout=90s"]);
    let budget = "pdb/lictor-gateway-kiosk-gateway";
    kubectl(cluster, &["wait", "--for=create", budget]);
    kubectl(cluster, &["wait", "--for=jsonpath={.status.disruptionsAllowed}=1", budget]);
    under_requests(&["python3", CLIENT, &address(cluster)], || {
        let drain =
            ["drain", "node2", "--pod-selector", PODS, "--delete-emptydir-data", "--timeout=90s"];
        let drained = cluster.try_kubectl(&drain);
        cluster.kubectl(&["uncordon", "node2"]);
        assert!(
            drained.expect("the request succeeds").contains("evicted"),
            "the pods spread over both nodes"
        );
    });
    kubectl(cluster, &["scale", DEPLOYMENT, "--replicas=1"]);
    kubectl(cluster, &["wait", "--for=delete", budget]);
}
