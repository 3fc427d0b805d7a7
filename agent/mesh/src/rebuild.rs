//! The servers' part in a rebuild of their state from Kubernetes.
//!
//! INVARIANT: a pod gets no configuration and no certificate from a state that its operator has not
//! completed. Such a state can lack a deny intention.

use std::collections::{BTreeMap, BTreeSet};

use lictor_api::{
    contract::{META_K8S_CLUSTER, META_SYNTHETIC_NODE},
    namespace::wildcard,
    types::{
        catalog::NodeService,
        claim::{Claim, ClaimChanges, ClaimedBy},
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
        restored_at: state.restored_at(),
        index: state.index,
        policy_index: state.entries_index().max(state.topic_index(&Topic::Claims)),
    }
}

/// Returns the state of each Kubernetes cluster that has a heartbeat check.
pub fn clusters(state: &State) -> BTreeMap<String, RebuildState> {
    let names = state.catalog.nodes().filter_map(|node| node.meta.get(META_K8S_CLUSTER));
    let names = BTreeSet::from_iter(names).into_iter();
    names.filter_map(|name| Some((name.clone(), cluster_state(state, name)?))).collect()
}

/// Returns whether a registered pod must wait for a rebuild. If so, `topics` watches for its end.
pub fn holds_pod(state: &State, topics: &mut WatchSet, registration: &NodeService) -> bool {
    let Some(cluster) = registration.meta.get(META_K8S_CLUSTER) else { return false };
    let is_held = cluster_state(state, cluster).is_some_and(|it| it != RebuildState::Synced);
    if is_held {
        topics.add(Topic::Node(fold(&heartbeat_node(cluster).into())));
    }
    is_held
}

fn cluster_state(state: &State, cluster: &str) -> Option<RebuildState> {
    let node = state.catalog.node(&heartbeat_node(cluster))?;
    node.meta.get(META_SYNTHETIC_NODE)?;
    let check = state.catalog.check(&node.name, HEARTBEAT_CHECK)?;
    Some(match check.notes.as_str() {
        REBUILDING_NOTE => RebuildState::Rebuilding { progress: check.output.clone() },
        // COMPAT: an older operator writes no note, so its next heartbeat ends the wait.
        "" if check.modify_index > state.restored_at() => RebuildState::Synced,
        note if note == synced_note(state.restored_at()) => RebuildState::Synced,
        _ => RebuildState::AwaitingOperator,
    })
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
