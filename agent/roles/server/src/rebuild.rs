//! Tracks whether this server's state is complete, and the risks for a rebuild from Kubernetes.

mod ca_backup;
mod checkpoint;
pub mod secondaries;
mod startup;

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use arc_swap::{ArcSwap, ArcSwapOption};
use lictor_api::types::rebuild::RebuildRisk;
use lictor_auth::kubernetes::Kubernetes;
use lictor_core::state::{State, WatchSet};
use lictor_mesh::rebuild::{self, Awaited};
use tokio::sync::watch;

use crate::{Server, ca::MeshCa};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Applies while there is a risk, so that `doctor` soon confirms a fix.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The progress of the comparison between this server's data and the checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StartupCheck {
    Pending,
    /// The Kubernetes API server is unreachable, and `kubernetes.require_checkpoint` is off.
    Postponed,
    Done,
}

#[derive(Debug)]
pub struct RebuildMonitor {
    startup: watch::Sender<StartupCheck>,
    has_asked_secondaries: watch::Sender<bool>,
    /// Whether a checkpoint vouches for the secondaries' resources, or the user has waived that.
    has_checkpoint: AtomicBool,
    /// The index of a state that awaits no cluster. Thousands of streams ask about the same state.
    complete_index: AtomicU64,
    checkpoint_risk: ArcSwapOption<RebuildRisk>,
    lost_data_risk: ArcSwapOption<RebuildRisk>,
    ca_risk: ArcSwapOption<RebuildRisk>,
    secondary_risks: ArcSwap<Vec<RebuildRisk>>,
}

impl Server {
    pub(crate) fn startup_check(&self) -> StartupCheck {
        *self.startup_check.borrow()
    }

    pub(crate) fn has_checked_state(&self) -> bool {
        self.startup_check() == StartupCheck::Done && *self.has_asked_secondaries.borrow()
    }
}

impl RebuildMonitor {
    /// The caller must start [`Self::watch_secondaries`], and with `has_kubernetes` also [`Self::run`].
    pub fn new(server: &Server, has_kubernetes: bool) -> Self {
        if !has_kubernetes {
            server.startup_check.send_replace(StartupCheck::Done);
        }
        let (has_checkpoint, complete_index, checkpoint_risk, ca_risk, secondary_risks) =
            Default::default();
        Self {
            startup: server.startup_check.clone(),
            has_asked_secondaries: server.has_asked_secondaries.clone(),
            has_checkpoint,
            complete_index,
            checkpoint_risk,
            lost_data_risk: ArcSwapOption::empty(),
            ca_risk,
            secondary_risks,
        }
    }

    pub async fn wait_for(&self, progress: StartupCheck) {
        drop(self.startup.subscribe().wait_for(|now| *now >= progress).await);
        drop(self.has_asked_secondaries.subscribe().wait_for(|it| *it).await);
    }

    /// See [`rebuild::awaited_source`].
    pub fn awaited_source<'a>(
        &self,
        state: &'a State,
        topics: &mut WatchSet,
    ) -> Option<Awaited<'a>> {
        if self.complete_index.load(Ordering::Relaxed) == state.index {
            return None;
        }
        let awaited = rebuild::awaited_source(state, topics);
        if awaited.is_none() {
            self.complete_index.store(state.index, Ordering::Relaxed);
        }
        awaited
    }

    pub fn risks(&self) -> Vec<RebuildRisk> {
        let risks = [&self.checkpoint_risk, &self.lost_data_risk, &self.ca_risk]
            .map(|risk| risk.load().as_deref().cloned());
        risks.into_iter().flatten().chain(self.secondary_risks.load().iter().cloned()).collect()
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
}

fn pause(risk: &ArcSwapOption<RebuildRisk>) -> Duration {
    if risk.load().is_some() { RECHECK_INTERVAL } else { CHECK_INTERVAL }
}
