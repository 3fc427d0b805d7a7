//! Revocations of mesh certificates, and the proxies that use a token.

use serde::{Deserialize, Serialize};

/// `PUT` takes a [`RevokeRequest`]. It and `GET` return a [`RevocationList`].
pub const REVOCATIONS_PATH: &str = "/v1/connect/ca/revocations";
/// With an accessor ID at its end, the path returns [`TokenProxies`].
pub const TOKEN_PROXIES_PATH: &str = "/v1/internal/token-proxies/";

/// Exactly one field must be set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct RevokeRequest {
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    pub serial_number: String,
    /// The name of a secondary datacenter.
    pub intermediates_of: String,
}

/// The cause of a revocation. A later variant replaces an earlier one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Cause {
    /// A pod has ended, or a token has expired or logged out.
    #[default]
    Ended,
    Deleted,
    Manual,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Revocation {
    /// `token`, `certificate`, `intermediate` or `pod`.
    pub kind: String,
    /// The accessor ID, serial number, datacenter or start of the pod's UID.
    pub name: String,
    /// `*` stands for all services.
    pub services: Vec<String>,
    pub cause: Cause,
    /// Empty until the leader has set it.
    pub kept_until: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RevocationList {
    pub revocations: Vec<Revocation>,
    /// Includes the revocations that the list omits.
    pub total: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TokenProxy {
    pub service: String,
    /// This and the ID are empty for a proxy without a registration.
    pub node: String,
    #[serde(rename = "ProxyID")]
    pub proxy_id: String,
}

/// The proxies of one datacenter that are connected with a token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TokenProxies {
    pub proxies: Vec<TokenProxy>,
    pub unanswered_servers: Vec<String>,
    /// Whether the token may have valid certificates, in any datacenter.
    pub has_certificates: bool,
}
