//! Builds a transparent proxy's routes for the ports of Kubernetes Services.
//!
//! A Service that leads to exactly one mesh service follows the discovery chain of that service.
//! Kubernetes still decides which pods of that service are candidates, and at which target port.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use lictor_api::{
    ServiceName, names,
    types::kubernetes::{PortProtocol, PortProtocols},
};
use lictor_core::state::{
    Folded,
    service_route::{RouteKey, StoredRoute},
};

use super::TransparentListener;
use crate::{
    chain,
    proxy::{
        config::{PodEndpoint, RouteMatch, TransparentRoute},
        endpoints::{Candidates, TargetSelector},
        failover::ResolvedUpstream,
        service_route::{
            AddressedPort, CallerLocation, PortRoute, RouteOptions, compile_port_routes,
            index_by_address,
        },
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
        let route = |AddressedPort { id, matches, port }: AddressedPort<'_>| {
            let declared = self.find_declared_protocol(&port, service);
            let is_default = port.leads_to_default_port;
            let find_candidates = |target: &TargetSelector<'_>| match declared {
                _ if target.service == name => {
                    Ok(port.find_candidates(target, || self.mesh.endpoints(service)))
                }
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
            let matches = RouteMatch::ServicePort(matches);
            self.build_route(id, matches, name, resolved, &settings)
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
        let registered = index_by_address(self.mesh.endpoints(&service));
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
        let route = |AddressedPort { id, matches, port }: AddressedPort<'_>| {
            let pods = port.select_pods(|_| true).pods;
            let endpoints = pods.into_iter().map(|(_, endpoint)| endpoint).collect();
            let resolved = ResolvedUpstream::from_endpoints(endpoints, None);
            self.build_route(id, RouteMatch::ServicePort(matches), name, resolved, &settings)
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
}
