//! The command that stores the records of the Kubernetes Gateway API.

mod validate;

use lictor_api::types::gateway_api::RecordChanges;

use super::Response;
use crate::state::{State, watch::Change};
pub use validate::{InvalidRecord, validate};

/// Applies the removals first, so an update wins over a removal of the same key.
pub(super) fn apply(
    state: &mut State,
    change: &mut Change<'_>,
    changes: RecordChanges,
) -> Response {
    let RecordChanges { cluster, updated, removed } = changes;
    for key in &removed {
        state.gateway_records.remove(change, &cluster, key);
    }
    for update in updated {
        state.gateway_records.update(change, &cluster, update);
    }
    Response::Done
}

#[cfg(test)]
mod tests;
