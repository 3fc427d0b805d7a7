//! Intentions for observed calls, for `lictor intention suggest` and `lictor intention plan`.

use serde::{Deserialize, Serialize};

use super::{config_entry::ConfigEntry, traffic::Coverage};

/// Path of the endpoint that returns a [`Suggestion`] for a `GET` request.
///
/// `?destination=NAME` keeps one destination. `?include-denied` also allows denied pairs.
pub const SUGGEST_PATH: &str = "/v1/internal/intentions/suggest";

/// Path of the endpoint that returns a [`Plan`] for a [`PlanRequest`] in a `POST` request.
pub const PLAN_PATH: &str = "/v1/internal/intentions/plan";

/// The extent of the observed calls.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Observation {
    /// The start of the observed period, in RFC 3339 format. Empty if no call was observed.
    pub since: String,
    /// The end of the observed period.
    pub until: String,
    /// The number of observed pairs that the caller may read.
    pub pairs: usize,
    /// Whether a limit was reached during the period, so that pairs are missing.
    pub has_overflow: bool,
    /// Whether ACLs hide pairs from the caller.
    pub is_filtered: bool,
    pub coverage: Coverage,
    /// The other known datacenters, sorted. Calls that stay outside this datacenter are not
    /// observed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_datacenters: Vec<String>,
    /// The datacenter in which this one's intentions are written. Older servers omit it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub policy_datacenter: String,
}

/// The intentions that the observed calls need under default deny.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Suggestion {
    pub observation: Observation,
    /// The `service-intentions` entries to write. Each one also has its existing sources.
    pub entries: Vec<ConfigEntry>,
    /// The pairs for which `entries` add or change a source.
    pub added: Vec<PairNote>,
    /// The observed pairs that get no intention, or that need a review.
    pub skipped: Vec<PairNote>,
}

/// A remark about one pair of services.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PairNote {
    pub source: String,
    pub destination: String,
    /// The day of the last call, as `YYYY-MM-DD` in UTC.
    pub last_seen: String,
    pub note: String,
    /// Whether no call had mTLS, so that a name of the pair is inferred from an address.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_inferred: bool,
}

/// A change to rehearse.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PlanRequest {
    /// The entries to write, in order.
    pub entries: Vec<ConfigEntry>,
    /// Whether the default intention policy also changes to deny.
    pub default_deny: bool,
}

/// The effect of a [`PlanRequest`] on the observed pairs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Plan {
    pub observation: Observation,
    /// Sorted by destination and source.
    pub changes: Vec<PlannedChange>,
}

/// An observed pair whose decision would change, or might.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PlannedChange {
    pub source: String,
    pub destination: String,
    /// The day of the last call, as `YYYY-MM-DD` in UTC.
    pub last_seen: String,
    pub before: PairDecision,
    pub after: PairDecision,
    /// The rule that would decide, in words.
    pub reason: String,
}

/// The decision for the calls of a pair.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PairDecision {
    Allow,
    Deny,
    /// L7 permissions or a JWT requirement allow only some requests.
    Partial,
    /// The permissions would change. Paths and headers are not recorded, so the effect is unknown.
    #[default]
    Unknown,
}
