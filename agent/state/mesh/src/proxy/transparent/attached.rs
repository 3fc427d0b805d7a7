//! Builds a transparent proxy's routes for the Service ports that have HTTPRoutes or GRPCRoutes.
//!
//! INVARIANT: intentions decide for each backend. A denied backend keeps its weight, but has no
//! endpoints.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use lictor_api::{
    mesh::v1::{self, service_port::Role},
    types::{
        config_entry::ServiceResolver, gateway::service_host, gateway_api::BackendReference,
        kubernetes::PortProtocol,
    },
};
use lictor_core::state::{
    open_routes::is_open_to_all,
    service_route::{RouteKey, StoredRoute},
};
use lictor_rules::gateway::convert::timeout_millis;
use prost::Message as _;

use super::TransparentListener;
use crate::{
    attached_routes::{PortRoutes, routes_by_port, service_name},
    proxy::{
        cache::{SharedChain, UpstreamKey},
        config::{
            AttachedRouteList, Entrance, ResolvedUpstream, RouteMatch, ServicePort, Upstream,
            Upstreams,
        },
        endpoints::TargetSelector,
        memo::Identity,
        service_route::{AddressedPort, CallerLocation, PortRoute, compile_port_routes},
        upstream_chain::UpstreamChain,
    },
    routing::route_to_service,
};

