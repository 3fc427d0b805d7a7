//! Follows `rollouts.md`, and writes the objects of Flagger and Argo Rollouts in their order.

use serde_json::{Value, json};

use super::{install_crds, traffic::Traffic};
use crate::{
    docs::{self, run_script},
    kubectl::{ARGO_NAMESPACE, Cluster, FLAGGER_NAMESPACE, eventually},
    workloads::{FOREVER, pod, single},
};

const REQUEST: &str = "echo $(timeout 10 wget -qO- http://api 2>&1 || echo failed)";
const DENIED_REQUEST: &str = "echo $(timeout 10 wget -qO- http://api 2> /dev/null || echo refused)";
const ARGO_HASH: &str = "rollouts-pod-template-hash";

/// The page's application, with an allowed and a denied caller.
struct Release<'a> {
    cluster: &'a Cluster,
    namespace: &'static str,
    allowed: Traffic,
    denied: Traffic,
}

impl<'a> Release<'a> {
    fn deploy(cluster: &'a Cluster, namespace: &'static str) -> Self {
        cluster.kubectl(&["delete", "namespace", namespace, "--ignore-not-found"]);
        let commands = docs::below("rollouts.md", "## 1.").replace("shop", namespace);
        run_script(cluster, &commands.replace("localhost/", &format!("{}/", cluster.registry)));
        // Only the page's intention keeps the intruder out.
        let everyone = json!([{"name": "*", "action": "allow"}]);
        let open = json!({"destination": {"name": "*"}, "sources": everyone});
        cluster.apply_resources(namespace, "Synced", &[("ServiceIntentions", "open", open)]);
        for account in ["web", "intruder"] {
            cluster.kubectl(&["-n", namespace, "create", "serviceaccount", account]);
            let caller = single(account, &pod(cluster, account, "", "true", FOREVER));
            cluster.apply_to(namespace, &caller).expect("the pod is admitted");
        }
        let ready = ["wait", "--for=condition=Ready", "pod", "--all", "--timeout=120s"];
        cluster.kubectl(&[&["-n", namespace], &ready[..]].concat());
        eventually("the first version responds", 30, || {
            cluster.exec(namespace, "web", "timeout 5 wget -qO- http://api")
        });
        let allowed = Traffic::start((namespace, "web"), REQUEST, &["v1"]);
        let denied = Traffic::start((namespace, "intruder"), DENIED_REQUEST, &["refused"]);
        Self { cluster, namespace, allowed, denied }
    }

    fn kubectl(&self, arguments: &[&str]) -> String {
        self.cluster.kubectl(&[&["-n", self.namespace], arguments].concat())
    }

    fn apply(&self, (version, kind): (&str, &str), name: &str, spec: &Value) {
        let object =
            json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec});
        let applied = self.cluster.apply_to(self.namespace, &object.to_string());
        applied.unwrap_or_else(|error| panic!("{error}"));
    }

    fn select(&self, service: &str, selector: &Value) {
        let port = json!({"name": "http", "port": 80, "targetPort": 8080, "appProtocol": "http"});
        self.apply(("v1", "Service"), service, &json!({"selector": selector, "ports": [port]}));
    }

    /// Runs a copy of the page's pod that responds with `version`, and waits until it is ready.
    fn run(&self, kind: &str, name: &str, labels: &Value, version: &str) {
        let template = self.kubectl(&["get", "deployment/api", "-o=jsonpath={.spec.template}"]);
        let mut template: Value = serde_json::from_str(&template).expect("kubectl prints JSON");
        template["metadata"]["labels"] = labels.clone();
        template["spec"]["containers"][0]["command"][3] = format!("--prefix={version}").into();
        let spec =
            json!({"replicas": 1, "selector": {"matchLabels": labels}, "template": template});
        self.apply(("apps/v1", kind), name, &spec);
        let object = format!("{kind}/{name}");
        match kind {
            "Deployment" => self.kubectl(&["rollout", "status", &object, "--timeout=90s"]),
            _ => self.kubectl(&[
                "wait",
                "--for=jsonpath={.status.readyReplicas}=1",
                &object,
                "--timeout=90s",
            ]),
        };
    }

    fn set_canary_weight(&self, percent: u32) {
        let backend = |name, weight| json!({"name": name, "port": 80, "weight": weight});
        let backends = [backend("api-primary", 100 - percent), backend("api-canary", percent)];
        let parent = json!({"group": "", "kind": "Service", "name": "api", "port": 80});
        let spec = json!({"parentRefs": [parent], "rules": [{"backendRefs": backends}]});
        self.apply(("gateway.networking.k8s.io/v1", "HTTPRoute"), "api", &spec);
    }

    fn expect(&mut self, versions: &'static [&'static str]) {
        self.allowed.wait_for(versions);
        self.denied.wait_for(&["refused"]);
    }

    /// Checks that `top` has counted requests, which only the `appProtocol` has asked for.
    fn finish(self) {
        let service = format!("api.{}", self.namespace);
        eventually("top counts requests", 30, || {
            let rows = self.cluster.lictor(&["top", "-once", "-format=json", &service])?;
            rows.contains("\"http\"").then_some(()).ok_or(rows)
        });
        self.cluster.kubectl(&["delete", "namespace", self.namespace, "--wait=false"]);
    }
}

pub(crate) fn flagger_release_fails_no_request(cluster: &Cluster) {
    install_crds(cluster);
    let mut release = Release::deploy(cluster, FLAGGER_NAMESPACE);
    let (canary, primary) = (json!({"app": "api"}), json!({"app": "api-primary"}));
    release.select("api-canary", &canary);
    release.select("api-primary", &primary);
    release.run("Deployment", "api-primary", &primary, "v1");
    release.select("api", &primary);
    release.kubectl(&["scale", "deployment/api", "--replicas=0"]);
    release.set_canary_weight(0);
    release.expect(&["v1"]);

    release.run("Deployment", "api", &canary, "v2");
    release.set_canary_weight(50);
    release.expect(&["v1", "v2"]);
    release.run("Deployment", "api-primary", &primary, "v2");
    release.set_canary_weight(0);
    release.kubectl(&["scale", "deployment/api", "--replicas=0"]);
    release.expect(&["v2"]);
    release.finish();
}

pub(crate) fn argo_release_fails_no_request(cluster: &Cluster) {
    let mut release = Release::deploy(cluster, ARGO_NAMESPACE);
    for (hash, versions, old) in
        [("first", &["v1"], "deployment/api"), ("second", &["v2"], "replicaset/api-first")]
    {
        let labels = json!({"app": "api", ARGO_HASH: hash});
        release.select("api-canary", &labels);
        release.run("ReplicaSet", &format!("api-{hash}"), &labels, versions[0]);
        release.select("api", &labels);
        release.expect(versions);
        release.kubectl(&["scale", old, "--replicas=0"]);
        release.expect(versions);
    }
    release.finish();
}
