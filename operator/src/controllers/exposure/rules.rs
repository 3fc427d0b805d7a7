//! The mesh settings that the exposure controller compares with the pods.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ObjectReference;
use lictor_api::{names::fold, types::config_entry::ConfigEntry};
use lictor_injection::overruled::WrittenIntentions;
use lictor_operator_base::claims::Owners;

use crate::catalog::registration::Notice;

#[derive(Debug, Default, PartialEq)]
pub(in crate::controllers) struct MeshSecurityRules {
    /// The ServiceIntentions objects, each with its rules.
    pub(in crate::controllers) intentions: Vec<(ObjectReference, WrittenIntentions)>,
    pub(in crate::controllers) owners: Owners,
    /// The unenforced intentions, as their statuses report them.
    pub(in crate::controllers) reported: Vec<Notice>,
    /// Maps a lowercase service name to whether its `MutualTLSMode` is `permissive`. Contains only
    /// the services whose service-defaults entry sets `MutualTLSMode`.
    is_permissive_by_service: BTreeMap<String, bool>,
    is_permissive_by_default: bool,
    mesh_allows_permissive: bool,
}

impl MeshSecurityRules {
    /// Records the `MutualTLSMode` of a config entry that the servers store.
    pub(in crate::controllers) fn record_mtls_mode(&mut self, entry: &ConfigEntry) {
        match entry {
            ConfigEntry::ServiceDefaults(entry) => {
                let name = fold(&entry.name).into_owned();
                match entry.mutual_tls_mode.as_str() {
                    "" => self.is_permissive_by_service.remove(&name),
                    mode => self.is_permissive_by_service.insert(name, mode == "permissive"),
                };
            }
            ConfigEntry::ProxyDefaults(entry) => {
                self.is_permissive_by_default = entry.mutual_tls_mode == "permissive";
            }
            ConfigEntry::MeshConfig(entry) => {
                self.mesh_allows_permissive = entry.allow_enabling_permissive_mutual_tls;
            }
            _ => {}
        }
    }

    pub(super) fn is_permissive(&self, service: &str) -> bool {
        if !self.mesh_allows_permissive {
            return false;
        }
        self.is_permissive_by_service.get(service).copied().unwrap_or(self.is_permissive_by_default)
    }
}
