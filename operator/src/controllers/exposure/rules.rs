//! The mesh settings that the exposure controller compares with the pods.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ObjectReference;
use lictor_api::{names::fold, types::config_entry::ConfigEntry};

#[derive(Debug, Default, PartialEq)]
pub(in crate::controllers) struct Rules {
    /// Each ServiceIntentions object that names one service, with that lowercase name.
    pub(in crate::controllers) intentions: Vec<(ObjectReference, String)>,
    /// Whether each service that sets a mode is permissive.
    permissive: BTreeMap<String, bool>,
    is_permissive_by_default: bool,
}

impl Rules {
    /// Records the `MutualTLSMode` of a config entry that the servers store.
    pub(in crate::controllers) fn read_mode(&mut self, entry: &ConfigEntry) {
        match entry {
            ConfigEntry::ServiceDefaults(entry) => {
                let name = fold(&entry.name).into_owned();
                match entry.mutual_tls_mode.as_str() {
                    "" => self.permissive.remove(&name),
                    mode => self.permissive.insert(name, mode == "permissive"),
                };
            }
            ConfigEntry::ProxyDefaults(entry) => {
                self.is_permissive_by_default = entry.mutual_tls_mode == "permissive";
            }
            _ => {}
        }
    }

    pub(super) fn is_permissive(&self, service: &str) -> bool {
        self.permissive.get(service).copied().unwrap_or(self.is_permissive_by_default)
    }
}
