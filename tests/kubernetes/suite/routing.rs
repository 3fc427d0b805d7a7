//! Tests a canary release, an L7 intention and a failover under continuous traffic.

pub(crate) mod observed;

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::{
    kubectl::{Cluster, ROUTING_NAMESPACE, TRANSPARENT_LABELS, eventually},
    stream::Stream,
};

/// The addresses under which the pod `diner` calls `menu`: the ClusterIP Service and an explicit
/// upstream.
const ADDRESSES: [&str; 2] = ["menu", "127.0.0.1:5000"];
/// Number of consecutive responses from each address that show where its traffic goes.
const SAMPLE_SIZE: usize = 16;

/// Continuous requests from the pod `diner` to both [`ADDRESSES`].
struct Traffic {
    responses: Stream,
    /// The versions that respond under the current configuration.
    versions: &'static [&'static str],
}

impl Traffic {
    /// Starts the requests, which must all reach `v1`.
    fn start() -> Self {
        let requests = ADDRESSES.map(|to| format!("echo {to} $({});", request_command(to, "/")));
        let line = format!("while :; do {} sleep 0.05; done", requests.join(" "));
        let exec = ["-n", ROUTING_NAMESPACE, "exec", "diner", "-c", "app", "--", "sh", "-c", &line];
        Self { responses: Stream::kubectl(&exec), versions: &["v1"] }
    }

    /// Waits until both addresses lead to exactly these versions. Panics if a request since the
    /// previous call has failed, or has reached neither a previous nor a new version.
    fn wait_for_versions(&mut self, versions: &'static [&'static str]) {
        let allowed = [self.versions, versions].concat();
        let parse = |line: &str| {
            let (address, response) = line.split_once(' ').unwrap_or((line, ""));
            let version = allowed.iter().copied().find(|version| *version == response);
            let index = ADDRESSES.iter().position(|known| *known == address);
            index.zip(version).unwrap_or_else(|| panic!("expected one of {allowed:?}: {line}"))
        };
        // Responses from before this call must not fill the sample.
        for (_, line) in self.responses.arrived() {
            parse(&line);
        }
        let expected: BTreeSet<&str> = versions.iter().copied().collect();
        let mut samples: [Vec<&str>; 2] = Default::default();
        self.responses.wait_for(&format!("requests reach {versions:?}"), 40, |line| {
            let (index, version) = parse(line);
            samples[index].push(version);
            samples.iter().all(|sample| {
                let latest = sample.last_chunk::<SAMPLE_SIZE>();
                latest.is_some_and(|latest| BTreeSet::from(*latest) == expected)
            })
        });
        self.versions = versions;
    }
}

/// Returns a shell command that prints the response body or the error.
fn request_command(address: &str, path: &str) -> String {
    format!("timeout 10 wget -qO- http://{address}{path} 2>&1 || echo failed")
}

/// Waits until five consecutive responses from each address contain `expected`.
fn wait_for_response(cluster: &Cluster, path: &str, expected: &str) {
    for address in ADDRESSES {
        let line =
            format!("for i in 1 2 3 4 5; do echo $({}); done", request_command(address, path));
        eventually(&format!("{address}{path} responds with {expected}"), 30, || {
            let output = cluster.exec(ROUTING_NAMESPACE, "diner", &line)?;
            let matching = output.lines().filter(|response| response.contains(expected));
            if matching.count() == 5 { Ok(()) } else { Err(output) }
        });
    }
}

fn kubectl(cluster: &Cluster, arguments: &[&str]) {
    cluster.kubectl(&[&["-n", ROUTING_NAMESPACE], arguments].concat());
}

/// Applies custom resources, each given as kind, name and spec, and waits until they are synced.
fn apply_resources(cluster: &Cluster, resources: &[(&str, &str, Value)]) {
    cluster.apply_resources(ROUTING_NAMESPACE, "Synced", resources);
}

