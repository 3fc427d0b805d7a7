//! The server role of an agent: replicated writes, consistent reads and leader tasks.
//!
//! The HTTP, DNS and gRPC handlers reach Raft through [`Server`], which forwards writes to the
//! leader, and implements read barriers and blocking queries. During an election, requests wait for
//! up to the hold timeout instead of failing.
//!
//! This crate also contains cluster bootstrap, autopilot, the built-in CA, snapshot save and
//! restore, and the other tasks that run on the leader. Raft itself is in `lictor_consensus`, and
//! `lictor_app` starts the tasks.

#![forbid(unsafe_code)]

pub mod acl_validation;
pub mod archive;
pub mod autopilot;
pub mod bootstrap;
pub mod ca;
mod checkpoint;
pub mod consistency_check;
pub mod consul_import;
pub mod coordinates;
pub mod kubernetes_acl;
pub mod leader;
mod leader_retry;
pub mod no_leader;
pub mod peer_service;
pub mod rebuild;
pub mod reconcile;
mod remote;
pub mod remote_services;
pub mod replication;
pub mod scale_down;
mod security_settings;
pub mod sessions;
pub mod sidecar_reports;
pub mod snapshots;
#[doc(hidden)]
pub mod testing;
pub mod tokens;
pub mod traffic;
pub mod ttl_checks;

use std::{future::Future, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use lictor_api::{
    error::chain,
    query::{Consistency, QueryMeta, QueryOptions},
};
use lictor_consensus::{Committed, Consensus, ConsensusError, Leader, PeerDirectory};
use lictor_core::{
    fault_injection::{Bug, is_planted},
    fsm::{Command, Rejection, Response, catalog::check_duplicated_tags_limit},
    state::{State, WatchSet},
};
use lictor_runtime::{backoff::extended, metrics::Sample};
use lictor_store::Store;
use lictor_telemetry::metrics;
use lictor_transport::MAX_COMMAND_BYTES;
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Mutex as AsyncMutex, Semaphore, watch},
    time::{Instant, sleep, sleep_until, timeout},
};

use leader_retry::{LEADER_RETRY_INTERVAL, LeaderRetry};

/// A leader counts as present if this server heard from it within this time.
const LEADER_CONTACT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time that a follower waits for its own state to include a forwarded write, after the
/// leader has committed the write.
const FORWARDED_WRITE_APPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// The last-contact time reported by a server that has not heard from any leader since it started.
///
/// COMPAT: Consul reports Go's maximum duration. Clients that limit staleness, such as
/// consul-template, then query the leader.
const NO_LEADER_CONTACT_AGE: Duration = Duration::from_millis(9_223_372_036_854);

/// gRPC metadata key that marks a RESOURCE_EXHAUSTED status as caused by a full disk. Older servers
/// ignore the key and report the error as an overload.
pub(crate) const DISK_FULL_METADATA_KEY: &str = "lictor-disk-full";

/// Error returned by reads and writes on a [`Server`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServerError {
    /// No leader was elected within the time that a request may wait for one. Nothing was changed,
    /// so the request can be retried.
    #[error("no cluster leader")]
    NoLeader,
    /// The command may or may not have been committed. The caller must read the state to find out.
    #[error("leadership lost while committing log")]
    LeadershipLost,
    /// Too many writes are pending. Nothing was changed. Retryable after a delay.
    #[error("rate limit exceeded, try again later or against a different server")]
    Overloaded,
    /// The server is stopping. Retryable on another server.
    #[error("shutting down")]
    ShuttingDown,
    /// The command was committed, but the state machine rejected it as invalid. Nothing was
    /// changed.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// Some servers are too old to apply the command. Nothing was changed.
    #[error(
        "this needs feature level {wanted} and the cluster has {level}: run the newest version on \
         every server, then try again"
    )]
    OldServers {
        /// The feature level that the command requires.
        wanted: u32,
        /// The cluster's current feature level.
        level: u32,
    },
    /// The command exceeds a size limit or cannot be stored. Nothing was changed.
    #[error("{0}")]
    TooLarge(String),
    /// The servers have no disk space for the command. Nothing was changed.
    #[error("{0}")]
    DiskFull(String),
    /// The membership change is not possible. Nothing was changed.
    #[error("{0}")]
    Refused(String),
}

