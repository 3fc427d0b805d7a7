//! Detects that this server has started with lost or older data, and checks the Kubernetes objects
//! that a rebuild needs.
//!
//! Such data looks complete, so only the operator's checkpoint reveals the loss. The server reads the
//! checkpoint itself, because proxies can reconnect before the operator does.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwapOption;
use lictor_api::{
    query::Consistency,
    types::rebuild::{
        AWAITING_NOTE, CHECKPOINT_CONFIG_MAP, CHECKPOINT_KEY, LastCompleteState, RebuildRisk,
        RebuildState, StatePosition, UNCONFIRMED_NOTE, synced_note,
    },
};
use lictor_auth::kubernetes::{Kubernetes, KubernetesError};
use lictor_core::{
    fsm::Command,
    state::{State, Topic, WatchSet, heartbeat::placeholder},
};
use lictor_mesh::rebuild;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{Server, ServerError, ca::MeshCa};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Applies while there is a risk, so that `doctor` soon confirms a fix.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The progress of the comparison between this server's data and the checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StartupCheck {
    Pending,
    /// The Kubernetes API server is unreachable.
    Postponed,
    Done,
}

#[derive(Debug)]
pub struct RebuildMonitor {
    startup: watch::Sender<StartupCheck>,
    /// The index of a state that awaits no cluster. Thousands of streams ask about the same state.
    complete_index: AtomicU64,
    checkpoint_risk: ArcSwapOption<RebuildRisk>,
    ca_risk: ArcSwapOption<RebuildRisk>,
}

impl RebuildMonitor {
    /// With `has_kubernetes`, the caller must start [`Self::run`].
    pub fn new(has_kubernetes: bool) -> Self {
        let startup = if has_kubernetes { StartupCheck::Pending } else { StartupCheck::Done };
        let (complete_index, checkpoint_risk, ca_risk) = Default::default();
        Self { startup: watch::Sender::new(startup), complete_index, checkpoint_risk, ca_risk }
    }

    pub async fn wait_for(&self, progress: StartupCheck) {
        drop(self.startup.subscribe().wait_for(|now| *now >= progress).await);
    }

    /// See [`rebuild::awaited_cluster`].
    pub fn awaited_cluster<'a>(&self, state: &'a State, topics: &mut WatchSet) -> Option<&'a str> {
        if self.complete_index.load(Ordering::Relaxed) == state.index {
            return None;
        }
        let awaited = rebuild::awaited_cluster(state, topics);
        if awaited.is_none() {
            self.complete_index.store(state.index, Ordering::Relaxed);
        }
        awaited
    }

    pub fn risks(&self) -> Vec<RebuildRisk> {
        let risks = [&self.checkpoint_risk, &self.ca_risk].map(|it| it.load().as_deref().cloned());
        risks.into_iter().flatten().collect()
    }

    /// Never returns.
    pub async fn run(
        &self,
        kubernetes: &Kubernetes,
        server: &Server,
        ca: &MeshCa,
        datacenter: &str,
    ) {
        let checkpoint = async {
            self.check_at_startup(kubernetes, server, datacenter).await;
            self.monitor_checkpoint(kubernetes, server).await;
        };
        tokio::join!(Box::pin(checkpoint), Box::pin(self.back_up_ca(server, ca)));
    }

    async fn check_at_startup(&self, kubernetes: &Kubernetes, server: &Server, datacenter: &str) {
        loop {
            let checkpoint = read_checkpoint(kubernetes).await;
            self.checkpoint_risk.store(checkpoint.as_ref().err().map(unreadable).map(Arc::new));
            let progress = match checkpoint {
                Ok(saved) => match mark_lost_clusters(server, datacenter, &saved).await {
                    Ok(()) => StartupCheck::Done,
                    Err(error) => {
                        tracing::debug!(%error, "failed to compare the state with the checkpoint");
                        StartupCheck::Pending
                    }
                },
                // COMPAT: an older chart has no checkpoint, and grants no access to it.
                Err(error) if matches!(error.status(), Some(401 | 403)) => StartupCheck::Done,
                Err(_) => StartupCheck::Postponed,
            };
            self.startup.send_replace(progress);
            if progress == StartupCheck::Done {
                return;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Checks that the checkpoint has the claims and config entries of the previous round.
    async fn monitor_checkpoint(&self, kubernetes: &Kubernetes, server: &Server) {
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

    /// Every server writes the same copy, so that each one can report a failure.
    async fn back_up_ca(&self, server: &Server, authority: &MeshCa) {
        while authority.has_backup() {
            if server.barrier(Consistency::Default).await.is_err() {
                sleep(RETRY_INTERVAL).await;
                continue;
            }
            let saved = server.store().snapshot().ca.clone();
            let error = match saved.clone() {
                Some(ca) => authority.save_backup(ca).await.err(),
                None => authority.read_backup().await.err(),
            };
            let risk = error.map(|it| it.to_string()).map(|error| {
                if self.ca_risk.load().is_none() {
                    tracing::warn!(error, "the CA backup has failed, retrying");
                }
                match saved {
                    Some(_) => RebuildRisk::FailedCaBackup { error },
                    None => RebuildRisk::UnusableCaBackup { error },
                }
            });
            self.ca_risk.store(risk.map(Arc::new));
            let changed = server.store().wait_for(|state: &State, topics: &mut WatchSet| {
                topics.add(Topic::Roots);
                (state.ca != saved).then_some(())
            });
            _ = timeout(pause(&self.ca_risk), changed).await;
        }
    }
}

fn pause(risk: &ArcSwapOption<RebuildRisk>) -> Duration {
    if risk.load().is_some() { RECHECK_INTERVAL } else { CHECK_INTERVAL }
}

fn unreadable(error: &KubernetesError) -> RebuildRisk {
    RebuildRisk::UnreadableCheckpoint { error: error.summary() }
}

fn checkpoint_risk(
    checkpoint: Result<LastCompleteState, KubernetesError>,
    expected: &StatePosition,
) -> Option<RebuildRisk> {
    match checkpoint.map(|it| it.position) {
        Ok(Some(saved)) if saved.has_reached(expected) => None,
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
    let Some(position) = &saved.position else { return mark_unconfirmed(server, datacenter).await };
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
async fn mark_unconfirmed(server: &Server, datacenter: &str) -> Result<(), ServerError> {
    server.barrier(Consistency::Consistent).await?;
    let state = server.store().snapshot();
    // COMPAT: an older operator writes no note and no checkpoint.
    let note = synced_note(rebuild::position(&state).restored_at);
    let synced = state.heartbeats().filter(|it| it.check.notes == note);
    for cluster in Vec::from_iter(synced.map(|it| it.cluster)) {
        server
            .propose(Command::Register(placeholder(datacenter, cluster, UNCONFIRMED_NOTE)))
            .await?;
        tracing::warn!(cluster, "the checkpoint is missing or invalid; pods wait for the operator");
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
    }
}
