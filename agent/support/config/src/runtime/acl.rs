//! ACL settings.

use lictor_api::default_policy::AclMode;
use std::{fmt, time::Duration};

use lictor_api::types::acl::Token;
use serde::{Deserialize, Serialize};

use crate::source::Secret;

/// The agent's ACL settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acl {
    /// Whether ACLs are enforced. `key: acl.enabled`
    pub enabled: bool,
    /// Whether to allow requests that match no rule. `key: acl.default_policy`
    pub default_allow: bool,
    /// Whether listing KV keys requires a `list` rule. `key: acl.enable_key_list_policy`
    pub lists_keys: bool,
    /// How requests are authorized while the servers or the primary datacenter are unreachable.
    /// `key: acl.down_policy`
    pub down_policy: DownPolicy,
    /// How long a token from the servers or the primary datacenter is cached. `key: acl.token_ttl`
    pub token_ttl: Duration,
    /// How long a client agent caches a policy. `key: acl.policy_ttl`
    pub policy_ttl: Duration,
    /// How long a client agent caches a role. `key: acl.role_ttl`
    pub role_ttl: Duration,
    /// Secret of the first management token. `key: acl.tokens.initial_management`
    pub initial_management: Option<Secret>,
    /// Tokens to create in a new cluster. `key: acl.initial_tokens`
    pub initial_tokens: Vec<Token>,
    /// Which agent tokens set through the API survive a restart.
    /// `key: acl.enable_token_persistence`
    pub token_persistence: TokenPersistence,
    /// Whether a secondary datacenter replicates the primary's global tokens.
    /// `key: acl.enable_token_replication`
    pub replicates_tokens: bool,
    /// The tokens that this agent uses. `key: acl.tokens`
    pub tokens: AgentTokens,
}

/// The persisted agent tokens that an agent uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenPersistence {
    /// Tokens are neither saved nor loaded. The key is `false`.
    Off,
    /// Only the tokens that lictor saved are loaded. The key is not set.
    Own,
    /// The tokens that Consul saved are loaded too. The key is `true`.
    OwnAndConsul,
}

/// How a client agent authorizes requests while no server is reachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DownPolicy {
    /// Allow all requests.
    Allow,
    /// Deny all requests.
    Deny,
    /// Keep using cached tokens after their TTL. Deny tokens that are not cached.
    ExtendCache,
    /// Like `ExtendCache`, but refresh cached tokens in the background so requests do not wait.
    AsyncCache,
}

impl fmt::Display for DownPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Allow => "allow",
            Self::Deny => "deny",
            Self::ExtendCache => "extend-cache",
            Self::AsyncCache => "async-cache",
        })
    }
}

/// The tokens that an agent uses itself. An unset token is `None`, never an empty string.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AgentTokens {
    /// Used for requests that present no token. `key: acl.tokens.default`
    pub default: Option<Secret>,
    /// Used to register the node. `key: acl.tokens.agent`
    pub agent: Option<Secret>,
    /// Grants write access to this agent, even when no server is reachable.
    /// `key: acl.tokens.agent_recovery`
    #[serde(alias = "agent_master")]
    // COMPAT: the key in `acl-tokens.json` before Consul 1.11.
    pub agent_recovery: Option<Secret>,
    /// Used to authorize DNS queries. `key: acl.tokens.dns`
    pub dns: Option<Secret>,
    /// Used to register services from configuration files.
    /// `key: acl.tokens.config_file_service_registration`
    pub config_file_service_registration: Option<Secret>,
    /// Used to replicate config entries and ACL data from the primary datacenter.
    /// `key: acl.tokens.replication`
    pub replication: Option<Secret>,
}

impl Acl {
    /// Returns the configured mode. The cluster's applies instead if it is stricter.
    pub fn mode(&self) -> AclMode {
        AclMode::new(self.enabled, self.default_allow)
    }
}