impl From<ConsensusError> for ServerError {
    fn from(error: ConsensusError) -> Self {
        match error {
            ConsensusError::NoLeader => Self::NoLeader,
            ConsensusError::LeadershipLost => Self::LeadershipLost,
            ConsensusError::Overloaded => Self::Overloaded,
            ConsensusError::DiskFull(reason) => Self::DiskFull(reason),
            ConsensusError::ShuttingDown => Self::ShuttingDown,
            ConsensusError::Refused(reason) => Self::Refused(reason),
        }
    }
}

/// One server's interface for reading and writing the cluster's replicated state.
pub struct Server {
    store: Arc<Store>,
    consensus: Consensus,
    leader: remote::LeaderForwarder,
    hold_timeout: Duration,
    session_timers: Mutex<sessions::SessionTimers>,
    autopilot: autopilot::LatestAutopilotReport,
    sidecar_reports: Mutex<sidecar_reports::SidecarReportStore>,
    traffic: traffic::Traffic,
    startup_check: watch::Sender<rebuild::StartupCheck>,
    has_asked_secondaries: watch::Sender<bool>,
    /// Limits the number of concurrent snapshot downloads.
    snapshot_download_permits: Arc<Semaphore>,
    /// Allows one snapshot restore at a time. The lock is held until the restore ends, even if the
    /// client disconnects.
    restore_lock: Arc<AsyncMutex<()>>,
}

impl Server {
    /// Creates a server from a store and the consensus instance that writes to it. Requests wait
    /// for up to `hold_timeout` for a leader.
    pub fn new(
        store: Arc<Store>,
        consensus: Consensus,
        peers: PeerDirectory,
        hold_timeout: Duration,
    ) -> Self {
        let leader = remote::LeaderForwarder::new(peers, consensus.leader());
        Self {
            store,
            consensus,
            leader,
            hold_timeout,
            session_timers: Mutex::default(),
            autopilot: autopilot::LatestAutopilotReport::empty(),
            sidecar_reports: Mutex::default(),
            traffic: traffic::Traffic::default(),
            startup_check: watch::Sender::new(rebuild::StartupCheck::Pending),
            has_asked_secondaries: watch::Sender::default(),
            snapshot_download_permits: Arc::new(Semaphore::new(
                snapshots::MAX_CONCURRENT_DOWNLOADS as usize,
            )),
            restore_lock: Arc::default(),
        }
    }

    /// Returns the store that holds the current state and its watches.
    pub fn store(&self) -> &Arc<Store> {
        &self.store
    }

    /// Returns the Raft handle, which reports leadership, peers and statistics.
    pub fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    /// Returns the shared cell that holds autopilot's latest health report. The cell is empty
    /// unless this server is the leader.
    pub fn autopilot(&self) -> &autopilot::LatestAutopilotReport {
        &self.autopilot
    }

    /// Returns the addresses of the other servers and the connections to them.
    pub fn peers(&self) -> &PeerDirectory {
        self.leader.peers()
    }

    /// Replicates a command and returns only whether it took effect. `Ok(false)` means that a
    /// condition, such as a check-and-set index, did not hold.
    ///
    /// This is the simplest of the three write methods. Use [`Self::submit`] to get the state
    /// machine's response, or [`Self::commit`] to also get the log index.
    pub async fn propose(&self, command: Command) -> Result<bool, ServerError> {
        Ok(self.submit(command).await? != Response::Applied(false))
    }

    /// Replicates a command and returns the state machine's response, such as a transaction's
    /// results.
    ///
    /// This is [`Self::commit`] without the log index. Use [`Self::propose`] if a boolean result is
    /// enough.
    pub async fn submit(&self, command: Command) -> Result<Response, ServerError> {
        Ok(self.commit(command).await?.response)
    }

