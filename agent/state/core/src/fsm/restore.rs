//! Commands that replace the whole state with a saved snapshot (Consul "Snapshot HTTP API").
//!
//! The snapshot is sent through the Raft log in chunks. Every server, including one that joins
//! later, therefore applies it in order with all other writes. The chunks are buffered in the
//! replicated state. They take effect with the final command, which carries their total length and
//! checksum. A new restore discards the chunks of an unfinished restore.
//!
//! INVARIANT: the indexes that clients see never decrease. The Raft log and membership are not
//! restored, so the Raft index keeps counting from its current value. Restored records keep their
//! saved `ModifyIndex`, which may be higher than the Raft index or lower than an index that clients
//! have seen. Two fields of the state correct for this:
//!
//! - `index_offset` is added to every later Raft index. The sum is higher than any index in the old
//!   or the restored state, so no index is reused and check-and-set stays correct.
//! - `index_floor` is the lowest index that any query reports. It is higher than any index reported
//!   before the restore, so all blocking queries return.

mod kubernetes;
mod secondary;

use std::sync::Arc;

use bytes::Bytes;
use lictor_api::{error::chain, types::security::Profile};
use serde::{Deserialize, Serialize};

use super::{Rejection, Response, claim::is_namespace_claim};
use crate::{
    feature_level::{
        CONFIG_ENTRIES_LEVEL, CONSUL_IMPORT_LEVEL, CONSUL_ORIGIN_LEVEL, FAILURE_MODE_LEVEL,
        GATEWAY_API_LEVEL, HOLDERS_LEVEL, INITIAL_TOKEN_LEVEL, LARGE_STATE_LEVEL,
        OBSERVED_CALLS_LEVEL, PEERING_LEVEL, PLAINTEXT_CALLS_LEVEL, PREPARED_QUERY_LEVEL,
        QUALIFIED_NAMES_LEVEL, REBUILD_LEVEL, REPLICATION_LEVEL, SECONDARY_RESTORE_LEVEL,
        SECURITY_PROFILE_LEVEL, SERVICE_ROUTES_LEVEL, SHARED_CA_LEVEL, VAULT_CA_LEVEL,
        WRITTEN_FORM_LEVEL,
    },
    state::{
        Cluster, GatewayRecords, ObservedCalls, OpenRoutes, PreparedQueries, RestoreBuffer,
        ServiceRoutes, State,
        config_entry::feature_level::entry_feature_level,
        snapshot::SnapshotError,
        watch::{Change, ChangedTopics},
    },
};
pub use secondary::Kept;

/// Maximum size of a snapshot to restore while the cluster's feature level is below
/// [`LARGE_STATE_LEVEL`]. Older servers reject chunks beyond this size, so a larger snapshot would
/// make their state differ from that of newer servers.
pub const LEGACY_MAX_STATE_BYTES: u64 = 512 << 20;
/// Maximum Raft index that a snapshot to restore may have. No real log reaches this value, and a
/// higher index could overflow.
const MAX_SNAPSHOT_INDEX: u64 = 1 << 62;

/// A command of a snapshot restore, which sends the snapshot through the Raft log in chunks.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreCommand {
    /// Start a new snapshot restore, and discard the uploaded chunks of any unfinished restore.
    Begin { id: String },
    /// Append the next chunk of the snapshot.
    Part {
        id: String,
        /// Position of this chunk in the snapshot, starting at 0.
        number: u64,
        data: Bytes,
    },
    /// Verify the received snapshot and replace the state with it.
    Commit {
        id: String,
        /// Total size of the snapshot in bytes.
        length: u64,
        /// CRC-32 of the whole snapshot.
        checksum: u32,
        /// Ignored below [`SECONDARY_RESTORE_LEVEL`].
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        kept: Vec<Kept>,
    },
    /// Cancel the restore and discard the snapshot chunks received so far.
    Abandon { id: String },
    /// Record an import from Consul that uses no snapshot.
    RecordConsulOrigin,
}

impl std::fmt::Debug for RestoreCommand {
    /// Omits the snapshot data to keep it out of logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Begin { id } => f.debug_tuple("Begin").field(id).finish(),
            Self::Part { id, number, .. } => f.debug_tuple("Part").field(id).field(number).finish(),
            Self::Commit { id, .. } => f.debug_tuple("Commit").field(id).finish(),
            Self::Abandon { id } => f.debug_tuple("Abandon").field(id).finish(),
            Self::RecordConsulOrigin => f.write_str("RecordConsulOrigin"),
        }
    }
}

