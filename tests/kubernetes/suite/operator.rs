//! Stops, restarts and kills the operator, and checks that it recreates deleted objects.

use std::{
    env,
    time::{Duration, Instant},
};

use crate::{
    admission,
    kubectl::{Cluster, DEMO, SHOP, SYSTEM, eventually},
    resources,
    workloads::inject,
};

const OPERATOR_DEPLOYMENT: &str = "deployment/lictor-operator";
/// Name of a pod that is created while no operator runs.
const UNINJECTED_POD_NAME: &str = "missed";

/// Returns the name of the pod that holds the lease.
pub(crate) fn leader(cluster: &Cluster) -> String {
    let holder = "jsonpath={.spec.holderIdentity}";
    cluster.kubectl(&["-n", SYSTEM, "get", "lease", "lictor-operator", "-o", holder])
}

pub(crate) fn stop(cluster: &Cluster) {
    cluster.kubectl(&["-n", SYSTEM, "scale", OPERATOR_DEPLOYMENT, "--replicas=0"]);
    let label = "app.kubernetes.io/component=operator";
    cluster.kubectl(&["-n", SYSTEM, "wait", "--for=delete", "pod", "-l", label, "--timeout=60s"]);
}

pub(crate) fn start(cluster: &Cluster) {
    cluster.kubectl(&["-n", SYSTEM, "scale", OPERATOR_DEPLOYMENT, "--replicas=2"]);
    cluster.kubectl(&["-n", SYSTEM, "rollout", "status", OPERATOR_DEPLOYMENT, "--timeout=60s"]);
}

/// Without an operator, pods that need no sidecar still start, and custom resources can be deleted.
pub(crate) fn away(cluster: &Cluster) {
    stop(cluster);
    let refusal = admission::create(cluster, "asking", &inject(""))
        .expect_err("injection needs the operator");
    assert!(refusal.contains("injector.lictor.dev"), "{refusal}");
    admission::create(cluster, UNINJECTED_POD_NAME, "").unwrap_or_else(|error| panic!("{error}"));
    let pod = format!("pod/{UNINJECTED_POD_NAME}");
    cluster.kubectl(&["-n", SHOP, "wait", "--for=condition=Ready", &pod, "--timeout=60s"]);
    resources::delete(cluster);
}

/// A restarted operator reconciles the changes that it missed.
pub(crate) fn is_back(cluster: &Cluster) {
    start(cluster);
    resources::are_gone(cluster);
    let note = cluster.event(SHOP, "NotInjected", UNINJECTED_POD_NAME);
    assert!(note.contains("create it again"), "{note}");
}

/// When the leading operator is killed, the other replica must take over the leader election Lease
/// and resume reconciling. A pod that is only force-deleted may keep running until its Lease
/// expires.
pub(crate) fn killed_leader_is_followed(cluster: &Cluster) {
    let (killed, start) = (leader(cluster), Instant::now());
    kill_operator(cluster, &killed);
    eventually("another replica leads", 25, || match leader(cluster) {
        holder if holder.is_empty() || holder == killed => Err(format!("{holder:?} leads")),
        _ => Ok(()),
    });
    let took = start.elapsed();
    println!("  after {:.1} s", took.as_secs_f32());
    assert!(took < Duration::from_secs(20), "another replica leads after {took:?}");
    let roots = ["configmap", "lictor-roots"];
    cluster.kubectl(&[&["-n", DEMO, "delete"], &roots[..]].concat());
    eventually("deleted roots are back", 20, || {
        cluster.try_kubectl(&[&["-n", DEMO, "get"], &roots[..]].concat())
    });
}

/// Kills the operator in a pod with SIGKILL. On an external cluster, only force-deletes the pod.
fn kill_operator(cluster: &Cluster, pod: &str) {
    if env::var_os("LICTOR_KUBE_DIR").is_some() {
        let process = format!("grep -slzxF POD_NAME={pod} /proc/[0-9]*/environ | cut -d/ -f3");
        let line = format!("kill -9 $({process})");
        let command = ["tests/kubernetes/cluster", "exec", "sh", "-c", &line];
        cluster.run("bash", &command, "").unwrap_or_else(|error| panic!("{error}"));
    }
    cluster.kubectl(&["-n", SYSTEM, "delete", "pod", pod, "--force", "--grace-period=0"]);
}

/// The operator recreates a deleted Secret of server keys. Running servers still use the old keys,
/// while restarted servers would use the new keys. An Event therefore asks for a restart of all
/// servers, which the next step of the suite performs.
pub(crate) fn deleted_keys_are_back(cluster: &Cluster) {
    cluster.kubectl(&["-n", SYSTEM, "delete", "secret", "lictor-server-keys"]);
    let created = ["wait", "--for=create", "secret/lictor-server-keys", "--timeout=30s"];
    cluster.kubectl(&[&["-n", SYSTEM], &created[..]].concat());
    let note = cluster.event(SYSTEM, "ServerKeysReplaced", "lictor-server");
    assert!(note.contains("start all at once"), "{note}");
}
