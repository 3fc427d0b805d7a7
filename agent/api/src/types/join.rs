//! Join tokens, and the settings that an agent receives for one. These are lictor extensions.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use super::{is_default, security::SecuritySettings};
use crate::{GoDuration, Secret};

/// `GET` lists the join tokens, and `PUT` creates one.
pub const JOIN_TOKENS_PATH: &str = "/v1/operator/join-tokens";
/// `DELETE` on this prefix and an ID deletes a join token.
pub const JOIN_TOKEN_PATH: &str = "/v1/operator/join-token/";
pub const DEFAULT_JOIN_TOKEN_TTL: GoDuration = GoDuration::from_secs(24 * 3600);

/// The kind of agent that a join token admits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JoinRole {
    #[default]
    Client,
    Server,
    /// The first server of a new secondary datacenter.
    Datacenter,
}

impl JoinRole {
    pub const ALL: [Self; 3] = [Self::Client, Self::Server, Self::Datacenter];

    pub fn name(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Server => "server",
            Self::Datacenter => "datacenter",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.name() == name)
    }
}

impl fmt::Display for JoinRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JoinTokenRequest {
    pub role: JoinRole,
    /// Required for [`JoinRole::Datacenter`], and invalid for other roles.
    pub new_datacenter: String,
    pub description: String,
    /// [`DEFAULT_JOIN_TOKEN_TTL`] if absent.
    #[serde(rename = "TTL")]
    pub ttl: Option<GoDuration>,
}

/// The public part of a join token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JoinToken {
    #[serde(rename = "ID")]
    pub id: String,
    pub role: JoinRole,
    #[serde(skip_serializing_if = "is_default")]
    pub new_datacenter: String,
    pub description: String,
    /// RFC 3339.
    pub expiration_time: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CreatedJoinToken {
    pub join_token: JoinToken,
    /// The text for `lictor cluster join`. The servers store only a hash of its secret.
    pub token: Secret,
    /// The addresses at which a new agent reaches the servers.
    pub servers: Vec<String>,
}

/// The settings and credentials of a new agent. Certificates and keys are in PEM.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Enrollment {
    pub datacenter: String,
    pub primary_datacenter: String,
    pub domain: String,
    /// The trusted CAs of server RPC.
    pub ca_certificates: String,
    /// The primary key comes first.
    pub gossip_keys: Vec<Secret>,
    /// The gossip addresses of this datacenter's servers.
    pub retry_join: Vec<String>,
    /// The ACL token for this node and its DNS server.
    pub node_token: Secret,
    pub acls_allow_by_default: bool,
    pub intentions_allow_by_default: bool,
    /// The inviting server's `security.allow_plaintext`.
    #[serde(default)]
    pub allows_plaintext: bool,
    /// INVARIANT: absent for [`JoinRole::Client`].
    pub server: Option<ServerEnrollment>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServerEnrollment {
    /// The CA with which the servers issue their own certificates, followed by its chain.
    pub server_ca: String,
    /// Absent for a new datacenter, whose first server generates the key.
    pub server_ca_key: Option<Secret>,
    /// The contents of `connect.ca_encryption_key_file`.
    pub encryption_keys: Option<Secret>,
    pub management_token: Option<Secret>,
    pub replication_token: Option<Secret>,
    pub replicates_tokens: bool,
    pub retry_join_wan: Vec<String>,
    pub bootstrap_expect: u32,
    pub security: Option<SecuritySettings>,
    /// The keys of `limits.quotas`.
    pub quotas: BTreeMap<String, usize>,
    pub leaf_cert_ttl: GoDuration,
    pub cert_ttl: Option<GoDuration>,
    pub node_token_ttl: Option<GoDuration>,
}

/// Returns whether a node or a datacenter with this name can join with a token. The name must be
/// valid as a DNS label and in a node identity.
pub fn is_joinable_name(name: &str) -> bool {
    let is_edge = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    name.len() <= 63
        && name.starts_with(is_edge)
        && name.ends_with(is_edge)
        && name.chars().all(|c| is_edge(c) || matches!(c, '-' | '_'))
}

/// Describes the names that [`is_joinable_name`] accepts.
pub const JOINABLE_NAME_RULE: &str =
    "use up to 63 lowercase letters and digits, with - or _ between them";
