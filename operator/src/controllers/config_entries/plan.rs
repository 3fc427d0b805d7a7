//! Compares the custom resources of one kind with the servers' config entries. Performs no I/O.
//!
//! INVARIANT: an entry is deleted only if a resource in this cluster created it. In addition, that
//! resource must have been deleted, now refer to a different entry, or no longer be allowed to
//! write the entry. Another cluster may be using this cluster's former name. An entry that carries
//! the former name therefore counts as this cluster's only while its resource exists here.

mod shared;

use std::{
    collections::{BTreeMap, BTreeSet, btree_map},
    sync::Arc,
};

use lictor_api::types::config_entry::ConfigEntry;
use lictor_crds::merge::{Conflicts, Part};
use lictor_operator_base::{claims::Owners, config::Config};

use self::shared::Destination;
use super::{
    conflict::{Conflict, may_write},
    entry::{self, normal, owner},
    objects::Object,
    owner::Owner,
};
use crate::servers::Entry;

/// The config entries to write and remove in one reconciliation, and the outcome for each object.
#[derive(Debug, Default)]
pub struct Plan {
    /// Entries to remove.
    pub removals: Vec<Entry>,
    /// Entries to write, each with its source object.
    pub writes: Vec<(Arc<Object>, Entry)>,
    /// Objects whose entries are up to date.
    pub synced: Vec<Arc<Object>>,
    /// Objects that may not write their entry.
    pub refused: Vec<(Arc<Object>, Conflict)>,
    /// Objects whose sources are in another object's entry, each with that object.
    pub followers: Vec<(Arc<Object>, Arc<Object>)>,
    /// The disagreements between objects that share an entry.
    pub conflicts: Conflicts,
    /// Entries that lose the sources of deleted objects while their other objects are refused.
    pub reductions: Vec<ConfigEntry>,
    /// Whether one of this cluster's entries still has the former cluster name.
    pub has_former: bool,
}

impl Plan {
    /// Adds the plan for another kind.
    pub fn append(&mut self, mut other: Self) {
        self.removals.append(&mut other.removals);
        self.writes.append(&mut other.writes);
        self.synced.append(&mut other.synced);
        self.refused.append(&mut other.refused);
        self.followers.append(&mut other.followers);
        self.conflicts.append(&mut other.conflicts);
        self.reductions.append(&mut other.reductions);
        self.has_former |= other.has_former;
    }

    fn write_if_changed(&mut self, object: &Arc<Object>, mut entry: Entry, stored: Option<&Entry>) {
        if stored.is_some_and(|stored| normal(stored) == normal(&entry)) {
            return self.synced.push(Arc::clone(object));
        }
        // Use check-and-set so that concurrent changes are not overwritten.
        if let (Entry::Config(entry), Some(Entry::Config(stored))) = (&mut entry, stored) {
            entry.set_indexes(stored.create_index(), stored.modify_index());
        }
        self.writes.push((Arc::clone(object), entry));
    }
}

/// The servers' entries, by config entry kind.
pub type StoredEntries = BTreeMap<&'static str, Vec<Entry>>;

/// Plans the writes for one kind. `objects` is keyed by `namespace/name`, and `found` holds the
/// servers' entries.
pub fn plan(
    objects: &BTreeMap<String, Arc<Object>>,
    found: &[Entry],
    owners: &Owners,
    config: &Config,
) -> Plan {
    let found = BTreeMap::from_iter(found.iter().map(|found| (entry::key(found), found)));
    let mut plan = Plan::default();
    // Entries that stay unchanged because an update of their object was rejected.
    let mut kept = BTreeSet::new();
    let current = objects.iter().filter(|(_, object)| !object.is_terminating());
    let resolved: Vec<_> = current.map(|(resource, it)| (resource, it.resolve(owners))).collect();
    let mut wanted = BTreeMap::<String, (&Arc<Object>, Entry)>::new();
    let mut destinations = BTreeMap::<String, Destination<'_>>::new();
    let stored_intentions = |name: &str| found.get(name).and_then(|found| found.intentions());
    for (resource, object) in &resolved {
        let name = entry::name(object);
        let known = found.get(&name).map(|found| owner(found, config));
        let is_own = known.as_ref().is_some_and(|known| known.object() == Some(resource.as_str()));
        let checked = may_write(object, &name, known.as_ref(), owners, config)
            .and_then(|()| entry::entry(object, config));
        let refused = match (checked, wanted.entry(name.clone())) {
            (Err(conflict), _) => Some((object, conflict)),
            (Ok(Entry::Config(ConfigEntry::ServiceIntentions(entry))), _) => {
                destinations.entry(name.clone()).or_default().valid.push((object, entry));
                None
            }
            (Ok(entry), btree_map::Entry::Vacant(place)) => {
                place.insert((object, entry));
                None
            }
            // If several objects name the same entry, its current owner keeps it.
            (Ok(entry), btree_map::Entry::Occupied(mut place)) => {
                // After a loss of state, only the status shows the owner.
                let was_own = known.is_none() && object.is_synced();
                let other =
                    if is_own || was_own { place.insert((object, entry)).0 } else { object };
                let (name, owner) = (name.clone(), place.get().0.resource());
                Some((other, Conflict::Duplicate { name, owner }))
            }
        };
        if let Some((object, conflict)) = refused {
            let is_managed = known.as_ref().is_some_and(|known| known.object().is_some());
            let part = stored_intentions(&name).map(|stored| Part::stored(stored, resource));
            let part = part.filter(|part| is_managed && !part.sources.is_empty());
            if (is_own || part.is_some()) && !conflict.revokes(object.kind) {
                if let Some(part) = part {
                    destinations.entry(name.clone()).or_default().refused.push(part);
                }
                kept.insert(name);
            }
            plan.refused.push((Arc::clone(object), conflict));
        }
    }
    for (name, destination) in destinations {
        let merged = destination.merge(stored_intentions(&name), config, &mut plan);
        wanted.extend(merged.map(|merged| (name, merged)));
    }
    for (name, found) in &found {
        let maker = owner(found, config);
        let is_former = matches!(maker, Owner::Former(resource) if objects.contains_key(resource));
        plan.has_former |= is_former;
        let is_ours = is_former || matches!(maker, Owner::Object(_));
        if is_ours && !wanted.contains_key(name) && !kept.contains(name) {
            plan.removals.push((*found).clone());
        }
    }
    for (name, (object, entry)) in wanted {
        plan.write_if_changed(object, entry, found.get(&name).copied());
    }
    plan
}

#[cfg(test)]
mod tests;
