//! The replicated state. Its tables are immutable maps with structural sharing, so the state can be
//! cloned in O(1) and published atomically.
//!
//! INVARIANT: the state is a plain value that does not depend on clocks, randomness, I/O or hash
//! map order. Every server that applies the same log therefore has the same state. Only
//! [`crate::fsm::apply`] changes the state.
//!
//! Each table also tracks the Raft index at which each watchable part of it (a [`Topic`]) last
//! changed. Blocking queries and the `X-Consul-Index` header use these values.

pub mod acl;
pub mod attached_route;
mod autopilot;
pub mod catalog;
pub mod certificate_authority;
pub mod claim;
mod cluster;
pub mod config_entry;
pub mod coordinate;
mod folded;
pub mod gateway_record;
pub mod heartbeat;
pub mod holder;
pub mod holders;
pub mod kv;
pub mod observed_calls;
pub mod open_routes;
pub mod peering;
pub mod prepared_query;
pub mod replication;
pub mod restore;
pub(crate) mod route_changes;
pub mod service_route;
pub mod session;
pub mod snapshot;
mod suffix_index;
mod usage;
pub mod view;
pub mod watch;

pub use acl::Acl;
pub use attached_route::AttachedRoutes;
pub use catalog::{Catalog, Instance, IpAddresses};
pub use certificate_authority::CertificateAuthority;
pub use claim::Claims;
pub use cluster::{AccessDefaults, Cluster, ServerDefaults};
pub use config_entry::ConfigEntries;
pub use coordinate::Coordinates;
pub use folded::Folded;
pub use gateway_record::GatewayRecords;
pub use kv::Kv;
pub use observed_calls::ObservedCalls;
pub use open_routes::OpenRoutes;
pub use peering::Peerings;
pub use prepared_query::PreparedQueries;
pub use replication::{Replication, ReplicationMode};
pub use restore::RestoreBuffer;
pub use service_route::ServiceRoutes;
pub use session::Sessions;
pub use usage::{Stored, Usage};
pub use watch::{Topic, WatchSet};

use std::sync::Arc;

use lictor_api::types::security_records::EntriesVersion;

use imbl::{OrdMap, ordmap::DiffItem};
use lictor_api::types::{
    config_entry::SERVICE_INTENTIONS, operator::AutopilotConfiguration, replication::DatacenterRole,
};

/// The replicated state at one Raft index.
#[derive(Debug, Clone, Default)]
pub struct State {
    /// The index of the last applied log entry, as clients see it. It equals the Raft index plus
    /// `index_offset`.
    pub index: u64,
    /// `None` until an operator sets the autopilot configuration.
    pub autopilot: Option<Arc<AutopilotConfiguration>>,
    /// The amount that is added to a Raft index to get the index that clients see. It increases
    /// when a snapshot with higher indexes is restored.
    pub(crate) index_offset: u64,
    /// The index at which a snapshot was last restored. Queries never report a lower
    /// `X-Consul-Index`.
    pub(crate) index_floor: u64,
    /// The snapshot chunks received so far, while a restore is in progress.
    pub(crate) staging: Option<RestoreBuffer>,
    /// Nodes, service instances and checks.
    pub catalog: Catalog,
    pub kv: Kv,
    pub holders: holders::Holders,
    /// Config entries, including intentions.
    pub config_entries: ConfigEntries,
    /// The mesh CA. `None` until the first leader initializes it.
    pub ca: Option<Arc<CertificateAuthority>>,
    pub sessions: Sessions,
    pub prepared_queries: PreparedQueries,
    pub coordinates: Coordinates,
    /// Tokens, policies and roles.
    pub acl: Acl,
    /// Ownership of service names by Kubernetes namespaces.
    pub claims: Claims,
    /// The routes of Kubernetes Services.
    pub service_routes: ServiceRoutes,
    /// The gateways, routes and certificates of the Kubernetes Gateway API.
    pub gateway_records: GatewayRecords,
    /// Derived from `service_routes` and `gateway_records`.
    pub open_routes: OpenRoutes,
    /// The pairs of services that have called each other.
    pub observed_calls: ObservedCalls,
    pub replication: Arc<Replication>,
    pub peerings: Peerings,
    /// The cluster ID and feature level. Restoring a snapshot does not replace them.
    pub cluster: Cluster,
}

impl State {
    /// Records that the log is applied up to `raft_index`, and returns the corresponding index that
    /// clients see. Must also be called for log entries that change nothing.
    pub fn advance(&mut self, raft_index: u64) -> u64 {
        self.index = self.index_of(raft_index);
        self.index
    }

    /// Converts a Raft index to the index that clients see. The two can differ after a snapshot
    /// restore.
    pub fn index_of(&self, raft_index: u64) -> u64 {
        raft_index.saturating_add(self.index_offset)
    }

    /// Returns the index at which a snapshot was last restored, or 0 if none was restored.
    pub fn restored_at(&self) -> u64 {
        self.index_floor
    }

    /// Like [`Self::restored_at`], but a restore or loss of the primary datacenter counts too.
    pub fn reset_at(&self) -> u64 {
        self.index_floor.max(self.replication.reset_at.unwrap_or(0))
    }

    /// Returns the index of the last change to any config entry. It never decreases.
    pub fn entries_index(&self) -> u64 {
        self.config_entries.last_index().max(self.index_floor).max(1)
    }

    pub fn entries_version(&self) -> EntriesVersion {
        self.entries_version_at(self.entries_index())
    }

    pub(crate) fn entries_version_at(&self, index: u64) -> EntriesVersion {
        let epoch = self.cluster.epoch_of(index).unwrap_or(0);
        EntriesVersion { cluster_id: self.cluster.id.to_string(), index, epoch }
    }

