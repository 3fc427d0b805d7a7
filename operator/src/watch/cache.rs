//! A cache that keeps a compact value for each watched object and reports which values changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use kube::{Resource, runtime::watcher::Event};

/// Namespace and name of an object. The namespace is empty for cluster-scoped objects.
pub(crate) type Key = (String, String);

/// The cached objects of one kind.
#[derive(Debug)]
pub(crate) struct ObjectCache<V> {
    pub(crate) known: BTreeMap<Key, V>,
    /// Keys of the objects received so far from the list request that is in progress.
    listed: BTreeSet<Key>,
    /// Whether the watch has received its initial list of objects from the Kubernetes API server.
    pub(crate) is_synced: bool,
}

impl<V> Default for ObjectCache<V> {
    fn default() -> Self {
        Self { known: BTreeMap::new(), listed: BTreeSet::new(), is_synced: false }
    }
}

impl<V: PartialEq> ObjectCache<V> {
    /// Applies a watch event. Returns the keys that changed, with their previous values.
    pub(crate) fn apply<K: Resource>(
        &mut self,
        event: Event<K>,
        keep: impl Fn(K) -> V,
    ) -> Vec<(Key, Option<V>)> {
        match event {
            Event::Init => {
                self.listed.clear();
                Vec::new()
            }
            Event::InitApply(object) => {
                self.listed.insert(object_key(&object));
                self.insert_object(object, keep)
            }
            Event::Apply(object) => self.insert_object(object, keep),
            Event::Delete(object) => self.remove_objects([object_key(&object)]),
            Event::InitDone => {
                self.is_synced = true;
                let listed = mem::take(&mut self.listed);
                let gone = self.known.keys().filter(|key| !listed.contains(*key));
                let gone: Vec<Key> = gone.cloned().collect();
                self.remove_objects(gone)
            }
        }
    }

    /// Caches an object. Returns its key and previous value if the cached value changed.
    fn insert_object<K: Resource>(
        &mut self,
        object: K,
        keep: impl Fn(K) -> V,
    ) -> Vec<(Key, Option<V>)> {
        let key = object_key(&object);
        let before = self.known.insert(key.clone(), keep(object));
        if before.as_ref() == self.known.get(&key) { Vec::new() } else { vec![(key, before)] }
    }

    fn remove_objects(&mut self, keys: impl IntoIterator<Item = Key>) -> Vec<(Key, Option<V>)> {
        let known = keys.into_iter().filter_map(|key| self.known.remove_entry(&key));
        known.map(|(key, before)| (key, Some(before))).collect()
    }
}

impl<V> ObjectCache<V> {
    pub(crate) fn objects_in_namespace(&self, namespace: &str) -> impl Iterator<Item = (&Key, &V)> {
        let first = (namespace.to_owned(), String::new());
        self.known.range(first..).take_while(move |((other, _), _)| other == namespace)
    }
}

pub(crate) fn object_key(object: &impl Resource) -> Key {
    let meta = object.meta();
    (meta.namespace.clone().unwrap_or_default(), meta.name.clone().unwrap_or_default())
}