    /// Replicates a command and returns both the state machine's response and the log index.
    /// [`Self::propose`] and [`Self::submit`] are wrappers that return less.
    ///
    /// A follower forwards the command to the leader. A follower that is far behind may not have
    /// applied the command when this method returns. Build replies from the command and the index
    /// ([`State::index_of`]) instead of reading the change back.
    ///
    /// # Errors
    /// [`Response::Rejected`] is returned as [`ServerError::Rejected`]. After
    /// [`ServerError::NoLeader`], nothing was changed. After [`ServerError::LeadershipLost`], the
    /// outcome is unknown.
    pub async fn commit(&self, command: Command) -> Result<Committed, ServerError> {
        let (started, latency) = (std::time::Instant::now(), command_latency_metric(&command));
        self.wait_for_feature_level(command.feature_level()).await?;
        check_duplicated_tags_limit(&self.store.snapshot(), &command)
            .map_err(|error| ServerError::TooLarge(error.to_string()))?;
        let encoded = encode_command(&command)?;
        let effect = command.classify_disk_usage(&self.store.snapshot(), encoded.len());
        drop(command);
        let propose = || async {
            match self.current_leader()? {
                leader if leader.is_self => {
                    self.consensus.propose_encoded(encoded.clone(), effect).await
                }
                leader => {
                    let done = self.leader.propose(&leader, encoded.clone()).await?;
                    // Wait briefly until this follower has applied the write, so that the request
                    // handler can read the result. The wait may time out on a server that is
                    // catching up, but the write is committed in either case.
                    drop(
                        timeout(FORWARDED_WRITE_APPLY_TIMEOUT, self.consensus.applied(done.index))
                            .await,
                    );
                    Ok(done)
                }
            }
        };
        let held = self.retry_while_leaderless(propose).await;
        if let Some(latency) = latency {
            latency.observe_since(started);
        }
        match held? {
            Committed { response: Response::Rejected(rejection), .. } => Err(rejection.into()),
            committed => Ok(committed),
        }
    }

    /// Waits until the cluster reaches the `wanted` feature level. A new cluster sets its level
    /// shortly after the first election.
    pub async fn wait_for_feature_level(&self, wanted: u32) -> Result<(), ServerError> {
        let deadline = Instant::now() + self.hold_timeout;
        loop {
            let level = self.store.snapshot().cluster.feature_level;
            if level >= wanted {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(ServerError::OldServers { wanted, level });
            }
            sleep(LEADER_RETRY_INTERVAL).await;
        }
    }

    /// Waits until the local state is fresh enough for `consistency`. Never fails for stale reads.
    pub async fn barrier(&self, consistency: Consistency) -> Result<(), ServerError> {
        let unguarded = consistency == Consistency::Default && is_planted(Bug::ReadWithoutBarrier);
        let is_fresh = consistency == Consistency::Default && self.consensus.is_fresh();
        if consistency == Consistency::Stale || is_fresh || unguarded {
            return Ok(());
        }
        self.catch_up_with_leader(consistency).await
    }

    /// Confirms the leader's commit index with the leader or a quorum, and waits until this server
    /// has applied that index. This is the slow path of [`Self::barrier`].
    ///
    /// Returns a boxed future to keep blocking queries small. An `async fn` would also be compiled
    /// again in every calling crate.
    fn catch_up_with_leader(
        &self,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<(), ServerError>> {
        let read = move || async move {
            match self.current_leader()? {
                leader if leader.is_self => self.consensus.barrier(consistency).await,
                _ => {
                    let index = self.leader.read_index(consistency).await?;
                    self.consensus.applied(index).await
                }
            }
        };
        Box::pin(self.retry_while_leaderless(read))
    }

    /// Returns the state for a read, and implements Consul's blocking queries. Stale reads never
    /// fail.
    ///
    /// `topics` names the parts of the state to watch, and must cover all data that the response
    /// depends on. The index of the response is the index at which those parts last changed. If the
    /// client sent an index, the call blocks until one of those parts changes. It blocks for at
    /// most `options.wait`, plus up to a sixteenth of that time as jitter. The caller must have
    /// capped the wait at `max_query_time`.
    ///
    /// The call does not block if the client's index is higher than the cluster's current index.
    /// The client received such an index before the cluster was rebuilt or reverted to an older
    /// state. Blocking would make the client miss every change until the cluster's index caught up.
    pub async fn query(
        &self,
        options: &QueryOptions,
        topics: &WatchSet,
    ) -> Result<(QueryMeta, Arc<State>), ServerError> {
        metrics::RPC_QUERY.increment();
        let consistency = self.effective_consistency(options);
        self.barrier(consistency).await?;
        let is_ahead = || options.index > 1 && options.index > self.store.snapshot().index;
        // The client's index may be ahead only because this server lags. Catch up before concluding
        // that the index comes from a rebuilt or reverted cluster.
        let is_foreign = is_ahead()
            && self.known_leader()
            && self.catch_up_with_leader(Consistency::Default).await.is_ok()
            && is_ahead();
        let state = if options.index == 0 || is_foreign {
            self.store.snapshot()
        } else {
            self.wait_for_change(options, topics, consistency).await?
        };
        Ok((self.query_meta(consistency, topics.index(&state)), state))
    }

    /// Waits until the watched parts of the state (`topics`) change or the wait time expires, and
    /// then returns the state. The future is boxed, so that it does not enlarge the future of a
    /// non-blocking read.
    fn wait_for_change<'a>(
        &'a self,
        options: &'a QueryOptions,
        topics: &'a WatchSet,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Arc<State>, ServerError>> {
        let deadline = Instant::now() + extended(options.wait.unwrap_or_default());
        let may_be_old = consistency == Consistency::Stale;
        Box::pin(async move {
            tokio::select! {
                // Poll the branch for state changes first, because one change may wake thousands of
                // queries.
                biased;
                state = self.store.changed_after(options.index, topics) => Ok(state),
                () = self.wait_for_leader_loss(), if !may_be_old => Err(ServerError::NoLeader),
                () = sleep_until(deadline) => {
                    // The wait expired without a local change. Confirm that the state is current,
                    // because a partitioned server would have missed changes.
                    self.barrier(consistency).await?;
                    Ok(self.store.snapshot())
                }
            }
        })
    }

