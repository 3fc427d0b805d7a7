//! Scenarios that upgrade from the last release under load.
//!
//! The servers raise their feature level when the last one is upgraded, and older versions cannot
//! read the data afterwards. The scenarios therefore roll back while only one server is upgraded.

use std::env;

use super::{
    CHAIN, LossWindow, Stage,
    faults::{field, node},
    releases::{AWAY, holds, recycle_released_volumes, run_helm, store, uninstall},
    restart,
    traffic::Traffic,
};
use crate::{
    adoption, chain,
    install::CHART_VALUES,
    kubectl::{Cluster, DEMO, SYSTEM, UPGRADE_NAMESPACE, eventually},
    stream::Stream,
};

const LAST_RELEASE: &str = "cf0f169d";
const OLD_REGISTRY: &str = "localhost/last-release";
/// Shell script that loads the archives in the directory `$1` as `$2/NAME`. The archives can have the
/// same tags as the images under test, which it therefore restores.
const LOAD_IMAGES_SCRIPT: &str = r#"
tag() { tests/kubernetes/cluster ctr images tag --force "$1/$name:0.5.0" "$2/$name:0.5.0"; }
for name in lictor lictor-sidecar lictor-operator; do
  tag localhost localhost/under-test
  tests/kubernetes/cluster load "$1/$name.tar"
  tag localhost "$2"
  tag localhost/under-test localhost
done"#;

/// The two Deployments of `pair.yaml`.
const PEER_DEPLOYMENTS: [&str; 2] = ["east", "west"];

fn chart_values(profile: &str, registry: &str) -> String {
    format!("{CHART_VALUES},global.profile={profile},global.imageRegistry={registry}")
}

/// Replaces the release and its data with the last release. Returns `None` if its images are not
/// available.
fn install_last_release(stage: &mut Stage<'_>, profile: &str) -> Option<()> {
    let cluster = stage.cluster;
    let Some(images) = node().and(env::var("LICTOR_OLD_IMAGES").ok()) else {
        println!("    skipped: this drill needs LICTOR_OLD_IMAGES and the cluster of run.sh");
        return None;
    };
    let shell = |script: &str, arguments: &[&str]| {
        let bash = ["-euo", "pipefail", "-c", script, "bash"];
        let done = cluster.run("bash", &[&bash[..], arguments].concat(), "");
        done.unwrap_or_else(|error| panic!("{error}"));
    };
    stage.traffic.end();
    uninstall(cluster);
    cluster.kubectl(&["-n", SYSTEM, "delete", "pvc", "--all"]);
    cluster.kubectl(&["-n", SYSTEM, "delete", "configmap/lictor-security-records"]);
    cluster.kubectl(&["delete", "crd", "-l", "app.kubernetes.io/name=lictor"]);
    recycle_released_volumes(cluster);
    // The load generator knows the example by its plain names.
    cluster.kubectl(&[
        "label",
        "--overwrite",
        "namespace",
        DEMO,
        "lictor.dev/qualified-names=false",
    ]);

    shell(LOAD_IMAGES_SCRIPT, &[&images, OLD_REGISTRY]);
    let directory = tempfile::tempdir().expect("a temporary directory can be created");
    let path = directory.path().display().to_string();
    shell(r#"git archive "$1" charts/lictor | tar -x -C "$2""#, &[LAST_RELEASE, &path]);
    let (chart, values) = (format!("{path}/charts/lictor"), chart_values(profile, OLD_REGISTRY));
    run_helm(cluster, &["install", "lictor", &chart, "--set", &values]);

    cluster.apply(&chain::manifests(cluster)).unwrap_or_else(|error| panic!("{error}"));
    restart(cluster, DEMO, &CHAIN);
    stage.traffic = Traffic::start(cluster);
    Some(())
}

/// Upgrades the operator, and the servers whose ordinal is at least `partition`. Returns the notes.
fn upgrade_release(cluster: &Cluster, profile: &str, partition: u32) -> String {
    let values = chart_values(profile, &cluster.registry);
    let values = format!("{values},server.updatePartition={partition}");
    run_helm(cluster, &["upgrade", "lictor", "charts/lictor", "--set", &values])
}

/// The pair calls only its upstreams, because its pods become transparent at their restart.
pub(super) fn from_default_profile(stage: &mut Stage<'_>) -> Option<LossWindow> {
    upgrade_with_mixed_sidecars(stage, "consul", "127.0.0.1:5000")
}

pub(super) fn from_strict_profile(stage: &mut Stage<'_>) -> Option<LossWindow> {
    upgrade_with_mixed_sidecars(stage, "strict", "PEER")
}

/// Old and new sidecars call each other in both directions, through an upstream and at `host`. Their
/// intentions name each pod's service, so a renamed pod would fail calls.
fn upgrade_with_mixed_sidecars(
    stage: &mut Stage<'_>,
    profile: &str,
    host: &str,
) -> Option<LossWindow> {
    let cluster = stage.cluster;
    install_last_release(stage, profile)?;
    let value = store(cluster);
    let (old, new) = (OLD_REGISTRY, cluster.registry.as_str());
    let mut pair = PeerPods::deploy(cluster, host);
    pair.assert_sidecars_are_from([old, old]);

    // `corp-app` is in the middle of the chain. Its new sidecars call old sidecars and are called
    // by them. After the rollback, they also use old servers.
    upgrade_release(cluster, profile, 2);
    restart(cluster, DEMO, &["deployment/corp-app"]);
    run_helm(cluster, &["rollback", "lictor", "1"]);
    holds(cluster, &value);
    stage.traffic.go_on(AWAY);

    let notes = upgrade_release(cluster, profile, 0);
    let changes = profile != "strict";
    assert_eq!(notes.contains(&format!("next restart: {UPGRADE_NAMESPACE}.")), changes, "{notes}");
    holds(cluster, &value);
    stage.traffic.go_on(AWAY);
    eventually("doctor lists the namespaces that will change", 90, || {
        let report = adoption::doctor(cluster);
        let is_listed = report.contains("become transparent at their next restart");
        if is_listed == changes { Ok(()) } else { Err(report) }
    });
    pair.assert_sidecars_are_from([old, old]);
    pair.replace_pod("east");
    pair.assert_sidecars_are_from([new, old]);
    stage.traffic.go_on(AWAY);
    pair.replace_pod("west");
    pair.assert_sidecars_are_from([new, new]);
    cluster.assert_refuses_plaintext(&format!("east.{UPGRADE_NAMESPACE}:80"));
    restart(cluster, DEMO, &CHAIN);
    pair.assert_no_failures_and_clean_up();
    None
}

/// Two pods that call each other continuously and log the results.
struct PeerPods<'a> {
    cluster: &'a Cluster,
    /// The name and the log of every pod that has run.
    logs: Vec<(String, Stream)>,
}

