//! Validates the records that depend on other records, after all of them are converted.

use std::sync::Arc;

use lictor_api::{
    NodeName,
    envoy_settings::RegisteredExtension,
    types::{catalog::NodeService, config_entry::ConfigEntry},
};
use lictor_core::state::{ConfigEntries, State, snapshot::ImportedTables};
use lictor_mesh::validation;
use serde_json::Value;

use super::{
    config_entries::{entry_name, restricts_access},
    records::{ACL_BINDING_RULE, CONFIG_ENTRY, REGISTER},
    report::ImportReport,
};
use crate::acl_validation::{InvalidAclObject, check_binding_rule};

const NOT_ENFORCED: &str = "a restriction is not enforced";

/// A registered proxy, with the extensions that lictor's catalog does not store.
pub(super) struct SavedProxy {
    pub(super) node: NodeName,
    pub(super) service: Arc<NodeService>,
    pub(super) extensions: Vec<RegisteredExtension>,
}

/// Reviews config entries that Consul's HTTP API returned and that will be written one by one.
/// Unlike a restore, such a write drops a whole entry if any part of it is invalid.
pub fn review_exported_entries(documents: Vec<Value>) -> ImportReport {
    let (mut report, mut tables) = (ImportReport::default(), ImportedTables::default());
    for document in documents {
        let (name, is_restricting) = (entry_name(&document), restricts_access(&document));
        match ConfigEntry::read(document) {
            Ok(entry) => tables.config_entries.push(Arc::new(entry)),
            Err(error) => report.warn_rejected_entry(&name, &error, is_restricting),
        }
    }
    let entries = tables.into_state().config_entries;
    for entry in entries.all() {
        match validation::check_stored_entry(&entries, entry).first() {
            Some(fault) => {
                let document = entry.to_value();
                report.warn_rejected_entry(
                    &entry_name(&document),
                    &fault.error,
                    restricts_access(&document),
                );
            }
            None => report.review_unapplied_settings(&entries, entry),
        }
    }
    report
}

impl ImportReport {
    pub(super) fn review_state(&mut self, state: &State, proxies: &[SavedProxy]) {
        let entries = &state.config_entries;
        for entry in entries.all() {
            for fault in validation::check_stored_entry(entries, entry) {
                let (kind, name) = (entry.kind(), entry.name());
                let name = format!("{kind}/{name} ({}: {})", fault.effect, fault.error);
                self.warn(CONFIG_ENTRY, "restored, but a write would reject it", &name);
            }
            self.review_unapplied_settings(entries, entry);
        }
        for SavedProxy { node, service, extensions } in proxies {
            for lost in validation::lost_proxy_restrictions(entries, &service.proxy, extensions) {
                self.warn_weaker(
                    REGISTER,
                    NOT_ENFORCED,
                    &format!("{node}/{} ({lost})", service.id),
                );
            }
        }
        for rule in state.acl.binding_rules() {
            // An invalid auth method has its own warning.
            if let Err(InvalidAclObject::Field(error)) = check_binding_rule(state, rule) {
                let name = format!("{} of {} ({error})", rule.id, rule.auth_method);
                self.warn(
                    ACL_BINDING_RULE,
                    "restored, but logins with its auth method may fail",
                    &name,
                );
            }
        }
    }

    fn review_unapplied_settings(&mut self, entries: &ConfigEntries, entry: &ConfigEntry) {
        let named = |problem: &str| format!("{}/{} ({problem})", entry.kind(), entry.name());
        if let Some(unapplied) = validation::unapplied_settings(entries, entry) {
            self.warn(CONFIG_ENTRY, "restored, but not fully applied", &named(&unapplied.warning));
        }
        for lost in validation::lost_restrictions(entries, entry) {
            self.warn_weaker(CONFIG_ENTRY, NOT_ENFORCED, &named(&lost));
        }
    }
}
