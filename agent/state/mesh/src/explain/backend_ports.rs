//! Compares a Kubernetes gateway's use of a backend with the protocols of the backend's ports.
//!
//! The sidecars of an HTTP service treat some ports as TCP. Only those ports can carry TLS, and L7
//! permissions deny all connections to them.

use std::collections::BTreeSet;

use lictor_api::{
    mesh::v1::listener_section::Mode,
    types::{
        explain::RouteExplanation,
        kubernetes::{PortProtocol, PortProtocols},
    },
};
use lictor_core::state::State;

use super::{RouteExplainer, RouteQuery};
use crate::{
    chain::{is_http, protocol},
    gateway::{GatewayRoutes, ServiceBackend},
    proxy::service_route::{CallerLocation, PortRoute, RouteOptions, index_by_address},
};

/// Has no ports for a TCP service, or for one without pods.
#[derive(Default)]
pub(super) struct BackendPorts {
    pub(super) has_http: bool,
    pub(super) has_tcp: bool,
    /// The Service ports that get TLS, although their sidecars expect HTTP.
    pub(super) tls_to_http: Vec<u16>,
}

impl BackendPorts {
    pub(super) fn find(state: &State, routes: &GatewayRoutes, service: &str) -> Self {
        let mut ports = Self::default();
        if !is_http(&protocol(&state.config_entries, service)) {
            return ports;
        }
        for (id, backend) in &routes.backends {
            let used = backend.kubernetes.as_ref();
            let Some(used) = used.filter(|_| backend.service.eq_ignore_ascii_case(service)) else {
                continue;
            };
            let Some(is_http) = is_http_port(state, used, service) else { continue };
            ports.has_http |= is_http;
            ports.has_tcp |= !is_http;
            if is_http && (used.tls.is_some() || gets_passthrough(routes, id)) {
                ports.tls_to_http.push(used.port);
            }
        }
        ports.tls_to_http.sort_unstable();
        ports.tls_to_http.dedup();
        ports
    }
}

/// All pods of a Service get the same declaration, so one pod stands for all.
fn is_http_port(state: &State, backend: &ServiceBackend, service: &str) -> Option<bool> {
    let options = RouteOptions {
        caller: &CallerLocation::default(),
        trust_domain: "",
        datacenter: "",
        allowed: &BTreeSet::from_iter(backend.mesh_services.iter().map(String::as_str)),
        allows_plaintext: false,
    };
    let stored = state.service_routes.get(&backend.key)?;
    let port = PortRoute::of_backend(&stored.route, backend.port, false, options)?;
    let registered = index_by_address(state.catalog.connect_instances(service));
    port.mesh_backends().find_map(|(proxy, target)| {
        let declared = PortProtocols::of(registered.get(&(proxy.address, proxy.port))?.service);
        Some(
            declared.get(target).map_or(target == proxy.default_port, |it| it != PortProtocol::Tcp),
        )
    })
}

fn gets_passthrough(routes: &GatewayRoutes, backend: &str) -> bool {
    let hosts = routes.virtual_hosts.iter();
    let hosts = hosts.filter(|host| routes.tls_hosts.get(&host.id) == Some(&Mode::Passthrough));
    hosts.flat_map(|host| &host.routes).flat_map(|it| &it.splits).any(|it| it.backend == backend)
}

/// Replaces the destination's decisions about requests with those about connections.
pub(super) fn authorize_connections(
    state: &State,
    query: RouteQuery<'_>,
    explanation: &mut RouteExplanation,
) {
    let mut decision = RouteExplainer::new(state, query).decide(query.destination, false, None);
    if let Some(decision) = decision.as_mut().filter(|it| it.intention.is_some())
        && !decision.detail.is_empty()
    {
        "the gateway uses a TCP port, which needs an intention without L7 permissions or JWTs"
            .clone_into(&mut decision.detail);
    }
    for split in explanation.routes.iter_mut().flat_map(|route| &mut route.splits) {
        let target = split.active().filter(|it| it.is_local());
        if target.is_some_and(|it| it.service.eq_ignore_ascii_case(query.destination)) {
            split.decision.clone_from(&decision);
        }
    }
}
