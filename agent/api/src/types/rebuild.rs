//! The contract for rebuilding lost or restored server state from Kubernetes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::claim::ClaimedBy;

/// `GET` returns a [`RebuildStatus`]. `PUT` restores [`NameOwners`].
pub const REBUILD_PATH: &str = "/v1/internal/rebuild";

/// A query parameter with a [`StatePosition`] as JSON. A server responds with status 412 unless its
/// state continues that position.
pub const POSITION_PARAMETER: &str = "continues";

/// The ID of the operator's check on the [`heartbeat_node`].
pub const HEARTBEAT_CHECK: &str = "kubernetes-operator";

/// The `Notes` of the heartbeat check in the state [`RebuildState::Rebuilding`].
pub const REBUILDING_NOTE: &str = "rebuilding";
/// See [`RebuildState::Installing`].
pub const INSTALLING_NOTE: &str = "installing";
/// See [`RebuildState::AwaitingOperator`].
pub const AWAITING_NOTE: &str = "awaiting the operator";
/// See [`RebuildState::Unconfirmed`].
pub const UNCONFIRMED_NOTE: &str = "unconfirmed";

/// The operator writes this ConfigMap in the release's namespace, and the servers read it.
pub const CHECKPOINT_CONFIG_MAP: &str = "lictor-checkpoint";
/// Holds a JSON object that includes the fields of [`LastCompleteState`].
pub const CHECKPOINT_KEY: &str = "checkpoint.json";

/// The effect of [`RebuildRisk::LostData`].
pub const LOST_DATA_EFFECT: &str = "the operator has rebuilt the mesh from Kubernetes, but KV data, \
    ACL tokens and config entries from the CLI, the API or the UI are gone";
/// The fix for [`RebuildRisk::LostData`].
pub const LOST_DATA_FIX: &str =
    "restore a snapshot if you need them; see docs/operations/backup.md#on-kubernetes";

/// The claimed service names of each namespace.
pub type NameOwners = BTreeMap<String, BTreeMap<String, ClaimedBy>>;

/// A point in the history of the servers' state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct StatePosition {
    /// Empty until the servers have chosen an ID.
    #[serde(rename = "ClusterID")]
    pub cluster_id: String,
    /// The index of the last snapshot restore, or 0. A restore in the primary datacenter counts too.
    pub restored_at: u64,
    pub index: u64,
    /// The index of the last change to claims or config entries. After a rollback, elections and
    /// health checks can raise `index` again, but not this index.
    pub policy_index: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RebuildStatus {
    /// Visible only to the operator and to administrators.
    pub position: Option<StatePosition>,
    /// The Kubernetes clusters that have a heartbeat check, by name.
    pub clusters: BTreeMap<String, RebuildState>,
    /// The secondaries with custom resources that the servers may have lost. All proxies wait.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub awaited_secondaries: BTreeSet<String>,
    /// Needs `operator:read`.
    pub risks: Vec<RebuildRisk>,
    pub feature_level: u32,
}

/// The part of the checkpoint that reveals a loss or a rollback of the servers' state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LastCompleteState {
    /// `None` if no state was recorded yet.
    pub position: Option<StatePosition>,
    /// The Kubernetes clusters that shared the servers.
    pub clusters: BTreeSet<String>,
    /// The reason why the [security records](super::security_records) are not saved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub records_error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub records_loss: Option<RecordsLoss>,
    /// The Unix time at which the operator last found the servers without their data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_lost_at: Option<i64>,
}

/// A rebuild without complete security records. Deleted pods may still have valid certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RecordsLoss {
    /// Unix seconds.
    pub time: i64,
    /// The IDs of the roots that were trusted then.
    pub roots: BTreeSet<String>,
}

