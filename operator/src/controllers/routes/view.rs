//! Caches the inputs of all routes, and tracks which Services a change affects. Performs no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
    sync::Arc,
};

use k8s_openapi::api::{core::v1::Service, discovery::v1::EndpointSlice};
use kube::runtime::watcher::Event;
use lictor_api::{
    names::fold,
    types::kubernetes::{RouteName, ServiceRoute},
};

use super::{
    changes::{Routes, split_slice},
    compact::{CompactService, CompactSlice},
    join::ProxyLookup,
    mesh_pod::MeshPods,
};
use crate::{
    claims::Naming,
    config::Config,
    watch::cache::{Key, ObjectCache},
};

/// The lowercase names of the mesh services in each namespace.
type MeshServices = BTreeMap<String, BTreeSet<String>>;

pub(super) struct View {
    naming: Naming,
    ignores_consul: bool,
    /// The value is `None` for a Service that gets no route.
    services: ObjectCache<Option<CompactService>>,
    /// The value is `None` for a slice that no route includes.
    slices: ObjectCache<Option<CompactSlice>>,
    /// The keys of each Service's slices. A slice may exist without its Service.
    slices_by_service: BTreeMap<Key, BTreeSet<Key>>,
    /// `None` until the pod controller has read the catalog.
    pods: Option<MeshPods>,
    mesh_services: MeshServices,
    /// The Services whose routes must be recomputed.
    dirty: BTreeSet<Key>,
}

/// The route that the servers should have for a Service.
#[derive(Debug)]
pub(super) struct DesiredRoute {
    pub(super) name: RouteName,
    /// The Service's UID, for Events.
    pub(super) uid: Option<String>,
    /// `None` if the Service is gone or does not lead to the mesh.
    pub(super) route: Option<ServiceRoute>,
}

impl View {
    pub(super) fn new(config: &Config) -> Self {
        let suffix = config.inject.namespace_suffix;
        Self {
            naming: if suffix { Naming::WithNamespace } else { Naming::Plain },
            ignores_consul: config.inject.ignore_consul_annotations,
            services: ObjectCache::default(),
            slices: ObjectCache::default(),
            slices_by_service: BTreeMap::new(),
            pods: None,
            mesh_services: MeshServices::new(),
            dirty: BTreeSet::new(),
        }
    }

    /// Returns whether all inputs are known. Until then, a computed route may be incomplete.
    pub(super) fn is_synced(&self) -> bool {
        self.services.is_synced && self.slices.is_synced && self.pods.is_some()
    }

