//! Caches the inputs of all routes, and tracks which Services a change affects. Performs no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
    sync::Arc,
};

use k8s_openapi::api::{
    core::v1::{Pod, Service},
    discovery::v1::EndpointSlice,
};
use kube::runtime::watcher::Event;
use lictor_api::{
    names::fold,
    types::kubernetes::{EndpointState, RouteName, ServiceRoute},
};
use lictor_operator_base::{claims::Naming, config::Config};

use super::{
    changes::{RoutesByName, split_oversized_slice},
    compact::{CompactService, CompactSlice},
    holds::{Holds, adds_unprepared_pod},
    join::ProxyLookup,
    lingering::{has_lingering_pods, lingering_slice},
    mesh_pod::MeshPods,
    sidecar_pods::{PodReference, SidecarPods},
};
use crate::watch::cache::{Key, ObjectCache};

/// The lowercase names of the mesh services in each namespace.
type MeshServicesByNamespace = BTreeMap<String, BTreeSet<String>>;

pub(super) struct RouteInputs {
    naming: Naming,
    ignores_consul: bool,
    /// Whether the servers store the protocols of ports.
    supports_protocols: bool,
    /// The value is `None` for a Service without a spec.
    services: ObjectCache<Option<CompactService>>,
    /// The cached EndpointSlices. The value is `None` for a slice that belongs to no Service or
    /// cannot receive a TCP connection.
    slices: ObjectCache<Option<CompactSlice>>,
    /// The keys of each Service's slices. A slice may exist without its Service.
    slices_by_service: BTreeMap<Key, BTreeSet<Key>>,
    /// The registered mesh pods. `None` until the pod controller has read the catalog.
    pods: Option<MeshPods>,
    mesh_services: MeshServicesByNamespace,
    /// `None` unless the Gateway API is enabled.
    sidecar_pods: Option<SidecarPods>,
    /// The backends and parents of the Gateway API's routes. While this is unknown, every stored
    /// route counts.
    gateway_backends: Option<BTreeSet<Key>>,
    /// Counts the changes of `gateway_backends`.
    pub(super) backend_revision: u64,
    /// The Services that lead to a ready pod without a sidecar, as of the last computed routes.
    pub(super) unprotected_services: BTreeSet<Key>,
    pub(super) holds: Holds,
    /// The Services whose routes have pods that their EndpointSlices no longer list.
    with_lingering_pods: BTreeSet<Key>,
    /// The Services whose routes must be recomputed.
    dirty: BTreeSet<Key>,
}

/// The route that the servers should have for a Service.
#[derive(Debug)]
pub(super) struct DesiredRoute {
    pub(super) name: RouteName,
    /// The Service's UID, for Events.
    pub(super) uid: Option<String>,
    /// The route to store. `None` if the Service was deleted, or if no proxy needs its route.
    pub(super) route: Option<ServiceRoute>,
}

