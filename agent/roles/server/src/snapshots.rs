//! Saves and restores snapshots of the whole state, on request or on a schedule.
//!
//! An archive is fully verified before a restore changes anything. The state is then replicated
//! through the log in parts that are applied atomically ([`lictor_core::fsm::restore`]), so every
//! server receives it. The Raft log, membership and leadership are unchanged. The archive is read
//! twice, so that the restoring server needs no more memory than the others.
//!
//! An archive that Consul saved is converted once, and the converted state is replicated.
//!
//! INVARIANT: a server runs one restore at a time. It never starts a restore for a disconnected
//! client, because that client may have restored another archive since.

mod schedule;

use std::{
    io::{self, Write},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures_util::TryFutureExt as _;
use lictor_api::default_policy::AclMode;
use lictor_api::query::{Consistency, QueryMeta};
use lictor_cluster::message::Parts;
use lictor_consensus::Keyring;
use lictor_core::state::ServerDefaults;
use lictor_core::{
    feature_level::LARGE_STATE_LEVEL,
    fsm::{
        Command, RestoreCommand,
        restore::{self, Kept, LEGACY_MAX_STATE_BYTES},
    },
    state::State,
};
use tokio::{
    runtime::Handle,
    sync::OwnedSemaphorePermit,
    task,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{Server, ServerError};
use crate::{
    archive::{
        self, ArchiveError, ArchiveMetadata, ArchivedRaftServer, UnpackedArchive, UploadedArchive,
    },
    consul_import::{ACCEPT_WEAKER_SECURITY, ImportReport, ImportWarning, RestoreResponse},
};
pub use schedule::save_snapshots_on_schedule;

/// A restore replicates the snapshot in Raft log entries of this size. The size is far below the
/// limit for messages between servers.
const RESTORE_CHUNK_BYTES: usize = 512 << 10;
/// Maximum number of concurrent snapshot downloads. Fewer downloads are allowed when the state is
/// large.
///
/// The archive is generated while the client reads it. Each download therefore occupies a thread
/// and keeps a version of the state in memory until the client has finished.
pub const MAX_CONCURRENT_DOWNLOADS: u32 = 8;
/// How long to wait for the outcome of a snapshot restore. The timeout is long because every server
/// has to decode the restored state first.
const RESTORE_OUTCOME_TIMEOUT: Duration = Duration::from_secs(120);
const ABANDON_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A snapshot restore counts as abandoned if no new chunk of its data is written to the log for
/// this long. Chunks normally follow each other immediately.
const RESTORE_STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// A failure to save or restore a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The servers failed or rejected the request.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// The archive cannot be written or is invalid.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// lictor would not enforce some restrictions of a Consul snapshot.
    #[error(
        "the restore would weaken security, so nothing was changed. Change these records in Consul \
         and save the snapshot again, or accept the risk with the flag -{ACCEPT_WEAKER_SECURITY} \
         or the query parameter ?{ACCEPT_WEAKER_SECURITY}:\n{}",
        .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
    )]
    WeakerSecurity(Vec<ImportWarning>),
    /// The snapshot's cluster had stricter default policies than this one.
    #[error(
        "the restore would weaken security, so nothing was changed. The snapshot comes from servers \
         with {0}. Set that on these servers and restart them, or accept the risk with the flag \
         -{ACCEPT_WEAKER_SECURITY} or the query parameter ?{ACCEPT_WEAKER_SECURITY}"
    )]
    WeakerDefaults(String),
}

/// How a restore treats a snapshot with restrictions that lictor would not enforce.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WeakerSecurity {
    /// Refuse the restore. These are the default policies in effect.
    Refuse(ServerDefaults),
    Accept,
}

