//! The servers' part in a rebuild of their state from Kubernetes.
//!
//! INVARIANT: a pod gets no configuration and no certificate from a state that its operator has not
//! completed. Such a state can lack a deny intention.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use lictor_api::{
    contract::{META_K8S_CLUSTER, META_SYNTHETIC_NODE},
    namespace::wildcard,
    types::{
        catalog::NodeService,
        claim::{Claim, ClaimChanges, ClaimedBy},
        health::{CheckStatus, HealthCheck},
        rebuild::{
            HEARTBEAT_CHECK, NameOwners, REBUILDING_NOTE, RebuildState, StatePosition,
            heartbeat_node, synced_note,
        },
    },
};
use lictor_core::state::{State, Topic, WatchSet, catalog::fold};

pub fn position(state: &State) -> StatePosition {
    StatePosition {
        cluster_id: state.cluster.id.to_string(),
        restored_at: restored_at(state),
        index: state.index,
        policy_index: state.entries_index().max(state.topic_index(&Topic::Claims)),
    }
}

/// A restore in the primary datacenter also replaces the config entries of its secondaries.
fn restored_at(state: &State) -> u64 {
    state.restored_at().max(state.replication.reset_at.unwrap_or(0))
}

/// Returns the state of each Kubernetes cluster that has a heartbeat check.
pub fn clusters(state: &State) -> BTreeMap<String, RebuildState> {
    heartbeats(state).map(|(name, check)| (name.to_owned(), cluster_state(state, check))).collect()
}

/// Returns a cluster whose config entries may be missing from a restored state. A cluster whose
/// heartbeat has expired may no longer exist, so only its own pods wait for it.
pub fn awaited_cluster(state: &State) -> Option<&str> {
    let is_awaited = |check: &HealthCheck| {
        check.create_index < restored_at(state)
            && check.status != CheckStatus::Critical
            && cluster_state(state, check) != RebuildState::Synced
    };
    heartbeats(state).find_map(|(name, check)| is_awaited(check).then_some(name))
}

/// Returns whether a registered pod must wait for a rebuild. If so, `topics` watches for its end.
pub fn holds_pod(state: &State, topics: &mut WatchSet, registration: &NodeService) -> bool {
    let own = registration.meta.get(META_K8S_CLUSTER).map(String::as_str);
    let is_incomplete = |check| cluster_state(state, check) != RebuildState::Synced;
    let own = own
        .filter(|own| heartbeats(state).any(|(name, check)| name == *own && is_incomplete(check)));
    let Some(cluster) = own.or_else(|| awaited_cluster(state)) else { return false };
    topics.add(Topic::Node(fold(&heartbeat_node(cluster).into())));
    true
}

/// Returns the notes of an expired check. Without a note, the expiry of a restored heartbeat would
/// look like a write by its operator.
pub fn notes_after_expiry(state: &State, check: &HealthCheck) -> String {
    let is_restored = check.check_id.as_str() == HEARTBEAT_CHECK
        && cluster_state(state, check) == RebuildState::AwaitingOperator;
    if is_restored { synced_note(0) } else { check.notes.clone() }
}

/// All heartbeat nodes have the loopback address, which saves a scan of the catalog.
fn heartbeats(state: &State) -> impl Iterator<Item = (&str, &HealthCheck)> {
    state.catalog.nodes_with_address(Ipv4Addr::LOCALHOST.into()).filter_map(|node| {
        let cluster = node.meta.get(META_SYNTHETIC_NODE).and(node.meta.get(META_K8S_CLUSTER))?;
        Some((cluster.as_str(), &**state.catalog.check(&node.name, HEARTBEAT_CHECK)?))
    })
}

fn cluster_state(state: &State, check: &HealthCheck) -> RebuildState {
    match check.notes.as_str() {
        REBUILDING_NOTE => RebuildState::Rebuilding { progress: check.output.clone() },
        // COMPAT: an older operator writes no note, so its next heartbeat ends the wait.
        "" if check.modify_index > restored_at(state) => RebuildState::Synced,
        note if note == synced_note(restored_at(state)) => RebuildState::Synced,
        _ => RebuildState::AwaitingOperator,
    }
}

