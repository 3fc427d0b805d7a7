//! Redis with Sentinel. The primary learns its replicas' addresses from their connections.

use crate::kubectl::{
    Cluster, PROGRAMS_NAMESPACE, QUALIFIED_LABEL, TRANSPARENT_LABELS, eventually,
};

const SENTINEL: &str = "-p 26379 sentinel";

pub(crate) fn sentinel_fails_over(cluster: &Cluster) {
    let labels = [&TRANSPARENT_LABELS[..], &[QUALIFIED_LABEL]].concat();
    cluster.recreate_namespace(PROGRAMS_NAMESPACE, &labels);
    let applied = cluster.apply_to(PROGRAMS_NAMESPACE, include_str!("redis.yaml"));
    applied.unwrap_or_else(|error| panic!("{error}"));
    let kubectl =
        |arguments: &[&str]| cluster.kubectl(&[&["-n", PROGRAMS_NAMESPACE], arguments].concat());
    kubectl(&["rollout", "status", "statefulset/redis", "--timeout=150s"]);
    let pods = ["redis-0", "redis-1", "redis-2"];
    let [_, replicas @ ..] =
        pods.map(|pod| kubectl(&["get", "pod", pod, "-o", "jsonpath={.status.podIP}"]));
    let wait = |pod, command: &str, lines: &[&str]| wait_for_line(cluster, pod, command, lines);

    for pod in pods {
        for replica in &replicas {
            wait(pod, &format!("{SENTINEL} replicas main"), &[replica]);
        }
        wait(pod, "-p 26379 info sentinel | tr , '\\n'", &["sentinels=3"]);
    }
    wait("redis-1", "-h redis-0.redis set before 1", &["OK"]);
    for pod in &pods[1..] {
        wait(pod, "get before", &["1"]);
    }

    let stopped = cluster.exec(PROGRAMS_NAMESPACE, "redis-0", "redis-cli shutdown nosave");
    stopped.unwrap_or_else(|error| panic!("{error}"));
    let candidates = replicas.each_ref().map(String::as_str);
    let primary = wait("redis-1", &format!("{SENTINEL} get-master-addr-by-name main"), &candidates);
    wait("redis-0", &format!("-h {primary} set after 2"), &["OK"]);
    for pod in &pods[1..] {
        wait(pod, "mget before after | xargs", &["1 2"]);
    }
    kubectl(&["delete", "namespace", PROGRAMS_NAMESPACE, "--timeout=120s"]);
}

/// Repeats a `redis-cli` command until it prints one of `lines`, and returns that line.
fn wait_for_line(cluster: &Cluster, pod: &str, command: &str, lines: &[&str]) -> String {
    eventually(&format!("one of {lines:?} from {command} in {pod}"), 90, || {
        let command = format!("timeout 5 redis-cli {command}");
        let output = cluster.exec(PROGRAMS_NAMESPACE, pod, &command)?;
        let found = output.lines().find(|line| lines.contains(line)).map(str::to_owned);
        found.ok_or(output)
    })
}
