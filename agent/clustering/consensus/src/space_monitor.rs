//! Background task: watches the free disk space and compacts early when it is low.
//!
//! Normal compaction keeps two snapshots and the log back to the older one. With low space, this
//! task keeps only the newest snapshot and the log after it.

use std::{sync::Arc, time::Duration};

use lictor_store::Store;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::{
    task,
    time::{Instant, sleep, timeout},
};

use super::{
    Consensus,
    log_store::LogReader,
    snapshot::{OutgoingSnapshots, SnapshotStore},
    space::{DiskPressure, DiskSpace},
    state_machine::Engine,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum delay between two disk space checks, and the delay between two requests to purge the
/// log.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long the disk space monitor waits for a log purge or a log flush.
const PURGE_OR_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the disk space monitor waits for a snapshot. If the snapshot takes longer, a later
/// check purges the log.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct SpaceMonitor {
    engine: Engine,
    log: LogReader,
    store: Arc<Store>,
    space: Arc<DiskSpace>,
    snapshots: Arc<SnapshotStore>,
    outgoing: Arc<OutgoingSnapshots>,
    /// The log index at which the state's encoded size was last measured, and the earliest time for
    /// the next measurement.
    measured: (u64, Instant),
}

impl SpaceMonitor {
    pub(super) fn new(consensus: &Consensus) -> Self {
        Self {
            engine: consensus.engine.clone(),
            log: consensus.log.clone(),
            store: consensus.store.clone(),
            space: consensus.snapshots.space.clone(),
            snapshots: consensus.snapshots.clone(),
            outgoing: consensus.calls.snapshots.clone(),
            measured: (0, Instant::now()),
        }
    }

    /// Checks the free disk space periodically and compacts the log when space is low. Never
    /// returns.
    pub(super) async fn run(mut self) {
        let mut was_full = false;
        loop {
            if timeout(CHECK_INTERVAL, self.space.compaction_due.notified()).await.is_ok() {
                sleep(POLL_INTERVAL).await;
            }
            // Write the commit index to disk, because no other write does so while the log is idle.
            // After a crash, this server needs the index to detect a new leader that has lost
            // committed entries.
            if self.log.has_unsaved_commit_point() {
                timeout(PURGE_OR_FLUSH_TIMEOUT, self.log.flush()).await.ok();
            }
            if self.space.measure().is_space_low() {
                self.measure_state().await;
                self.reclaim_disk_space().await;
            }
            if self.space.is_reserve_file_depleted() {
                let space = self.space.clone();
                task::spawn_blocking(move || space.refill_reserve_file()).await.ok();
            }
            was_full = self.log_disk_full_transition(was_full);
        }
    }

    /// Logs when the disk becomes full or has space again. Returns whether it is full.
    fn log_disk_full_transition(&self, was_full: bool) -> bool {
        let usage = *self.space.usage();
        let is_full = usage.reported_pressure() > DiskPressure::None;
        let (available_bytes, needed_bytes) =
            (usage.available_bytes(), usage.bytes_needed_to_add_data());
        match (was_full, is_full) {
            (false, true) => tracing::error!(
                available_bytes,
                needed_bytes,
                "the disk of the data directory is full; enlarge the disk, or delete unneeded records through the API"
            ),
            (true, false) => tracing::info!("the disk of the data directory has space again"),
            _ => {}
        }
        is_full
    }

    /// Encodes the state to measure its size. Only the size of the KV store is tracked
    /// continuously.
    async fn measure_state(&mut self) {
        let (state, begun) = (self.store.snapshot(), Instant::now());
        let (index, space) = (state.raft_index(), self.space.clone());
        if index == self.measured.0
            || begun < self.measured.1
            || space.usage().needs_snapshot_to_free_space()
        {
            return;
        }
        let measure = move || state.encoder().map(|it| space.set_state_size(&state, it.length()));
        task::spawn_blocking(measure).await.ok();
        self.measured = (index, Instant::now() + CHECK_INTERVAL.max(begun.elapsed() * 9));
    }

    async fn reclaim_disk_space(&self) {
        let has_spare = self.space.usage().has_spare_snapshot;
        self.space.usage().is_compacting = has_spare;
        // Take another snapshot only if the old log entries could be purged. While a follower still
        // needs them, a snapshot would free no space.
        let is_purged = self.keep_only_newest_snapshot().await;
        let is_behind = self.snapshots.newest_index() < self.store.snapshot().raft_index();
        if is_purged && is_behind && self.space.measure().needs_snapshot_to_free_space() {
            self.space.usage().is_compacting = true;
            self.take_snapshot().await;
            self.keep_only_newest_snapshot().await;
        }
        self.space.measure();
        self.space.usage().is_compacting = false;
    }

    pub(super) fn has_applied(&self, index: u64) -> bool {
        self.store.snapshot().raft_index() >= index.max(1)
    }

    pub(super) async fn take_snapshot(&self) {
        let mut attempts = self.snapshots.attempts.subscribe();
        if self.engine.trigger().snapshot().await.is_ok() {
            timeout(SNAPSHOT_TIMEOUT, attempts.changed()).await.ok();
        }
    }

    /// Deletes the older snapshot, and purges the log entries that the newest snapshot covers.
    /// Returns whether all of those entries were purged.
    pub(super) async fn keep_only_newest_snapshot(&self) -> bool {
        if self.space.usage().has_spare_snapshot {
            let snapshots = self.snapshots.clone();
            task::spawn_blocking(move || snapshots.remove_older_snapshot()).await.ok();
        }
        let newest = self.snapshots.newest_index();
        let upto = newest.min(self.outgoing.oldest().unwrap_or(u64::MAX));
        let purged = || {
            let metrics = self.engine.metrics();
            let purged = metrics.borrow_watched().purged;
            purged.map_or(0, |purged| purged.index)
        };
        if purged() < upto {
            let purge = async {
                // Repeat the purge request, because openraft ignores it until openraft knows about
                // the new snapshot.
                while purged() < upto && self.engine.trigger().purge_log(upto).await.is_ok() {
                    sleep(POLL_INTERVAL).await;
                }
                self.log.flush().await;
            };
            timeout(PURGE_OR_FLUSH_TIMEOUT, purge).await.ok();
        }
        purged() >= newest
    }
}