impl<'a> PeerPods<'a> {
    fn deploy(cluster: &'a Cluster, host: &str) -> Self {
        cluster.recreate_namespace(UPGRADE_NAMESPACE, &["lictor.dev/connect-inject=true"]);
        let template = include_str!("pair.yaml").replace("HOST", host);
        for [name, peer] in [PEER_DEPLOYMENTS, [PEER_DEPLOYMENTS[1], PEER_DEPLOYMENTS[0]]] {
            let yaml = template.replace("NAME", name).replace("PEER", peer);
            cluster.apply_to(UPGRADE_NAMESPACE, &yaml).unwrap_or_else(|error| panic!("{error}"));
        }
        let mut pair = Self { cluster, logs: Vec::new() };
        for name in PEER_DEPLOYMENTS {
            pair.follow_new_pod_log(name);
        }
        pair
    }

    /// Evaluates a JSONPath on the newest pod of a Deployment.
    fn newest_pod(&self, name: &str, path: &str) -> String {
        let label = format!("app={name}");
        let pods = ["pods", "-l", &label, "--sort-by=.metadata.creationTimestamp"];
        field(self.cluster, UPGRADE_NAMESPACE, &pods, &format!("{{.items[-1:]{path}}}"))
    }

    /// Waits until the Deployment's new pod makes calls, and keeps reading its log.
    fn follow_new_pod_log(&mut self, name: &str) {
        let deployment = format!("deployment/{name}");
        self.cluster.kubectl(&[
            "-n",
            UPGRADE_NAMESPACE,
            "rollout",
            "status",
            &deployment,
            "--timeout=120s",
        ]);
        let pod = self.newest_pod(name, ".metadata.name");
        let log = Stream::kubectl(&["-n", UPGRADE_NAMESPACE, "logs", "-f", &pod, "-c", "app"]);
        wait_for_successful_calls(&pod, &log);
        self.logs.push((pod, log));
    }

    /// Replaces the pod of a Deployment. The new pod's first call must already succeed.
    fn replace_pod(&mut self, name: &str) {
        let deployment = format!("deployment/{name}");
        self.cluster.kubectl(&["-n", UPGRADE_NAMESPACE, "set", "env", &deployment, "WAIT-"]);
        self.follow_new_pod_log(name);
    }

    fn assert_sidecars_are_from(&self, registries: [&str; 2]) {
        let image = ".spec.initContainers[?(@.name==\"lictor-sidecar\")].image";
        for (name, registry) in PEER_DEPLOYMENTS.into_iter().zip(registries) {
            let image = self.newest_pod(name, image);
            assert!(image.starts_with(&format!("{registry}/lictor-sidecar:")), "{name}: {image}");
        }
    }

    /// Asserts that no call has failed and that the current pods still make calls. Then deletes the
    /// namespace.
    fn assert_no_failures_and_clean_up(self) {
        for (pod, log) in &self.logs {
            let lines = log.arrived();
            let failed: Vec<_> = lines.iter().filter(|(_, line)| line != "ok").collect();
            println!("    {pod}: {} reports, {} failed calls", lines.len(), failed.len());
            assert!(failed.is_empty(), "{pod}: {failed:#?}");
        }
        for (pod, log) in self.logs.iter().rev().take(PEER_DEPLOYMENTS.len()) {
            wait_for_successful_calls(pod, log);
        }
        self.cluster.kubectl(&["delete", "namespace", UPGRADE_NAMESPACE, "--timeout=120s"]);
    }
}

fn wait_for_successful_calls(pod: &str, log: &Stream) {
    log.wait_for(pod, 60, |line| {
        assert_eq!(line, "ok", "{pod}");
        true
    });
}
