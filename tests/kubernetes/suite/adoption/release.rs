//! Switches a Service between versions under load.

use serde_json::{Value, json};

use super::{NAMESPACE, call, load::Load, wait_for_text};
use crate::{
    kubectl::{Cluster, eventually},
    workloads::{FOREVER, pod, single},
};

pub(super) const SERVE: &str =
    "trap 'exit 0' TERM; echo ok > /tmp/index.html; httpd -f -p 8080 -h /tmp & wait";
const URLS: &str = "http://suite-shop http://127.0.0.1:5000";
const UPSTREAM: &str = ", lictor.dev/connect-service-upstreams: \"suite-shop:5000\"";

pub(super) fn kubectl(cluster: &Cluster, arguments: &[&str]) -> String {
    cluster.kubectl(&[&["-n", NAMESPACE], arguments].concat())
}

/// Starts pods, each given as its name, ServiceAccount, annotations and command. Each has its name
/// in the label `release`.
pub(super) fn start_pods(cluster: &Cluster, pods: &[(&str, &str, &str, &str)]) {
    let manifests = String::from_iter(pods.iter().map(|(name, account, annotations, line)| {
        let labels = (format!("{{app: {account}}}"), format!("{{release: {name}}}"));
        let template = pod(cluster, account, annotations, "true", line);
        let account = format!(
            "---\n{{apiVersion: v1, kind: ServiceAccount, metadata: {{name: {account}}}}}\n"
        );
        account + &single(name, &template.replacen(&labels.0, &labels.1, 1))
    }));
    cluster.apply_to(NAMESPACE, &manifests).expect("the pods are admitted");
    kubectl(cluster, &["wait", "--for=condition=Ready", "pod", "-l", "release", "--timeout=90s"]);
}

pub(super) fn select(cluster: &Cluster, version: &str, protocol: &str) {
    let port = json!({"port": 80, "targetPort": 8080, "appProtocol": protocol});
    apply_service(
        cluster,
        "suite-shop",
        &json!({"selector": {"release": version}, "ports": [port]}),
    );
}

fn apply_service(cluster: &Cluster, name: &str, spec: &Value) {
    let metadata = json!({"name": name});
    let service =
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec});
    cluster.apply_to(NAMESPACE, &service.to_string()).expect("the Service applies");
}

fn intentions(destination: &str, sources: &[(&str, &str)]) -> Value {
    let sources = sources.iter().map(|(name, action)| json!({"name": name, "action": action}));
    json!({"destination": {"name": destination}, "sources": Vec::from_iter(sources)})
}

pub(super) fn pod_url(cluster: &Cluster, pod: &str) -> String {
    let address = kubectl(cluster, &["get", "pod", pod, "-o=jsonpath={.status.podIP}"]);
    format!("http://{}", std::net::SocketAddr::new(address.parse().expect("an address"), 8080))
}

/// `green` and `red` are open to the intruder until the Service selects them, and only the Service's
/// intention admits the customer.
pub(crate) fn any_account_keeps_the_intentions(cluster: &Cluster) {
    select(cluster, "blue", "example.com/own");
    start_pods(
        cluster,
        &[
            ("blue", "default", "", SERVE),
            ("green", "default", "", SERVE),
            ("red", "suite-runner", "", SERVE),
            ("customer", "suite-customer", UPSTREAM, FOREVER),
            ("intruder", "batch", UPSTREAM, FOREVER),
        ],
    );
    let (open, shop) = ([("batch", "allow")], [("suite-customer", "allow"), ("batch", "deny")]);
    let resources = [
        ("ServiceIntentions", "suite-shop", intentions("suite-shop", &shop)),
        ("ServiceIntentions", "suite-open", intentions(&format!("default.{NAMESPACE}"), &open)),
        ("ServiceIntentions", "suite-runner", intentions("suite-runner", &open)),
    ];
    cluster.apply_resources(NAMESPACE, "Synced", &resources);
    let red = pod_url(cluster, "red");
    wait_for_text("ok", || call(cluster, "intruder", &red));
    for url in URLS.split(' ') {
        wait_for_text("ok", || call(cluster, "customer", url));
    }

    let (allowed, denied) =
        (Load::start(cluster, "customer", URLS), Load::start(cluster, "intruder", URLS));
    for (old, new) in [("blue", "green"), ("green", "red")] {
        select(cluster, new, "example.com/own");
        allowed.wait_for_more_calls();
        kubectl(cluster, &["delete", "pod", old]);
    }
    allowed.finish(true);
    denied.finish(false);

    assert_eq!(call(cluster, "customer", &red).as_deref(), Ok("ok"));
    call(cluster, "intruder", &red).expect_err("the Service's deny wins at every address");
    let found = cluster.client("dig +short suite-shop.service.consul ANY");
    assert!(!found.is_empty() && red.contains(&found), "{found}");
    let check = |source| cluster.lictor(&["intention", "check", source, "suite-runner"]);
    assert!(check("suite-customer").is_ok() && check("batch").is_err());
}

/// Uses the pods and intentions that [`any_account_keeps_the_intentions`] leaves.
pub(crate) fn headless_service_keeps_its_old_pods(cluster: &Cluster) {
    const URL: &str = "http://suite-peers:8080";
    let select = |version: &str| {
        let selector = json!({"release": version});
        let spec = json!({"clusterIP": "None", "selector": selector, "ports": [{"port": 8080}]});
        apply_service(cluster, "suite-peers", &spec);
    };
    let pods = [("amber", "suite-amber", "", SERVE), ("violet", "suite-violet", "", SERVE)];
    start_pods(cluster, &pods);
    let sources = [("suite-customer", "allow"), ("batch", "deny")];
    let resources = [
        ("ServiceIntentions", "suite-peers", intentions("suite-peers", &sources)),
        ("ServiceIntentions", "suite-amber", intentions("suite-amber", &[("batch", "allow")])),
    ];
    select("amber");
    cluster.apply_resources(NAMESPACE, "Synced", &resources);
    wait_for_text("ok", || call(cluster, "customer", URL));
    let customer = format!("{NAMESPACE}/suite-customer");
    wait_for_text("suite-peers has 1 ready endpoint", || {
        cluster.lictor(&["explain", &customer, "suite-peers"])
    });
    wait_for_text("suite-amber and suite-peers share a port", || {
        Ok(kubectl(cluster, &["get", "serviceintentions", "suite-amber", "-o=jsonpath={.status}"]))
    });

    // The address stands for a cached DNS answer, and the name leads to the new pod at once.
    let urls = format!("{} {URL}", pod_url(cluster, "amber"));
    let (allowed, denied) =
        (Load::start(cluster, "customer", &urls), Load::start(cluster, "intruder", &urls));
    select("violet");
    let new = pod_url(cluster, "violet");
    let name = format!("suite-peers.{NAMESPACE}.svc.cluster.local");
    eventually("DNS has the new pod", 60, || {
        let found = cluster.client(&format!("dig +short {name} A {name} AAAA"));
        found.lines().any(|address| new.contains(address)).then_some(()).ok_or(found)
    });
    allowed.finish(true);
    denied.finish(false);
    kubectl(cluster, &["delete", "serviceintentions", "suite-peers", "suite-amber"]);
    kubectl(cluster, &["delete", "service/suite-peers", "pod/amber", "pod/violet"]);
}