/// Starts the pods, and sends all requests of `diner` to the version `v1`.
fn deploy_services(cluster: &Cluster) {
    cluster.recreate_namespace(ROUTING_NAMESPACE, &TRANSPARENT_LABELS);
    let manifests = include_str!("routing.yaml").replace("TOOLS_IMAGE", &cluster.tools);
    cluster.apply_to(ROUTING_NAMESPACE, &manifests).unwrap_or_else(|error| panic!("{error}"));
    kubectl(
        cluster,
        &["wait", "--for=condition=Available", "deployment", "--all", "--timeout=150s"],
    );
    kubectl(cluster, &["wait", "--for=condition=Ready", "pod", "--all", "--timeout=150s"]);

    let allow_diner = |service: &str| {
        let sources = json!([{ "name": "diner", "action": "allow" }]);
        json!({ "destination": { "name": service }, "sources": sources })
    };
    apply_resources(
        cluster,
        &[
            ("ServiceDefaults", "menu", json!({ "protocol": "http" })),
            ("ServiceDefaults", "menu-backup", json!({ "protocol": "http" })),
            ("ServiceIntentions", "menu", allow_diner("menu")),
            ("ServiceIntentions", "menu-backup", allow_diner("menu-backup")),
        ],
    );
    let resolver = json!({
        "defaultSubset": "v1",
        "subsets": {
            "v1": { "filter": "Service.Meta.version == v1" },
            "v2": { "filter": "Service.Meta.version == v2" },
        },
        "failover": { "*": { "service": "menu-backup" } },
    });
    apply_resources(cluster, &[("ServiceResolver", "menu", resolver)]);
    wait_for_response(cluster, "/admin", "v1");
}

/// Checks that a Service without a selector follows the ServiceResolver of the same name.
fn check_virtual_service(cluster: &Cluster) {
    apply_resources(
        cluster,
        &[
            ("ServiceDefaults", "specials", json!({ "protocol": "http" })),
            ("ServiceResolver", "specials", json!({ "redirect": { "service": "menu-backup" } })),
        ],
    );
    eventually("the virtual service leads to its redirect target", 30, || {
        let output = cluster.exec(ROUTING_NAMESPACE, "diner", &request_command("specials", "/"))?;
        if output.trim() == "backup" { Ok(()) } else { Err(output) }
    });
}

pub(crate) fn canary_intention_and_failover_fail_no_request(cluster: &Cluster) {
    deploy_services(cluster);
    let mut traffic = Traffic::start();

    let stages: [(u32, &[&str]); 3] = [(0, &["v1"]), (50, &["v1", "v2"]), (100, &["v2"])];
    for (percent, versions) in stages {
        let splits = json!([
            { "weight": 100 - percent, "serviceSubset": "v1" },
            { "weight": percent, "serviceSubset": "v2" },
        ]);
        apply_resources(cluster, &[("ServiceSplitter", "menu", json!({ "splits": splits }))]);
        traffic.wait_for_versions(versions);
    }

    let permissions = json!([
        { "action": "deny", "http": { "pathPrefix": "/admin" } },
        { "action": "allow", "http": { "pathPrefix": "/" } },
    ]);
    let sources = json!([{ "name": "diner", "permissions": permissions }]);
    let intentions = json!({ "destination": { "name": "menu" }, "sources": sources });
    apply_resources(cluster, &[("ServiceIntentions", "menu", intentions)]);
    wait_for_response(cluster, "/admin", " 403 ");
    traffic.wait_for_versions(&["v2"]);

    // With both Deployments at zero, the ClusterIP Service has no endpoints either.
    kubectl(cluster, &["scale", "deployment", "menu-v1", "menu-v2", "--replicas=0"]);
    traffic.wait_for_versions(&["backup"]);
    eventually("the pods of the primary are gone", 60, || {
        let pods = ["-n", ROUTING_NAMESPACE, "get", "pods", "-l", "app=menu", "-o", "name"];
        let remaining = cluster.try_kubectl(&pods)?;
        if remaining.is_empty() { Ok(()) } else { Err(remaining) }
    });
    traffic.wait_for_versions(&["backup"]);

    drop(traffic);
    check_virtual_service(cluster);
}

pub(crate) fn delete_namespace(cluster: &Cluster) {
    cluster.kubectl(&["delete", "namespace", ROUTING_NAMESPACE, "--wait=false"]);
}
