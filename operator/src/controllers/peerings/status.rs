//! The status of a PeeringAcceptor or PeeringDialer.
//!
//! `Synced` reports whether the servers have the resource's token. `Ready` is true only if the
//! peering is also active and has no problem.

use std::sync::Arc;

use lictor_api::{
    names::prefix,
    types::peering::{Peering, PeeringState},
};
use lictor_crds::schema::Condition;

use crate::{
    context::Context,
    controllers::config_entries::{
        objects::Object,
        publish_conditions,
        status::{SyncFailure, is_same},
    },
};

/// Keeps a message within the CRD's limit.
const MAX_MESSAGE_BYTES: usize = 2048;

/// The peering of a resource, as the servers last reported it.
#[derive(Clone, Copy)]
pub(super) enum Observed<'a> {
    Unknown,
    Missing,
    Found(&'a Peering),
}

/// Writes the status if it has changed. The next reconciliation repeats a failed write.
pub(super) async fn publish<S>(
    context: &Context<S>,
    object: Arc<Object>,
    failure: Option<SyncFailure>,
    observed: Observed<'_>,
) {
    let (before, now) = (object.conditions(), conditions(&object, failure, observed));
    let state = match observed {
        Observed::Unknown => "UNKNOWN".to_owned(),
        Observed::Missing => "NONE".to_owned(),
        Observed::Found(peering) => peering.state.to_string(),
    };
    if !is_same(&before, &now) || object.data.data["status"]["state"] != state.as_str() {
        let fields = serde_json::Map::from_iter([("state".to_owned(), state.into())]);
        Box::pin(publish_conditions(context, object, before, now, fields)).await;
    }
}

fn conditions(
    object: &Object,
    failure: Option<SyncFailure>,
    observed: Observed<'_>,
) -> Vec<Condition> {
    let condition = |name: &str, status: &str, reason: &str, message: &str| Condition {
        r#type: name.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message: prefix(message, MAX_MESSAGE_BYTES).to_owned(),
        last_transition_time: String::new(),
        observed_generation: object.data.metadata.generation.unwrap_or_default(),
    };
    let not_synced = |reason: &str, text: &str| {
        vec![
            condition("Synced", "False", reason, text),
            condition("Ready", "False", "NotSynced", text),
        ]
    };
    match (failure, observed) {
        (Some(failure), _) => not_synced(failure.reason, &failure.text),
        (None, Observed::Found(peering)) => {
            let (status, reason, message) = readiness(peering);
            let synced = condition("Synced", "True", "Synced", "");
            vec![synced, condition("Ready", status, reason, &message)]
        }
        (None, _) => not_synced("PeeringMissing", "the peering was deleted on the servers"),
    }
}

/// Returns the status, the reason and the message of the condition `Ready`.
fn readiness(peering: &Peering) -> (&'static str, &'static str, String) {
    let problems = peering.stream_status.problems.iter().map(|it| it.detail.as_str());
    let problems = Vec::from_iter(problems).join("; ");
    let has_problems = !peering.stream_status.problems.is_empty();
    let (status, reason, message) = match peering.state {
        PeeringState::Terminated | PeeringState::Deleting => (
            "False",
            "Terminated",
            "the peer has deleted the peering: delete this object, or raise the annotation \
             peering-version of the PeeringAcceptor and copy the new token",
        ),
        PeeringState::Failing | PeeringState::Undefined => {
            ("False", "Failing", "the peer is not connected")
        }
        _ if has_problems => ("False", "Degraded", ""),
        PeeringState::Pending => ("Unknown", "Pending", "the peer has not used the token yet"),
        PeeringState::Establishing => ("Unknown", "Establishing", "connecting to the peer"),
        PeeringState::Active => ("True", "Active", ""),
    };
    (status, reason, if problems.is_empty() { message.to_owned() } else { problems })
}