/// Returns the settings of the cluster that saved `state`, if they were stricter than `current`.
fn lost_defaults(state: &State, current: ServerDefaults) -> Option<String> {
    let recorded = state.cluster.access_defaults.servers;
    // Consul and 0.5.0 record no defaults, but only a cluster with ACLs has tokens of its own.
    let has_tokens = recorded.is_none() && state.acl.tokens().len() > 1;
    let acls = state.cluster.acl_mode().max(AclMode::new(has_tokens, true));
    let loses_deny = recorded.is_some_and(|saved| saved.denies_calls) && !current.denies_calls;
    let lost = [
        (acls > current.acls).then(|| acls.settings()),
        loses_deny.then_some("default_intention_policy = \"deny\""),
    ];
    let lost = Vec::from_iter(lost.into_iter().flatten());
    (!lost.is_empty()).then(|| lost.join(", and "))
}

/// The source of the encoded state that a restore replicates.
enum RestoreSource {
    Archive(UploadedArchive),
    /// The converted state of an archive that Consul saved.
    Converted(Vec<u8>),
    /// The log gets the opened secrets, which each server seals with its own key.
    Unsealed(Box<State>),
}

/// A point-in-time copy of the replicated state.
pub struct CapturedServerState {
    state: Arc<State>,
    keyring: Keyring,
    term: u64,
    servers: Vec<ArchivedRaftServer>,
    unix_millis: u64,
}

impl CapturedServerState {
    /// Writes the state as an archive. After an error, the output must be discarded.
    ///
    /// This call blocks, and uses about one second of CPU time per 50 MB.
    pub fn write_archive<W: Write>(self, to: W) -> Result<W, ArchiveError> {
        archive::pack(&self.state, &self.keyring, self.term, self.servers, self.unix_millis, to)
    }
}

impl Server {
    /// Reserves capacity for one archive download.
    ///
    /// Fails with [`ServerError::Overloaded`] if [`MAX_CONCURRENT_DOWNLOADS`] downloads are
    /// running, or if the downloads would hold more memory than a restored state may use.
    pub fn reserve_snapshot_download(&self) -> Result<OwnedSemaphorePermit, ServerError> {
        let bytes = self.store().snapshot().usage().kv_bytes as u64;
        let share =
            (bytes * u64::from(MAX_CONCURRENT_DOWNLOADS)).div_ceil(archive::max_state_bytes());
        let share = u32::try_from(share)
            .map_or(MAX_CONCURRENT_DOWNLOADS, |share| share.clamp(1, MAX_CONCURRENT_DOWNLOADS));
        self.snapshot_download_permits
            .clone()
            .try_acquire_many_owned(share)
            .map_err(|_| ServerError::Overloaded)
    }

    /// Captures the replicated state for saving, at the requested consistency.
    pub async fn capture_snapshot(
        &self,
        consistency: Consistency,
    ) -> Result<(QueryMeta, CapturedServerState), ServerError> {
        self.barrier(consistency).await?;
        let state = self.store().snapshot();
        let peers = self.consensus().peers();
        let servers = peers.into_iter().map(|peer| ArchivedRaftServer {
            suffrage: u8::from(!peer.voter),
            id: peer.node_id,
            address: peer.address.to_string(),
        });
        let (servers, term) = (servers.collect(), self.consensus().term());
        let meta = self.query_meta(consistency, state.index);
        let (keyring, unix_millis) = (self.consensus().keyring().clone(), current_unix_millis());
        Ok((meta, CapturedServerState { state, keyring, term, servers, unix_millis }))
    }

