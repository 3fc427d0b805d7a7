//! The messages of the stream of config entries.

use std::collections::BTreeMap;

use lictor_api::{
    names::fold,
    server::v1,
    types::{
        config_entry::ConfigEntry,
        replication::HeldBackEntry,
        security::{Profile, SecuritySettings},
    },
};
use lictor_core::{
    feature_level::WRITTEN_TENANCY_LEVEL,
    msgpack,
    state::{ConfigEntries, State, config_entry::difference::EntryChange, replication::Position},
};

/// Builds the message that updates the copy `sent` to the entries of `state`. Without a copy, the
/// message has all entries.
pub fn encode(state: &State, sent: Option<&ConfigEntries>) -> v1::FollowResponse {
    let (entries, empty) = (&state.config_entries, ConfigEntries::default());
    let changes = entries.changes_since(sent.unwrap_or(&empty)).map(|change| {
        let (kind, name) = change.kind_and_name();
        let encode = |it: &EntryChange| {
            rmp_serde::to_vec_named(it).expect("entries are text and numbers").into()
        };
        let plain = match &change {
            EntryChange::Put(entry) => entry.without_tenancy().map(EntryChange::Put),
            _ => None,
        };
        v1::EntryChange {
            kind: kind.to_owned(),
            name: name.to_owned(),
            feature_level: entries.feature_level_of(kind, name),
            change: encode(plain.as_ref().unwrap_or(&change)),
            change_with_tenancy: plain.map(|_| encode(&change)),
        }
    });
    let security = &state.cluster.security;
    v1::FollowResponse {
        security: Some(v1::SecurityProfile {
            is_strict: security.profile == Profile::Strict,
            except: security.except.iter().cloned().collect(),
            mesh_gateways: security.mesh_gateways.iter().cloned().collect(),
        }),
        entries_index: state.entries_index(),
        epoch: state.cluster.epoch_of(state.entries_index()).unwrap_or(0),
        restored_at: state.restored_at(),
        acl_mode: String::new(),
        is_complete: sent.is_none(),
        changes: changes.collect(),
    }
}

pub(super) fn security(message: &v1::FollowResponse) -> Option<SecuritySettings> {
    let v1::SecurityProfile { is_strict, except, mesh_gateways } = message.security.clone()?;
    Some(SecuritySettings {
        profile: if is_strict { Profile::Strict } else { Profile::Consul },
        except: except.into_iter().collect(),
        mesh_gateways: mesh_gateways.into_iter().collect(),
    })
}

pub(super) fn position(message: &v1::FollowResponse) -> Position {
    Position { index: message.entries_index, epoch: message.epoch }
}

/// The effect of one message on the local entries.
#[derive(Debug, PartialEq)]
pub(super) struct Update {
    pub(super) changes: Vec<EntryChange>,
    /// All entries that are held back afterwards.
    pub(super) held_back: Vec<HeldBackEntry>,
}

/// The held-back entries by kind and lower-case name.
type HeldBack = BTreeMap<(String, String), HeldBackEntry>;

fn key(kind: &str, name: &str) -> (String, String) {
    (kind.to_owned(), fold(name).into_owned())
}

/// Decodes a change, or records it as held back if the cluster at `level` cannot store it.
fn decode(message: v1::EntryChange, level: u32, held_back: &mut HeldBack) -> Option<EntryChange> {
    let v1::EntryChange { kind, name, feature_level, change, change_with_tenancy } = message;
    let change = change_with_tenancy.filter(|_| level >= WRITTEN_TENANCY_LEVEL).unwrap_or(change);
    let decoded = (feature_level <= level).then(|| msgpack::from_slice(&change).ok()).flatten();
    if decoded.is_none() {
        let feature_level = feature_level.max(level + 1);
        held_back.insert(key(&kind, &name), HeldBackEntry { kind, name, feature_level });
    }
    decoded
}

/// Returns the entries that `state` has after a complete message. A held-back entry keeps its local
/// version.
pub(super) fn decode_complete(
    message: v1::FollowResponse,
    state: &State,
) -> (ConfigEntries, Vec<HeldBackEntry>) {
    let (level, mut held_back) = (state.cluster.feature_level, HeldBack::new());
    let mut entries = Vec::new();
    for change in message.changes {
        if let Some(EntryChange::Put(entry)) = decode(change, level, &mut held_back) {
            entries.push(entry);
        }
    }
    let kept = held_back.keys().filter_map(|(kind, name)| state.config_entries.get(kind, name));
    entries.extend(kept.map(|entry| ConfigEntry::clone(entry)));
    (entries.into_iter().collect(), held_back.into_values().collect())
}

