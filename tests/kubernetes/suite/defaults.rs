//! Follows the install guide, and checks that its default values protect the example.

pub(crate) mod admission;
pub(crate) mod any_pod;
pub(crate) mod statuses;

use crate::{
    adoption::wait_for_text,
    chain,
    docs::{self, run_script},
    install,
    kubectl::{Cluster, EXAMPLE_NAMESPACE as NAMESPACE, SYSTEM, eventually},
    stream::Stream,
};

fn kubectl(cluster: &Cluster, arguments: &[&str]) -> String {
    cluster.kubectl(&[&["-n", NAMESPACE], arguments].concat())
}

/// A port-forward to the first service of the example.
struct Example<'a> {
    cluster: &'a Cluster,
    port: u16,
    _forward: Stream,
}

impl<'a> Example<'a> {
    fn connect(cluster: &'a Cluster) -> Self {
        let port = harness::ports::free();
        let (service, ports) = ("service/hashicorpjapan-app", format!("{port}:8080"));
        let forward = Stream::kubectl(&["-n", NAMESPACE, "port-forward", service, &ports]);
        Self { cluster, port, _forward: forward }
    }

    fn call(&self) -> Result<String, String> {
        self.cluster.run("curl", &["-sS", &format!("127.0.0.1:{}", self.port)], "")
    }

    fn wait_for_response(&self) {
        wait_for_text("HashiCorp Japan", || self.call());
    }
}

pub(crate) fn install(cluster: &Cluster) {
    install::prepare_if_missing(cluster);
    let registry = format!("--set global.imageRegistry={} --wait", cluster.registry);
    let commands = docs::below("install.md", "## Install the chart");
    let readme = include_str!("../../../README.md");
    assert!(commands.lines().next().is_some_and(|line| readme.contains(line)), "{commands}");
    run_script(cluster, &commands.replace("--wait", &registry));
}

pub(crate) fn example_is_closed(cluster: &Cluster) {
    cluster.recreate_namespace(NAMESPACE, &[]);
    cluster.apply_to(NAMESPACE, &chain::manifests(cluster)).expect("the example applies");
    kubectl(cluster, &["rollout", "status", "deployment", "--timeout=120s"]);
    Example::connect(cluster).wait_for_response();
    let path = "jsonpath={.items[0].status.podIP}";
    let address = kubectl(cluster, &["get", "pods", "-l", "app=japan-app", "-o", path]);
    for host in [&format!("japan-app.{NAMESPACE}"), &address] {
        cluster.assert_refuses_plaintext(&format!("{host}:8080"));
    }
    // Cluster DNS reloads its configuration every 30 seconds.
    eventually("cluster DNS resolves the service", 120, || {
        let found = cluster.client("dig +short japan-app.service.consul");
        if found == address { Ok(()) } else { Err(found) }
    });
    kubectl(cluster, &["wait", "--for=condition=Effective", "serviceintentions", "--all"]);
}

pub(crate) fn delete_example(cluster: &Cluster) {
    cluster.kubectl(&["delete", "namespace", NAMESPACE, "--wait=false"]);
}

/// The strict profile encrypts the data, which the first revision must then be able to read.
pub(crate) fn rollback_from_strict_keeps_the_server(cluster: &Cluster) {
    let upgrade = ["upgrade", "lictor", "charts/lictor", "--reset-then-reuse-values", "--wait"];
    let strict = [&upgrade[..], &["--set", "global.profile=strict"]].concat();
    install::run_helm(cluster, &strict);
    wait_for_text("Success", || cluster.lictor(&["kv", "put", "sealed", "still readable"]));
    install::run_helm(cluster, &["rollback", "lictor", "1", "--wait"]);
    let server = "statefulset/lictor-server";
    cluster.kubectl(&["-n", SYSTEM, "rollout", "status", server, "--timeout=90s"]);
    wait_for_text("still readable", || cluster.lictor(&["kv", "get", "sealed"]));
    install::run_helm(cluster, &strict);
}
