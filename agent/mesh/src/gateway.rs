//! Gateways: the listeners and routes of ingress and API gateways, the statuses of their entries,
//! and the lists of services behind gateways.

mod api_listeners;
mod api_routes;
mod builder;
mod catalog;
mod exports;
mod host_table;
mod ingress_routes;
pub(crate) mod kubernetes;
mod model;
mod route_entry;
mod status;
#[cfg(test)]
mod tests;
mod tls;

use std::collections::BTreeSet;

use lictor_api::types::{
    catalog::ServiceKind,
    config_entry::{
        API_GATEWAY, ApiGateway, HTTP_ROUTE, INGRESS_GATEWAY, IngressGateway, TCP_ROUTE,
    },
};
use lictor_core::{
    acl::Caller,
    state::{State, Topic, WatchSet},
};

use self::{builder::RouteBuilder, route_entry::RouteEntry};
pub use self::{
    catalog::{GatewayService, ServiceReference, ingress, services},
    exports::{Consumers, ServiceExport, exported},
    kubernetes::pod_gateway,
    model::GatewayRoutes,
    status::{has_status, watch_status, with_status, with_visible_status},
};
pub(crate) use self::{
    model::{Backend, ServiceBackend},
    tls::MESH_CERTIFICATE,
};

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
