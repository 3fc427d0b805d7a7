//! Caches the objects from which gateways are computed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Secret, Service};
use kube::{
    Api, Client, Resource,
    core::{ApiResource, PartialObjectMeta},
    runtime::watcher::{self, Event},
};
use lictor_gateway_api::{
    BackendService, Policy, Route,
    objects::{BackendTlsPolicy, Gateway, GatewayClass, ListenerSet, ReferenceGrant},
};
use lictor_runtime::Tasks;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::watch::{
    cache::{Key, ObjectCache},
    follow,
};

#[derive(Default)]
pub(super) struct View {
    pub(super) classes: ObjectCache<GatewayClass>,
    pub(super) gateways: ObjectCache<Gateway>,
    pub(super) listener_sets: ObjectCache<ListenerSet>,
    pub(super) http_routes: ObjectCache<Route>,
    pub(super) grpc_routes: ObjectCache<Route>,
    pub(super) tcp_routes: ObjectCache<Route>,
    pub(super) tls_routes: ObjectCache<Route>,
    pub(super) grants: ObjectCache<ReferenceGrant>,
    pub(super) tls_policies: ObjectCache<BackendTlsPolicy>,
    pub(super) access_policies: ObjectCache<Policy>,
    pub(super) services: ObjectCache<BackendService>,
    pub(super) namespace_labels: ObjectCache<BTreeMap<String, String>>,
    /// Only those of the type `kubernetes.io/tls`.
    pub(super) secrets: Versions,
    pub(super) config_maps: Versions,
    /// The lowercase names of the servers' JWT providers, while a policy needs one.
    pub(super) jwt_providers: Option<BTreeSet<String>>,
    /// The API version in which each kind is watched, by kind.
    pub(super) resources: BTreeMap<&'static str, ApiResource>,
}

/// The resource versions of one kind. The contents of other objects than `wanted` are never read.
#[derive(Default)]
pub(super) struct Versions {
    pub(super) cache: ObjectCache<Option<String>>,
    pub(super) wanted: BTreeSet<Key>,
}

pub(super) type VersionsOf = fn(&mut View) -> &mut Versions;

/// Selects the cache of one kind.
pub(super) type CacheOf<V> = fn(&mut View) -> &mut ObjectCache<V>;

#[derive(Default)]
pub(super) struct SharedView {
    view: Mutex<View>,
    /// Signals a change that may affect gateways.
    pub(super) changed: Notify,
    /// Signals any change, including that of a status.
    pub(super) touched: Notify,
}

impl View {
    pub(super) fn is_synced(&self) -> bool {
        [
            self.classes.is_synced,
            self.gateways.is_synced,
            self.listener_sets.is_synced,
            self.http_routes.is_synced,
            self.grpc_routes.is_synced,
            self.tcp_routes.is_synced,
            self.tls_routes.is_synced,
            self.grants.is_synced,
            self.tls_policies.is_synced,
            self.access_policies.is_synced,
            self.services.is_synced,
            self.namespace_labels.is_synced,
            self.secrets.cache.is_synced,
            self.config_maps.cache.is_synced,
        ]
        .into_iter()
        .all(|is_synced| is_synced)
    }
}

impl SharedView {
    /// Starts the watches of the kinds that every cluster has.
    pub(super) fn start(tasks: &Tasks, client: &Client, has_gateways: bool) -> Arc<Self> {
        let (shared, all) = (Arc::new(Self::default()), watcher::Config::default());
        let view = Arc::clone(&shared);
        follow(tasks, Api::<Service>::all(client.clone()), all.clone(), move |event| {
            view.apply(|it| &mut it.services, event, BackendService::of, PartialEq::eq);
        });
        if !has_gateways {
            shared.clear(|it| &mut it.classes);
            shared.clear(|it| &mut it.gateways);
            shared.clear(|it| &mut it.namespace_labels);
            shared.clear(|it| &mut it.listener_sets);
            shared.clear(|it| &mut it.secrets.cache);
            shared.clear(|it| &mut it.config_maps.cache);
            return shared;
        }
        let (namespaces, view) = (Api::all(client.clone()), Arc::clone(&shared));
        follow(tasks, namespaces, all.clone(), move |event| {
            let labels = |it: PartialObjectMeta<Namespace>| it.metadata.labels.unwrap_or_default();
            view.apply(|it| &mut it.namespace_labels, event, labels, PartialEq::eq);
        });
        let (config_maps, view) =
            (Api::<PartialObjectMeta<ConfigMap>>::all(client.clone()), Arc::clone(&shared));
        follow(tasks, config_maps, all.clone(), move |event| {
            view.apply_version(|it| &mut it.config_maps, event);
        });
        let (secrets, view) =
            (Api::<PartialObjectMeta<Secret>>::all(client.clone()), Arc::clone(&shared));
        follow(tasks, secrets, all.fields("type=kubernetes.io/tls"), move |event| {
            view.apply_version(|it| &mut it.secrets, event);
        });
        shared
    }

    /// Other objects than the wanted ones cause no pass. Some ConfigMaps change every second.
    fn apply_version<K: Resource>(&self, versions: VersionsOf, event: Event<K>) {
        let mut view = self.lock();
        let Versions { cache, wanted } = versions(&mut view);
        let is_listed = matches!(event, Event::InitDone);
        let changes = cache.apply(event, |it| it.meta().resource_version.clone());
        if is_listed || changes.iter().any(|(key, _)| wanted.contains(key)) {
            self.changed.notify_one();
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, View> {
        self.view.lock()
    }

    /// Applies a watch event. `is_equivalent` tells whether two values give the same gateways.
    pub(super) fn apply<K: Resource, V: PartialEq>(
        &self,
        cache: CacheOf<V>,
        event: Event<K>,
        keep: fn(K) -> V,
        is_equivalent: fn(&V, &V) -> bool,
    ) {
        let mut view = self.lock();
        let cache = cache(&mut view);
        let is_listed = matches!(event, Event::InitDone);
        let changes = cache.apply(event, keep);
        let is_minor = changes.iter().all(|(key, before)| {
            before.as_ref().zip(cache.known.get(key)).is_some_and(|(a, b)| is_equivalent(a, b))
        });
        if is_listed || !is_minor {
            self.changed.notify_one();
        }
        if !changes.is_empty() {
            self.touched.notify_one();
        }
    }

    /// Records that a kind is not watched, for example because the cluster lacks its CRD.
    pub(super) fn clear<V>(&self, cache: CacheOf<V>) {
        let mut view = self.lock();
        let cache = cache(&mut view);
        cache.known.clear();
        cache.is_synced = true;
        self.changed.notify_one();
    }
}
