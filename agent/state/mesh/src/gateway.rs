//! Gateways: the listeners and routes of ingress and API gateways, the statuses of their entries,
//! and the lists of services behind gateways.

pub(crate) mod access;
mod api_listeners;
mod api_routes;
mod builder;
mod catalog;
mod guards;
mod host_table;
mod ingress_routes;
pub(crate) mod kubernetes;
mod model;
mod route_entry;
mod status;
#[cfg(test)]
mod tests;
mod tls;
mod tls_settings;

use std::collections::BTreeSet;

use lictor_api::types::{
    catalog::ServiceKind,
    config_entry::{
        API_GATEWAY, ApiGateway, ConfigEntry, HTTP_ROUTE, INGRESS_GATEWAY, IngressGateway,
        TCP_ROUTE,
    },
};
use lictor_core::{
    acl::Caller,
    state::{State, Topic, WatchSet},
};

use self::{builder::RouteBuilder, route_entry::RouteEntry};
pub(crate) use self::{
    catalog::typical_services,
    guards::{Guards, Refusal, RefusedTargets},
    model::{Backend, ServiceBackend},
    tls::MESH_CERTIFICATE,
};
pub use self::{
    catalog::{GatewayService, ServiceReference, ingress, services},
    kubernetes::pod_gateway,
    model::GatewayRoutes,
    status::{has_status, watch_status, with_status, with_visible_status},
};
use crate::routing::has_chain;

/// Compiles the listeners and routes of the gateway `name`, and adds what they depend on to
/// `topics`. The result is not filtered by ACLs.
pub fn routes(
    state: &State,
    topics: &mut WatchSet,
    kind: ServiceKind,
    name: &str,
) -> GatewayRoutes {
    visible_routes(state, topics, kind, name, None)
}

/// Like [`routes`], but an ingress wildcard covers only the services that `viewer` may read.
pub(crate) fn visible_routes(
    state: &State,
    topics: &mut WatchSet,
    kind: ServiceKind,
    name: &str,
    viewer: Option<&Caller>,
) -> GatewayRoutes {
    match pod_gateway(state, name).filter(|_| kind == ServiceKind::ApiGateway) {
        Some(gateway) => kubernetes::compile(state, topics, &gateway),
        None => routes_from_entries(state, topics, kind, name, viewer),
    }
}

/// Compiles a gateway that config entries define. The result is empty without its entry.
pub(crate) fn routes_from_entries(
    state: &State,
    topics: &mut WatchSet,
    kind: ServiceKind,
    name: &str,
    viewer: Option<&Caller>,
) -> GatewayRoutes {
    let entries = &state.config_entries;
    let compiled = match kind {
        ServiceKind::IngressGateway => {
            topics.add(Topic::config_entry(INGRESS_GATEWAY, name));
            entries.find::<IngressGateway>(name).map(|entry| {
                ingress_routes::compile(RouteBuilder::new(state, topics, name), entry, viewer)
            })
        }
        ServiceKind::ApiGateway => {
            topics.add(Topic::config_entry(API_GATEWAY, name));
            topics.add(Topic::ConfigKind(HTTP_ROUTE.into()));
            topics.add(Topic::ConfigKind(TCP_ROUTE.into()));
            entries.find::<ApiGateway>(name).map(|entry| {
                let attached =
                    RouteEntry::all(entries).filter(|it| it.parents_for(name).count() > 0);
                let builder = RouteBuilder::new(state, topics, name);
                api_routes::compile(builder, entry, attached.collect()).0
            })
        }
        _ => None,
    };
    compiled.unwrap_or_default()
}

/// Returns the catalog names of the mesh services to which a gateway's routes lead.
pub fn backend_services(state: &State, kind: ServiceKind, name: &str) -> BTreeSet<String> {
    let backends = routes(state, &mut WatchSet::default(), kind, name).backends.into_values();
    let in_mesh = backends.filter(|it| it.rejection.is_none() && !it.is_outside_mesh());
    in_mesh.map(|backend| backend.service).collect()
}

pub(crate) fn all_gateways(state: &State) -> Vec<(ServiceKind, &str)> {
    let is_kubernetes = |name: &&str| pod_gateway(state, name).is_some();
    let entries = |kind: &'static str| state.config_entries.list(kind).map(|entry| entry.name());
    let of_pods = state.catalog.service_names().map(|name| name.as_str()).filter(is_kubernetes);
    let api = entries(API_GATEWAY).filter(|name| !is_kubernetes(name)).chain(of_pods);
    let ingress = entries(INGRESS_GATEWAY).map(|name| (ServiceKind::IngressGateway, name));
    api.map(|name| (ServiceKind::ApiGateway, name)).chain(ingress).collect()
}

/// Returns the [`Guards::refusals`] of all gateways.
pub(crate) fn all_refusals(state: &State) -> impl Iterator<Item = Refusal> {
    all_gateways(state).into_iter().flat_map(|(kind, name)| {
        let topics = &mut WatchSet::default();
        Guards::new(name, &routes(state, topics, kind, name)).refusals(state, topics)
    })
}

/// Returns the refusals in which a routing entry, a route or a gateway's entry has a part.
pub(crate) fn refusals_with(state: &State, entry: &ConfigEntry) -> Vec<Refusal> {
    let is_named = |name: &str| name.eq_ignore_ascii_case(entry.name());
    if let Some(route) = RouteEntry::of(entry) {
        // Most routes need no compilation of the gateways.
        let entries = &state.config_entries;
        let mut chained = route.services();
        chained
            .retain(|it| has_chain(entries, it) || entries.entries_routing_to(it).next().is_some());
        let is_own = |name: &str| chained.iter().any(|it| it.eq_ignore_ascii_case(name));
        if !chained.is_empty() {
            return all_refusals(state)
                .filter(|it| is_own(&it.backend) || is_own(&it.guardian))
                .collect();
        }
    } else if matches!(entry.kind(), API_GATEWAY | INGRESS_GATEWAY) {
        return all_refusals(state).filter(|it| is_named(&it.gateway)).collect();
    } else if !entry.destinations().is_empty() {
        return all_refusals(state).filter(|it| is_named(&it.source)).collect();
    }
    Vec::new()
}
