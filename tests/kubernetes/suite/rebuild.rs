//! Replaces the servers' state under the pods of [`crate::adoption`]. The default policy is allow, so
//! any incomplete configuration would admit the denied caller `batch`.

use lictor_api::{
    contract::{META_K8S_CLUSTER, META_SOURCE_DATACENTER},
    types::security_records::SecurityRecords,
};
use serde_json::json;

use crate::{
    adoption::{self, ENTRY_URL, call, doctor, load::Load, wait_for_text},
    drills::faults::kill_containers,
    kubectl::{ADOPTED_NAMESPACE as NAMESPACE, Cluster, SYSTEM, eventually},
    operator,
};

const BATCH: &str = "deployment/batch";
const RECORDS: &str = "configmap/lictor-security-records";
const SIDECAR_ID: &str =
    r#"{.status.initContainerStatuses[?(@.name=="lictor-sidecar")].containerID}"#;
const SNAPSHOT: &str = "/data/older.snap";

pub(crate) fn adopt_with_qualified_names(cluster: &Cluster) {
    adoption::deploy(cluster);
    adoption::page_fails_no_call(cluster);
    assert!(owners(cluster).contains(&format!("api.{NAMESPACE} {NAMESPACE}")));
}

/// The operator is down during the restore, so the servers must hold the pods on their own.
pub(crate) fn older_snapshot(cluster: &Cluster) {
    let upgrade = "-n lictor upgrade lictor charts/lictor --reset-then-reuse-values --wait \
                   --set mesh.defaultIntention=allow";
    cluster.run("helm", &Vec::from_iter(upgrade.split(' ')), "").expect("the upgrade succeeds");
    set_intention(cluster, "allow");
    lictor(cluster, &["claims", "set", "moved", SYSTEM]);
    lictor(cluster, &["snapshot", "save", SNAPSHOT]);
    lictor(cluster, &["claims", "set", "moved", "default"]);
    set_intention(cluster, "deny");
    wait_for_text(r#""default":{"moved""#, || {
        let data = "jsonpath={.data.checkpoint\\.json}";
        cluster.try_kubectl(&["-n", SYSTEM, "get", "configmap/lictor-checkpoint", "-o", data])
    });
    let names = owners(cluster);
    let allowed = Load::start(cluster, "visitor", ENTRY_URL);
    let denied = Load::start(cluster, BATCH, "http://api");

    operator::stop(cluster);
    lictor(cluster, &["snapshot", "restore", SNAPSHOT]);
    wait_for_text("its operator has not rebuilt", || Ok(doctor(cluster)));
    let patch_records = |patch| cluster.kubectl(&["-n", SYSTEM, "patch", RECORDS, "-p", patch]);
    patch_records(r#"{"data":null}"#);
    operator::start(cluster);
    wait_for_text("the rebuild waits for the records", || Ok(doctor(cluster)));
    denied.wait_for_more_calls();
    patch_records(r#"{"data":{"accept-loss":"true"}}"#);
    wait_for_rebuild(cluster, &names);
    assert!(
        !cluster
            .kubectl(&["-n", SYSTEM, "get", RECORDS, "-o", "jsonpath={.data}"])
            .contains("accept-loss")
    );
    // Now the controllers have caches of the replaced state.
    lictor(cluster, &["snapshot", "restore", SNAPSHOT]);
    wait_for_rebuild(cluster, &names);
    denied.finish(false);
    set_intention(cluster, "allow");
    allowed.finish(true);
}

/// The chart backs up the CA, so no call fails.
pub(crate) fn lost_volume(cluster: &Cluster) {
    let decode = r#"go-template={{.data.ca | base64decode | printf "%q"}}"#;
    let backup = cluster.kubectl(&["-n", SYSTEM, "get", "secret/lictor-ca-backup", "-o", decode]);
    assert!(backup.contains("lictor-encrypted-key-"), "the servers use the encryption key");
    set_intention(cluster, "deny");
    // The namespace stays qualified, but its label no longer says so.
    cluster.kubectl(&["label", "namespace", NAMESPACE, "lictor.dev/qualified-names=false"]);
    let (names, denied) = (owners(cluster), Load::start(cluster, BATCH, "http://api"));
    write_remote_intention(cluster);
    let pair = ["retired", "api"].map(|name| format!("{name}.{NAMESPACE}"));
    let intention = |command: &[&str]| {
        lictor(cluster, &[&["intention"], command, &[pair[0].as_str(), &pair[1]]].concat())
    };
    intention(&["create", "-deny"]);
    wait_for_text("retired", || {
        let listed = "jsonpath={.status.emergencyDenies}";
        cluster.try_kubectl(&["-n", NAMESPACE, "get", "serviceintentions/api", "-o", listed])
    });
    let pods = saved_records(cluster, 2).pods;
    assert!(pods.values().any(|it| it.0.len() > 1), "the adoption has replaced pods: {pods:?}");
    operator::stop(cluster);
    let servers = ["-n", SYSTEM, "scale", "statefulset/lictor-server", "--replicas"];
    cluster.kubectl(&[&servers[..], &["0"]].concat());
    cluster.kubectl(&["-n", SYSTEM, "delete", "pvc", "data-lictor-server-0", "--timeout=60s"]);
    restart_sidecars_of_api(cluster);
    let allowed = Load::start(cluster, "visitor", ENTRY_URL);
    cluster.kubectl(&[&servers[..], &["1"]].concat());
    cluster.kubectl(&["-n", SYSTEM, "rollout", "status", servers[3], "--timeout=90s"]);
    wait_for_text("all proxies wait for Kubernetes cluster", || Ok(doctor(cluster)));
    wait_for_text(": the servers are rebuilding", || {
        Ok(cluster.lictor(&["explain", "web", "api"]).unwrap_or_else(|output| output))
    });
    operator::start(cluster);
    wait_for_rebuild(cluster, &names);
    assert!(cluster.event(SYSTEM, "ServerDataLost", "lictor-server").contains("lost their data"));
    wait_for_text("the servers lost their data at", || Ok(doctor(cluster)));
    assert!(intention(&["get"]).contains("deny"), "the status restores the emergency deny");
    intention(&["delete"]);
    let remote = ["-kind=service-intentions", "-name=remote"];
    assert!(lictor(cluster, &[&["config", "read"], &remote[..]].concat()).contains("deny"));
    // The deletion tells the new servers' records from the old ones.
    lictor(cluster, &[&["config", "delete", "-release"], &remote[..]].concat());
    assert_eq!(saved_records(cluster, 1).pods, pods, "deleted pods stay revoked");
    wait_for_text("All registered proxies report (4)", || {
        cluster.lictor(&["intention", "plan", "-default-deny"])
    });
    denied.finish(false);
    set_intention(cluster, "allow");
    allowed.finish(true);
}

/// The volumes and the records survive an uninstall. Without the records, the data could be an older
/// copy that lacks revocations.
pub(crate) fn new_release(cluster: &Cluster) {
    let helm = |command: &str, input: &str| {
        let arguments = Vec::from_iter(["-n", SYSTEM].into_iter().chain(command.split(' ')));
        cluster.run("helm", &arguments, input).unwrap_or_else(|error| panic!("{error}"))
    };
    let (names, values) = (owners(cluster), helm("get values lictor -o json", ""));
    helm("uninstall lictor --wait --cascade foreground", "");
    saved_records(cluster, 1);
    cluster.kubectl(&["-n", SYSTEM, "delete", RECORDS]);
    helm("install lictor charts/lictor -f -", &values);
    wait_for_text("the rebuild waits for the records", || Ok(doctor(cluster)));
    cluster.kubectl(&["-n", SYSTEM, "patch", RECORDS, "-p", r#"{"data":{"accept-loss":"true"}}"#]);
    wait_for_rebuild(cluster, &names);
    wait_for_text("deleted pods may have valid certificates", || Ok(doctor(cluster)));
}

/// No server runs, so the sidecars need their saved state.
fn restart_sidecars_of_api(cluster: &Cluster) {
    let pods = cluster.kubectl(&[
        "-n",
        NAMESPACE,
        "get",
        "pods",
        "-o",
        "jsonpath={.items[*].metadata.name}",
    ]);
    for pod in pods.split(' ').filter(|it| it.starts_with("api-")) {
        if kill_containers(cluster, NAMESPACE, pod, SIDECAR_ID).is_some() {
            wait_for_text("starting from the saved state", || {
                cluster.try_kubectl(&["-n", NAMESPACE, "logs", pod, "-c", "lictor-sidecar"])
            });
            cluster.kubectl(&["-n", NAMESPACE, "wait", "--for=condition=Ready", "pod", pod]);
        }
    }
    eventually("calls succeed without servers", 30, || call(cluster, "visitor", ENTRY_URL));
}

/// Plays the operator of a secondary datacenter.
fn write_remote_intention(cluster: &Cluster) {
    let meta = json!({META_SOURCE_DATACENTER: "dc2", META_K8S_CLUSTER: "west"});
    let sources =
        json!([{"Name": "far", "Permissions": [{"Action": "deny", "HTTP": {"PathPrefix": "/"}}]}]);
    for entry in [
        json!({"Kind": "service-defaults", "Name": "remote", "Meta": meta, "Protocol": "http"}),
        json!({"Kind": "service-intentions", "Name": "remote", "Meta": meta, "Sources": sources}),
    ] {
        let write = "-n lictor exec -i lictor-server-0 -- /lictor config write -";
        cluster
            .run("kubectl", &Vec::from_iter(write.split(' ')), &entry.to_string())
            .expect("the entry is valid");
    }
}

/// Waits until the records have this number of remote entries.
fn saved_records(cluster: &Cluster, remote_entries: usize) -> SecurityRecords {
    eventually("the security records are saved", 20, || {
        let data = "jsonpath={.data.records\\.json}";
        let text = cluster.try_kubectl(&["-n", SYSTEM, "get", RECORDS, "-o", data])?;
        let records = serde_json::from_str::<SecurityRecords>(&text).ok();
        records.filter(|it| it.remote_entries.len() == remote_entries).ok_or(text)
    })
}

/// Changes the intention from `batch` to `api`, and waits for its effect.
fn set_intention(cluster: &Cluster, action: &str) {
    let spec =
        json!({"destination": {"name": "api"}, "sources": [{"name": "batch", "action": action}]});
    cluster.apply_resources(NAMESPACE, "Synced", &[("ServiceIntentions", "api", spec)]);
    eventually(action, 60, || {
        let results = [(); 4].map(|()| call(cluster, BATCH, "http://api"));
        let is_applied = results.iter().all(|it| it.is_ok() == (action == "allow"));
        is_applied.then_some(()).ok_or_else(|| format!("{results:?}"))
    });
}

fn wait_for_rebuild(cluster: &Cluster, names: &[String]) {
    eventually("the rebuild ends", 60, || match doctor(cluster) {
        report if report.contains(" rebuild ") || !report.contains(" leader ") => Err(report),
        _ => Ok(()),
    });
    assert!(names.iter().any(|it| it == "moved default"), "{names:?}");
    assert_eq!(owners(cluster), names);
}

/// Omits the namespaces of other steps, which may still be terminating.
fn owners(cluster: &Cluster) -> Vec<String> {
    let claims = lictor(cluster, &["claims"]);
    let own = claims.lines().filter(|line| line.contains(NAMESPACE) || line.starts_with("moved "));
    own.map(|line| Vec::from_iter(line.split_whitespace().take(2)).join(" ")).collect()
}

fn lictor(cluster: &Cluster, arguments: &[&str]) -> String {
    cluster.lictor(arguments).unwrap_or_else(|error| panic!("{error}"))
}
