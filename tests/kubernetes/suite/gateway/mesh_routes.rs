//! Tests an HTTPRoute on a Service. `conformance.sh` tests its matches and filters.

use serde_json::{Value, json};

use super::{install_crds, traffic::Traffic};
use crate::kubectl::{CANARY_NAMESPACE, Cluster, QUALIFIED_LABEL, TRANSPARENT_LABELS, eventually};

const REQUEST: &str = "echo $(timeout 10 wget -qO- http://menu 2>&1 || echo failed)";
const DENIED: &str = "wget: server returned error: HTTP/1.1 403 Forbidden failed";
const DINER: (&str, &str) = (CANARY_NAMESPACE, "diner");

fn kubectl(cluster: &Cluster, arguments: &[&str]) -> String {
    cluster.kubectl(&[&["-n", CANARY_NAMESPACE], arguments].concat())
}

fn set_weights(cluster: &Cluster, weights: &[(&str, u32)]) {
    let backend =
        |(name, weight): &(&str, u32)| json!({"name": name, "port": 80, "weight": weight});
    let route = json!({
        "apiVersion": "gateway.networking.k8s.io/v1",
        "kind": "HTTPRoute",
        "metadata": {"name": "canary"},
        "spec": {
            "parentRefs": [{"group": "", "kind": "Service", "name": "menu"}],
            "rules": [{"backendRefs": Value::from_iter(weights.iter().map(backend))}],
        },
    });
    cluster
        .apply_to(CANARY_NAMESPACE, &route.to_string())
        .unwrap_or_else(|error| panic!("{error}"));
}

fn wait_for_output(what: &str, expected: &[&str], read: impl Fn() -> String) {
    eventually(what, 30, || {
        let output = read();
        if expected.iter().all(|part| output.contains(part)) { Ok(()) } else { Err(output) }
    });
}

/// Returns the output of a command, whatever its exit code.
fn lictor(cluster: &Cluster, arguments: &[&str]) -> String {
    cluster.lictor(arguments).unwrap_or_else(|output| output)
}

fn explain(cluster: &Cluster) -> String {
    lictor(cluster, &["explain", &format!("diner.{CANARY_NAMESPACE}"), "menu"])
}

pub(crate) fn canary_fails_no_request(cluster: &Cluster) {
    install_crds(cluster);
    cluster.recreate_namespace(
        CANARY_NAMESPACE,
        &[&TRANSPARENT_LABELS[..], &[QUALIFIED_LABEL]].concat(),
    );
    let manifests = include_str!("mesh_routes.yaml").replace("TOOLS_IMAGE", &cluster.tools);
    cluster.apply_to(CANARY_NAMESPACE, &manifests).unwrap_or_else(|error| panic!("{error}"));
    kubectl(cluster, &["wait", "--for=condition=Ready", "pod", "--all", "--timeout=150s"]);
    wait_for_output("both versions respond", &["v1\nv2"], || {
        let both = "timeout 10 wget -qO- http://menu http://menu-v2";
        cluster.exec(CANARY_NAMESPACE, "diner", both).unwrap_or_else(|error| error)
    });

    let mut traffic = Traffic::start(DINER, REQUEST, &["v1"]);
    let stages: [(u32, &[&str]); 4] =
        [(0, &["v1"]), (25, &["v1", "v2"]), (75, &["v1", "v2"]), (100, &["v2"])];
    for (percent, responses) in stages {
        set_weights(cluster, &[("menu", 100 - percent), ("menu-v2", percent)]);
        traffic.wait_for(responses);
    }
    let rule = format!("canary.{CANARY_NAMESPACE}/1");
    wait_for_output("top names the route", &[&rule], || lictor(cluster, &["top", "-once"]));
    let target = format!("100 % to menu-v2.{CANARY_NAMESPACE}.svc:80");
    wait_for_output("explain follows the route", &[&rule, &target], || explain(cluster));

    kubectl(cluster, &["delete", "httproute", "canary"]);
    traffic.wait_for(&["v1"]);
}

pub(crate) fn denied_backend_stays_denied(cluster: &Cluster) {
    let mut traffic = Traffic::start(DINER, REQUEST, &["v1"]);
    set_weights(cluster, &[("menu", 1), ("vault", 1)]);
    traffic.wait_for(&["v1", DENIED]);
    set_weights(cluster, &[("vault", 1)]);
    traffic.wait_for(&[DENIED]);
    wait_for_output("explain names the denial", &["denies calls to vault"], || explain(cluster));
    wait_for_output("doctor names the denial", &["vault", "denied"], || {
        lictor(cluster, &["doctor"])
    });

    let sources = json!([{"name": "diner", "action": "allow"}]);
    let intentions = json!({"destination": {"name": "vault"}, "sources": sources});
    cluster.apply_resources(
        CANARY_NAMESPACE,
        "Synced",
        &[("ServiceIntentions", "vault", intentions)],
    );
    traffic.wait_for(&["vault"]);
}

pub(crate) fn conflicts_are_in_both_statuses(cluster: &Cluster) {
    set_weights(cluster, &[("menu-v2", 1)]);
    kubectl(
        cluster,
        &["annotate", "pod", "diner", "lictor.dev/connect-service-upstreams=menu:5000"],
    );
    let (defaults, splitter) = (json!({"protocol": "http"}), json!({"splits": [{"weight": 100}]}));
    cluster.apply_resources(CANARY_NAMESPACE, "Synced", &[("ServiceDefaults", "menu", defaults)]);
    cluster.apply_resources(
        CANARY_NAMESPACE,
        "Effective=False",
        &[("ServiceSplitter", "menu", splitter)],
    );
    let status = |kind| kubectl(cluster, &["get", kind, "-o=jsonpath={.items[0].status}"]);
    assert!(status("servicesplitters").contains("/canary takes precedence"));
    let expected =
        ["skip service-splitter menu", &format!("upstreams of {CANARY_NAMESPACE}/diner")];
    wait_for_output("the route names its conflicts", &expected, || status("httproutes"));
    assert_eq!(cluster.exec(CANARY_NAMESPACE, "diner", REQUEST).as_deref(), Ok("v2"));

    kubectl(cluster, &["delete", "pod", "v2", "--wait=false"]);
    let expected = ["which has no ready endpoint", "canary (ExplicitUpstream)", "takes precedence"];
    wait_for_output("doctor lists each problem", &expected, || lictor(cluster, &["doctor"]));
}

pub(crate) fn delete_namespace(cluster: &Cluster) {
    cluster.kubectl(&["delete", "namespace", CANARY_NAMESPACE, "--wait=false"]);
}