    pub(super) fn has_work(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Applies a watch event for Services.
    pub(super) fn service(&mut self, event: Event<Service>) {
        let (naming, ignores_consul) = (self.naming, self.ignores_consul);
        let compact = |service| CompactService::of(service, naming, ignores_consul);
        self.dirty.extend(self.services.apply(event, compact).into_iter().map(|(key, _)| key));
    }

    /// Applies a watch event for EndpointSlices. A slice whose label changes affects two Services.
    pub(super) fn slice(&mut self, event: Event<EndpointSlice>) {
        for (key, before) in self.slices.apply(event, CompactSlice::of) {
            if let Some(before) = before.flatten() {
                let service = (key.0.clone(), before.service);
                if let Some(slices) = self.slices_by_service.get_mut(&service) {
                    slices.remove(&key);
                    if slices.is_empty() {
                        self.slices_by_service.remove(&service);
                    }
                }
                self.dirty.insert(service);
            }
            if let Some(Some(slice)) = self.slices.known.get(&key) {
                let service = (key.0.clone(), slice.service.clone());
                self.slices_by_service.entry(service.clone()).or_default().insert(key);
                self.dirty.insert(service);
            }
        }
    }

    /// Replaces the mesh pods.
    pub(super) fn set_mesh_pods(&mut self, pods: MeshPods) {
        let addresses = changed_addresses(&self.pods.take().unwrap_or_default(), &pods);
        if !addresses.is_empty() {
            self.mark_endpoints_dirty(&addresses);
            self.set_mesh_services(mesh_services(&pods));
        }
        self.pods = Some(pods);
    }

    /// Queues the Services that have an endpoint at one of `addresses`.
    fn mark_endpoints_dirty(&mut self, addresses: &BTreeSet<IpAddr>) {
        for ((namespace, _), compact) in &self.slices.known {
            let Some(CompactSlice { service, slice }) = compact else { continue };
            if slice.endpoints.iter().any(|endpoint| addresses.contains(&endpoint.address)) {
                self.dirty.insert((namespace.clone(), service.clone()));
            }
        }
    }

    /// Replaces the mesh services, and queues the Services whose mesh service changes.
    fn set_mesh_services(&mut self, names: MeshServices) {
        for (key, service) in &self.services.known {
            let Some(service) = service else { continue };
            if mesh_service(service, &names) != mesh_service(service, &self.mesh_services) {
                self.dirty.insert(key.clone());
            }
        }
        self.mesh_services = names;
    }

    /// Queues every Service, and the `stored` routes, whose Services may no longer exist.
    pub(super) fn mark_all_dirty(&mut self, stored: impl Iterator<Item = RouteName>) {
        self.dirty.extend(self.services.known.keys().cloned());
        self.dirty.extend(stored.map(|route| (route.namespace, route.name)));
    }

    /// Empties the queue and returns the routes of the queued Services.
    pub(super) fn take_changed_routes(&mut self, stored: &Routes) -> Vec<DesiredRoute> {
        let changed = mem::take(&mut self.dirty).into_iter().map(|key| {
            let name = RouteName { namespace: key.0.clone(), name: key.1.clone() };
            let service = self.services.known.get(&key).and_then(Option::as_ref);
            let route = service.and_then(|service| self.route(&key, service, stored.get(&name)));
            DesiredRoute { name, uid: service.and_then(|service| service.uid.clone()), route }
        });
        changed.collect()
    }

    /// Returns the route of a Service, or `None` if the Service does not lead to the mesh.
    fn route(
        &self,
        key: &Key,
        service: &CompactService,
        stored: Option<&ServiceRoute>,
    ) -> Option<ServiceRoute> {
        let proxies = ProxyLookup::new(self.pods.as_ref()?, stored);
        let keys = self.slices_by_service.get(key).into_iter().flatten();
        let mut slices: Vec<_> = keys
            .filter_map(|key| self.slices.known.get(key)?.as_ref())
            .flat_map(|compact| split_slice(proxies.join(&compact.slice)))
            .map(Arc::new)
            .collect();
        slices.sort_by(|a, b| a.name.cmp(&b.name));
        let mesh_service = mesh_service(service, &self.mesh_services).cloned().unwrap_or_default();
        let route = ServiceRoute { mesh_service, slices, ..service.settings.clone() };
        (!route.mesh_services().is_empty()).then_some(route)
    }
}

/// Returns the addresses at which a mesh pod appeared, changed or disappeared.
fn changed_addresses(old: &MeshPods, new: &MeshPods) -> BTreeSet<IpAddr> {
    let changed = new.iter().filter(|&(address, pod)| old.get(address) != Some(pod));
    let removed = old.keys().filter(|address| !new.contains_key(*address));
    changed.map(|(address, _)| address).chain(removed).copied().collect()
}

fn mesh_services(pods: &MeshPods) -> MeshServices {
    let mut names = BTreeSet::new();
    for pod in pods.values() {
        names.extend(pod.proxies.iter().map(|proxy| (&pod.namespace, fold(&proxy.service))));
    }
    let mut services = MeshServices::new();
    for (namespace, name) in names {
        services.entry(namespace.clone()).or_default().insert(name.into_owned());
    }
    services
}

/// Returns the mesh service that has the name of `service`.
fn mesh_service<'a>(service: &'a CompactService, all: &MeshServices) -> Option<&'a String> {
    let registered = all.get(&service.settings.namespace)?;
    service.mesh_names.iter().find(|name| registered.contains(*name))
}

#[cfg(test)]
mod tests;
