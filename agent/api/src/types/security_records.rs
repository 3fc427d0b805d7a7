//! Server state that restricts access, but that a cluster's Kubernetes objects do not define. The
//! operator saves it for a [rebuild](super::rebuild).

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde::{Deserialize, Serialize};

use super::config_entry::ConfigEntry;
use crate::pod::PodId;

/// `GET` returns [`SecurityRecords`]. The parameter `cluster` omits the running pods of other
/// clusters. The parameter `version` has an [`EntriesVersion`] as JSON.
pub const SECURITY_RECORDS_PATH: &str = "/v1/internal/security-records";
pub const SECURITY_RECORDS_CONFIG_MAP: &str = "lictor-security-records";
pub const RECORDS_KEY: &str = "records.json";
/// An administrator sets this key to `true`, so that one rebuild continues with incomplete records.
pub const ACCEPT_LOSS_KEY: &str = "accept-loss";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SecurityRecords {
    /// The registered and the revoked pods of each service. All of them may have valid certificates.
    pub pods: BTreeMap<String, PodIds>,
    /// The restricting entries of operators in secondary datacenters, each after its dependencies.
    pub remote_entries: Vec<ConfigEntry>,
    /// `None` without remote entries.
    pub version: Option<EntriesVersion>,
    /// Whether the requested version is missing from the servers' history.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_version_lost: bool,
    /// `None` without a CA.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
}

/// Shows whether the servers' CA may have signed for pods that the saved records lack.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Origin {
    /// Without `.consul`.
    pub trust_domain: String,
    /// The IDs of the trusted roots.
    pub roots: BTreeSet<String>,
    /// Whether the leader has run since it created this CA, without a restore. The state then has
    /// every revocation.
    pub has_whole_history: bool,
}

/// Identifies the config entries of a primary datacenter, even if a rollback reuses the index.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EntriesVersion {
    #[serde(rename = "ClusterID")]
    pub cluster_id: String,
    pub index: u64,
    pub epoch: u64,
}

/// Encoded as Base64 of the big-endian IDs, because a ConfigMap holds only 1 MiB.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct PodIds(pub BTreeSet<PodId>);

impl From<PodIds> for String {
    fn from(ids: PodIds) -> Self {
        BASE64_STANDARD.encode(Vec::from_iter(ids.0.iter().flat_map(|id| id.0.to_be_bytes())))
    }
}

impl TryFrom<String> for PodIds {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let bytes = BASE64_STANDARD.decode(text).map_err(|_| "the pod IDs are not Base64")?;
        let (ids, []) = bytes.as_chunks() else { return Err("a pod ID is incomplete") };
        Ok(Self(ids.iter().map(|id| PodId(u64::from_be_bytes(*id))).collect()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn stored_form_is_stable() {
        let stored = json!({
            "Pods": {"web": "AAAAAAAAAAEAAAAAAAABAA=="}, "RemoteEntries": [],
            "Version": {"ClusterID": "a", "Index": 9, "Epoch": u64::MAX},
        });
        let records: SecurityRecords = crate::wire::from_value(stored.clone()).unwrap();
        assert_eq!(records.pods["web"].0, [PodId(1), PodId(256)].into());
        assert_eq!(json!(records), stored);
        assert!(["AAAA", "?"].iter().all(|text| PodIds::try_from((*text).to_owned()).is_err()));
    }
}
