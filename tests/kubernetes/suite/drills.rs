//! Drills: tests that disrupt the cluster while calls run continuously through the mesh. No call
//! may fail.
//!
//! The main suite runs the most important drills once, and `tests/kubernetes/drills.sh` runs all
//! drills many times. The calls go through the chain of services in the HashiCorp Japan example,
//! with two replicas of each application. Calls that are in flight in a killed process are
//! unavoidably lost, and are counted separately. So are calls during a long interval in which a
//! restarted kubelet reports no ready pod for an application.
//!
//! All drills share one installation and one stream of calls. Each run of a drill (a round) starts
//! as soon as the cluster has recovered from the previous round.

mod callers;
mod external;
pub(crate) mod faults;
mod instances;
mod readiness;
mod releases;
mod traffic;
mod versions;

use std::{collections::BTreeMap, env, time::Instant};

use serde_json::Value;

use self::{callers::CallStats, traffic::Traffic};
use crate::{
    chain, install,
    kubectl::{Cluster, DEMO, SYSTEM, eventually},
    steps,
};

/// The applications that the calls go through.
const CHAIN: [&str; 4] = [
    "deployment/japan-app",
    "deployment/corp-app",
    "deployment/hashi-app",
    "deployment/hashicorpjapan-app",
];

/// Namespace and label selector of the Helm release's pods, and of the example applications' pods.
const RELEASE: (&str, &str) = (SYSTEM, "app.kubernetes.io/instance=lictor");
const CHAIN_PODS: (&str, &str) =
    (DEMO, "app in (japan-app, corp-app, hashi-app, hashicorpjapan-app)");
/// A sidecar metric that grows while the application serves calls. A count of closed connections
/// would not work, because an instance may only have keep-alive connections.
const SERVED_BYTES_METRIC: &str = r#"received_bytes_total{side="inbound""#;

/// The interval in which in-flight calls may be lost, in Unix milliseconds.
pub(crate) struct LossWindow {
    from: u64,
    to: u64,
}