impl RouteInputs {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            naming: Naming::configured(&config.inject),
            ignores_consul: config.inject.ignore_consul_annotations,
            supports_protocols: false,
            services: ObjectCache::default(),
            slices: ObjectCache::default(),
            slices_by_service: BTreeMap::new(),
            pods: None,
            mesh_services: MeshServicesByNamespace::new(),
            sidecar_pods: config.gateway_api.has_routes().then(SidecarPods::default),
            gateway_backends: (!config.gateway_api.has_routes()).then(BTreeSet::new),
            backend_revision: 0,
            unprotected_services: BTreeSet::new(),
            holds: Holds::default(),
            with_lingering_pods: BTreeSet::new(),
            dirty: BTreeSet::new(),
        }
    }

    /// Returns whether the Services, EndpointSlices and mesh pods have all been loaded. Until then,
    /// a computed route may be incomplete.
    pub(super) fn is_synced(&self) -> bool {
        self.services.is_synced
            && self.slices.is_synced
            && self.pods.is_some()
            && self.sidecar_pods.as_ref().is_none_or(SidecarPods::is_synced)
    }

    pub(super) fn has_dirty_services(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Applies a watch event for Services.
    pub(super) fn apply_service_event(&mut self, event: Event<Service>) {
        let (naming, ignores_consul) = (self.naming, self.ignores_consul);
        let compact = |service| CompactService::from_service(service, naming, ignores_consul);
        self.dirty.extend(self.services.apply(event, compact).into_iter().map(|(key, _)| key));
    }

    /// Applies a watch event for EndpointSlices. A slice whose label changes affects two Services.
    pub(super) fn apply_slice_event(&mut self, event: Event<EndpointSlice>) {
        for (key, before) in self.slices.apply(event, CompactSlice::from_endpoint_slice) {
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

    /// Applies a watch event for injected pods, and queues the affected backends of gateways.
    pub(super) fn apply_pod_event(&mut self, event: &Event<Pod>) {
        let Some(pods) = &mut self.sidecar_pods else { return };
        let changed = pods.apply(event.clone());
        if changed.is_empty() {
            return;
        }
        let is_affected = |key: &&Key| {
            let mut endpoints = self.slices_of(key).flat_map(|it| &it.slice.endpoints);
            endpoints.any(|endpoint| changed.contains(&PodReference::of(endpoint)))
        };
        let affected = self.gateway_backends.iter().flatten().filter(is_affected);
        let affected: Vec<Key> = affected.cloned().collect();
        self.dirty.extend(affected);
    }

    /// Replaces the Services that gateways forward to, and queues the difference.
    pub(super) fn set_gateway_backends(&mut self, services: BTreeSet<Key>) {
        match &self.gateway_backends {
            Some(before) if *before == services => return,
            Some(before) => self.dirty.extend(before.symmetric_difference(&services).cloned()),
            None => self.dirty.extend(self.services.known.keys().chain(&services).cloned()),
        }
        self.gateway_backends = Some(services);
        self.backend_revision += 1;
    }

    /// Returns the lowercase names of the mesh services that a Service leads to.
    pub(super) fn mesh_services_of(&self, key: &Key) -> BTreeSet<String> {
        let service = self.services.known.get(key).and_then(Option::as_ref);
        let route = service.and_then(|service| self.build_route(key, service, None));
        route.map(|route| route.mesh_services()).unwrap_or_default()
    }

    fn slices_of(&self, service: &Key) -> impl Iterator<Item = &CompactSlice> {
        let keys = self.slices_by_service.get(service).into_iter().flatten();
        keys.filter_map(|key| self.slices.known.get(key)?.as_ref())
    }

    pub(super) fn set_supports_protocols(&mut self, is_supported: bool) {
        if mem::replace(&mut self.supports_protocols, is_supported) != is_supported {
            self.dirty.extend(self.services.known.keys().cloned());
        }
    }

    /// Returns the revision of the gateways' backends, unless the route of one of them is delayed.
    pub(super) fn complete_backend_revision(&self) -> Option<u64> {
        (!self.holds.services().any(|key| self.is_backend(key))).then_some(self.backend_revision)
    }

    fn is_backend(&self, key: &Key) -> bool {
        self.gateway_backends.as_ref().is_some_and(|all| all.contains(key))
    }

    /// Replaces the mesh pods, and queues the Services whose routes the difference affects.
    pub(super) fn set_mesh_pods(&mut self, pods: MeshPods) {
        let addresses = changed_addresses(&self.pods.take().unwrap_or_default(), &pods);
        if !addresses.is_empty() {
            self.mark_services_dirty_by_address(&addresses);
            self.dirty.extend(self.with_lingering_pods.iter().cloned());
            self.set_mesh_services(group_services_by_namespace(&pods));
        }
        self.pods = Some(pods);
    }

    /// Queues the Services that have an endpoint at one of `addresses`.
    fn mark_services_dirty_by_address(&mut self, addresses: &BTreeSet<IpAddr>) {
        for ((namespace, _), compact) in &self.slices.known {
            let Some(CompactSlice { service, slice }) = compact else { continue };
            if slice.endpoints.iter().any(|endpoint| addresses.contains(&endpoint.address)) {
                self.dirty.insert((namespace.clone(), service.clone()));
            }
        }
    }

    /// Replaces the mesh services, and queues the Services whose mesh service changes.
    fn set_mesh_services(&mut self, names: MeshServicesByNamespace) {
        for (key, service) in &self.services.known {
            let Some(service) = service else { continue };
            if find_mesh_service(service, &names) != find_mesh_service(service, &self.mesh_services)
            {
                self.dirty.insert(key.clone());
            }
        }
        self.mesh_services = names;
    }

    /// Queues every cached Service and every `stored` route for recomputation. Including the stored
    /// routes ensures that the routes of deleted Services are removed.
    pub(super) fn mark_all_dirty(&mut self, stored: impl Iterator<Item = RouteName>) {
        self.dirty.extend(self.services.known.keys().cloned());
        self.dirty.extend(stored.map(|route| (route.namespace, route.name)));
    }

    /// Empties the queue of changed Services and returns the desired route of each.
    pub(super) fn take_changed_routes(&mut self, stored: &RoutesByName) -> Vec<DesiredRoute> {
        self.dirty.extend(self.holds.ended().cloned());
        let changed = mem::take(&mut self.dirty).into_iter().filter_map(|key| {
            match self.has_unprotected_pod(&key) {
                true => self.unprotected_services.insert(key.clone()),
                false => self.unprotected_services.remove(&key),
            };
            let name = RouteName { namespace: key.0.clone(), name: key.1.clone() };
            let service = self.services.known.get(&key).and_then(Option::as_ref);
            let route =
                service.and_then(|service| self.build_route(&key, service, stored.get(&name)));
            match route.as_ref().is_some_and(has_lingering_pods) {
                true => self.with_lingering_pods.insert(key.clone()),
                false => self.with_lingering_pods.remove(&key),
            };
            // The callers of a headless Service follow DNS, so a delay would only fail their calls.
            let can_wait = service.is_some_and(|service| {
                !service.candidate_mesh_names.is_empty()
                    && (!service.settings.cluster_ips.is_empty() || self.is_backend(&key))
            });
            let is_early = route.as_ref().zip(self.pods.as_ref()).is_some_and(|(route, pods)| {
                can_wait && adds_unprepared_pod(route, stored.get(&name), pods)
            });
            let is_held = self.holds.delays(&key, is_early);
            let uid = service.and_then(|service| service.uid.clone());
            (!is_held).then_some(DesiredRoute { name, uid, route })
        });
        changed.collect()
    }

    /// Returns whether a Service selects a ready pod that is not in the mesh. A pod that is not ready
    /// may only be waiting for its registration.
    fn has_unprotected_pod(&self, key: &Key) -> bool {
        let service = self.services.known.get(key).and_then(Option::as_ref);
        let mut endpoints = self.slices_of(key).flat_map(|compact| &compact.slice.endpoints);
        service.is_some_and(|service| !service.candidate_mesh_names.is_empty())
            && endpoints.any(|endpoint| {
                endpoint.state == EndpointState::Ready
                    && self.pods.as_ref().is_some_and(|pods| !pods.contains_key(&endpoint.address))
            })
    }

    /// Builds the route of a Service. Returns `None` unless it is the backend of a gateway, has
    /// a cluster IP and leads to a mesh service, or selects pods with other names.
    fn build_route(
        &self,
        key: &Key,
        service: &CompactService,
        stored: Option<&ServiceRoute>,
    ) -> Option<ServiceRoute> {
        let pods = self.pods.as_ref()?;
        let proxies = ProxyLookup::new(pods, stored);
        let is_backend =
            self.gateway_backends.as_ref().map_or(stored.is_some(), |all| all.contains(key));
        let is_headless = service.settings.cluster_ips.is_empty();
        if !is_backend && is_headless && service.candidate_mesh_names.is_empty() {
            return None;
        }
        let sidecar_pods = self.sidecar_pods.as_ref().filter(|_| is_backend);
        let join = |compact: &CompactSlice| {
            let mut slice = proxies.attach_proxies(&compact.slice);
            // INVARIANT: a gateway never reaches a pod with a sidecar without mTLS, not even if the
            // pod has no registration.
            for endpoint in slice.endpoints.iter_mut().filter(|it| it.proxies.is_empty()) {
                if sidecar_pods.is_some_and(|pods| pods.contains(PodReference::of(endpoint))) {
                    endpoint.state = EndpointState::NotReady;
                }
            }
            slice
        };
        let mut slices: Vec<_> = self
            .slices_of(key)
            .flat_map(|compact| split_oversized_slice(join(compact)))
            .map(Arc::new)
            .collect();
        let previous = stored.filter(|_| is_headless);
        let lingering = previous.and_then(|previous| lingering_slice(previous, &slices, pods));
        slices.extend(lingering.into_iter().flat_map(split_oversized_slice).map(Arc::new));
        slices.sort_by(|a, b| a.name.cmp(&b.name));
        let mesh_service =
            find_mesh_service(service, &self.mesh_services).cloned().unwrap_or_default();
        let mut route = ServiceRoute { mesh_service, slices, ..service.settings.clone() };
        let proxies = || route.endpoints().flat_map(|endpoint| &endpoint.proxies);
        let governs = |name: &&String| proxies().any(|proxy| proxy.selected_by.contains(name));
        route.own_service =
            service.candidate_mesh_names.iter().find(governs).cloned().unwrap_or_default();
        if !self.supports_protocols {
            route.ports.iter_mut().for_each(|port| port.protocol = None);
        }
        let is_needed = match is_headless {
            true => !route.own_service.is_empty(),
            false => !route.mesh_services().is_empty(),
        };
        (is_backend || is_needed).then_some(route)
    }
}

/// Returns the addresses at which a mesh pod appeared, changed or disappeared.
fn changed_addresses(old: &MeshPods, new: &MeshPods) -> BTreeSet<IpAddr> {
    let changed = new.iter().filter(|&(address, pod)| old.get(address) != Some(pod));
    let removed = old.keys().filter(|address| !new.contains_key(*address));
    changed.map(|(address, _)| address).chain(removed).copied().collect()
}

fn group_services_by_namespace(pods: &MeshPods) -> MeshServicesByNamespace {
    let mut names = BTreeSet::new();
    for pod in pods.values() {
        names.extend(pod.proxies.iter().map(|proxy| (&pod.namespace, fold(&proxy.service))));
    }
    let mut services = MeshServicesByNamespace::new();
    for (namespace, name) in names {
        services.entry(namespace.clone()).or_default().insert(name.into_owned());
    }
    services
}

/// Returns the first of a Service's candidate mesh names that is registered in its namespace.
fn find_mesh_service<'a>(
    service: &'a CompactService,
    by_namespace: &MeshServicesByNamespace,
) -> Option<&'a String> {
    let registered = by_namespace.get(&service.settings.namespace)?;
    service.candidate_mesh_names.iter().find(|name| registered.contains(*name))
}

#[cfg(test)]
mod tests;
