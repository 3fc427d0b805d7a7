//! Scenarios that upgrade, uninstall and reinstall the Helm release under load. Running
//! applications, data and intentions must survive.

use std::time::Duration;

use super::{
    LossWindow, Stage,
    callers::now,
    faults::{all_have_other_certificates, certificates, node},
};
use crate::{
    docs, install,
    kubectl::{Cluster, RESTRICTED_LABEL, SYSTEM, eventually},
};

/// How long traffic keeps running while the Helm release is uninstalled.
pub(super) const AWAY: Duration = Duration::from_secs(10);

pub(super) fn run_helm(cluster: &Cluster, arguments: &[&str]) -> String {
    let wait = ["-n", SYSTEM, "--wait", "--timeout=5m"];
    let done = cluster.run("helm", &[arguments, &wait[..]].concat(), "");
    done.unwrap_or_else(|error| panic!("{error}"))
}

/// Writes a unique value to the KV store and returns it.
pub(super) fn store(cluster: &Cluster) -> String {
    let value = now().to_string();
    let stored = cluster.lictor(&["kv", "put", "drills/data", &value]);
    stored.unwrap_or_else(|error| panic!("{error}"));
    value
}

/// Waits until the KV store returns the `value` that `store` wrote.
pub(super) fn holds(cluster: &Cluster, value: &str) {
    let get = ["kv", "get", "drills/data"];
    eventually("the data is there", 30, || match cluster.lictor(&get)? {
        found if found == value => Ok(()),
        found => Err(found),
    });
}

/// Upgrades and rolls back, which replaces every pod of the release twice.
pub(super) fn upgrade(stage: &mut Stage<'_>) -> Option<LossWindow> {
    let (cluster, value) = (stage.cluster, store(stage.cluster));
    let other = ["--reset-then-reuse-values", "--set", "global.logLevel=debug"];
    run_helm(cluster, &[&["upgrade", "lictor", "charts/lictor"], &other[..]].concat());
    holds(cluster, &value);
    run_helm(cluster, &["rollback", "lictor"]);
    holds(cluster, &value);
    None
}

/// Scales down to one server as `docs/kubernetes/upgrade.md` describes, and back up to three.
pub(super) fn fewer(stage: &mut Stage<'_>) -> Option<LossWindow> {
    let (cluster, value) = (stage.cluster, store(stage.cluster));
    let commands = docs::below("upgrade.md", "### Reduce the number of servers");
    let done = cluster.run("bash", &["-euo", "pipefail", "-c", &commands], "");
    done.unwrap_or_else(|error| panic!("{error}"));
    holds(cluster, &value);
    recycle_released_volumes(cluster);
    let more = ["--reset-then-reuse-values", "--set", "server.replicas=3"];
    run_helm(cluster, &[&["upgrade", "lictor", "charts/lictor"], &more[..]].concat());
    holds(cluster, &value);
    None
}

pub(super) fn reinstall(stage: &mut Stage<'_>) -> Option<LossWindow> {
    let (cluster, value) = (stage.cluster, store(stage.cluster));
    uninstall(cluster);
    stage.traffic.go_on(AWAY);
    install::install(cluster);
    holds(cluster, &value);
    None
}

/// Uninstalls the release and waits for the operator, which cleans up after Helm has finished.
pub(super) fn uninstall(cluster: &Cluster) {
    run_helm(cluster, &["uninstall", "lictor"]);
    let operators = "app.kubernetes.io/component=operator";
    let gone = ["-n", SYSTEM, "wait", "--for=delete", "pod", "-l", operators, "--timeout=60s"];
    cluster.kubectl(&gone);
}

/// Deleting the namespace also deletes the data and the mesh CA. Calls may fail until every sidecar
/// has a certificate from the new CA.
pub(super) fn namespace(stage: &mut Stage<'_>) -> Option<LossWindow> {
    let (cluster, before) = (stage.cluster, certificates(stage.cluster));
    cluster.kubectl(&["delete", "namespace", SYSTEM, "--timeout=120s"]);
    stage.traffic.go_on(AWAY);
    recycle_released_volumes(cluster);
    let from = now();
    cluster.kubectl(&["create", "namespace", SYSTEM]);
    cluster.kubectl(&["label", "namespace", SYSTEM, RESTRICTED_LABEL]);
    install::install(cluster);
    // The new roots arrive through a mounted ConfigMap, which kubelet refreshes every 60 to 90
    // seconds.
    all_have_other_certificates(cluster, &before, 150);
    let to = eventually("calls succeed in the new mesh", 120, || {
        let account = stage.traffic.go_on(AWAY);
        let last = account.failed.last().map_or(from, |call| call.ended);
        if now() > last + 5_000 { Ok(last) } else { Err(format!("{:?}", account.failed.last())) }
    });
    Some(LossWindow { from, to })
}

/// Empties and frees the volumes of deleted PersistentVolumeClaims, because the cluster that
/// `run.sh` creates has no volume provisioner.
pub(super) fn recycle_released_volumes(cluster: &Cluster) {
    let Some(node) = node() else { return };
    let released = "jsonpath={.items[?(@.status.phase==\"Released\")].metadata.name}";
    for volume in cluster.kubectl(&["get", "pv", "-o", released]).split_whitespace() {
        let folder = node.join("volumes").join(volume.trim_start_matches("volume-"));
        let folder = folder.display().to_string();
        let emptied = cluster.run("find", &[&folder, "-mindepth", "1", "-delete"], "");
        emptied.unwrap_or_else(|error| panic!("{error}"));
        let free = r#"[{"op": "remove", "path": "/spec/claimRef"}]"#;
        cluster.kubectl(&["patch", "pv", volume, "--type=json", "-p", free]);
    }
}
