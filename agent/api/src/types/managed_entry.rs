//! The contract for changes to a config entry that a Kubernetes resource manages.
//!
//! The operator would undo such a change, so the servers refuse it. The exception is an emergency
//! deny: a deny intention from another client, which the operator keeps until it is lifted.

use super::config_entry::{ConfigEntry, IntentionAction, SourceIntention};
use crate::contract::{
    META_EXTERNAL_SOURCE, META_K8S_CLUSTER, META_K8S_PINNED_SOURCES, META_K8S_RESOURCE,
    META_SOURCE_DATACENTER,
};

/// Query parameter that permits a change to a managed entry: [`RELEASE_OWNER`] or [`KEEP_OWNER`].
pub const OWNER_PARAMETER: &str = "kubernetes-owner";
/// Takes the entry from its resource, so that the operator leaves it alone.
pub const RELEASE_OWNER: &str = "release";
/// Writes the entry as given, as a restore does. The operator may undo the write.
pub const KEEP_OWNER: &str = "keep";

/// Key in an intention's own meta that marks an emergency deny. A resource cannot set that meta.
pub const META_EMERGENCY_DENY: &str = "lictor-emergency-deny";

/// The meta keys with which the operator marks its entries.
const OWNER_META: [&str; 5] = [
    META_EXTERNAL_SOURCE,
    META_SOURCE_DATACENTER,
    META_K8S_CLUSTER,
    META_K8S_RESOURCE,
    META_K8S_PINNED_SOURCES,
];

/// Returns the query of a write, which is empty unless the write releases the entry.
pub fn release_query(releases: bool) -> Option<(&'static str, &'static str)> {
    releases.then_some((OWNER_PARAMETER, RELEASE_OWNER))
}

impl ConfigEntry {
    /// Returns the Kubernetes resource that manages this entry, as `namespace/name`.
    pub fn managing_resource(&self) -> Option<&str> {
        self.meta(META_K8S_CLUSTER).and(self.meta(META_K8S_RESOURCE))
    }

    /// Removes the meta by which the operator recognizes its entries.
    pub fn release(&mut self) {
        self.remove_meta(&OWNER_META);
    }
}

impl SourceIntention {
    /// Returns whether the operator must keep this source, whatever its resource says.
    pub fn is_emergency_deny(&self) -> bool {
        self.action == Some(IntentionAction::Deny)
            && self.legacy_meta.contains_key(META_EMERGENCY_DENY)
    }

    /// Turns this source into an emergency deny.
    pub fn make_emergency_deny(&mut self) {
        self.action = Some(IntentionAction::Deny);
        self.legacy_meta.insert(META_EMERGENCY_DENY.to_owned(), true.to_string());
    }
}
