//! Finds the mesh services behind a Kubernetes Service that a gateway's route refers to.

use lictor_api::types::{
    gateway::service_host,
    gateway_api::{BackendReference, PodGateway},
};
use lictor_core::state::{
    State, Topic, WatchSet,
    service_route::{RouteKey, StoredRoute},
};

use crate::{
    gateway::model::{Backend, ServiceBackend},
    routing::{has_chain, service_key},
    selection::is_configured,
};

pub(super) fn resolve(
    state: &State,
    topics: &mut WatchSet,
    gateway: &PodGateway,
    reference: &BackendReference,
) -> Backend {
    let key = RouteKey { cluster: gateway.cluster.clone(), name: reference.service.clone() };
    topics.add(key.destination_topic());
    let stored = state.service_routes.get(&key);
    let mesh_services = stored.map(|it| find_mesh_services(state, topics, it)).unwrap_or_default();
    let preferred = stored.map(|stored| &stored.route.mesh_service);
    let service = preferred.filter(|it| mesh_services.contains(it)).or(mesh_services.first());
    let own = stored.and_then(|stored| stored.own_service()).filter(|own| {
        topics.add(Topic::Connect((*own).clone()));
        !mesh_services.is_empty() && is_configured(&state.config_entries, own.as_str())
    });
    let follows_chain = own.is_some() || mesh_services.len() == 1;
    let service = own.map(|own| own.as_str()).or(service.map(String::as_str));
    let service = service.map_or_else(|| service_host(&key.name), str::to_owned);
    let (port, protocol, tls) = (reference.port, reference.protocol, reference.tls.clone());
    let kubernetes =
        Some(ServiceBackend { key, port, protocol, tls, mesh_services, follows_chain });
    Backend { service, kubernetes, ..Backend::default() }
}

/// INVARIANT: the Service's namespace owns each result. A hand-written EndpointSlice could otherwise
/// expose the pods of another namespace without a ReferenceGrant.
fn find_mesh_services(state: &State, topics: &mut WatchSet, stored: &StoredRoute) -> Vec<String> {
    let route = &stored.route;
    let mut names = Vec::from_iter(stored.mesh_services.iter().map(|it| it.as_str().to_owned()));
    // A Service without endpoints can be the address of a router, a splitter or a failover.
    if names.is_empty()
        && route.endpoints().next().is_none()
        && let Some(name) = state.claims.resolve(&route.name, &route.namespace)
    {
        topics.add(Topic::Connect(service_key(&name)));
        names.extend(Some(name).filter(|name| has_chain(&state.config_entries, name)));
    }
    names.iter().for_each(|name| topics.add(Topic::Claim(service_key(name))));
    names.retain(|name| state.claims.check(name, &route.namespace).is_ok());
    names
}