/// Returns the feature level that the cluster needs before it can restore the snapshot `saved`.
/// Older servers may fail to decode the snapshot's config entries, or may drop its ACL tokens and
/// the owners of service names. Their state would then differ from that of newer servers. They
/// would also ignore newer config entry fields, such as the JWT requirement of intentions, and
/// would mistake the key of an intermediate for the root's key.
pub fn feature_level(saved: &State) -> u32 {
    let level = saved.cluster.feature_level.min(config_entries_level(saved));
    if saved.acl.deleted_initial_secrets().next().is_some() {
        return INITIAL_TOKEN_LEVEL;
    }
    if saved.service_routes.has_selections() {
        return lictor_api::types::kubernetes::SELECTION_LEVEL;
    }
    if level >= FAILURE_MODE_LEVEL {
        return level;
    }
    if saved.cluster.security.profile == Profile::Strict {
        return SECURITY_PROFILE_LEVEL;
    }
    let names_peer = saved.prepared_queries.list().any(|it| it.service.peers().next().is_some());
    if saved.peerings.index() > 0 || names_peer {
        return PEERING_LEVEL;
    }
    if !saved.holders.revoked().by_service.is_empty() {
        return HOLDERS_LEVEL;
    }
    if let Some(level) = saved.gateway_records.feature_level() {
        return level;
    }
    if saved.observed_calls.has_plaintext_calls() {
        return PLAINTEXT_CALLS_LEVEL;
    }
    if saved.ca.as_ref().is_some_and(|ca| ca.primary.is_some() || !ca.root_holds.is_empty()) {
        return SHARED_CA_LEVEL;
    }
    if saved.claims.list().any(|claim| is_namespace_claim(claim)) {
        return level.max(QUALIFIED_NAMES_LEVEL);
    }
    let uses_vault = saved.ca.as_ref().is_some_and(|ca| ca.config.vault.is_some());
    if uses_vault { level.max(VAULT_CA_LEVEL) } else { level }
}

/// Like [`feature_level`], for a state that was converted from a snapshot of Consul.
pub fn import_feature_level(converted: &State) -> u32 {
    config_entries_level(converted).max(CONSUL_IMPORT_LEVEL)
}

fn config_entries_level(saved: &State) -> u32 {
    let levels = saved.config_entries.all().map(|entry| entry_feature_level(entry));
    levels.fold(CONFIG_ENTRIES_LEVEL, u32::max)
}

pub(super) fn apply(
    state: &mut State,
    command: RestoreCommand,
    touched: &mut ChangedTopics,
) -> Response {
    let done = match command {
        RestoreCommand::Begin { id } => {
            state.staging = Some(RestoreBuffer { id, ..RestoreBuffer::default() });
            Ok(())
        }
        RestoreCommand::Part { id, number, data } => {
            append_snapshot_chunk(state, &id, number, data)
        }
        RestoreCommand::Commit { id, length, checksum, kept } => {
            commit_restore(state, &id, length, checksum, &kept, touched)
        }
        RestoreCommand::Abandon { id } => {
            state.staging.take_if(|staging| staging.id == id);
            Ok(())
        }
        RestoreCommand::RecordConsulOrigin => {
            // Proxy configurations depend on the origin, but no topic identifies it.
            if !std::mem::replace(&mut state.cluster.is_from_consul, true) {
                touched.mark_everything_changed();
            }
            Ok(())
        }
    };
    done.map_or_else(Response::Rejected, |()| Response::Done)
}

/// Appends one snapshot chunk to the restore that is in progress.
fn append_snapshot_chunk(
    state: &mut State,
    id: &str,
    number: u64,
    data: Bytes,
) -> Result<(), Rejection> {
    let is_bounded = state.cluster.feature_level < LARGE_STATE_LEVEL;
    let staging = state.staging.as_mut().filter(|staging| staging.id == id);
    let staging = staging.ok_or(Rejection::NoRestore)?;
    if staging.parts.len() as u64 != number {
        return Err(Rejection::Unrestorable(format!("part {number} is out of order")));
    }
    let length = staging.length.saturating_add(data.len() as u64);
    if is_bounded && length > LEGACY_MAX_STATE_BYTES {
        let text = format!("it is larger than {LEGACY_MAX_STATE_BYTES} bytes");
        return Err(Rejection::Unrestorable(text));
    }
    staging.length = length;
    staging.parts.push_back(data);
    Ok(())
}