impl TransparentListener {
    /// Adds the attached routes of a Service, and returns their backends. `routes` must already have
    /// the Service's own upstreams.
    pub(super) fn add_attached_routes<'a>(
        &'a self,
        key: &'a RouteKey,
        routes: &mut Upstreams,
    ) -> BTreeSet<&'a BackendReference> {
        let ports = self.usable_ports(key);
        let service = self.location.as_ref().zip(self.service_routes.get(key));
        let Some((location, stored)) = service.filter(|_| !ports.is_empty()) else {
            return BTreeSet::new();
        };
        let no_services = BTreeSet::new();
        let addressed =
            compile_port_routes(&stored.route, self.route_options(location, &no_services));
        for AddressedPort { id, matches, .. } in addressed {
            let Some(attached) = ports.get(&matches.port) else { continue };
            let list = self.route_list(key, matches.port, attached);
            let upstream = routes.entry(id).or_insert_with(|| {
                let plaintext_endpoints = Vec::new();
                let matches =
                    ServicePort { role: Role::RoutesOnly, plaintext_endpoints, ..matches };
                self.build_port(&service_name(stored), matches, Arc::default())
            });
            if let Entrance::Redirected(RouteMatch::ServicePort(port)) = &mut upstream.entrance {
                port.attached_routes = Some(list);
            }
        }
        ports.values().flat_map(PortRoutes::backends).collect()
    }

    /// Returns whether any of the proxy's routes leads to `backend`.
    pub(super) fn uses_backend(&self, backend: &BackendReference) -> bool {
        let Some(location) = &self.location else { return false };
        let key = location.key_of(&backend.service);
        self.attached_routes.parents_of(&key).any(|parent| {
            self.usable_ports(parent)
                .values()
                .flat_map(PortRoutes::backends)
                .any(|it| it == backend)
        })
    }

    /// Adds the upstream of a backend, which all routes share.
    pub(super) fn add_backend(&self, backend: &BackendReference, routes: &mut Upstreams) {
        let upstream = self.location.as_ref().map(|it| self.build_backend(it, backend));
        routes.extend(upstream.map(|it| (backend.id(), it)));
    }

    /// Returns the routes of a Service that the proxy gets, by port.
    fn usable_ports<'a>(&'a self, key: &'a RouteKey) -> BTreeMap<u16, PortRoutes<'a>> {
        let is_local = self.location.as_ref().is_some_and(|it| it.cluster == key.cluster);
        let Some(stored) = self.service_routes.get(key).filter(|_| is_local) else {
            return BTreeMap::new();
        };
        let mut ports = routes_by_port(&self.attached_routes, key, &self.namespace);
        ports.retain(|number, routes| {
            stored.route.ports.iter().any(|it| it.port == *number) && self.may_use(key, routes)
        });
        ports
    }

    fn may_use(&self, parent: &RouteKey, routes: &PortRoutes<'_>) -> bool {
        let may_call = |key: &RouteKey| {
            let reachable =
                self.service_routes.get(key).and_then(|it| self.find_reachable_services(it));
            reachable.is_some_and(|(allowed, _)| !allowed.is_empty())
        };
        may_call(parent)
            || routes.backends().any(|backend| may_call(&parent.sibling(&backend.service)))
            || !self.mesh_destinations_only
                && routes.exceeded_limit(&self.open_routes, parent, &self.namespace).is_none()
                && routes.0.iter().any(|it| is_open_to_all(&self.service_routes, parent, it.route))
    }

    fn route_list(
        &self,
        parent: &RouteKey,
        port: u16,
        routes: &PortRoutes<'_>,
    ) -> AttachedRouteList {
        let cache = &self.view.cache;
        let namespace = routes.0.first().map(|it| it.key.name.namespace.clone());
        let key = (parent.clone(), port, namespace.unwrap_or_default());
        let records = routes.0.iter().map(|it| Identity::of(it.record)).collect();
        cache.attached_routes.get(key, records, || {
            let host = v1::VirtualHost { routes: routes.expand(), ..<_>::default() };
            let encoded = Arc::<[u8]>::from(host.encode_to_vec());
            let (hash, bytes) = (cache.hash(&encoded), encoded.len());
            (AttachedRouteList { encoded, hash }, bytes)
        })
    }

    fn build_port(
        &self,
        name: &str,
        port: ServicePort,
        resolved: Arc<ResolvedUpstream>,
    ) -> Upstream {
        self.build_route(RouteMatch::ServicePort(port), name, resolved, &self.settings_for(name))
    }

    fn build_backend(&self, location: &CallerLocation, backend: &BackendReference) -> Upstream {
        let key = location.key_of(&backend.service);
        let port = ServicePort { port: backend.port, role: Role::Backend, ..<_>::default() };
        let Some(stored) = self.service_routes.get(&key) else {
            return self.build_port(&service_host(&key.name), port, Arc::default());
        };
        let (allowed, chain) = self.find_reachable_services(stored).unwrap_or_default();
        let name = service_name(stored);
        if allowed.is_empty() && !stored.mesh_services.is_empty() {
            let port = ServicePort { role: Role::DeniedBackend, ..port };
            return self.build_port(&name, port, Arc::default());
        }
        let name = allowed.get(name.as_str()).or(allowed.first()).map_or(name.as_str(), |it| *it);
        let name = chain.as_ref().map_or(name, |chain| chain.key.service.as_str());
        let location = location.relevant_to(&stored.route);
        let ports = Box::new(self.ports_key(&key, location.clone(), &allowed, chain.as_deref()));
        let cache_key = UpstreamKey::RouteBackend { ports, backend: backend.clone() };
        let inputs = self.view.service_inputs(stored, chain.as_ref());
        let resolved = self.view.resolve_once(cache_key, inputs, || {
            let options = self.route_options(&location, &allowed);
            let prefers_ipv6 = stored.route.cluster_ips.first().is_some_and(IpAddr::is_ipv6);
            let found = PortRoute::of_backend(&stored.route, backend.port, prefers_ipv6, options);
            let Some(found) = found.map(|it| it.at_cluster_ip(&stored.route)) else {
                return ResolvedUpstream::default();
            };
            match &chain {
                Some(chain) => self.resolve_backend_chain(&found, chain, backend.protocol),
                None => self.resolve_backend_pods(&found, stored, name, backend.protocol),
            }
        });
        let port = ServicePort { affinity_seconds: stored.route.affinity_seconds, ..port };
        self.build_port(name, port, resolved)
    }

    fn resolve_backend_pods(
        &self,
        port: &PortRoute<'_>,
        stored: &StoredRoute,
        name: &str,
        protocol: PortProtocol,
    ) -> ResolvedUpstream {
        if self.mesh_destinations_only
            && stored.mesh_services.is_empty()
            && port.backend_count() > 0
        {
            return ResolvedUpstream::rejected(format!(
                "the backend {name} has no sidecars, and the mesh entry sets MeshDestinationsOnly"
            ));
        }
        let route = route_to_service(name, protocol.as_str());
        ResolvedUpstream::from_endpoints(port.all_endpoints(), route)
    }

    /// Applies the resolver of the backend's mesh service, but not its router or splitter.
    fn resolve_backend_chain(
        &self,
        port: &PortRoute<'_>,
        shared: &SharedChain,
        protocol: PortProtocol,
    ) -> ResolvedUpstream {
        let (service, name) = (&shared.key.service, shared.key.service.as_str());
        // Redirects and failover describe only the default port.
        let own = match port.leads_to_default_port {
            true => shared.chain.own.clone(),
            false => shared.chain.confined_to(name).own,
        };
        let mut route = route_to_service(name, protocol.as_str());
        let primary = own.targets.first().map(|target| target.service.as_str());
        let resolver = primary.and_then(|it| self.view.entries.find::<ServiceResolver>(it));
        if let Some((route, resolver)) = route.as_mut().zip(resolver) {
            route.request_timeout_ms = timeout_millis(resolver.request_timeout.0);
            let balancer = resolver.load_balancer.as_ref().filter(|it| it.is_hash_based());
            route.splits[0].hash_policies =
                balancer.map(lictor_rules::hash_policies).unwrap_or_default();
        }
        let routes = Vec::from_iter(route).into();
        let find_candidates = |target: &TargetSelector<'_>| match target.is_local(name) {
            true => Ok(port
                .find_backend_candidates(target, || self.view.mesh.endpoints(service))
                .share()),
            false => self.view.find_candidates(target),
        };
        let chain = UpstreamChain { own, routes, others: BTreeMap::new() };
        self.view.resolve_with(&chain, &find_candidates)
    }
}
