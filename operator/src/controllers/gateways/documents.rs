//! Reads the Secrets and ConfigMaps that Gateways use, and reads them again when they change.

use std::{collections::BTreeSet, fmt::Debug, sync::Arc};

use k8s_openapi::NamespaceResourceScope;
use kube::{Api, Client, Resource};
use lictor_api::types::gateway_api::Record;
use lictor_gateway_api::{Documents, ObjectMap};
use serde::de::DeserializeOwned;

use super::view::{SharedView, VersionsOf};
use crate::watch::cache::Key;

/// The objects of the kind `K`.
pub(super) struct DocumentReader<K> {
    pub(super) contents: Documents,
    /// The resource version that the watch had reported when each object was read.
    versions: ObjectMap<Option<String>>,
    watched: VersionsOf,
    parse: fn(&K) -> Result<Arc<Record>, String>,
}

impl<K> DocumentReader<K>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + Debug
        + DeserializeOwned,
{
    pub(super) fn new(watched: VersionsOf, parse: fn(&K) -> Result<Arc<Record>, String>) -> Self {
        Self { contents: Documents::new(), versions: ObjectMap::new(), watched, parse }
    }

    /// Reads the new and changed objects among `wanted`, and forgets all others. Returns whether a
    /// wanted object has changed.
    ///
    /// # Errors
    /// A request failed. The object then keeps its previous contents.
    pub(super) async fn refresh(
        &mut self,
        client: &Client,
        view: &SharedView,
        wanted: &BTreeSet<Key>,
    ) -> Result<bool, kube::Error> {
        self.contents.retain(|key, _| wanted.contains(key));
        self.versions.retain(|key, _| wanted.contains(key));
        (self.watched)(&mut view.lock()).wanted.clone_from(wanted);
        let mut has_changed = false;
        for key in wanted {
            let version = (self.watched)(&mut view.lock()).cache.known.get(key).cloned();
            if version.as_ref() == self.versions.get(key) {
                continue;
            }
            has_changed = true;
            let Some(version) = version else {
                self.contents.remove(key);
                self.versions.remove(key);
                continue;
            };
            match Api::<K>::namespaced(client.clone(), &key.0).get_opt(&key.1).await? {
                Some(object) => self.contents.insert(key.clone(), (self.parse)(&object)),
                None => self.contents.remove(key),
            };
            self.versions.insert(key.clone(), version);
        }
        Ok(has_changed)
    }
}
