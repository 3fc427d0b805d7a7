//! The spec of a GatewayAccessPolicy.

use serde::{Deserialize, Serialize};

use super::{fields::Fields, route::ExternalAuthSpec};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AccessPolicySpec {
    pub target_refs: Vec<AccessTarget>,
    pub allowed_networks: Option<Vec<String>>,
    pub denied_networks: Vec<String>,
    pub rate_limit: Option<RateLimitSpec>,
    pub max_body_bytes: Option<i64>,
    pub jwt: Option<JwtSpec>,
    pub external_auth: Option<ExternalAuthSpec>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AccessTarget {
    /// The CRD accepts only the Gateway API's group.
    pub group: String,
    pub kind: String,
    pub name: String,
    /// The name of a listener or of a rule.
    pub section_name: Option<String>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RateLimitSpec {
    pub requests: i64,
    pub per: Option<String>,
    pub burst: i64,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct JwtSpec {
    pub providers: Vec<JwtProviderSpec>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct JwtProviderSpec {
    pub name: String,
    pub verify_claims: Vec<JwtClaimSpec>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct JwtClaimSpec {
    pub path: Vec<String>,
    pub value: String,
    #[serde(flatten)]
    pub unknown: Fields,
}
