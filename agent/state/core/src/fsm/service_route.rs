//! The command that stores the routes of Kubernetes Services.

mod validate;

use lictor_api::types::kubernetes::RouteChanges;

use super::Response;
use crate::state::{State, route_changes::RoutesBefore, service_route::RouteKey, watch::Change};
pub use validate::{InvalidRoute, validate};

/// Applies the removals first, so that one command can replace a route with all of its slices.
pub(super) fn apply(state: &mut State, change: &mut Change<'_>, changes: RouteChanges) -> Response {
    let RouteChanges { cluster, updated, removed } = changes;
    let before = RoutesBefore::of(state);
    for name in removed {
        state.service_routes.remove(change, &RouteKey { cluster: cluster.clone(), name });
    }
    for update in updated {
        state.service_routes.update(change, &cluster, update);
    }
    before.apply_changes(state, change);
    Response::Done
}

#[cfg(test)]
mod tests;
