//! Plays the part of the Kubernetes operator of the primary datacenter.

use std::time::Duration;

use harness::wait::pause;
use lictor_api::{
    contract::{META_K8S_CLUSTER, META_K8S_RESOURCE},
    types::rebuild::{HEARTBEAT_CHECK, REBUILD_PATH, REBUILDING_NOTE, heartbeat_node, synced_note},
};
use serde_json::json;

use super::{
    deployment::{Deployment, put},
    model::{Access, Model},
    pod::CLUSTER,
    topology::{Caller, Dc, Node, Service},
};
use crate::federation::{MANAGEMENT_TOKEN, entries, get, wait_for};

/// Every flow makes calls within this time, so a proxy that follows the snapshot is caught.
const OPERATOR_DELAY: Duration = Duration::from_secs(2);

/// The snapshot reverses every intention, and no call may show that.
pub(super) fn restore_and_rebuild(mesh: &mut Deployment, model: &Model) {
    let mut reversed = model.clone();
    for access in reversed.config.intentions.values_mut() {
        *access = if *access == Access::Allow { Access::Deny } else { Access::Allow };
    }
    write_heartbeat(mesh, model, REBUILDING_NOTE);
    mesh.write_entries(&reversed);
    mesh.run_snapshot_command(Node::Server(Dc::Dc1, 1), "save");
    complete(mesh, model);

    mesh.run_snapshot_command(Node::Server(Dc::Dc1, 1), "restore");
    // This changes nothing on the servers, but tells `mesh` what they have.
    mesh.write_entries(&reversed);
    pause(OPERATOR_DELAY);
    complete(mesh, model);
    wait_for("replication after the rebuild", || {
        let [primary, secondary] = Dc::ALL.map(|dc| entries(mesh.server(model, dc)));
        (primary? == secondary?).then_some(()).ok_or_else(|| "the entries differ".to_owned())
    });
}

/// The servers accept only the deny. The entry is released afterwards, so that the model can write it.
pub(super) fn deny_in_emergency(
    mesh: &mut Deployment,
    model: &Model,
    caller: Caller,
    service: Service,
) {
    let (primary, secondary) = (mesh.server(model, Dc::Dc1), mesh.server(model, Dc::Dc2));
    let path = format!("/v1/config/service-intentions/{}", service.name());
    let mut entry = wait_for("the intentions", || get(primary, &path));
    entry["Meta"] = json!({META_K8S_CLUSTER: CLUSTER, META_K8S_RESOURCE: "prod/intentions"});
    put(primary, "/v1/config", &entry);
    for (flags, is_accepted, message) in [
        ("-deny", true, "this deny overrides"),
        ("-allow", false, "lift the emergency deny"),
        ("-deny -release", true, "no longer has any effect"),
    ] {
        let names = format!("{} {}", caller.name(), service.name());
        let command = format!("consul intention create -token {MANAGEMENT_TOKEN} -replace");
        let output = secondary.sh(&format!("{command} {flags} {names}"));
        let has_message = String::from_utf8_lossy(&output.stderr).contains(message);
        assert!(output.status.success() == is_accepted && has_message, "{flags}: {output:?}");
    }
    mesh.write_entries(model);
}

fn complete(mesh: &mut Deployment, model: &Model) {
    mesh.write_entries(model);
    let status = wait_for("the position", || get(mesh.server(model, Dc::Dc1), REBUILD_PATH));
    write_heartbeat(mesh, model, &synced_note(status["Position"]["RestoredAt"].as_u64().unwrap()));
}

fn write_heartbeat(mesh: &Deployment, model: &Model, note: &str) {
    let request = json!({
        "Node": heartbeat_node(CLUSTER), "Address": "127.0.0.1",
        "NodeMeta": {"synthetic-node": "true", "k8s-cluster": CLUSTER},
        "Check": {"CheckID": HEARTBEAT_CHECK, "Name": "Operator", "Status": "passing", "Notes": note},
    });
    put(mesh.server(model, Dc::Dc1), "/v1/catalog/register", &request);
}
