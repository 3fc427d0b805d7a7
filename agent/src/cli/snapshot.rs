//! `lictor snapshot`: saves, restores and inspects snapshots of the cluster state.

pub mod decode;
pub mod inspect;
pub mod restore;
pub mod save;

use std::{fs::File, path::Path};

use anyhow::Context;
use lictor_api::{Secret, types::prepared_query::PreparedQuery};
use lictor_core::state::State;
use lictor_server::archive::{self, UnpackedArchive};
use serde::Serialize;
use serde_json::Value;

/// Reads and verifies a snapshot file.
fn open(path: &Path) -> anyhow::Result<UnpackedArchive> {
    let file = File::open(path).with_context(|| format!("Error opening snapshot file {path:?}"))?;
    archive::unpack(file).with_context(|| format!("Error reading snapshot file {path:?}"))
}

/// Lists the records of a state as JSON, each with Consul's name for its type. The CA's private key
/// and the tokens of prepared queries are omitted.
fn records(state: &State) -> impl Iterator<Item = (&'static str, Value)> + '_ {
    let (catalog, entries) = (&state.catalog, &state.config_entries);
    let nodes = catalog.nodes().map(|node| ("Register", json(node)));
    let services = catalog.instances().map(|instance| {
        let (node, service) = (&instance.node.name, json(instance.service));
        ("Register", serde_json::json!({ "Node": node, "Service": service }))
    });
    let checks = catalog.checks().map(|check| ("Register", json(check)));
    let pairs = state.kv.list("").map(|pair| ("KVS", json(pair)));
    let entries = entries.all().map(|entry| ("ConfigEntry", json(entry)));
    let roots = state.ca.iter().flat_map(|ca| &ca.roots).map(|root| ("ConnectCA", json(root)));
    let ca = state.ca.iter().map(|ca| ("ConnectCAConfig", json(&ca.config)));
    let autopilot = state.autopilot.iter().map(|settings| ("Autopilot", json(settings)));
    let sessions = state.sessions.list().map(|session| ("Session", json(session)));
    let coordinates = state.coordinates.list();
    let coordinates = coordinates.map(|entry| ("CoordinateBatchUpdate", json(entry)));
    let queries = state.prepared_queries.list().map(|query| {
        let query = PreparedQuery { token: Secret::default(), ..PreparedQuery::clone(query) };
        ("PreparedQuery", json(&query))
    });
    let ca = ca.chain(autopilot).chain(sessions).chain(coordinates).chain(queries);
    nodes.chain(services).chain(checks).chain(pairs).chain(entries).chain(roots).chain(ca)
}

fn json(value: &impl Serialize) -> Value {
    serde_json::to_value(value).unwrap_or_default()
}