    /// Restores a snapshot archive on every server. If Consul saved the archive, returns warnings
    /// about the records that do not work as in Consul.
    ///
    /// Once this server has started to write the snapshot to the Raft log, the restore continues
    /// even if this future is dropped. That happens, for example, when the client disconnects.
    /// Stopping would leave the partial snapshot in the memory of all servers.
    ///
    /// After an error, nothing was changed. The exception is [`ServerError::LeadershipLost`], where
    /// the caller must read the state to learn the outcome.
    pub async fn restore_snapshot(
        self: &Arc<Self>,
        archive: UploadedArchive,
        weaker_security: WeakerSecurity,
        mut kept: Vec<Kept>,
    ) -> Result<RestoreResponse, SnapshotError> {
        let (server, runtime) = (self.clone(), Handle::current());
        let restore_guard = self.restore_lock.clone().lock_owned().await;
        let client_gone = CancellationToken::new();
        let _client = client_gone.clone().drop_guard();
        let restore = move || -> Result<RestoreResponse, SnapshotError> {
            let _restore_guard = restore_guard;
            // Decode the state only to verify it. Each server decodes it again from the log.
            let file = archive.open().map_err(ArchiveError::Read)?;
            let (UnpackedArchive { meta, state, import }, was_sealed) =
                archive::unseal(file, server.consensus().keyring())?;
            let risks = import.as_ref().map(ImportReport::security_warnings).unwrap_or_default();
            if let WeakerSecurity::Refuse(current) = weaker_security {
                if !risks.is_empty() {
                    return Err(SnapshotError::WeakerSecurity(risks));
                } else if let Some(settings) = lost_defaults(&state, current) {
                    return Err(SnapshotError::WeakerDefaults(settings));
                }
            }
            // An independent secondary may return to its own root, which undoes `follow-ca`.
            if !kept.contains(&Kept::Entries)
                && state.ca.as_ref().is_some_and(|ca| ca.primary.is_none())
            {
                kept.retain(|it| *it != Kept::Ca);
            }
            let (level, source) = if import.is_some() {
                let level = restore::import_feature_level(&state);
                (level, RestoreSource::Converted(server.encode_import(state)?))
            } else if was_sealed {
                (restore::feature_level(&state), RestoreSource::Unsealed(state.into()))
            } else {
                let level = restore::feature_level(&state);
                drop(state);
                (level, RestoreSource::Archive(archive))
            };
            if client_gone.is_cancelled() {
                tracing::info!(
                    snapshot = meta.id,
                    "snapshot not restored: the client disconnected"
                );
                return Ok(RestoreResponse::default());
            }
            runtime.block_on(server.apply_restore(&meta, level, source, &kept))?;
            let warnings = import.map(|report| report.warnings()).unwrap_or_default();
            for warning in &warnings {
                tracing::warn!(snapshot = meta.id, "Consul snapshot: {warning}");
            }
            let kept = kept.iter().map(|it| it.description().to_owned()).collect();
            Ok(RestoreResponse { warnings, kept, ..RestoreResponse::default() })
        };
        let restored = task::spawn_blocking(restore).await;
        restored.map_err(|panic| ArchiveError::Read(io::Error::other(panic)))?
    }

    /// Encodes the converted state of an archive that Consul saved.
    fn encode_import(&self, mut state: State) -> Result<Vec<u8>, ArchiveError> {
        // The leader creates a CA only after an election, and agents may already trust this one.
        if state.ca.is_none() {
            state.ca.clone_from(&self.store().snapshot().ca);
        }
        let encoded = state.to_snapshot().map_err(ArchiveError::State)?;
        let (bytes, limit) = (encoded.len() as u64, archive::max_state_bytes());
        if bytes > limit {
            return Err(ArchiveError::Memory { name: "the converted state", bytes, limit });
        }
        Ok(encoded)
    }

    async fn apply_restore(
        &self,
        meta: &ArchiveMetadata,
        level: u32,
        source: RestoreSource,
        kept: &[Kept],
    ) -> Result<(), SnapshotError> {
        let is_large = meta.size > LEGACY_MAX_STATE_BYTES;
        self.wait_for_feature_level(level.max(if is_large { LARGE_STATE_LEVEL } else { 0 }))
            .await?;
        let (id, before) = (Uuid::new_v4().to_string(), self.store().snapshot().restored_at());
        let mut restored = self.replicate_and_commit_restore(&id, source, kept).await;
        // The restore may have been committed even though the response timed out. The command that
        // abandons the restore comes later in the Raft log. Once that command is applied, the local
        // state shows whether the restore succeeded.
        if restored.is_err()
            && self.abandon_restore(&id).await
            && self.store().snapshot().restored_at() > before
        {
            restored = Ok(());
        }
        match &restored {
            Ok(()) => tracing::info!(snapshot = meta.id, index = meta.index, "snapshot restored"),
            Err(error) => {
                tracing::warn!(snapshot = meta.id, %error, "failed to restore snapshot");
            }
        }
        restored
    }