    /// Returns the response metadata, such as the time since the last leader contact, for a read at
    /// log index `index`.
    pub fn query_meta(&self, consistency: Consistency, index: u64) -> QueryMeta {
        let last_contact = match consistency {
            Consistency::Stale => self.consensus.last_contact().unwrap_or(NO_LEADER_CONTACT_AGE),
            Consistency::Default | Consistency::Consistent => Duration::ZERO,
        };
        QueryMeta {
            index,
            last_contact_ms: u64::try_from(last_contact.as_millis()).unwrap_or(u64::MAX),
            known_leader: self.known_leader(),
            consistency,
        }
    }

    /// Locks the session and lock-delay timers, which run while this server is the leader.
    fn lock_session_timers(&self) -> MutexGuard<'_, sessions::SessionTimers> {
        self.session_timers.lock()
    }

    /// Returns whether this server knows of a leader, which may be itself.
    pub fn known_leader(&self) -> bool {
        self.consensus.has_leader()
    }

    /// Completes once this server has been without a leader for longer than an election takes,
    /// which means that its state may be stale. Cancel safe.
    pub async fn wait_for_leader_loss(&self) {
        let mut is_cut_off = self.consensus.is_cut_off();
        while is_cut_off.wait_for(|is_cut_off| *is_cut_off).await.is_ok() {
            // Also check when this server last heard from a leader. The `is_cut_off` flag alone is
            // not enough, because it can still be set just after this server becomes the leader.
            let heard = self.consensus.last_contact();
            if heard.is_none_or(|ago| ago > LEADER_CONTACT_TIMEOUT) {
                return;
            }
            sleep(LEADER_CONTACT_TIMEOUT).await;
        }
        // The loop ends only if Raft has stopped, which also counts as losing the leader.
    }

    /// Returns whether this follower is falling behind because its disk is full.
    pub fn is_stalled_by_full_disk(&self) -> bool {
        self.consensus.is_stalled()
    }

    /// Returns whether this server is the leader.
    pub fn is_leader(&self) -> bool {
        self.consensus.leader().borrow().as_ref().is_some_and(|leader| leader.is_self)
    }

    /// Transfers leadership to another voter. Does nothing on a follower or if there is no other
    /// voter.
    pub async fn transfer_leadership(&self) {
        let others = self.consensus.peers().iter().filter(|peer| peer.voter).count() > 1;
        if others
            && self.is_leader()
            && let Err(error) = self.consensus.transfer_leader(None).await
        {
            tracing::warn!(%error, "failed to transfer leadership");
        }
    }

    /// Removes this server from Raft, so that it no longer counts toward the quorum. The last voter
    /// is not removed.
    pub async fn leave_raft(&self, own_node_id: &str) {
        let voters = self.consensus.peers().iter().filter(|peer| peer.voter).count();
        if voters > 1
            && let Err(error) = self.remove_raft_peer(own_node_id).await
        {
            tracing::warn!(%error, "failed to leave Raft; the other servers will remove this server");
        }
    }

    /// Removes a server from Raft. If the leader removes itself, it transfers leadership first.
    pub async fn remove_raft_peer(&self, node_id: &str) -> Result<(), ServerError> {
        if self.current_leader().is_ok_and(|leader| leader.is_self && leader.node_id == node_id) {
            self.transfer_leadership().await;
        }
        let removed = async || match self.current_leader()? {
            leader if leader.is_self => self.consensus.remove(node_id).await,
            leader => self.leader.remove(&leader, node_id).await,
        };
        self.retry_while_leaderless(removed).await
    }

    /// Returns the current leader, or [`ConsensusError::NoLeader`] if none is known.
    pub fn current_leader(&self) -> Result<Leader, ConsensusError> {
        self.consensus.leader().borrow().clone().ok_or(ConsensusError::NoLeader)
    }

    /// Returns the effective consistency mode. A stale read that would exceed the client's
    /// `max_stale` becomes a default read.
    fn effective_consistency(&self, options: &QueryOptions) -> Consistency {
        match (options.consistency, options.max_stale) {
            (Consistency::Stale, Some(limit)) => match self.consensus.last_contact() {
                Some(age) if age <= limit => Consistency::Stale,
                _ => Consistency::Default,
            },
            (consistency, _) => consistency,
        }
    }

    /// Calls `attempt`, and retries the call while the cluster has no leader. Fails with
    /// [`ServerError::NoLeader`] if there is still no leader after `hold_timeout`.
    pub async fn retry_while_leaderless<T, F>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T, ServerError>
    where
        F: Future<Output = Result<T, ConsensusError>>,
    {
        let deadline = Instant::now() + self.hold_timeout;
        let mut retry = None;
        loop {
            match attempt().await {
                Err(ConsensusError::NoLeader) => {}
                Err(ConsensusError::LeadershipLost) if is_planted(Bug::UnknownRetried) => {}
                other => return Ok(other?),
            }
            let retry = retry.get_or_insert_with(|| LeaderRetry::new(self.consensus.leader()));
            retry.wait(deadline).await?;
        }
    }
}