/// Returns the changes that give each namespace its names and its naming back. Other stored claims
/// stay unless they contradict `owners`, because a snapshot may come from another installation.
pub fn restore_claims(state: &State, mut owners: NameOwners, since: &str) -> ClaimChanges {
    // Without names, a namespace follows its label again, or keeps the names of the snapshot.
    owners.retain(|namespace, names| {
        names
            .iter()
            .any(|(name, by)| *name != wildcard(namespace) || *by == ClaimedBy::Administrator)
    });
    let mut wanted = BTreeMap::new();
    for (namespace, names) in &owners {
        for (name, by) in names {
            let (service, namespace, since) = (name.clone(), namespace.clone(), since.to_owned());
            wanted.insert(name, Claim { service, namespace, since, by: *by, ..Claim::default() });
        }
    }
    let is_outdated = |claim: &&Claim| {
        let namespace = &claim.namespace;
        let suffix = lictor_api::namespace::split(&claim.service).map(|(_, it)| wildcard(it));
        let owner = wanted.get(&claim.service).or_else(|| wanted.get(&suffix?));
        owner.is_some_and(|it| it.namespace != *namespace)
            || owners.contains_key(namespace)
                && wanted.contains_key(&wildcard(namespace)) != state.claims.is_qualified(namespace)
    };
    let (outdated, valid): (Vec<&Claim>, Vec<&Claim>) =
        state.claims.list().map(|claim| &**claim).partition(is_outdated);
    // The command releases whole namespaces, so it must claim their valid names again.
    let gone = BTreeSet::from_iter(outdated.iter().map(|claim| claim.namespace.clone()));
    let kept = valid.into_iter().filter(|claim| gone.contains(&claim.namespace)).cloned();
    let made = kept.chain(wanted.into_values()).collect();
    ClaimChanges { gone: gone.into_iter().collect(), made, ended: Vec::new() }
}

#[cfg(test)]
mod tests {
    use lictor_core::{
        fsm::{self, ClaimCommand, Command},
        state::watch::ChangedTopics,
    };

    use super::*;

    fn write_heartbeat(state: &mut State, cluster: &str, status: &str, notes: &str) {
        let request = serde_json::json!({
            "Node": heartbeat_node(cluster), "Address": "127.0.0.1",
            "NodeMeta": {META_SYNTHETIC_NODE: "true", META_K8S_CLUSTER: cluster},
            "Check": {"CheckID": HEARTBEAT_CHECK, "Status": status, "Notes": notes},
        });
        let command = Command::Register(serde_json::from_value(request).unwrap());
        fsm::apply(state, state.index + 1, command, &mut ChangedTopics::default());
    }

    #[test]
    fn restored_state_waits_for_each_living_cluster() {
        let held = |state: &State| {
            ["east", "west"].map(|cluster| {
                let meta = [(META_K8S_CLUSTER.to_owned(), cluster.to_owned())].into();
                holds_pod(state, &mut WatchSet::default(), &NodeService { meta, ..<_>::default() })
            })
        };
        let mut state = State::default();
        write_heartbeat(&mut state, "east", "passing", &synced_note(0));
        write_heartbeat(&mut state, "west", "passing", "");
        assert_eq!(held(&state), [false, false]);
        std::sync::Arc::make_mut(&mut state.replication).reset_at = Some(3);
        let west = state.catalog.check("west-operator", HEARTBEAT_CHECK).unwrap();
        for (cluster, status, notes, expected) in [
            ("east", "passing", synced_note(3), [true, true]),
            ("west", "critical", notes_after_expiry(&state, west), [false, true]),
            ("west", "passing", String::new(), [false, false]),
            ("new", "warning", REBUILDING_NOTE.to_owned(), [false, false]),
        ] {
            write_heartbeat(&mut state, cluster, status, &notes);
            assert_eq!(held(&state), expected, "{cluster} {status}");
        }
    }

    /// Restores each list of `NAME=NAMESPACE` in turn, and returns the stored claims.
    fn restore_all(lists: [&str; 2]) -> String {
        let mut state = State::default();
        for (index, list) in (1..).zip(lists) {
            let mut owners = NameOwners::new();
            for (name, namespace) in list.split(' ').filter_map(|it| it.split_once('=')) {
                owners.entry(namespace.into()).or_default().insert(name.into(), ClaimedBy::Service);
            }
            let command = Command::Claim(ClaimCommand::Update(restore_claims(&state, owners, "")));
            fsm::apply(&mut state, index, command, &mut ChangedTopics::default());
        }
        Vec::from_iter(state.claims.list().map(|it| format!("{}={}", it.service, it.namespace)))
            .join(" ")
    }

    #[test]
    fn checkpoint_replaces_only_the_claims_that_contradict_it() {
        for (stored, checkpoint, expected) in [
            ("", "*.a=a web.a=a db=", "*.a=a db= web.a=a"),
            ("db=a web=a", "web=b", "db=a web=b"),
            ("db= vm=", "db=a", "db=a vm="),
            ("web=a x.a=b db=b", "*.a=a web.a=a", "*.a=a db=b web.a=a"),
            ("*.a=a web.a=a", "web=a", "web=a"),
            ("web=a", "*.a=a", "web=a"),
        ] {
            assert_eq!(restore_all([stored, checkpoint]), expected, "{stored}; {checkpoint}");
        }
    }
}
