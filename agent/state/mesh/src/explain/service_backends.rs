//! Describes the destinations whose endpoints Kubernetes selects, and the route objects of a
//! Kubernetes gateway.

use std::collections::BTreeSet;

use lictor_api::types::{
    explain::{ExplainedRoute, ExplainedSplit, ExplainedTarget, RouteExplanation},
    gateway::{GatewayRoute, parse_service_host},
    gateway_api::PodGateway,
    kubernetes::{EndpointState, ServiceRoute, is_identity_only},
    traffic::TrafficRow,
};
use lictor_core::state::State;

use crate::{
    gateway::{GatewayRoutes, pod_gateway},
    selection::routes_named,
    targets::ResolvedTarget,
};

/// Returns whether `row` counts the calls of a Kubernetes gateway to a Service outside the mesh.
pub fn is_call_outside_mesh(state: &State, row: &TrafficRow) -> bool {
    // Rows outlive a deleted gateway. A sidecar's call to such a name never succeeds.
    has_outside_name(state, &row.destination)
        && (row.seconds_since_success.is_some() || pod_gateway(state, &row.source).is_some())
}

pub(super) fn has_outside_name(state: &State, backend: &str) -> bool {
    parse_service_host(backend).is_some()
        && state.catalog.connect_instances(backend).next().is_none()
}

/// Returns `None` unless `backend` stands for Kubernetes Services.
pub(super) fn count_ready_endpoints(
    state: &State,
    routes: &GatewayRoutes,
    backend: &str,
) -> Option<usize> {
    let named = routes.backends.values().filter(|it| it.service.eq_ignore_ascii_case(backend));
    let keys = BTreeSet::from_iter(named.filter_map(|it| Some(&it.kubernetes.as_ref()?.key)));
    let services = keys.iter().filter_map(|key| state.service_routes.get(key));
    (!keys.is_empty()).then(|| services.map(|stored| count_ready(&stored.route)).sum())
}

/// Returns the target ports of `backend` that are not the default ports of their pods.
pub(super) fn find_other_ports(state: &State, routes: &GatewayRoutes, backend: &str) -> Vec<u16> {
    let named = routes.backends.values().filter(|it| it.service.eq_ignore_ascii_case(backend));
    let mut others = BTreeSet::new();
    for service in named.filter_map(|it| it.kubernetes.as_ref()) {
        let Some(stored) = state.service_routes.get(&service.key) else { continue };
        let Some(port) = stored.route.ports.iter().find(|it| it.port == service.port) else {
            continue;
        };
        for slice in &stored.route.slices {
            let targets = slice.ports.iter().filter(|it| it.name == port.name).map(|it| it.port);
            others.extend(targets.filter(|target| {
                let mut pods = slice.endpoints.iter().filter(|it| !it.proxies.is_empty());
                pods.any(|pod| pod.proxies.iter().all(|proxy| proxy.default_port != *target))
            }));
        }
    }
    others.into_iter().collect()
}

/// A dual-stack Service lists each pod twice. Terminating pods serve only if no pod is ready.
fn count_ready(service: &ServiceRoute) -> usize {
    let count = |wanted: EndpointState, is_ipv6: bool| {
        let endpoints = service.slices.iter().flat_map(|slice| &slice.endpoints);
        endpoints.filter(|it| it.state == wanted && it.address.is_ipv6() == is_ipv6).count()
    };
    let counts = [EndpointState::Ready, EndpointState::Terminating]
        .map(|wanted| count(wanted, false).max(count(wanted, true)));
    counts.into_iter().find(|count| *count > 0).unwrap_or(0)
}

/// Returns the only route of a backend outside the mesh, which has no discovery chain.
pub(super) fn explain_outside_backend(
    backend: &str,
    is_http: bool,
    healthy: Option<usize>,
) -> RouteExplanation {
    let target = ExplainedTarget { service: backend.to_owned(), healthy, ..Default::default() };
    let split =
        ExplainedSplit { percent: 100.0, targets: vec![target], is_http, ..Default::default() };
    let route =
        ExplainedRoute { name: "default".to_owned(), splits: vec![split], ..Default::default() };
    RouteExplanation {
        protocol: if is_http { "http" } else { "tcp" }.to_owned(),
        is_default_chain: true,
        routes: vec![route],
        ..RouteExplanation::default()
    }
}

/// The catalog lists identity-only pods as critical, but a gateway reaches them by their Service.
pub(super) fn count_identity_only_pods(
    state: &State,
    explanation: &mut RouteExplanation,
    backend: &str,
    ready_endpoints: usize,
) {
    let mut proxies = state.catalog.connect_instances(backend).peekable();
    if proxies.peek().is_none() || !proxies.all(|proxy| is_identity_only(proxy.service)) {
        return;
    }
    let splits = explanation.routes.iter_mut().flat_map(|route| &mut route.splits);
    for target in splits.flat_map(|split| &mut split.targets) {
        let is_backend = target.subset.is_empty() && target.service.eq_ignore_ascii_case(backend);
        if is_backend && target.is_local() {
            target.healthy = target.healthy.and(Some(ready_endpoints));
        }
    }
}

/// Counts the ready pods of the Service `dialed`, if it has no registrations. A chain that starts at
/// another name does not reach these pods.
pub(super) fn count_unregistered_service(
    state: &State,
    targets: &mut [ResolvedTarget],
    dialed: &str,
) {
    let is_dialed = |target: &&mut ResolvedTarget| {
        target.service.eq_ignore_ascii_case(dialed)
            && [&target.subset, &target.datacenter, &target.peer].iter().all(|part| part.is_empty())
    };
    if let Some(target) = targets.iter_mut().find(is_dialed)
        && state.catalog.connect_instances(dialed).next().is_none()
    {
        target.healthy += routes_named(state, dialed).map(count_ready).sum::<usize>();
    }
}

/// Sets [`GatewayRoute::kubernetes_route`].
pub(super) fn find_route_objects(state: &State, gateway: &PodGateway, routes: &mut [GatewayRoute]) {
    for route in routes.iter_mut().filter(|route| !route.name.is_empty()) {
        let found = state
            .gateway_records
            .routes(gateway)
            .find(|(_, record)| record.rules.iter().any(|rule| rule.actions.0.name == route.name));
        route.kubernetes_route = found.map(|(key, _)| key.clone());
    }
}
