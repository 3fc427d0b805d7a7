//! The command that stores the records of the Kubernetes Gateway API.

mod validate;

use lictor_api::types::gateway_api::{RecordChanges, RecordUpdate};

use super::Response;
use crate::{
    feature_level::GATEWAY_API_LEVEL,
    state::{State, route_changes::RoutesBefore, watch::Change},
};
pub use validate::{InvalidRecord, validate};

pub(super) fn feature_level(changes: &RecordChanges) -> u32 {
    let levels = changes.updated.iter().filter_map(RecordUpdate::feature_level);
    levels.max().unwrap_or(GATEWAY_API_LEVEL)
}

/// Applies the removals first, so an update wins over a removal of the same key.
pub(super) fn apply(
    state: &mut State,
    change: &mut Change<'_>,
    changes: RecordChanges,
) -> Response {
    let RecordChanges { cluster, updated, removed } = changes;
    let before = RoutesBefore::of(state);
    for key in &removed {
        state.gateway_records.remove(change, &cluster, key);
    }
    for update in updated {
        state.gateway_records.update(change, &cluster, update);
    }
    before.apply_changes(state, change);
    Response::Done
}

#[cfg(test)]
mod tests;