/// A function that injects one fault into the Kubernetes cluster. It returns the time span in which
/// calls in flight may be lost.
type Drill = fn(&mut Stage<'_>) -> Option<LossWindow>;

/// Name, description and function of each drill. A drill injects one fault while calls run through
/// the mesh.
const DRILLS: [(&str, &str, Drill); 24] = [
    ("roots", "the mesh gets a new root, and every application is restarted", faults::roots),
    ("away", "no operator runs, and a pod is killed", faults::away),
    ("operator", "the operator that leads is killed", faults::operator),
    ("webhook", "an operator is deleted while pods are created", faults::webhook),
    ("server", "the server that leads is killed", faults::server),
    ("servers", "the servers are restarted one after the other", faults::servers),
    ("server-ca", "the servers' CA is replaced", faults::server_ca),
    ("absent", "all servers are away, and a pod is killed", faults::absent),
    ("dns", "somebody removes the block in cluster DNS", faults::dns),
    ("kubelet", "kubelet is restarted", faults::kubelet),
    ("sidecar", "a sidecar is killed", faults::sidecar),
    ("pod", "a pod is killed", faults::pod),
    ("rollout", "every application is restarted", faults::rollout),
    ("cut-off", "nothing reaches a pod, or comes from it, for 8 s", instances::cut_off),
    ("clock", "by a sidecar's clock every certificate has ended", instances::step_clock),
    ("log", "nobody reads the log of any pod for 8 s", instances::stop_log_reader),
    ("stalled", "200 downloads stand still beside", instances::stall_readers),
    ("upgrade", "helm upgrade, and helm rollback", releases::upgrade),
    ("fewer", "two of three servers leave, and others join", releases::fewer),
    ("reinstall", "helm uninstall, and helm install", releases::reinstall),
    ("namespace", "the namespace is deleted, and another mesh founded", releases::namespace),
    ("external", "the servers are outside of the cluster for a while", external::external),
    ("last-release", "upgrade from the last release", versions::from_default_profile),
    ("last-release-strict", "the same with the strict profile", versions::from_strict_profile),
];

const ROUTINE_DRILLS: [&str; 1] = ["roots"];
const FULL_RUN_DRILLS: [&str; 5] = ["roots", "away", "server", "kubelet", "sidecar"];

/// Header of the results table.
const TABLE_HEADER: &str = "\
| what happens | rounds | seconds each | calls | failed | lost in flight | retried | p99, ms \
| longest, ms |
|---|---|---|---|---|---|---|---|---|";

/// Runs the most important fault scenarios (drills) once each.
pub(crate) fn essential(cluster: &Cluster) {
    let names: &[&str] = if steps::is_full_run() { &FULL_RUN_DRILLS } else { &ROUTINE_DRILLS };
    run_fault_scenarios(cluster, names, 1);
}

/// Installs the chart and repeats the fault scenarios many times. `tests/kubernetes/drills.sh` runs
/// this test.
#[test]
#[ignore = "takes hours: run tests/kubernetes/drills.sh"]
fn rounds() {
    let rounds = env::var("LICTOR_DRILL_ROUNDS").expect("drills.sh sets LICTOR_DRILL_ROUNDS");
    let rounds = rounds.parse().expect("LICTOR_DRILL_ROUNDS is a number");
    let names = env::var("LICTOR_DRILLS").unwrap_or_default();
    let mut names: Vec<&str> = names.split_whitespace().collect();
    let known = DRILLS.map(|(name, ..)| name);
    if names.is_empty() {
        names.extend(known);
    }
    for name in &names {
        assert!(known.contains(name), "{name:?} is none of the drills: {}", known.join(" "));
    }
    let cluster = Cluster::from_environment();
    let before = install::prepare(&cluster);
    install::install(&cluster);
    chain::apply(&cluster);
    run_fault_scenarios(&cluster, &names, rounds);
    install::uninstall(&cluster, &before);
}

/// Runs each named fault scenario `rounds` times. Prints the results of each run, and a cumulative
/// table after each scenario.
fn run_fault_scenarios(cluster: &Cluster, names: &[&str], rounds: u32) {
    let mut stage = Stage::open(cluster);
    let (mut table, mut failed) = (TABLE_HEADER.to_owned(), 0);
    for (name, what, drill) in DRILLS.into_iter().filter(|(name, ..)| names.contains(name)) {
        let (start, mut sum, mut lost_in_flight) = (Instant::now(), CallStats::default(), 0);
        for round in 1..=rounds {
            let began = Instant::now();
            let (account, lost) = stage.inject_and_recover(drill);
            let (seconds, calls) = (began.elapsed().as_secs_f32(), account.took.len());
            let count = account.failed.len();
            println!("  {name} {round}/{rounds}: {seconds:.1} s, {calls} calls, {count} failed");
            for call in account.failed.iter().take(5) {
                println!("    {call:?}");
            }
            failed += count;
            lost_in_flight += lost;
            sum.append(account);
        }
        let seconds = start.elapsed().as_secs_f32() / rounds as f32;
        let calls = format_columns(&mut sum, lost_in_flight);
        table.push_str(&format!("\n| {what} | {rounds} | {seconds:.1} | {calls} |"));
        println!("{table}");
        assert!(sum.refused > 0, "no denied call was attempted");
    }
    assert_eq!(failed, 0, "calls failed; they are listed below their rounds");
    stage.close();
}

/// Formats the call statistics as columns of the results table.
fn format_columns(sum: &mut CallStats, lost_in_flight: usize) -> String {
    let CallStats { took, repeated, failed, .. } = sum;
    took.sort_unstable();
    let (calls, failed) = (took.len(), failed.len());
    // Latency percentile in milliseconds.
    let within = |percent: usize| {
        let last = (calls * percent).div_ceil(100).saturating_sub(1);
        took.get(last).copied().unwrap_or_default()
    };
    let (most, longest) = (within(99), within(100));
    format!("{calls} | {failed} | {lost_in_flight} | {repeated} | {most} | {longest}")
}

/// The setup into which faults are injected: the example applications with two replicas each, and a
/// load generator that calls them.
struct Stage<'a> {
    cluster: &'a Cluster,
    traffic: Traffic<'a>,
}