/// Encodes a command for the Raft log. Rejects a command that is too large or cannot be decoded
/// again, because such a log entry would stop a server permanently.
fn encode_command(command: &Command) -> Result<Bytes, ServerError> {
    let bytes = command.encode().expect("commands are text, numbers and maps");
    if bytes.len() > MAX_COMMAND_BYTES {
        return Err(ServerError::TooLarge(format!(
            "the change would take {} bytes in the log, but the limit is {MAX_COMMAND_BYTES}: \
             split it into several requests",
            bytes.len()
        )));
    }
    Command::decode(&bytes).map_err(|error| {
        ServerError::TooLarge(format!("the change cannot be stored: {}", chain(&error)))
    })?;
    Ok(bytes.into())
}

/// Returns the latency metric of this type of command.
fn command_latency_metric(command: &Command) -> Option<&'static Sample> {
    match command {
        Command::Register(_) => Some(&metrics::CATALOG_REGISTER),
        Command::Deregister(_) => Some(&metrics::CATALOG_DEREGISTER),
        Command::Kv(_) => Some(&metrics::KVS_APPLY),
        Command::ConfigEntry(_) => Some(&metrics::CONFIG_ENTRY_APPLY),
        Command::Intention(_) => Some(&metrics::INTENTION_APPLY),
        Command::PreparedQuery(_) => Some(&metrics::PREPARED_QUERY_APPLY),
        Command::Session(_) => Some(&metrics::SESSION_APPLY),
        Command::Transaction(_) => Some(&metrics::TXN_APPLY),
        Command::Acl(_)
        | Command::Ca(_)
        | Command::Claim(_)
        | Command::Cluster(_)
        | Command::Restore(_)
        | Command::Autopilot(_)
        | Command::Coordinate(_)
        | Command::GatewayRecords(_)
        | Command::ObservedCalls(_)
        | Command::Replication(_)
        | Command::VirtualAddress(_)
        | Command::SetSecurityProfile(_)
        | Command::SetAccessDefaults(_)
        | Command::Holder(_)
        | Command::Join(_)
        | Command::Peering(_)
        | Command::ServiceRoutes(_) => None,
    }
}

#[cfg(test)]
mod tests;
