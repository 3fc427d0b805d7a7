//! Reads a caller's mesh gateway mode from its registration and its `service-defaults`.
//!
//! The catalog does not show the upstreams in a sidecar's flags or a pod's annotations.

use lictor_api::{
    types::{
        catalog::{NodeService, Upstream},
        config_entry::ServiceDefaults,
    },
    upstream::MeshGatewayMode,
};
use lictor_core::state::{State, WatchSet};

use crate::{mesh_gateway::caller_mode, upstream_name};

/// Returns the mode that the service `caller` sets for its calls to `service`. `proxy` and
/// `upstream` are its registrations.
pub(crate) fn registered_mode(
    state: &State,
    caller: &str,
    proxy: Option<&NodeService>,
    upstream: Option<&Upstream>,
    service: &str,
) -> Option<MeshGatewayMode> {
    upstream
        .and_then(|upstream| MeshGatewayMode::parse(&upstream.mesh_gateway.mode))
        .or_else(|| MeshGatewayMode::parse(&proxy?.proxy.mesh_gateway.mode))
        .or_else(|| caller_mode(state.config_entries.find::<ServiceDefaults>(caller)?, service))
}

/// Returns the catalog name of an upstream's service, or `None` for a prepared query.
pub(crate) fn upstream_service(state: &State, caller: &str, upstream: &Upstream) -> Option<String> {
    if is_query(upstream) || !upstream.destination_peer.is_empty() {
        return None;
    }
    let (mut topics, written) = (WatchSet::default(), upstream.destination_name.as_str());
    let name = upstream_name::resolve_remote(state, &mut topics, caller, written).ok()?;
    Some(name.into_owned())
}

pub(super) fn is_query(upstream: &Upstream) -> bool {
    upstream.destination_type == "prepared_query"
}