impl<'a> Stage<'a> {
    fn open(cluster: &'a Cluster) -> Self {
        scale(cluster, DEMO, &CHAIN, 2);
        complete(cluster);
        Self { cluster, traffic: Traffic::start(cluster) }
    }

    /// Injects one fault and waits for the cluster to recover. Returns the results of the calls
    /// since the previous fault, and the number of calls that were in flight in a killed process.
    /// Those calls do not count as failures.
    fn inject_and_recover(&mut self, drill: Drill) -> (CallStats, usize) {
        let killed = drill(self);
        complete(self.cluster);
        wait_until_every_pod_is_called(self.cluster);
        let mut account = self.traffic.account();
        let all = account.failed.len();
        if let Some(killed) = killed {
            account.failed.retain(|call| {
                call.is_wrongly_admitted() || call.ended < killed.from || call.began > killed.to
            });
        }
        let lost = all - account.failed.len();
        (account, lost)
    }

    /// Restores the example to its original state.
    fn close(self) {
        self.traffic.end();
        scale(self.cluster, DEMO, &CHAIN, 1);
        let example = self.cluster.apply(&chain::manifests(self.cluster));
        example.unwrap_or_else(|error| panic!("{error}"));
    }
}

fn scale(cluster: &Cluster, namespace: &str, workloads: &[&str], replicas: u32) {
    let replicas = format!("--replicas={replicas}");
    cluster.kubectl(&[&["-n", namespace, "scale", &replicas], workloads].concat());
}

/// Starts a rolling restart of all `workloads` at once and waits for each to finish.
fn restart(cluster: &Cluster, namespace: &str, workloads: &[&str]) {
    cluster.kubectl(&[&["-n", namespace, "rollout", "restart"], workloads].concat());
    for workload in workloads {
        let status = ["-n", namespace, "rollout", "status", workload, "--timeout=180s"];
        cluster.kubectl(&status);
    }
}

/// Waits until the Helm release and the example applications have exactly their desired number of
/// pods, and all pods are ready.
fn complete(cluster: &Cluster) {
    for (namespace, which) in [RELEASE, CHAIN_PODS] {
        eventually("all pods are ready", 180, || {
            let list = ["-n", namespace, "get", "deployments,statefulsets,pods", "-l", which];
            let all = cluster.try_kubectl(&[&list[..], &["-o", "json"]].concat())?;
            let all: Value = serde_json::from_str(&all).map_err(|error| error.to_string())?;
            let items = all["items"].as_array().ok_or("no list")?;
            let wanted: u64 = items.iter().filter_map(|one| one["spec"]["replicas"].as_u64()).sum();
            let is_of_workload = |pod: &&Value| {
                let owner = &pod["metadata"]["ownerReferences"][0]["kind"];
                owner == "ReplicaSet" || owner == "StatefulSet"
            };
            let pods: Vec<&Value> = items.iter().filter(is_of_workload).collect();
            let ready = pods.iter().filter(|pod| is_ready(pod)).count() as u64;
            if ready == wanted && pods.len() as u64 == wanted {
                return Ok(());
            }
            Err(format!("{namespace}: {ready} of {} pods are ready, not {wanted}", pods.len()))
        });
    }
}

/// Waits until every application pod has served another call, which shows that the calling sidecars
/// have discovered the pod. Otherwise the next fault could kill the only endpoint that those
/// sidecars know.
fn wait_until_every_pod_is_called(cluster: &Cluster) {
    let look = || faults::metric(cluster, CHAIN_PODS.1, SERVED_BYTES_METRIC);
    let before = look();
    // Accumulate the results of several metric scrapes, because on a busy host a single scrape
    // sometimes misses a sidecar.
    let mut called = BTreeMap::new();
    eventually("every pod is called", 60, || {
        called.extend(look().into_iter().filter(|(pod, count)| before.get(pod) != Some(count)));
        if called.len() >= 2 * CHAIN.len() { Ok(()) } else { Err(format!("only {called:?}")) }
    });
}

fn is_ready(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array();
    let mut conditions = conditions.into_iter().flatten();
    pod["metadata"]["deletionTimestamp"].is_null()
        && conditions.any(|one| one["type"] == "Ready" && one["status"] == "True")
}