/// A reason why a rebuild could be incomplete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "Risk", rename_all = "kebab-case", rename_all_fields = "PascalCase")]
pub enum RebuildRisk {
    UnreadableCheckpoint {
        error: String,
    },
    /// Keeps a starting server from configuring any proxy.
    AwaitedCheckpoint {
        error: String,
    },
    /// Has the same effect. The checkpoint is empty, and the server knows no operator.
    AwaitedFirstSync,
    /// `kubernetes.require_checkpoint` is off.
    OptionalCheckpoint,
    OutdatedCheckpoint,
    UnsavedRecords {
        error: String,
    },
    FailedCaBackup {
        error: String,
    },
    /// Keeps empty servers from getting a CA.
    UnusableCaBackup {
        error: String,
    },
    /// A secondary has revealed the loss of its custom resources too late for proxies to wait.
    LostResources {
        datacenter: String,
    },
    /// An awaited secondary does not respond.
    SilentSecondary {
        datacenter: String,
    },
    /// `kubernetes_secondaries` lacks a secondary that has an operator.
    UndeclaredSecondary {
        datacenter: String,
    },
    /// `kubernetes_secondaries` names a datacenter without a known operator.
    UnknownSecondary {
        datacenter: String,
    },
    /// See [`RecordsLoss`].
    LostRevocations {
        /// RFC 3339.
        until: String,
    },
    /// The servers have recently started without their data, and no snapshot was restored since.
    LostData {
        /// RFC 3339.
        time: String,
    },
    /// A risk that a newer server reports.
    #[serde(other)]
    Unknown,
}

/// The pods of a Kubernetes cluster get updates only in the state `Synced`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "State", rename_all = "kebab-case", rename_all_fields = "PascalCase")]
pub enum RebuildState {
    Synced,
    /// The state was lost or restored, and the operator has not responded yet.
    AwaitingOperator,
    Rebuilding {
        progress: String,
    },
    /// The first sync of a cluster.
    Installing {
        progress: String,
    },
    /// The servers did not know the cluster before a restore. The cluster may no longer exist.
    Unconfirmed,
}

impl RebuildStatus {
    pub fn holds_all_proxies(&self) -> bool {
        !self.awaited_secondaries.is_empty()
            || self.clusters.values().any(RebuildState::holds_all_proxies)
    }
}

impl RebuildState {
    /// Returns whether any proxy may have denies from this cluster that the servers lack.
    pub fn holds_all_proxies(&self) -> bool {
        matches!(self, Self::AwaitingOperator | Self::Rebuilding { .. })
    }
}

impl StatePosition {
    /// Returns false if the state was lost, restored or rolled back after `earlier`.
    pub fn continues(&self, earlier: &Self) -> bool {
        (earlier.cluster_id.is_empty() || earlier.cluster_id == self.cluster_id)
            && earlier.restored_at == self.restored_at
            && earlier.index <= self.index
            && earlier.policy_index <= self.policy_index
    }

    /// Returns whether the servers have founded a new cluster after `earlier`, and have restored no
    /// snapshot.
    pub fn has_lost_data_of(&self, earlier: &Self) -> bool {
        !earlier.cluster_id.is_empty()
            && earlier.cluster_id != self.cluster_id
            && self.restored_at == 0
    }

    /// Like [`Self::continues`], but allows a restore in between.
    pub fn has_reached(&self, earlier: &Self) -> bool {
        let restored_at = earlier.restored_at.max(self.restored_at);
        self.continues(&Self { restored_at, ..earlier.clone() })
    }
}

/// Returns the name of the catalog node that has a cluster's heartbeat check.
pub fn heartbeat_node(cluster: &str) -> String {
    format!("{cluster}-operator")
}

/// Returns the `Notes` of the heartbeat check outside a rebuild. A restore outdates the note.
pub fn synced_note(restored_at: u64) -> String {
    format!("synced after index {restored_at}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_restore_and_rollback_break_the_history() {
        let at = |id: &str, [restored_at, index, policy_index]: [u64; 3]| StatePosition {
            cluster_id: id.to_owned(),
            restored_at,
            index,
            policy_index,
        };
        let earlier = at("a", [0, 50, 40]);
        assert!(earlier.continues(&at("", [0, 2, 1])) && at("a", [0, 51, 40]).continues(&earlier));
        for (id, indexes) in
            [("b", [0, 90, 90]), ("a", [60, 60, 60]), ("a", [0, 49, 40]), ("a", [0, 90, 39])]
        {
            assert!(!at(id, indexes).continues(&earlier), "{id} {indexes:?}");
            assert_eq!(at(id, indexes).has_lost_data_of(&earlier), id == "b", "{id} {indexes:?}");
            assert_eq!(at(id, indexes).has_reached(&earlier), indexes[0] > 0, "{id} {indexes:?}");
        }
    }
}