fn commit_restore(
    state: &mut State,
    id: &str,
    length: u64,
    checksum: u32,
    kept: &[Kept],
    touched: &mut ChangedTopics,
) -> Result<(), Rejection> {
    let staging = state.staging.take_if(|staging| staging.id == id).ok_or(Rejection::NoRestore)?;
    if staging.length != length || staging.checksum() != checksum {
        return Err(Rejection::Unrestorable("a part is missing or corrupt".to_owned()));
    }
    let mut saved = State::read_snapshot(&mut staging.reader()).map_err(|error| match error {
        SnapshotError::Version { .. } | SnapshotError::Decode(_) => {
            Rejection::NewerState(chain(&error))
        }
        error => Rejection::Unrestorable(error.to_string()),
    })?;
    if saved.index > MAX_SNAPSHOT_INDEX {
        return Err(Rejection::Unrestorable(format!("its index {} is too high", saved.index)));
    }
    if state.cluster.feature_level >= SECONDARY_RESTORE_LEVEL {
        secondary::keep(&mut saved, state, kept);
    }
    // Restoring a snapshot must not make the certificate of a terminated pod valid again, so keep
    // the current list of revoked pods. Also keep the longest leaf certificate lifetime, because
    // certificates that were already issued stay valid.
    saved.catalog.merge_revocations(&state.catalog);
    saved.peerings.keep_secrets(&state.peerings);
    saved.acl.restore_initial_secrets(&state.acl, state.cluster.feature_level);
    if let (Some(saved), Some(old)) = (&mut saved.ca, &state.ca) {
        let life = saved.longest_leaf_life.max(old.max_leaf_lifetime_secs());
        Arc::make_mut(saved).longest_leaf_life = life;
    }
    // Drop data above the cluster's feature level. Older servers cannot store that data, and all
    // servers must reach the same state.
    if state.cluster.feature_level < PREPARED_QUERY_LEVEL {
        saved.prepared_queries = PreparedQueries::default();
    }
    if state.cluster.feature_level < SERVICE_ROUTES_LEVEL {
        saved.service_routes = ServiceRoutes::default();
    }
    if state.cluster.feature_level < OBSERVED_CALLS_LEVEL {
        saved.observed_calls = ObservedCalls::default();
    }
    if state.cluster.feature_level < REPLICATION_LEVEL {
        saved.replication = Arc::default();
    }
    if state.cluster.feature_level < REBUILD_LEVEL {
        Arc::make_mut(&mut saved.replication).reset_at = None;
    }
    if state.cluster.feature_level < GATEWAY_API_LEVEL {
        saved.gateway_records = GatewayRecords::default();
        saved.open_routes = OpenRoutes::default();
    }
    if state.cluster.feature_level < WRITTEN_FORM_LEVEL
        && let Some(ca) = &mut saved.ca
    {
        Arc::make_mut(ca).config.written = None;
    }
    saved.catalog.clear_unsupported_fields(state.cluster.feature_level);
    saved.config_entries.clear_unsupported_fields(state.cluster.feature_level);
    let raft_index = state.raft_index();
    let index = state.index.max(saved.index + 1);
    let replaced = state.clone();
    *state = State {
        index,
        index_offset: index - raft_index,
        index_floor: index,
        staging: None,
        cluster: state.cluster.clone(),
        holders: state.holders.clone(),
        ..saved.clone()
    };
    inherit_restrictions(&mut state.cluster, &saved.cluster);
    let change = &mut Change::new(index, touched);
    if state.cluster.feature_level >= REBUILD_LEVEL {
        kubernetes::mark_heartbeats(state, change, &replaced);
        kubernetes::keep_remote_intentions(state, change, &replaced, &saved);
        // Only the cluster that has saved the snapshot knows the secondaries' later changes.
        if saved.cluster.id != state.cluster.id {
            for name in saved.cluster.kubernetes_secondaries.iter() {
                state.cluster.await_secondary(name);
            }
        }
    }
    super::holder::restore(state, change, &saved.holders);
    state.refresh_virtual_addresses(change);
    change.link_inputs.affects_all = true;
    state.update_links(change);
    touched.mark_everything_changed();
    Ok(())
}

fn inherit_restrictions(cluster: &mut Cluster, saved: &Cluster) {
    if cluster.feature_level >= CONSUL_ORIGIN_LEVEL {
        cluster.is_from_consul |= saved.is_from_consul;
    }
    // 0.5.0 let a replacement cluster inherit a strict profile, and its log must give the same state.
    if cluster.feature_level >= SECURITY_PROFILE_LEVEL
        && saved.id != cluster.id
        && saved.security.profile > cluster.security.profile
    {
        cluster.security = saved.security.clone();
    }
}

#[cfg(test)]
mod tests;
