//! Keeps the emergency denies that other clients add to the entries of ServiceIntentions objects.
//! Performs no I/O. See [`lictor_api::types::managed_entry`].
//!
//! INVARIANT: no planned write or removal drops an emergency deny.

use std::{collections::BTreeMap, mem};

use lictor_api::types::config_entry::{
    ConfigEntry, SERVICE_INTENTIONS, ServiceIntentions, SourceIntention,
};

use super::{
    entry::{self, normal},
    objects::Object,
    plan::{Plan, StoredEntries},
    substitutes::Substitutes,
};
use crate::servers::Entry;

/// The field of an object's status that lists the denied sources.
pub(super) const STATUS_FIELD: &str = "emergencyDenies";

/// The emergency denies of all stored intentions.
pub(super) struct EmergencyDenies<'a> {
    /// The stored intentions by lowercase destination.
    stored: BTreeMap<String, &'a Entry>,
    /// Whether the servers may have lost denies that only the statuses still list.
    is_rebuilding: bool,
}

impl<'a> EmergencyDenies<'a> {
    pub(super) fn new(stored: &'a StoredEntries, is_rebuilding: bool) -> Self {
        let intentions = stored.get(SERVICE_INTENTIONS).into_iter().flatten();
        Self { stored: intentions.map(|found| (entry::key(found), found)).collect(), is_rebuilding }
    }

    /// Returns the emergency denies in the entry of `object`.
    pub(super) fn of(&self, object: &Object) -> Vec<SourceIntention> {
        if object.kind.entry != SERVICE_INTENTIONS {
            return Vec::new();
        }
        let stored = self.stored.get(&entry::name(object));
        let mut denies =
            Vec::from_iter(stored.into_iter().flat_map(|found| denies_in(found)).cloned());
        for name in listed_in_status(object).into_iter().filter(|_| self.is_rebuilding) {
            if !denies.iter().any(|deny| deny.name.eq_ignore_ascii_case(&name)) {
                let mut deny = SourceIntention { name, ..SourceIntention::default() };
                deny.make_emergency_deny();
                denies.push(deny);
            }
        }
        denies
    }

    /// Adds the denies to the entries in `plan`. Returns the entries that take the place of removed
    /// ones, and have only the denies.
    pub(super) fn keep_in(&self, plan: &mut Plan) -> Vec<Substitutes> {
        let stored = |object: &Object| self.stored.get(&entry::name(object)).copied();
        // In a rebuild, even an entry that matches its object can lack a deny.
        let lacking = plan.synced.extract_if(.., |object| !self.of(object).is_empty());
        let lacking = lacking.filter_map(|object| Some((stored(&object)?.clone(), object)));
        plan.writes.extend(lacking.map(|(entry, object)| (object, entry)));
        for (object, mut entry) in mem::take(&mut plan.writes) {
            let denies = self.of(&object);
            if let Entry::Config(ConfigEntry::ServiceIntentions(intentions)) = &mut entry
                && !denies.is_empty()
            {
                let is_denied =
                    |name: &str| denies.iter().any(|deny| deny.name.eq_ignore_ascii_case(name));
                intentions.sources.retain(|source| !is_denied(&source.name));
                intentions.sources.extend(denies);
                if stored(&object).is_some_and(|found| normal(found) == normal(&entry)) {
                    plan.synced.push(object);
                    continue;
                }
            }
            plan.writes.push((object, entry));
        }
        let kept = plan.removals.extract_if(.., |removed| denies_in(removed).next().is_some());
        let only_denies = |removed: Entry| {
            let sources = denies_in(&removed).cloned().collect();
            let intentions =
                ServiceIntentions { sources, jwt: None, ..removed.intentions()?.clone() };
            Some(Substitutes::only(ConfigEntry::ServiceIntentions(intentions)))
        };
        kept.filter_map(only_denies).collect()
    }
}

fn denies_in(entry: &Entry) -> impl Iterator<Item = &SourceIntention> {
    let sources = entry.intentions().into_iter().flat_map(|intentions| &intentions.sources);
    sources.filter(|source| source.is_emergency_deny())
}

/// Returns the denied sources in the status of `object`.
pub(super) fn listed_in_status(object: &Object) -> Vec<String> {
    let listed = object.data.data["status"][STATUS_FIELD].as_array().into_iter().flatten();
    listed.filter_map(|name| name.as_str().map(str::to_owned)).collect()
}
