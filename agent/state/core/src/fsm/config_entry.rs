//! Commands that change config entries, including intentions (Consul "Config entries").
//!
//! INVARIANT: a command with upper-case letters in its service names never removes a deny
//! intention. Only older versions, which had case-sensitive names, wrote such commands to the log.
//! Their command for `Web` was not meant to affect the intention for `web`.

use lictor_api::{
    names::fold,
    types::{
        config_entry::{ConfigEntry, SERVICE_INTENTIONS},
        intention::{ServiceIntentions, SourceIntention},
    },
};
use serde::{Deserialize, Serialize};

use super::Response;
use crate::{
    feature_level::WRITTEN_FORM_LEVEL,
    state::{
        State,
        config_entry::{
            canonical::{
                canonicalize, clear_written_form, is_deny_intention, is_legacy_mixed_case_name,
            },
            feature_level::{entry_feature_level, intention_feature_level},
        },
        watch::Change,
    },
};

/// A change to one config entry. Before proposing the command, the server validates the entry and
/// converts the service names in intentions to lower case.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ConfigEntryCommand {
    /// Inserts or replaces a config entry.
    Upsert {
        entry: ConfigEntry,
        /// For check-and-set, the required `ModifyIndex`. 0 means that the entry must not exist.
        expected: Option<u64>,
    },
    /// Removes a config entry.
    Delete {
        kind: String,
        name: String,
        /// For check-and-set, the required `ModifyIndex`.
        expected: Option<u64>,
    },
}

/// A change to the intention for one pair of source and destination services. The state machine
/// merges the change into the destination's config entry, so clients that change different sources
/// do not overwrite each other. Service names are in lower case.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "`Command` boxes the whole value")]
pub enum IntentionCommand {
    /// Inserts the intention for a source service, or replaces the existing intention for that
    /// source.
    Upsert {
        /// The name of the destination service, or `*` for all services.
        destination: String,
        source: SourceIntention,
    },
    /// Removes the intention for a source service. Removing a destination's last intention also
    /// removes its config entry.
    Delete {
        /// The name of the destination service, or `*` for all services.
        destination: String,
        /// The name of the source service, or `*` for all services.
        source: String,
    },
}

impl ConfigEntryCommand {
    /// Returns the feature level that the command requires.
    pub(super) fn feature_level(&self) -> u32 {
        match self {
            Self::Upsert { entry, .. } => entry_feature_level(entry),
            Self::Delete { .. } => 0,
        }
    }
}

impl IntentionCommand {
    pub(super) fn feature_level(&self) -> u32 {
        match self {
            Self::Upsert { source, destination } => intention_feature_level(source, destination),
            Self::Delete { .. } => 0,
        }
    }
}

pub(super) fn apply(
    state: &mut State,
    change: &mut Change<'_>,
    command: ConfigEntryCommand,
) -> Response {
    match command {
        ConfigEntryCommand::Upsert { mut entry, expected } => {
            let old = state.config_entries.get(entry.kind(), entry.name());
            let modified = old.map_or(0, |old| old.modify_index());
            if expected.is_some_and(|expected| expected != modified) {
                return Response::Applied(false);
            }
            if let ConfigEntry::ServiceIntentions(entry) = &mut entry {
                if is_legacy_mixed_case_name(&entry.name) {
                    let old = state.config_entries.intentions_for(&entry.name);
                    let old = old.into_iter().flat_map(|old| &old.sources);
                    entry.sources.extend(old.filter(|source| is_deny_intention(source)).cloned());
                }
                canonicalize_at_level(entry, state.cluster.feature_level);
            }
            upsert_config_entry(state, change, entry);
            Response::Applied(true)
        }
        ConfigEntryCommand::Delete { kind, name, expected } => {
            let modified =
                state.config_entries.get(&kind, &name).map_or(0, |old| old.modify_index());
            if expected.is_some_and(|expected| expected != modified) {
                return Response::Applied(false);
            }
            let deleted = if kind == SERVICE_INTENTIONS && is_legacy_mixed_case_name(&name) {
                remove_matching_intentions(state, change, &name, |source| {
                    !is_deny_intention(source)
                })
            } else {
                state.config_entries.delete(change, &kind, &name)
            };
            Response::Applied(deleted)
        }
    }
}