    /// Returns whether `version` is part of this state's history. An unknown epoch counts as equal.
    pub fn has_entries_version(&self, version: &EntriesVersion) -> bool {
        let epoch = self.cluster.epoch_of(version.index);
        *self.cluster.id == *version.cluster_id
            && version.index <= self.entries_index()
            && (version.epoch == 0 || epoch.is_none_or(|epoch| epoch == version.epoch))
    }

    /// Returns a number that changes with the config entries and with their origin.
    pub fn entries_revision(&self) -> u64 {
        self.entries_index().max(self.replication.modify_index)
    }

    /// Returns the role of this datacenter. `is_secondary` comes from the server's configuration.
    pub fn datacenter_role(&self, is_secondary: bool) -> DatacenterRole {
        match self.replication.mode {
            _ if !is_secondary => DatacenterRole::Primary,
            ReplicationMode::Following => DatacenterRole::Following,
            _ if self.is_new() => DatacenterRole::Waiting,
            _ => DatacenterRole::Independent,
        }
    }

    /// Returns whether a secondary accepts the primary's tokens even without token replication. It
    /// does not if it has always been independent.
    pub fn trusts_primary(&self) -> bool {
        self.is_new() || self.replication.mode != ReplicationMode::Independent
    }

    /// Returns whether the cluster has never had a config entry, and no older version created it.
    pub(crate) fn is_new(&self) -> bool {
        // The mode is recorded with the cluster ID, shortly after the first election.
        let is_starting = self.cluster.id.is_empty() && self.entries_index() == 1;
        is_starting || self.replication.mode == ReplicationMode::New
    }

    /// Returns the ID of the restore in progress and the number of snapshot chunks received.
    pub fn staged(&self) -> Option<(String, usize)> {
        self.staging.as_ref().map(|staging| (staging.id.clone(), staging.parts.len()))
    }

    /// Returns a copy of the state that omits the buffered chunks of any unfinished snapshot
    /// restore.
    #[must_use]
    pub fn without_pending_restore(&self) -> Self {
        Self { staging: None, ..self.clone() }
    }

    /// Deletes the last KV key. Tests use this to inject the deliberate bug
    /// [`Bug::SnapshotIncomplete`].
    ///
    /// [`Bug::SnapshotIncomplete`]: crate::fault_injection::Bug::SnapshotIncomplete
    #[doc(hidden)]
    pub fn forget_last_key(&mut self) {
        let last = self.kv.list("").last().map(|pair| pair.key.clone());
        let touched = &mut watch::ChangedTopics::default();
        let change = &mut watch::Change::new(self.index, touched);
        last.map(|key| self.kv.delete(change, &key));
    }

    /// Returns the Raft index of the last applied entry. Use this for comparisons with log indexes,
    /// because the `index` field may include an offset from a snapshot restore.
    pub fn raft_index(&self) -> u64 {
        self.index.saturating_sub(self.index_offset)
    }

    /// Returns the index of the last change to the part of the state that `topic` identifies. The
    /// result is at least 1, because clients treat index 0 as "do not block".
    pub fn topic_index(&self, topic: &Topic) -> u64 {
        let index = match topic {
            Topic::Nodes
            | Topic::Node(_)
            | Topic::Services
            | Topic::Service(_)
            | Topic::Connect(_)
            | Topic::Mesh
            | Topic::Checks => self.catalog.topic_index(topic),
            // Pod certificate revocations have no modification index of their own. They change
            // together with service instances, so they use the index of the services table.
            Topic::Revoked | Topic::RevokedOf(_) => self.catalog.topic_index(&Topic::Services),
            Topic::KvKey(key) => self.kv.key_index(key),
            Topic::KvPrefix(prefix) => self.kv.prefix_index(prefix),
            // Modification indexes are not tracked for individual config entries, ACL records or
            // service name owners. A watch on one such record reports the last change to its table.
            Topic::ConfigKind(kind) | Topic::ConfigEntry(kind, _) => {
                self.config_entries.kind_index(kind)
            }
            Topic::ConfigEntries => self.config_entries.last_index(),
            Topic::IntentionsFrom(_) => self.config_entries.kind_index(SERVICE_INTENTIONS),
            Topic::Sessions | Topic::NodeSessions(_) => self.sessions.index,
            Topic::Session(id) => self.sessions.session_index(id),
            Topic::PreparedQueries => self.prepared_queries.index,
            Topic::Coordinates => self.coordinates.index,
            Topic::Acl | Topic::AclToken(_) | Topic::AclPolicy(_) | Topic::AclRole(_) => {
                self.acl.index
            }
            Topic::Claims | Topic::Claim(_) => self.claims.index,
            Topic::Replication => self.replication.modify_index,
            Topic::Peerings | Topic::PeerRoots => self.peerings.index(),
            Topic::Imports => self.peerings.imports_index(),
            Topic::Imported(peer, topic) => self.peerings.imported_index(peer, topic),
            // No blocking query returns these objects, so they have no modification index.
            Topic::KubernetesObject(_)
            | Topic::LinkedServices
            | Topic::Holders
            | Topic::RevokedHolders => 0,
            Topic::Roots => self.ca.as_ref().map_or(0, |ca| ca.roots_index),
        };
        index.max(self.index_floor).max(1)
    }
}

/// Returns the keys that differ between two versions of a map. The cost is proportional to the
/// difference, not to the size of the maps.
pub fn changed_keys<'a, K: Ord + Clone, V: PartialEq>(
    before: &'a OrdMap<K, V>,
    now: &'a OrdMap<K, V>,
) -> impl Iterator<Item = K> {
    before.diff(now).map(|change| match change {
        DiffItem::Add(key, _)
        | DiffItem::Update { new: (key, _), .. }
        | DiffItem::Remove(key, _) => key.clone(),
    })
}
