//! Plans the entry of a destination, which several ServiceIntentions objects can share.
//!
//! INVARIANT: a refused object keeps its stored sources, and does not hold up the other objects.

use std::sync::Arc;

use lictor_api::types::config_entry::{ConfigEntry, ServiceIntentions};
use lictor_crds::merge::{self, Part};
use lictor_operator_base::config::Config;

use super::{Object, Plan};
use crate::servers::Entry;

/// The objects that name one destination.
#[derive(Default)]
pub(super) struct Destination<'a> {
    pub(super) valid: Vec<(&'a Arc<Object>, ServiceIntentions)>,
    /// The refused objects that have sources in the stored entry.
    pub(super) refused: Vec<Part>,
}

impl<'a> Destination<'a> {
    /// Returns the merged entry with the object that writes it, and records the other objects in
    /// `plan`. Without a valid object, it only plans to remove the sources of deleted ones.
    pub(super) fn merge(
        mut self,
        stored: Option<&ServiceIntentions>,
        config: &Config,
        plan: &mut Plan,
    ) -> Option<(&'a Arc<Object>, Entry)> {
        // A namespace's conversion trusts an entry of its own resource to follow the new names.
        self.valid.sort_by_key(|(object, _)| !config.is_admin_namespace(object.namespace()));
        let Some((writer, mut entry)) = self.valid.first().cloned() else {
            plan.reductions.extend(self.reduce(stored?).map(ConfigEntry::ServiceIntentions));
            return None;
        };
        if self.valid.len() + self.refused.len() > 1 {
            let others = self.valid[1..].iter().map(|(other, _)| Arc::clone(other));
            plan.followers.extend(others.map(|other| (other, Arc::clone(writer))));
            let parts = self.valid.into_iter().map(|(object, entry)| Part {
                resource: object.resource(),
                sources: entry.sources,
                jwt: entry.jwt,
            });
            let parts = Vec::from_iter(parts.chain(self.refused));
            plan.conflicts.extend(merge::merge(&mut entry, &parts));
        }
        Some((writer, Entry::Config(ConfigEntry::ServiceIntentions(entry))))
    }

    /// Returns the stored entry with only the sources of the refused objects, if it has others.
    fn reduce(&self, stored: &ServiceIntentions) -> Option<ServiceIntentions> {
        let mut reduced = stored.clone();
        reduced.sources.retain(|source| {
            source.is_emergency_deny()
                || self.refused.iter().any(|part| merge::is_from(stored, source, &part.resource))
        });
        (reduced.sources.len() < stored.sources.len()).then_some(reduced)
    }
}
