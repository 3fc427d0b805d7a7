//! Detects that this server has started with lost or older data.
//!
//! Such data looks complete, so only the operator's checkpoint reveals the loss. The server reads the
//! checkpoint itself, because proxies can reconnect before the operator does.

use std::sync::Arc;

use lictor_api::{
    query::Consistency,
    types::rebuild::{
        AWAITING_NOTE, CHECKPOINT_CONFIG_MAP, CHECKPOINT_KEY, LastCompleteState, RebuildRisk,
        RebuildState, StatePosition, synced_note,
    },
};
use lictor_auth::kubernetes::{Kubernetes, KubernetesError};
use lictor_core::{
    fsm::Command,
    state::{WatchSet, heartbeat::placeholder},
};
use lictor_mesh::rebuild;
use tokio::time::sleep;

use super::{RECHECK_INTERVAL, RETRY_INTERVAL, RebuildMonitor, StartupCheck, pause};
use crate::{Server, ServerError};

impl RebuildMonitor {
    /// Returns once the state was compared with the checkpoint.
    pub(super) async fn check_at_startup(
        &self,
        kubernetes: &Kubernetes,
        server: &Server,
        datacenter: &str,
    ) {
        let is_required = kubernetes.requires_checkpoint();
        loop {
            let checkpoint = read_checkpoint(kubernetes).await;
            let risk = checkpoint.as_ref().err().map(|error| match is_required {
                true => RebuildRisk::AwaitedCheckpoint { error: error.summary() },
                false => unreadable(error),
            });
            self.checkpoint_risk.store(risk.map(Arc::new));
            let is_done = *self.startup.borrow() == StartupCheck::Done;
            let progress = match &checkpoint {
                Ok(saved) => progress_after(mark_lost_clusters(server, datacenter, saved).await),
                Err(_) if is_done => StartupCheck::Done,
                Err(_) if is_required => StartupCheck::Pending,
                // COMPAT: an older chart has no checkpoint, and grants no access to it.
                Err(error) if error.status() == Some(403) => {
                    progress_after(ask_operators(server, datacenter).await)
                }
                Err(_) => StartupCheck::Postponed,
            };
            self.startup.send_replace(progress);
            if progress == StartupCheck::Done && checkpoint.is_ok() {
                return;
            }
            sleep(if is_done { RECHECK_INTERVAL } else { RETRY_INTERVAL }).await;
        }
    }

    /// Checks that the checkpoint has the claims and config entries of the previous round.
    pub(super) async fn monitor_checkpoint(&self, kubernetes: &Kubernetes, server: &Server) {
        let synced_position = || {
            let state = server.store().snapshot();
            let is_synced =
                rebuild::clusters(&state).values().any(|it| *it == RebuildState::Synced)
                    && self.awaited_cluster(&state, &mut WatchSet::default()).is_none();
            // The operator does not save the checkpoint for a mere change of the index.
            is_synced.then(|| StatePosition { index: 0, ..rebuild::position(&state) })
        };
        loop {
            let expected = synced_position();
            sleep(pause(&self.checkpoint_risk)).await;
            let risk = match expected {
                None => None,
                Some(expected) => checkpoint_risk(read_checkpoint(kubernetes).await, &expected),
            };
            self.checkpoint_risk.store(risk.map(Arc::new));
        }
    }
}

fn progress_after(comparison: Result<(), ServerError>) -> StartupCheck {
    let Err(error) = comparison else { return StartupCheck::Done };
    tracing::debug!(%error, "failed to compare the state with the checkpoint");
    StartupCheck::Pending
}

fn unreadable(error: &KubernetesError) -> RebuildRisk {
    RebuildRisk::UnreadableCheckpoint { error: error.summary() }
}

fn checkpoint_risk(
    checkpoint: Result<LastCompleteState, KubernetesError>,
    expected: &StatePosition,
) -> Option<RebuildRisk> {
    match checkpoint.map(|it| (it.position, it.records_error)) {
        Ok((Some(saved), error)) if saved.has_reached(expected) => {
            error.map(|error| RebuildRisk::UnsavedRecords { error })
        }
        Ok(_) => Some(RebuildRisk::OutdatedCheckpoint),
        Err(error) => Some(unreadable(&error)),
    }
}

/// A missing or invalid checkpoint counts as empty, as it does for the operator.
async fn read_checkpoint(kubernetes: &Kubernetes) -> Result<LastCompleteState, KubernetesError> {
    let text = kubernetes.read_config_map(CHECKPOINT_CONFIG_MAP, CHECKPOINT_KEY).await?;
    Ok(text.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default())
}

/// Makes proxies wait for the checkpoint's clusters if the state is older than the checkpoint. The
/// marks are replicated, because later writes can hide a rollback.
async fn mark_lost_clusters(
    server: &Server,
    datacenter: &str,
    saved: &LastCompleteState,
) -> Result<(), ServerError> {
    let Some(position) = &saved.position else { return ask_operators(server, datacenter).await };
    let is_current = || rebuild::position(&server.store().snapshot()).has_reached(position);
    if !is_current() {
        // This server may only lag behind the leader.
        server.barrier(Consistency::Consistent).await?;
    }
    if is_current() {
        return Ok(());
    }
    let known = rebuild::clusters(&server.store().snapshot());
    for cluster in &saved.clusters {
        if !known.get(cluster).is_some_and(RebuildState::holds_all_proxies) {
            server
                .propose(Command::Register(placeholder(datacenter, cluster, AWAITING_NOTE)))
                .await?;
            tracing::warn!(
                cluster,
                "the state was lost or rolled back; proxies wait for the operator"
            );
        }
    }
    server.barrier(Consistency::Consistent).await
}

/// Without a checkpoint, only an operator can tell whether the state is current.
async fn ask_operators(server: &Server, datacenter: &str) -> Result<(), ServerError> {
    server.barrier(Consistency::Consistent).await?;
    let state = server.store().snapshot();
    // COMPAT: an older operator writes no note and no checkpoint.
    let note = synced_note(rebuild::position(&state).restored_at);
    let synced = state.heartbeats().filter(|it| it.check.notes == note);
    for cluster in Vec::from_iter(synced.map(|it| it.cluster)) {
        server.propose(Command::Register(placeholder(datacenter, cluster, AWAITING_NOTE))).await?;
        tracing::warn!(
            cluster,
            "the checkpoint is missing or unreadable; proxies wait for the operator"
        );
    }
    server.barrier(Consistency::Consistent).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_must_have_the_expected_policy() {
        let at = |policy_index| StatePosition { policy_index, ..StatePosition::default() };
        let risks = [None, Some(4), Some(5), Some(6)].map(|index| {
            let saved = LastCompleteState { position: index.map(at), ..<_>::default() };
            checkpoint_risk(Ok(saved), &at(5)).is_some()
        });
        assert_eq!(risks, [true, true, false, false]);
        let (position, records_error) = (Some(at(5)), Some("too long".to_owned()));
        let risk = checkpoint_risk(
            Ok(LastCompleteState { position, records_error, ..<_>::default() }),
            &at(5),
        );
        assert!(matches!(risk, Some(RebuildRisk::UnsavedRecords { .. })));
    }
}
