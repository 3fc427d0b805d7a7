//! Selects the endpoints of a gateway's backends that are Kubernetes Services.
//!
//! INVARIANT: only an endpoint without a sidecar is reached without mTLS. A Service has no such
//! endpoints while an intention denies the gateway one of its mesh services.

use std::{collections::BTreeSet, net::Ipv6Addr};

use lictor_api::{
    namespace::patterns_matching,
    types::{catalog::NodeService, claim::MACHINES},
};
use lictor_core::state::{State, Topic, WatchSet};
use prost::Message as _;

use crate::{
    gateway::{RefusedTargets, ServiceBackend},
    intention,
    proxy::{
        config::ResolvedUpstream,
        endpoints::TargetSelector,
        failover::MAX_ENDPOINTS,
        outbound::MAX_ROUTE_BYTES,
        service_route::{CallerLocation, PortRoute, RouteOptions},
        upstream_chain::{ChainOptions, UpstreamChain},
        view::MeshView,
    },
    routing::route_to_service,
};

/// The working state for resolving the Services of one gateway.
pub(super) struct ServiceBackendCompiler<'a> {
    state: &'a State,
    view: &'a MeshView,
    gateway: &'a NodeService,
    default_allow: bool,
    /// The totals so far, limited by [`MAX_ENDPOINTS`] and [`MAX_ROUTE_BYTES`].
    endpoints: usize,
    route_bytes: usize,
}

impl<'a> ServiceBackendCompiler<'a> {
    pub(super) fn new(
        state: &'a State,
        view: &'a MeshView,
        gateway: &'a NodeService,
        default_allow: bool,
    ) -> Self {
        Self { state, view, gateway, default_allow, endpoints: 0, route_bytes: 0 }
    }

    /// Returns the routes and endpoints of `backend`, whose name is `service`. `chain_protocol` is
    /// the protocol override for the default port of a mesh service.
    ///
    /// # Errors
    /// The reason for rejecting the backend's traffic.
    pub(super) fn resolve(
        &mut self,
        topics: &mut WatchSet,
        backend: &ServiceBackend,
        service: &str,
        chain_options: ChainOptions<'_>,
        refused: Option<&RefusedTargets>,
    ) -> Result<ResolvedUpstream, String> {
        self.check_limits()?;
        topics.add(backend.key.endpoints_topic());
        let stored = self.state.service_routes.get(&backend.key);
        let route = &stored.ok_or("the endpoints of the Service are not known yet")?.route;
        let allowed = BTreeSet::from_iter(backend.mesh_services.iter().map(String::as_str));
        let options = RouteOptions {
            caller: &CallerLocation::default(),
            trust_domain: &self.view.trust_domain,
            datacenter: &self.view.datacenter,
            allowed: &allowed,
            allows_plaintext: self.may_send_to_all(topics, &allowed),
        };
        let is_ipv6 = self.gateway.address.parse::<Ipv6Addr>().is_ok();
        let port = PortRoute::of_backend(route, backend.port, is_ipv6, options)
            .ok_or_else(|| format!("the Service has no TCP port {}", backend.port))?;
        let own_route = route_to_service(service, backend.protocol.as_str());
        let resolved = if backend.follows_chain {
            let shared = self.view.chain(service, chain_options);
            for service in &shared.services {
                topics.add(Topic::Claim(service.clone()));
                topics.add(Topic::Connect(service.clone()));
            }
            // Routers, splitters and failover describe only the default port.
            let confined = (!port.leads_to_default_port).then(|| UpstreamChain {
                routes: Vec::from_iter(own_route).into(),
                ..shared.chain.confined_to(service)
            });
            let chain = confined.as_ref().unwrap_or(&shared.chain);
            self.resolve_chain(chain, &port, service, &route.namespace, refused)
        } else {
            ResolvedUpstream::from_endpoints(port.all_endpoints(), own_route)
        };
        self.endpoints += resolved.endpoint_count();
        self.route_bytes += resolved.routes.iter().map(|it| it.encoded_len()).sum::<usize>();
        self.check_limits().map(|()| resolved)
    }

    fn check_limits(&self) -> Result<(), String> {
        if self.endpoints < MAX_ENDPOINTS && self.route_bytes <= MAX_ROUTE_BYTES {
            return Ok(());
        }
        Err(format!(
            "the backends of a gateway have at most {MAX_ENDPOINTS} endpoints and \
             {MAX_ROUTE_BYTES} bytes of routers; use several Gateways"
        ))
    }

    fn may_send_to_all(&self, topics: &mut WatchSet, services: &BTreeSet<&str>) -> bool {
        let source = self.gateway.service.as_str();
        if !services.is_empty() {
            patterns_matching(source).for_each(|it| topics.add(Topic::intentions_from(&it)));
        }
        let entries = &self.state.config_entries;
        services.iter().all(|it| intention::may_send(entries, source, it, self.default_allow))
    }

    /// Kubernetes selects the pods of `service`. The other targets come from the catalog.
    fn resolve_chain(
        &self,
        chain: &UpstreamChain,
        port: &PortRoute<'_>,
        service: &str,
        namespace: &str,
        refused: Option<&RefusedTargets>,
    ) -> ResolvedUpstream {
        let find_candidates = |target: &TargetSelector<'_>| {
            let instances = || self.state.catalog.connect_instances(target.service);
            if !target.is_local(service) {
                self.check_owner(target.service, namespace)?;
                if let Some(violation) = refused.and_then(|it| it.get(target.service)) {
                    return Err(violation.to_string());
                }
                return self.view.find_candidates(target);
            }
            Ok(port.find_backend_candidates(target, instances).share())
        };
        self.view.resolve_with(chain, &find_candidates)
    }

    /// On a shared Gateway, a redirect could otherwise expose the services of another namespace
    /// without a ReferenceGrant. Services outside Kubernetes cannot have grants.
    fn check_owner(&self, target: &str, namespace: &str) -> Result<(), String> {
        match self.state.claims.owner(target) {
            Some(owner) if owner != namespace && owner != MACHINES => Err(format!(
                "the discovery chain leads to {target:?} in another namespace: add its Service to \
                 the route's backendRefs, with a ReferenceGrant"
            )),
            _ => Ok(()),
        }
    }
}
