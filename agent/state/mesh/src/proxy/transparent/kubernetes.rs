//! Builds a transparent proxy's routes for the ports of Kubernetes Services.
//!
//! A Service that leads to exactly one mesh service follows the discovery chain of that service.
//! Kubernetes still decides which pods of that service are candidates, and at which target port.
//! If its pods have other names, the Service's own entries take precedence over theirs.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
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
    chain, intention,
    proxy::{
        cache::{ResolvedPort, ServicePortsKey, SharedCandidates, SharedChain, UpstreamKey},
        config::{PodEndpoint, ResolvedUpstream, RouteMatch, Upstream, Upstreams},
        endpoints::TargetSelector,
        service_route::{
            AddressedPort, CallerLocation, PortRoute, RouteOptions, compile_port_routes,
            index_by_address, selected_pods,
        },
    },
    selection,
};

impl TransparentListener {
    /// Adds the routes for the ports of a Kubernetes Service, if the Service leads to a mesh
    /// service that the proxy may connect to.
    pub(super) fn add_kubernetes_service_routes(&self, key: &RouteKey, routes: &mut Upstreams) {
        let location = self.location.as_ref().filter(|location| location.cluster == key.cluster);
        let Some((location, stored)) = location.zip(self.service_routes.get(key)) else { return };
        let Some((allowed, chain)) = self.find_reachable_services(stored) else { return };
        let Some(first) = allowed.first() else { return };
        // Logs, metrics and limits use the name of a mesh service. Prefer the Service's own name.
        let name = allowed.get(&*names::fold(&stored.route.mesh_service)).unwrap_or(first);
        let name = chain.as_ref().map_or(*name, |chain| chain.key.service.as_str());
        routes.extend(self.build_selected_pods_route(key, stored, location));
        let key =
            self.ports_key(key, location.relevant_to(&stored.route), &allowed, chain.as_deref());
        let ports = self.view.resolve_service_ports(&key, stored, chain.as_ref(), || {
            let options = self.route_options(&key.location, &allowed);
            let resolve = |AddressedPort { id, matches, port }: AddressedPort<'_>| {
                let mut resolved = match &chain {
                    Some(chain) => self.resolve_with_chain(&port, chain),
                    None => resolve_all_pods(&port),
                };
                // Only connections are shared with the endpoints that have no sidecar.
                let is_lenient = key.is_lenient && !port.has_plaintext_backend();
                if let Some(protocol) = port.protocol.filter(|_| is_lenient) {
                    resolved.declare_protocol(name, protocol);
                }
                ResolvedPort { id, matches, resolved: Arc::new(resolved) }
            };
            compile_port_routes(&stored.route, options).into_iter().map(resolve).collect()
        });
        let settings = self.settings_for(name);
        for ResolvedPort { id, matches, resolved } in &*ports {
            let matches = RouteMatch::ServicePort(matches.clone());
            routes.insert(id.clone(), self.build_route(matches, name, resolved.clone(), &settings));
        }
    }

    /// Builds the route for the addresses of a Service's pods, if only the Service's intentions
    /// allow the calls. Otherwise the routes for the pods' own names have these addresses.
    fn build_selected_pods_route(
        &self,
        key: &RouteKey,
        stored: &Arc<StoredRoute>,
        location: &CallerLocation,
    ) -> Option<(String, Upstream)> {
        let own = stored.own_service()?.as_str();
        let mut of_pods = stored.selected_by.keys();
        if !self.may_connect_to(own) || of_pods.all(|name| self.may_connect_to(name.as_str())) {
            return None;
        }
        let (cache_key, inputs) =
            (UpstreamKey::SelectedPods(key.clone()), self.view.service_inputs(stored, None));
        let pods = self.view.resolve_once(cache_key, inputs, || {
            let pods = selected_pods(&stored.route, self.route_options(location, &BTreeSet::new()));
            ResolvedUpstream::from_endpoints(pods, None)
        });
        let route = self.build_route(RouteMatch::PodAddresses, own, pods, &self.settings_for(own));
        Some((format!("{}/{}:pods", key.name.namespace, key.name.name), route))
    }

    pub(super) fn ports_key(
        &self,
        service: &RouteKey,
        location: CallerLocation,
        allowed: &BTreeSet<&str>,
        chain: Option<&SharedChain>,
    ) -> ServicePortsKey {
        let of_chain = chain.map(|chain| chain.key.service.as_str());
        let mut names = allowed.iter().copied().chain(of_chain);
        ServicePortsKey {
            is_lenient: self.view.supports_port_rules
                && chain.is_none_or(|chain| chain.key.protocol.is_empty())
                && !names.any(|name| selection::insists_on_tcp(&self.view.entries, name)),
            service: service.clone(),
            chain: chain.map(|chain| chain.key.clone()),
            allowed: allowed.iter().map(|&name| name.to_owned()).collect(),
            location,
            locality: chain.and_then(|chain| self.view.locality_for(chain)),
            allows_plaintext: !self.mesh_destinations_only,
            supports_http_target_ports: self.supports_http_target_ports,
        }
    }

    pub(super) fn route_options<'a>(
        &'a self,
        caller: &'a CallerLocation,
        allowed: &'a BTreeSet<&'a str>,
    ) -> RouteOptions<'a> {
        RouteOptions {
            caller,
            trust_domain: &self.view.trust_domain,
            datacenter: &self.view.datacenter,
            allowed,
            allows_plaintext: !self.mesh_destinations_only,
        }
    }

    /// Returns the mesh services of a Service whose pods the proxy may use, and the discovery chain
    /// that the Service follows, if any.
    pub(super) fn find_reachable_services<'s>(
        &self,
        stored: &'s StoredRoute,
    ) -> Option<(BTreeSet<&'s str>, Option<Arc<SharedChain>>)> {
        let (entries, own) = (&self.view.entries, stored.own_service());
        let is_denied = |name: &Folded<ServiceName>| {
            intention::denies_by_name(entries, &self.service, name.as_str())
        };
        if own.is_some_and(is_denied) {
            return None;
        }
        let is_allowed = |name: &&Folded<ServiceName>| {
            let mut selecting = stored.selected_by.get(*name).into_iter().flatten();
            self.may_connect_to(name.as_str())
                || selecting.any(|other| self.may_connect_to(other.as_str())) && !is_denied(name)
        };
        let names = || stored.mesh_services.iter();
        let only = names().next().filter(|_| stored.mesh_services.len() == 1);
        let configured = own.filter(|own| selection::is_configured(entries, own.as_str()));
        let chain = [configured, only, own]
            .into_iter()
            .flatten()
            .find_map(|name| self.find_reachable_chain(name).map(|(chain, _)| chain));
        let allowed = BTreeSet::from_iter(names().filter(is_allowed).map(Folded::as_str));
        match chain {
            // The proxy may connect only to other targets of the chain.
            Some(chain) if allowed.is_empty() && chain.is_configured => {
                Some((names().map(Folded::as_str).collect(), Some(chain)))
            }
            chain => Some((allowed, chain)),
        }
    }

    fn resolve_with_chain(&self, port: &PortRoute<'_>, shared: &SharedChain) -> ResolvedUpstream {
        let (chain, service) = (&shared.chain, &shared.key.service);
        let name = service.as_str();
        let declared = self.find_declared_protocol(port, service);
        let is_default = port.leads_to_default_port;
        let find_candidates = |target: &TargetSelector<'_>| match declared {
            _ if target.is_local(name) => {
                Ok(port.find_candidates(target, || self.view.mesh.endpoints(service)).share())
            }
            Some((number, _)) if !is_default && target.peer.is_none() => {
                self.find_candidates_at_port(target, number)
            }
            _ => self.view.find_candidates(target),
        };
        let adapted = match declared.map(|(_, protocol)| protocol) {
            None if is_default => None,
            Some(protocol) if protocol != PortProtocol::Tcp && !chain.routes.is_empty() => {
                Some(chain.with_protocol(name, protocol.into()))
            }
            // The protocol and the other targets of a chain describe only the HTTP ports and the
            // default port.
            _ => Some(chain.confined_to(name)),
        };
        let chain = adapted.as_ref().unwrap_or(chain);
        self.view.resolve_with(chain, &find_candidates)
    }

    /// Returns whether the ports of `service` may have protocols of their own for this proxy.
    pub(super) fn uses_port_protocols(&self, service: &str) -> bool {
        self.supports_http_target_ports
            && chain::is_http(&chain::protocol(&self.view.entries, service))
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
        let (proxy, target) = self.view.mesh.endpoints(service).find_map(|instance| {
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
    ) -> SharedCandidates {
        let mut candidates =
            self.view.reader().find_candidates(target, self.view.instances(target))?;
        let registered = index_by_address(self.view.instances(target));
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
        Ok(candidates.share())
    }
}

/// Resolves a port of a Service that leads to several mesh services, and so has no chain.
fn resolve_all_pods(port: &PortRoute<'_>) -> ResolvedUpstream {
    let pods = port.select_pods(|_| true).pods;
    ResolvedUpstream::from_endpoints(pods.into_iter().map(|(_, endpoint)| endpoint).collect(), None)
}
