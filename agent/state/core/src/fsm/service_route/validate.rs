//! Validates route changes before they are proposed.
//!
//! The limits are far above those of Kubernetes. Lists without a limit here have the general limit
//! of the HTTP API.

use std::collections::BTreeSet;

use lictor_api::{
    limits::{LimitExceeded, MAX_NAME_BYTES, check_name},
    spiffe::is_service_name,
    types::kubernetes::{
        EndpointSlice, NamedPort, RouteChanges, RouteUpdate, ServiceRoute, SliceEndpoint,
    },
};

use crate::state::State;

const MAX_CLUSTER_IPS: usize = 16;
/// Limits the slices of a stored route, which can accumulate over many updates.
pub(super) const MAX_SLICES_PER_ROUTE: usize = 20_000;
const MAX_ENDPOINTS_PER_SLICE: usize = 10_000;
const MAX_PROXIES_PER_ENDPOINT: usize = 1024;
/// Applies to zone hints and node hints separately.
const MAX_HINTS_PER_ENDPOINT: usize = 256;

/// The reason why route changes are rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRoute {
    #[error("{0} must not be empty")]
    Empty(&'static str),
    #[error(transparent)]
    TooLong(#[from] LimitExceeded),
    #[error("{field} has {count} items, and the limit is {limit}")]
    TooMany { field: &'static str, count: usize, limit: usize },
    #[error("{field} {name:?} has port 0: use a port from 1 to 65535")]
    ZeroPort { field: &'static str, name: String },
    #[error(
        "{field} {name:?} is not a valid service name: use 1 to 128 letters, digits, '-', '_' or \
         '.'"
    )]
    ServiceName { field: &'static str, name: String },
    #[error("the slice is listed twice")]
    DuplicateSlice,
    /// Adds the location to another error.
    #[error("{place}: {reason}")]
    At { place: String, reason: Box<InvalidRoute> },
}

impl InvalidRoute {
    fn at(self, place: String) -> Self {
        Self::At { place, reason: Box::new(self) }
    }
}

/// Checks `changes`, and returns the first error with the Service and slice that have it.
pub fn validate(state: &State, changes: &RouteChanges) -> Result<(), InvalidRoute> {
    check_required("Cluster", &changes.cluster)?;
    for removed in &changes.removed {
        check_required("Removed.Namespace", &removed.namespace)?;
        check_required("Removed.Name", &removed.name)?;
    }
    for update in &changes.updated {
        let ServiceRoute { namespace, name, .. } = &update.route;
        check_required("Route.Namespace", namespace)?;
        check_required("Route.Name", name)?;
        let stored = state.service_routes.target_of(&changes.cluster, update);
        check_update(update, stored)
            .map_err(|error| error.at(format!("Service {namespace}/{name}")))?;
    }
    Ok(())
}

fn check_update(update: &RouteUpdate, stored: Option<&ServiceRoute>) -> Result<(), InvalidRoute> {
    let route = &update.route;
    if !route.mesh_service.is_empty() {
        check_service_name("MeshService", &route.mesh_service)?;
    }
    if !route.own_service.is_empty() {
        check_service_name("OwnService", &route.own_service)?;
    }
    check_count("ClusterIPs", route.cluster_ips.len(), MAX_CLUSTER_IPS)?;
    check_ports(&route.ports)?;
    let mut names = BTreeSet::new();
    for slice in &route.slices {
        check_required("Slices.Name", &slice.name)?;
        let is_first = names.insert(&slice.name);
        let checked = if is_first { check_slice(slice) } else { Err(InvalidRoute::DuplicateSlice) };
        checked.map_err(|error| error.at(format!("EndpointSlice {}", slice.name)))?;
    }
    // Concurrent updates can exceed the limit together. Such a route must still be able to shrink.
    let limit = MAX_SLICES_PER_ROUTE.max(stored.map_or(0, |stored| stored.slices.len()));
    check_count("Slices", update.clone().apply_to(stored).slices.len(), limit)
}

fn check_slice(slice: &EndpointSlice) -> Result<(), InvalidRoute> {
    check_ports(&slice.ports)?;
    check_count("Endpoints", slice.endpoints.len(), MAX_ENDPOINTS_PER_SLICE)?;
    slice.endpoints.iter().try_for_each(|endpoint| {
        check_endpoint(endpoint).map_err(|error| error.at(format!("endpoint {}", endpoint.address)))
    })
}

fn check_endpoint(endpoint: &SliceEndpoint) -> Result<(), InvalidRoute> {
    for (field, hints) in [("ForZones", &endpoint.for_zones), ("ForNodes", &endpoint.for_nodes)] {
        check_count(field, hints.len(), MAX_HINTS_PER_ENDPOINT)?;
        hints.iter().try_for_each(|hint| check_name(field, hint, MAX_NAME_BYTES))?;
    }
    check_count("Proxies", endpoint.proxies.len(), MAX_PROXIES_PER_ENDPOINT)?;
    for proxy in &endpoint.proxies {
        check_service_name("Service", &proxy.service)?;
        if !proxy.former_service.is_empty() {
            check_service_name("FormerService", &proxy.former_service)?;
        }
        proxy.selected_by.iter().try_for_each(|name| check_service_name("SelectedBy", name))?;
        if proxy.port == 0 {
            return Err(InvalidRoute::ZeroPort { field: "proxy", name: proxy.service.clone() });
        }
    }
    Ok(())
}

fn check_ports(ports: &[NamedPort]) -> Result<(), InvalidRoute> {
    match ports.iter().find(|port| port.port == 0) {
        Some(port) => Err(InvalidRoute::ZeroPort { field: "Ports entry", name: port.name.clone() }),
        None => Ok(()),
    }
}

fn check_required(field: &'static str, name: &str) -> Result<(), InvalidRoute> {
    if name.is_empty() {
        return Err(InvalidRoute::Empty(field));
    }
    Ok(check_name(field, name, MAX_NAME_BYTES)?)
}

fn check_service_name(field: &'static str, name: &str) -> Result<(), InvalidRoute> {
    // Check the length first, so that the error never quotes an oversized name.
    check_required(field, name)?;
    if !is_service_name(name) {
        return Err(InvalidRoute::ServiceName { field, name: name.to_owned() });
    }
    Ok(())
}

fn check_count(field: &'static str, count: usize, limit: usize) -> Result<(), InvalidRoute> {
    if count > limit { Err(InvalidRoute::TooMany { field, count, limit }) } else { Ok(()) }
}
