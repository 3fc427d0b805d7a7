//! Converts `service-intentions` entries, and the table of intentions that Consul had before 1.9.
//!
//! INVARIANT: every local source stays in its entry. A source that cannot be converted becomes a
//! deny, because a wildcard or the default policy could allow it if it were skipped.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use lictor_api::types::config_entry::{
    ConfigEntry, IntentionAction, SERVICE_INTENTIONS, ServiceIntentions, SourceIntention, text,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    Conversion,
    config_entries::remove_unsupported_fields,
    records::{CONFIG_ENTRY, LEGACY_INTENTION},
};

const WILDCARD: &str = "*";

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct LegacyIntention {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "SourceNS")]
    source_namespace: String,
    source_name: String,
    #[serde(rename = "DestinationNS")]
    destination_namespace: String,
    destination_name: String,
    action: IntentionAction,
    description: String,
    meta: BTreeMap<String, String>,
    precedence: u32,
    create_index: u64,
    modify_index: u64,
}

impl LegacyIntention {
    fn matches_default_namespace(&self) -> bool {
        let namespaces = [&self.source_namespace, &self.destination_namespace];
        namespaces.iter().all(|name| matches!(name.as_str(), "" | "default" | WILDCARD))
    }
}

impl Conversion {
    /// Converts a `service-intentions` entry. Returns `None` if it has no local source.
    pub(super) fn convert_intentions_entry(&mut self, mut document: Value) -> Option<ConfigEntry> {
        let destination = text(&document, "Name").to_owned();
        let sources = match document["Sources"].take() {
            Value::Array(sources) => sources,
            _ => Vec::new(),
        };
        let (mut entry, entry_problem) = match read_intentions(document) {
            Ok(entry) => (entry, None),
            Err(problem) => {
                let name = destination.clone();
                (ServiceIntentions { name, ..ServiceIntentions::default() }, Some(problem))
            }
        };
        for source in sources {
            let name = lictor_api::peer_name::join(text(&source, "Peer"), text(&source, "Name"))
                .into_owned();
            let group = text(&source, "SamenessGroup");
            if !group.is_empty() {
                let outcome = "restored without an intention whose source is a sameness group";
                let name = format!("{name} of {group} => {destination}");
                self.report.warn(CONFIG_ENTRY, outcome, &name);
                continue;
            }
            let converted = match &entry_problem {
                Some(problem) => Err(problem.clone()),
                None => read_intentions(json!({ "Kind": SERVICE_INTENTIONS, "Sources": [source] })),
            };
            match converted {
                Ok(converted) => entry.sources.extend(converted.sources),
                Err(problem) => {
                    let outcome = "restored with a deny in place of an unsupported intention";
                    let pair = format!("{name} => {destination} ({problem})");
                    self.report.warn(CONFIG_ENTRY, outcome, &pair);
                    let action = Some(IntentionAction::Deny);
                    entry.sources.push(SourceIntention { name, action, ..Default::default() });
                }
            }
        }
        entry.record_written_form();
        (!entry.sources.is_empty()).then_some(ConfigEntry::ServiceIntentions(entry))
    }

    /// Groups the legacy intentions into one config entry per destination.
    pub(super) fn convert_legacy_intentions(&mut self) {
        let mut intentions = mem::take(&mut self.legacy_intentions);
        intentions.sort_by_key(|intention| Reverse(intention.precedence));
        let mut entries: BTreeMap<String, ServiceIntentions> = BTreeMap::new();
        let (mut pairs, mut has_catch_all) = (BTreeSet::new(), false);
        for old in intentions {
            // The namespace `*` lowers the precedence of an intention. Without namespaces, such an
            // intention could outrank one that it used to lose to.
            let pair = (old.source_name.clone(), old.destination_name.clone());
            let is_shadowed = has_catch_all && old.destination_namespace == WILDCARD;
            if is_shadowed || !old.matches_default_namespace() || !pairs.insert(pair) {
                let outcome = "skipped, because its namespace keeps it from matching";
                let name = format!("{} => {}", old.source_name, old.destination_name);
                self.report.warn(LEGACY_INTENTION, outcome, &name);
                continue;
            }
            has_catch_all |= old.source_name == WILDCARD && old.destination_name == WILDCARD;
            let entry =
                entries.entry(old.destination_name.clone()).or_insert_with(|| ServiceIntentions {
                    name: old.destination_name,
                    create_index: old.create_index,
                    ..ServiceIntentions::default()
                });
            entry.create_index = entry.create_index.min(old.create_index);
            entry.modify_index = entry.modify_index.max(old.modify_index);
            entry.sources.push(SourceIntention {
                name: old.source_name,
                action: Some(old.action),
                description: old.description,
                legacy_id: old.id,
                legacy_meta: old.meta,
                ..SourceIntention::default()
            });
        }
        entries.values_mut().for_each(ServiceIntentions::record_written_form);
        let entries = entries.into_values().map(ConfigEntry::ServiceIntentions);
        self.tables.config_entries.extend(entries.map(Arc::new));
    }
}

/// Reads an entry. An unsupported field is an error, because it may restrict access.
fn read_intentions(mut document: Value) -> Result<ServiceIntentions, String> {
    if let Some(field) = remove_unsupported_fields(&mut document).first() {
        return Err(format!("the field {field} is not supported"));
    }
    match ConfigEntry::read(document).map_err(|error| error.to_string())? {
        ConfigEntry::ServiceIntentions(entry) => Ok(entry),
        other => Err(format!("the kind {} has no intentions", other.kind())),
    }
}