pub(super) fn apply_intention(
    state: &mut State,
    change: &mut Change<'_>,
    command: IntentionCommand,
) -> Response {
    match command {
        IntentionCommand::Upsert { destination, mut source } => {
            let of_old_log =
                is_legacy_mixed_case_name(&destination) || is_legacy_mixed_case_name(&source.name);
            let mut entry =
                state.config_entries.intentions_for(&destination).cloned().unwrap_or_else(|| {
                    ServiceIntentions { name: destination, ..ServiceIntentions::default() }
                });
            // An update by ID may change the source service of an intention. Match on the ID too,
            // so that the old version of the intention is removed.
            let has_id = |old: &SourceIntention| {
                !source.legacy_id.is_empty() && old.legacy_id == source.legacy_id
            };
            let name = fold(&source.name).into_owned();
            let replaced =
                |old: &SourceIntention| old.name == name && !(of_old_log && is_deny_intention(old));
            // As in Consul, an updated source keeps its position, and a new source comes last.
            let previous = entry.sources.iter().find(|old| replaced(old) || has_id(old));
            let position = previous.map_or(u32::MAX, |old| old.written.position);
            entry.sources.retain(|old| !replaced(old) && !has_id(old));
            source.written.position = position;
            entry.sources.push(source);
            canonicalize_at_level(&mut entry, state.cluster.feature_level);
            upsert_config_entry(state, change, ConfigEntry::ServiceIntentions(entry));
            Response::Applied(true)
        }
        IntentionCommand::Delete { destination, source } => {
            let of_old_log =
                is_legacy_mixed_case_name(&destination) || is_legacy_mixed_case_name(&source);
            let name = fold(&source);
            let gone =
                |old: &SourceIntention| old.name == name && !(of_old_log && is_deny_intention(old));
            Response::Applied(remove_matching_intentions(state, change, &destination, gone))
        }
    }
}

/// Normalizes a written entry to the form that all servers at `feature_level` store.
fn canonicalize_at_level(entry: &mut ServiceIntentions, feature_level: u32) {
    if feature_level < WRITTEN_FORM_LEVEL {
        clear_written_form(entry);
    }
    canonicalize(entry);
}

/// Removes the intentions of the service `destination` that match the predicate `gone`. Also
/// removes the config entry if no intentions remain. Returns whether any intention was removed.
fn remove_matching_intentions(
    state: &mut State,
    change: &mut Change<'_>,
    destination: &str,
    gone: impl Fn(&SourceIntention) -> bool,
) -> bool {
    let Some(mut entry) = state.config_entries.intentions_for(destination).cloned() else {
        return false;
    };
    let before = entry.sources.len();
    entry.sources.retain(|source| !gone(source));
    if entry.sources.len() == before {
        return false;
    }
    if entry.sources.is_empty() {
        state.config_entries.delete(change, SERVICE_INTENTIONS, destination);
    } else {
        canonicalize(&mut entry);
        upsert_config_entry(state, change, ConfigEntry::ServiceIntentions(entry));
    }
    true
}

/// Sets the Raft indexes of a normalized config entry and stores it. Does nothing if the entry is
/// unchanged.
pub(super) fn upsert_config_entry(
    state: &mut State,
    change: &mut Change<'_>,
    mut entry: ConfigEntry,
) {
    let mut created = change.index;
    if let Some(old) = state.config_entries.get(entry.kind(), entry.name()) {
        created = old.create_index();
        entry.set_indexes(created, old.modify_index());
        if **old == entry {
            return;
        }
    }
    entry.set_indexes(created, change.index);
    state.config_entries.upsert(change, entry);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intention_metadata_requires_feature_level_one() {
        let source = |legacy_meta| SourceIntention { legacy_meta, ..SourceIntention::default() };
        for (meta, level) in [(vec![], 0), (vec![("a".to_owned(), "b".to_owned())], 1)] {
            let source = source(meta.into_iter().collect());
            let sources = vec![source.clone()];
            let entry = ServiceIntentions { sources, ..ServiceIntentions::default() };
            let entry = ConfigEntry::ServiceIntentions(entry);
            let upsert = ConfigEntryCommand::Upsert { entry, expected: None };
            let one = IntentionCommand::Upsert { destination: "db".to_owned(), source };
            assert_eq!((upsert.feature_level(), one.feature_level()), (level, level));
        }
    }
}
