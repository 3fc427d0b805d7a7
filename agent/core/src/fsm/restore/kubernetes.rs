//! Keeps a restore from lifting the denies that Kubernetes defines.

use std::{collections::BTreeSet, sync::Arc};

use lictor_api::{
    contract::{META_K8S_CLUSTER, META_SOURCE_DATACENTER},
    types::{
        config_entry::{ConfigEntry, SERVICE_INTENTIONS},
        health::HealthCheck,
        rebuild::{AWAITING_NOTE, UNCONFIRMED_NOTE},
    },
};

use crate::{
    fsm::config_entry::upsert_config_entry,
    state::{State, watch::Change},
};

/// Makes proxies wait for the clusters of the replaced state, because their last configuration came
/// from that state. The snapshot's other clusters may no longer exist.
pub(super) fn mark_heartbeats(state: &mut State, change: &mut Change<'_>, replaced: &State) {
    let with_note =
        |check: &HealthCheck, note: &str| HealthCheck { notes: note.to_owned(), ..check.clone() };
    let saved = state.heartbeats().map(|it| with_note(it.check, UNCONFIRMED_NOTE));
    let mut checks = Vec::from_iter(saved);
    for known in replaced.heartbeats().filter(|it| it.check.notes != UNCONFIRMED_NOTE) {
        state.catalog.upsert_node(change, known.node.clone());
        checks.retain(|saved| saved.node != known.check.node);
        checks.push(with_note(known.check, AWAITING_NOTE));
    }
    state.upsert_checks(change, checks);
}

/// Repeats the changes to intentions that the operators of other datacenters made after `saved_at`.
/// They would repeat them too, but this datacenter's proxies do not wait for those operators.
pub(super) fn keep_remote_intentions(
    state: &mut State,
    change: &mut Change<'_>,
    replaced: &State,
    saved_at: u64,
) {
    let is_copy = [replaced, state].iter().any(|it| it.replication.followed_datacenter().is_some());
    if is_copy || replaced.entries_index() <= saved_at {
        return;
    }
    let local = BTreeSet::from_iter(replaced.catalog.nodes().map(|it| it.datacenter.as_str()));
    // A cluster without any entry may have been uninstalled, so its saved entries return.
    let mut owners = BTreeSet::from_iter(replaced.config_entries.all().filter_map(owner));
    owners.retain(|(datacenter, _)| !local.contains(datacenter));
    let is_remote = |entry: &&Arc<ConfigEntry>| owner(entry).is_some_and(|it| owners.contains(&it));
    for saved in state.config_entries.clone().list(SERVICE_INTENTIONS).filter(is_remote) {
        if replaced.config_entries.get(SERVICE_INTENTIONS, saved.name()).is_none() {
            state.config_entries.delete(change, SERVICE_INTENTIONS, saved.name());
        }
    }
    for entry in replaced.config_entries.list(SERVICE_INTENTIONS).filter(is_remote) {
        if entry.modify_index() > saved_at {
            upsert_config_entry(state, change, ConfigEntry::clone(entry));
        }
    }
}

/// Returns the datacenter and the cluster of the operator that manages `entry`.
fn owner(entry: &Arc<ConfigEntry>) -> Option<(&str, &str)> {
    entry.meta(META_SOURCE_DATACENTER).zip(entry.meta(META_K8S_CLUSTER))
}
