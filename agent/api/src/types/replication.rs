//! Replication from the primary datacenter, for `lictor operator replication`, `lictor doctor` and
//! the web UI.

use serde::{Deserialize, Serialize};

use super::config_entry::ConfigEntry;

/// Path of the endpoint that returns a [`ReplicationReport`] for a `GET` request.
pub const REPORT_PATH: &str = "/v1/operator/replication";

/// Path of the endpoint that returns a [`FollowPlan`] for a `GET` request. A `PUT` request with a
/// [`FollowRequest`] makes the datacenter follow the primary.
pub const FOLLOW_PATH: &str = "/v1/operator/replication/follow";

/// Path of the endpoint that makes a datacenter independent, for a `PUT` request without a body.
pub const DETACH_PATH: &str = "/v1/operator/replication/detach";

/// Path of the endpoint that returns a [`FollowCaPlan`] for a `GET` request. A `PUT` request with a
/// [`FollowCaRequest`] replaces the datacenter's CA with an intermediate of the primary.
pub const FOLLOW_CA_PATH: &str = "/v1/operator/replication/follow-ca";

/// The command that moves a secondary into the primary's trust domain.
pub const FOLLOW_CA_COMMAND: &str = "lictor operator replication follow-ca";

/// The command that makes a datacenter follow the primary.
pub const FOLLOW_COMMAND: &str = "lictor operator replication follow";

/// The command that makes a datacenter independent.
pub const DETACH_COMMAND: &str = "lictor operator replication detach";

/// The source of a datacenter's config entries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DatacenterRole {
    /// The datacenter owns the config entries.
    #[default]
    Primary,
    /// A new secondary without a copy of the primary's entries. It configures no sidecars yet.
    Waiting,
    /// A secondary with a copy of the primary's entries.
    Following,
    /// A secondary with its own config entries.
    Independent,
}

impl DatacenterRole {
    /// Returns the role's name on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Waiting => "waiting",
            Self::Following => "following",
            Self::Independent => "independent",
        }
    }
}

/// The state of replication in one datacenter, as its leader sees it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplicationReport {
    pub datacenter: String,
    /// The leader's `primary_datacenter` setting.
    pub primary_datacenter: String,
    pub role: DatacenterRole,
    /// The progress for config entries and intentions. `None` unless the role is `Waiting` or
    /// `Following`.
    pub config_entries: Option<ReplicationProgress>,
    /// The progress for ACL policies, roles and tokens. `None` if they are not replicated.
    #[serde(rename = "ACLs")]
    pub acls: Option<ReplicationProgress>,
    /// `None` if the mesh is disabled.
    #[serde(rename = "CA")]
    pub ca: Option<CaReport>,
    /// The primary's entries that this datacenter cannot store yet.
    pub held_back: Vec<HeldBackEntry>,
    /// The other datacenters with a live server in the WAN pool, sorted by name.
    pub other_datacenters: Vec<OtherDatacenter>,
    /// All findings about this datacenter, including the errors and the lag above. Errors are first.
    pub problems: Vec<ReplicationProblem>,
}

/// The origin of a datacenter's mesh CA.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CaSource {
    /// The datacenter has no CA yet.
    #[default]
    Waiting,
    /// The datacenter has its own root.
    Own,
    /// The datacenter signs with an intermediate of the primary.
    Primary,
}

/// The mesh CA of one datacenter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CaReport {
    pub source: CaSource,
    /// Empty if the source is `Waiting`.
    pub trust_domain: String,
    /// The expiry of the intermediate, in RFC 3339 format. Empty unless the source is `Primary`.
    pub intermediate_not_after: String,
}

/// The effect of replacing a secondary's CA with an intermediate of the primary.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FollowCaPlan {
    pub datacenter: String,
    pub primary_datacenter: String,
    /// Empty if the datacenter has no CA yet.
    pub trust_domain: String,
    pub primary_trust_domain: String,
    /// Whether the datacenter already follows this CA, so that nothing would change.
    pub is_following: bool,
}

/// Accepts a reviewed [`FollowCaPlan`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FollowCaRequest {
    /// [`FollowCaPlan::primary_trust_domain`]. Nothing changes unless it is still current.
    pub primary_trust_domain: String,
}

/// The progress for one kind of replicated data.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplicationProgress {
    /// The primary's index up to which the data is copied.
    pub index: u64,
    /// The time for which the copy may have been outdated, or 0 while it is current. It counts at
    /// most from the election of the leader.
    pub lag_seconds: f64,
    /// The last time that the primary confirmed the copy, in RFC 3339 format. Empty if that has not
    /// happened under this leader.
    pub last_success: String,
    /// The error of the last attempt. Empty after a success.
    pub error: String,
}

/// An entry of the primary that needs a newer version of lictor in the secondary.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HeldBackEntry {
    pub kind: String,
    pub name: String,
    /// The feature level that the entry needs.
    pub feature_level: u32,
}

/// Another datacenter of the federation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct OtherDatacenter {
    pub name: String,
    /// Its `primary_datacenter` setting. Empty if it is unreachable or runs an older version.
    pub primary_datacenter: String,
    /// Empty if it is unreachable, runs an older version or has no CA.
    pub trust_domain: String,
}

/// A finding about replication, with its remedy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplicationProblem {
    /// True if replication fails. False for a warning.
    pub is_error: bool,
    pub message: String,
    /// The remedy. Commands are in backticks.
    pub fix: String,
    /// The datacenter that disagrees about the primary. Empty for other problems.
    #[serde(skip_serializing_if = "crate::types::is_default")]
    pub conflicting_datacenter: String,
}

/// The effect of following the primary.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FollowPlan {
    pub datacenter: String,
    pub primary_datacenter: String,
    pub role: DatacenterRole,
    /// The ID of the primary's cluster.
    pub primary_cluster: String,
    /// Whether following also replaces the ACL policies, roles and global tokens. That is the case
    /// if they are this datacenter's own, come from another cluster, or the primary has lost writes.
    pub is_new_primary: bool,
    /// The index of the last change to the local entries or to the role.
    pub revision: u64,
    /// All local entries, as `GET /v1/config` returns them.
    pub local_entries: Vec<ConfigEntry>,
    /// The entries that would change, sorted by kind and name. Indexes are ignored.
    pub differences: Vec<EntryDifference>,
    /// The primary's entries that this datacenter cannot store yet. Their local versions stay.
    pub held_back: Vec<HeldBackEntry>,
}

/// A config entry that differs between a secondary and the primary.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EntryDifference {
    pub kind: String,
    pub name: String,
    /// `None` if only the primary has the entry.
    pub local: Option<ConfigEntry>,
    /// `None` if only the secondary has the entry.
    pub primary: Option<ConfigEntry>,
}

/// Accepts a reviewed [`FollowPlan`]. Nothing changes unless both values are still current.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FollowRequest {
    /// [`FollowPlan::primary_cluster`].
    pub primary_cluster: String,
    /// [`FollowPlan::revision`].
    pub revision: u64,
    /// Accepts a new primary only as the source of ACL data. The datacenter must be independent, and
    /// it keeps its config entries.
    #[serde(rename = "ACLOnly")]
    pub acl_only: bool,
}
