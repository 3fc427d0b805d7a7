//! Builds a transparent proxy's routes for the ports of Kubernetes Services.
//!
//! A Service that leads to exactly one mesh service follows the discovery chain of that service.
//! Kubernetes still decides which pods of that service are candidates, and at which target port.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use lictor_api::{
    ServiceName, names,
    types::kubernetes::{EndpointProxy, PortProtocol, PortProtocols},
};
use lictor_core::state::{
    Folded, Instance,
    service_route::{RouteKey, StoredRoute},
};

use super::TransparentListener;
use crate::{
    chain,
    proxy::{
        config::{PodEndpoint, RouteMatch, TransparentRoute},
        endpoints::{Candidates, TargetSelector},
        failover::ResolvedUpstream,
        service_route::{CallerLocation, PortRoute, RouteOptions, compile_port_routes},
    },
    routing::service_key,
};

impl TransparentListener {
    /// Returns the routes for the ports of a Kubernetes Service. The result is empty unless the
    /// Service leads to a mesh service that the proxy may connect to.
    pub(super) fn build_kubernetes_service_routes(&self, key: &RouteKey) -> Vec<TransparentRoute> {
        let location = self.location.as_ref().filter(|location| location.cluster == key.cluster);
        let Some((location, stored)) = location.zip(self.service_routes.get(key)) else {
            return Vec::new();
        };
        match stored.mesh_services.first() {
            Some(service) if stored.mesh_services.len() == 1 => {
                self.build_routes_with_chain(stored, service, location)
            }
            _ => self.build_routes_to_several_services(stored, location),
        }
    }

