//! The parts of `/v1/agent/self` that a takeover reads from Consul and from lictor.

use std::time::Duration;

use lictor_api::{GoDuration, client::Client};
use serde::Deserialize;

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct AgentStatus {
    pub(super) debug_config: Settings,
    pub(super) stats: Stats,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Settings {
    pub(super) datacenter: String,
    pub(super) server_mode: bool,
    pub(super) connect_enabled: bool,
    #[serde(rename = "ACLsEnabled")]
    pub(super) acls_enabled: bool,
    #[serde(rename = "ACLResolverSettings")]
    acl: AclSettings,
    /// COMPAT: Consul before 1.11 has these settings at the top level.
    #[serde(flatten)]
    older_acl: AclSettings,
    default_intention_policy: String,
    consul_raft_heartbeat_timeout: Option<GoDuration>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AclSettings {
    #[serde(rename = "ACLDefaultPolicy")]
    default_policy: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Stats {
    pub(super) raft: RaftStats,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RaftStats {
    state: String,
    pub(super) term: String,
    pub(super) commit_index: String,
}

impl AgentStatus {
    pub(super) async fn read(client: &Client) -> anyhow::Result<Self> {
        Ok(serde_json::from_slice(&client.get("/v1/agent/self", &[]).await?.success()?.body)?)
    }
}

impl Settings {
    /// Returns the time without a leader's message after which a follower starts an election.
    pub(super) fn election_timeout(&self) -> Duration {
        self.consul_raft_heartbeat_timeout.map_or(Duration::from_secs(1), |it| it.0)
    }

    pub(super) fn has_acl_default_deny(&self) -> bool {
        [&self.acl, &self.older_acl].iter().any(|it| it.default_policy == "deny")
    }

    /// Consul applies the default ACL policy to mesh calls even without ACLs.
    pub(super) fn denies_calls(&self) -> bool {
        match self.default_intention_policy.as_str() {
            "" => self.has_acl_default_deny(),
            policy => policy == "deny",
        }
    }
}

impl RaftStats {
    pub(super) fn is_leader(&self) -> bool {
        self.state == "Leader"
    }
}