    /// Tells all servers to discard the partial data of the restore `id`. Returns true once this
    /// server has applied that command. The local state then shows whether the restore succeeded.
    async fn abandon_restore(&self, id: &str) -> bool {
        let deadline = Instant::now() + RESTORE_OUTCOME_TIMEOUT;
        loop {
            let abandon = Command::Restore(RestoreCommand::Abandon { id: id.to_owned() });
            let applied = self.propose(abandon).and_then(|_| self.barrier(Consistency::Consistent));
            match applied.await {
                Ok(()) => return true,
                Err(error) if error == ServerError::ShuttingDown || Instant::now() >= deadline => {
                    tracing::debug!(%error, "failed to discard staged restore data; the leader will discard it later");
                    return false;
                }
                Err(_) => sleep(ABANDON_RETRY_INTERVAL).await,
            }
        }
    }

    async fn replicate_and_commit_restore(
        &self,
        id: &str,
        source: RestoreSource,
        kept: &[Kept],
    ) -> Result<(), SnapshotError> {
        let step = async |step: RestoreCommand| self.propose(Command::Restore(step)).await;
        let id = || id.to_owned();
        step(RestoreCommand::Begin { id: id() }).await?;
        // Write the snapshot to the Raft log in chunks. No overall timeout is needed, because the
        // proposal of each chunk has its own timeout.
        let mut parts =
            Parts::written_by(RESTORE_CHUNK_BYTES, Duration::MAX, move |to| match source {
                RestoreSource::Archive(archive) => {
                    archive::copy_state(archive.open()?, to).map_err(io::Error::other)
                }
                RestoreSource::Converted(encoded) => to.write_all(&encoded),
                RestoreSource::Unsealed(state) => state.encoder()?.write(to),
            });
        let (mut number, mut length, mut checksum) = (0, 0, crc32fast::Hasher::new());
        while let Some(data) = parts.next().await.map_err(ArchiveError::Read)? {
            length += data.len() as u64;
            checksum.update(&data);
            step(RestoreCommand::Part { id: id(), number, data }).await?;
            number += 1;
        }
        let (checksum, kept) = (checksum.finalize(), kept.to_vec());
        step(RestoreCommand::Commit { id: id(), length, checksum, kept }).await?;
        Ok(())
    }
}

/// Leader task that discards the partial data of a snapshot restore if the server that ran the
/// restore has died. The data would otherwise stay in the memory of all servers.
pub async fn discard_stalled_restores(server: Arc<Server>, until: CancellationToken) {
    let mut seen = None;
    while until.run_until_cancelled(sleep(RESTORE_STALL_TIMEOUT)).await.is_some() {
        seen = discard_snapshot_restore_if_stalled(&server, seen).await;
    }
}

/// Discards the data of an unfinished snapshot restore if the restore has made no progress since
/// `seen` was recorded. Returns the current progress, to pass as `seen` in the next call.
pub(super) async fn discard_snapshot_restore_if_stalled(
    server: &Server,
    seen: Option<(String, usize)>,
) -> Option<(String, usize)> {
    let staged = server.store().snapshot().staged();
    if let Some((id, _)) = staged.clone()
        && staged == seen
    {
        tracing::warn!("discarding data staged by an unfinished restore");
        let abandon = Command::Restore(RestoreCommand::Abandon { id });
        if let Err(error) = server.propose(abandon).await {
            tracing::debug!(%error, "failed to discard staged restore data, retrying later");
        }
    }
    staged
}

fn current_unix_millis() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
}