    fn build_routes_with_chain(
        &self,
        stored: &StoredRoute,
        service: &Folded<ServiceName>,
        location: &CallerLocation,
    ) -> Vec<TransparentRoute> {
        let Some((chain, settings)) = self.compile_reachable_chain(service) else {
            return Vec::new();
        };
        let name = service.as_str();
        let allowed = BTreeSet::from([name]);
        let route = |port: PortRoute<'_>| {
            let declared = self.find_declared_protocol(&port, service);
            let is_default = port.leads_to_default_port;
            let find_candidates = |target: &TargetSelector<'_>| match declared {
                _ if target.service == name => Ok(self.find_service_pods(&port, service, target)),
                Some((number, _)) if !is_default => self.find_candidates_at_port(target, number),
                _ => self.find_catalog_candidates(target),
            };
            let adapted = match declared.map(|(_, protocol)| protocol) {
                None if is_default => None,
                Some(protocol) if protocol != PortProtocol::Tcp && !chain.routes.is_empty() => {
                    Some(chain.with_protocol(name, protocol.into()))
                }
                // The protocol and the other targets of a chain describe only the HTTP ports and
                // the default port.
                _ => Some(chain.confined_to(name)),
            };
            let chain = adapted.as_ref().unwrap_or(&chain);
            let resolved =
                ResolvedUpstream::resolve(chain, self.locality.as_ref(), &find_candidates);
            let matches = RouteMatch::ServicePort(port.matches);
            self.build_route(port.id, matches, name, resolved, &settings)
        };
        let options = self.route_options(location, &allowed);
        compile_port_routes(&stored.route, options).into_iter().map(route).collect()
    }

    /// Returns whether the ports of `service` may have protocols of their own for this proxy.
    pub(super) fn uses_port_protocols(&self, service: &str) -> bool {
        self.supports_http_target_ports && chain::is_http(&chain::protocol(&self.entries, service))
    }

    /// Returns the target port of a Service port, and the protocol that is declared for it. All
    /// pods of a Service get the same declaration, so one pod stands for all.
    fn find_declared_protocol(
        &self,
        port: &PortRoute<'_>,
        service: &Folded<ServiceName>,
    ) -> Option<(u16, PortProtocol)> {
        if !self.uses_port_protocols(service.as_str()) || port.has_plaintext_backend() {
            return None;
        }
        let backends: BTreeMap<(IpAddr, u16), u16> = port
            .mesh_backends()
            .map(|(proxy, target)| ((proxy.address, proxy.port), target))
            .collect();
        let (proxy, target) = self.mesh.endpoints(service).find_map(|instance| {
            let key = (instance.address().parse().ok()?, instance.service.port);
            Some((instance.service, *backends.get(&key)?))
        })?;
        Some((target, PortProtocols::of(proxy).get(target)?))
    }

    /// Returns the instances of another service for the requests to an HTTP port. An instance gets
    /// them at the port `number` if it declares that port as HTTP, and otherwise at its default
    /// port.
    fn find_candidates_at_port(
        &self,
        target: &TargetSelector<'_>,
        number: u16,
    ) -> Result<Candidates, String> {
        let mut candidates = self.find_catalog_candidates(target)?;
        let service = service_key(target.service);
        let registered = self.index_instances_by_address(&service);
        for endpoint in candidates.tiers.iter_mut().flatten() {
            let address = endpoint.address.parse().ok();
            let instance = address.and_then(|address| registered.get(&(address, endpoint.port)));
            let Some(proxy) = instance.map(|instance| instance.service) else { continue };
            if PortProtocols::of(proxy).get(number).is_some_and(|it| it != PortProtocol::Tcp) {
                endpoint.pod = Some(Box::new(PodEndpoint {
                    target_port: Some(number),
                    default_port: proxy.proxy.local_service_port,
                    ..PodEndpoint::default()
                }));
            }
        }
        Ok(candidates)
    }

    fn build_routes_to_several_services(
        &self,
        stored: &StoredRoute,
        location: &CallerLocation,
    ) -> Vec<TransparentRoute> {
        let names = stored.mesh_services.iter().map(Folded::as_str);
        let allowed: BTreeSet<&str> = names.filter(|name| self.may_connect_to(name)).collect();
        let Some(first) = allowed.first() else { return Vec::new() };
        // Logs, metrics and limits use the name of a mesh service. Prefer the Service's own name.
        let name = allowed.get(&*names::fold(&stored.route.mesh_service)).unwrap_or(first);
        let settings = self.settings_for(name);
        let route = |port: PortRoute<'_>| {
            let pods = port.select_pods(|_| true).pods;
            let endpoints = pods.into_iter().map(|(_, endpoint)| endpoint).collect();
            let resolved = ResolvedUpstream::from_endpoints(endpoints, None);
            self.build_route(
                port.id,
                RouteMatch::ServicePort(port.matches),
                name,
                resolved,
                &settings,
            )
        };
        let options = self.route_options(location, &allowed);
        compile_port_routes(&stored.route, options).into_iter().map(route).collect()
    }

    fn route_options<'a>(
        &'a self,
        caller: &'a CallerLocation,
        allowed: &'a BTreeSet<&'a str>,
    ) -> RouteOptions<'a> {
        RouteOptions {
            caller,
            trust_domain: &self.trust_domain,
            datacenter: &self.datacenter,
            allowed,
            allows_plaintext: !self.mesh_destinations_only,
        }
    }

    /// Returns the pods behind a Service port that belong to `target`. Subset filters and
    /// localities need the pod's catalog registration, which is found by the proxy's address.
    fn find_service_pods(
        &self,
        port: &PortRoute<'_>,
        service: &Folded<ServiceName>,
        target: &TargetSelector<'_>,
    ) -> Candidates {
        let registered = LazyCell::new(|| self.index_instances_by_address(service));
        let registration =
            |proxy: &EndpointProxy| registered.get(&(proxy.address, proxy.port)).copied();
        let selected = port.select_pods(|proxy| {
            !target.subset.is_selective()
                || registration(proxy).is_some_and(|instance| target.subset.includes(&instance))
        });
        let mut candidates = Candidates {
            are_terminating: selected.are_terminating,
            examined: port.backend_count(),
            ..Candidates::default()
        };
        for (proxy, endpoint) in selected.pods {
            candidates.tiers[target.tier(|| registration(proxy))].push(endpoint);
        }
        candidates
    }

    fn index_instances_by_address(
        &self,
        service: &Folded<ServiceName>,
    ) -> BTreeMap<(IpAddr, u16), Instance<'_>> {
        let mut index = BTreeMap::new();
        for instance in self.mesh.endpoints(service) {
            if let Ok(address) = instance.address().parse::<IpAddr>() {
                index.insert((address, instance.service.port), instance);
            }
        }
        index
    }
}
