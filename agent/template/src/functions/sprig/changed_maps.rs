//! In-place changes to maps, for `sprig_set`, `sprig_unset` and `sprig_merge`.
//!
//! In Go, every variable that holds a map sees a change to it. The engine's values are immutable,
//! so a change creates a new version of the value that contains the map. The renderer passes values
//! through [`Scope::latest_version`], which replaces an outdated map with its latest version.
//!
//! A function only requests its change. The change is applied after the function's arguments have
//! been dropped, when the latest version usually has no other owner and needs no copy.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use serde_json::{Map, Value};

use crate::{
    MAX_DEPTH,
    functions::Scope,
    shared::Shared,
    value::{is_true, kind},
};

/// Steps charged for each change, in proportion to the memory that tracks its version.
const CHANGE_STEPS: usize = 16;

pub(super) enum MapChange {
    Set(String, Value),
    Unset(String),
    Merge { sources: Vec<Map<String, Value>>, overwrites: bool },
}

/// The values that a rendering has changed.
#[derive(Default)]
pub(crate) struct ChangedMaps {
    /// The latest version of each changed value.
    latest: Vec<Arc<Value>>,
    /// Maps the address of each version to its index in `latest`. The weak reference prevents reuse
    /// of the address.
    versions: HashMap<usize, (usize, Weak<Value>)>,
    /// The change to the result of the function that has just returned.
    requested: Option<MapChange>,
}

impl ChangedMaps {
    fn find_index(&self, version: &Arc<Value>) -> Option<usize> {
        self.versions.get(&Arc::as_ptr(version).addr()).map(|(index, _)| *index)
    }

    fn track_version(&mut self, version: &Arc<Value>, index: usize) {
        self.versions.insert(Arc::as_ptr(version).addr(), (index, Arc::downgrade(version)));
    }
}

impl Scope<'_> {
    /// Requests a change to `map`. The calling function must return the result.
    pub(super) fn request_map_change(
        &mut self,
        map: &Shared,
        change: MapChange,
    ) -> Result<Shared, String> {
        if !map.is_object() {
            return Err(format!("expected a map, not {}", kind(map)));
        }
        if map.depth() > MAX_DEPTH {
            return Err(format!("more than {MAX_DEPTH} nested lists and maps"));
        }
        self.spend(CHANGE_STEPS)?;
        self.changed_maps.requested = Some(change);
        Ok(map.clone())
    }

    /// Returns the latest version of a value. Applies the requested change to `value` first, if
    /// there is one.
    pub(crate) fn latest_version(&mut self, value: Shared) -> Result<Shared, String> {
        if let Some(change) = self.changed_maps.requested.take() {
            return self.apply_map_change(value, change);
        }
        let maps = &self.changed_maps;
        let Some(index) = maps.find_index(value.root()) else { return Ok(value) };
        let latest = value.clone().with_root(Arc::clone(&maps.latest[index]));
        // A map that has been removed from its parent keeps its last content. An outermost list
        // cannot be replaced, so its latest version differs only in the maps that it contains.
        let is_same_kind =
            value.is_object() && latest.is_object() || value.is_array() && value.depth() == 0;
        Ok(if is_same_kind { latest } else { value })
    }

    fn apply_map_change(&mut self, map: Shared, change: MapChange) -> Result<Shared, String> {
        let maps = &mut self.changed_maps;
        let index = maps.find_index(map.root()).unwrap_or(maps.latest.len());
        if index == maps.latest.len() {
            maps.latest.push(Arc::clone(map.root()));
            maps.track_version(map.root(), index);
        }
        // Keep only the path, so that this handle does not count as an owner.
        let path = map.with_root(Arc::default());
        let mut root = match Arc::try_unwrap(std::mem::take(&mut maps.latest[index])) {
            Ok(root) => root,
            Err(shared) => self.copy(&shared)?,
        };
        let target = path.locate_mut(&mut root).and_then(Value::as_object_mut);
        let target = target.ok_or("the map has been removed from its parent; copy it first")?;
        match change {
            MapChange::Set(key, value) => drop(target.insert(key, value)),
            MapChange::Unset(key) => drop(target.swap_remove(&key)),
            MapChange::Merge { sources, overwrites } => {
                for source in sources {
                    merge(target, source, overwrites);
                }
            }
        }
        let root = Arc::new(root);
        self.changed_maps.track_version(&root, index);
        self.changed_maps.latest[index] = Arc::clone(&root);
        Ok(path.with_root(root))
    }
}

/// Merges nested maps recursively. Without `overwrites`, only missing and empty values are set.
fn merge(target: &mut Map<String, Value>, source: Map<String, Value>, overwrites: bool) {
    for (key, value) in source {
        match (target.get_mut(&key), value) {
            (Some(Value::Object(old)), Value::Object(new)) => merge(old, new, overwrites),
            (old, new) => {
                if overwrites || !new.is_null() && !old.is_some_and(|old| is_true(old)) {
                    target.insert(key, new);
                }
            }
        }
    }
}