/// Returns the effect of a message on `state`. Returns `None` if a complete message is needed,
/// because this one changes part of an entry that was held back.
pub(super) fn decode_update(message: v1::FollowResponse, state: &State) -> Option<Update> {
    if message.is_complete {
        let (entries, held_back) = decode_complete(message, state);
        let changes = entries.changes_since(&state.config_entries).collect();
        return Some(Update { changes, held_back });
    }
    let before = state.replication.held_back.iter();
    let mut held_back: HeldBack = before.map(|it| (key(&it.kind, &it.name), it.clone())).collect();
    let mut changes = Vec::new();
    for change in message.changes {
        let was_held_back = held_back.remove(&key(&change.kind, &change.name)).is_some();
        match decode(change, state.cluster.feature_level, &mut held_back) {
            Some(EntryChange::Sources { .. }) if was_held_back => return None,
            change => changes.extend(change),
        }
    }
    Some(Update { changes, held_back: held_back.into_values().collect() })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use lictor_core::fsm::FEATURE_LEVEL;
    use serde_json::json;

    use super::*;

    /// Returns a state with one deny intention for each pair of source and destination.
    fn state(denied: &[(&str, &str)]) -> State {
        let entry = |(source, destination): &(&str, &str)| {
            let sources = json!([{"Name": source, "Action": "deny"}]);
            json!({"Kind": "service-intentions", "Name": destination, "Sources": sources})
        };
        let mut state = State::default();
        state.cluster.feature_level = FEATURE_LEVEL;
        state.config_entries =
            denied.iter().map(|it| ConfigEntry::read(entry(it)).unwrap()).collect();
        state
    }

    fn names(update: &Update) -> (Vec<&str>, Vec<&str>) {
        let changed = update.changes.iter().map(|change| change.kind_and_name().1);
        (changed.collect(), update.held_back.iter().map(|it| it.name.as_str()).collect())
    }

    #[test]
    fn newer_or_undecodable_entry_keeps_its_local_version() {
        let local = state(&[("old", "a"), ("old", "b"), ("old", "deleted")]);
        let mut message = encode(&state(&[("new", "a"), ("new", "b"), ("new", "c")]), None);
        message.changes[0].feature_level = FEATURE_LEVEL + 1;
        message.changes[1].change.truncate(5);
        let update = decode_update(message, &local).unwrap();
        assert_eq!(names(&update), (vec!["c", "deleted"], vec!["a", "b"]));
    }

    #[test]
    fn held_back_entry_is_replaced_only_as_a_whole() {
        let (sent, mut local) = (state(&[("newer", "db")]), state(&[("old", "db")]));
        let (kind, name) = ("service-intentions".to_owned(), "db".to_owned());
        let held_back = HeldBackEntry { kind, name, feature_level: FEATURE_LEVEL + 1 };
        Arc::make_mut(&mut local.replication).held_back.push(held_back);
        let update = |now: State| decode_update(encode(&now, Some(&sent.config_entries)), &local);
        assert_eq!(update(state(&[("web", "db")])), None);
        assert_eq!(names(&update(state(&[])).unwrap()), (vec!["db"], vec![]));
        let unrelated = update(state(&[("newer", "db"), ("web", "kv")])).unwrap();
        assert_eq!(names(&unrelated), (vec!["kv"], vec!["db"]));
    }

    #[test]
    fn older_secondary_gets_an_entry_without_its_tenancy() {
        use lictor_core::fsm::{Command, ConfigEntryCommand, apply};
        let written = serde_json::json!({"Kind": "service-resolver", "Name": "a", "Redirect": {"Service": "b", "Namespace": "default"}});
        let entry =
            lictor_api::types::config_entry::ConfigEntry::read_with_tenancy(written).unwrap();
        let mut state = State::default();
        state.cluster.feature_level = FEATURE_LEVEL;
        apply(
            &mut state,
            1,
            Command::ConfigEntry(Box::new(ConfigEntryCommand::Upsert { entry, expected: None })),
            &mut <_>::default(),
        );
        for (level, has_tenancy) in
            [(WRITTEN_TENANCY_LEVEL - 1, false), (WRITTEN_TENANCY_LEVEL, true)]
        {
            let change =
                decode(encode(&state, None).changes.remove(0), level, &mut HeldBack::new());
            assert!(
                matches!(change, Some(EntryChange::Put(it)) if it.without_tenancy().is_some() == has_tenancy)
            );
        }
    }
}
