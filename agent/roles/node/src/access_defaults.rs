//! Records the servers' default policies in the cluster, so that one agent's file cannot weaken them.
//!
//! INVARIANT: the recorded defaults are the strictest among the servers. They become weaker only
//! once every server has announced weaker ones.

use std::time::Duration;

use lictor_api::{
    default_policy::{AclMode, DEFAULT_POLICY_KEY, DefaultPolicy},
    types::security::ServerProblem,
};
use lictor_config::RuntimeConfig;
use lictor_core::state::{AccessDefaults, ServerDefaults, Topic, WatchSet};
use lictor_membership::{Member, MemberStatus};
use tokio::time::sleep;

use crate::Agent;

/// The gossip tag with an agent's configured ACL mode.
pub(crate) const ACL_MODE_TAG: &str = "acl-mode";
/// Covers failed writes and changes of the Raft membership, which notify no watcher.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);
const MAX_NAMED_AGENTS: usize = 10;

/// Returns the defaults in a server's configuration.
pub fn configured(config: &RuntimeConfig) -> ServerDefaults {
    ServerDefaults { acls: config.acl.mode(), denies_calls: !config.connect.default_allow }
}

fn announced(member: &Member) -> Option<ServerDefaults> {
    let acls = AclMode::from_name(member.tag(ACL_MODE_TAG))?;
    let denies_calls = !DefaultPolicy::from_name(member.tag(DEFAULT_POLICY_KEY)).allows();
    Some(ServerDefaults { acls, denies_calls })
}

/// Returns the strictest defaults. The stored ones stand in for a server whose own are unknown.
fn strictest(
    own: ServerDefaults,
    others: impl IntoIterator<Item = Option<ServerDefaults>>,
    stored: ServerDefaults,
) -> ServerDefaults {
    others.into_iter().fold(own, |all, other| all.stricter(other.unwrap_or(stored)))
}

impl Agent {
    /// The leader's task. Never returns.
    pub async fn maintain_access_defaults(&self) {
        let Some(server) = self.server() else { return std::future::pending().await };
        let mut members = self.pools.lan_members(&self.config.load(), &self.node_id);
        let (mut reloaded, topics) =
            (self.reloaded.subscribe(), WatchSet::from(Topic::Replication));
        loop {
            let waiter = self.store.watch(&topics);
            let (cluster, known) =
                (self.store.snapshot().cluster.clone(), members.borrow_and_update().clone());
            let peers = server.consensus().peers().into_iter();
            let others = peers.filter(|peer| peer.node_id != self.node_id).map(|peer| {
                known.iter().find(|member| member.node_id() == peer.node_id).and_then(announced)
            });
            let stored = cluster.access_defaults;
            let own = configured(&self.config.load());
            let change = AccessDefaults {
                servers: Some(strictest(own, others, stored.servers.unwrap_or_default())),
                // A promoted secondary has no primary any more.
                primary: stored
                    .primary
                    .filter(|_| self.secondary().is_none())
                    .and(Some(AclMode::Disabled)),
            };
            if let Err(error) = server.store_access_defaults(change).await {
                tracing::debug!(%error, "failed to store the default policies");
            }
            tokio::select! {
                () = waiter.changed() => {}
                Ok(()) = members.changed() => {}
                Ok(()) = reloaded.changed() => {}
                () = sleep(RECHECK_INTERVAL) => {}
            }
        }
    }

    /// Returns once ACLs are enabled on this server, by its own settings or the cluster's.
    pub async fn wait_for_acls(&self) {
        let enabled = self.store.wait_for(|_, topics| {
            topics.add(Topic::Replication);
            self.acl.is_enabled().then_some(())
        });
        enabled.await;
    }

    /// Names the agents whose files have a weaker ACL mode than the one in effect.
    pub fn weaker_agents_problem(&self) -> Option<ServerProblem> {
        let (mode, members) =
            (self.acl.mode(), self.pools.lan_members(&self.config.load(), &self.node_id));
        let members = members.borrow().clone();
        let weaker = members.iter().filter(|member| {
            member.status == MemberStatus::Alive
                && announced(member).is_some_and(|own| own.acls < mode)
        });
        let mut names = Vec::from_iter(weaker.map(|member| member.name.as_str()));
        names.sort_unstable();
        let more = names.len().checked_sub(MAX_NAMED_AGENTS).filter(|more| *more > 0);
        let more = more.map(|more| format!(" and {more} more")).unwrap_or_default();
        names.truncate(MAX_NAMED_AGENTS);
        (!names.is_empty()).then(|| ServerProblem {
            problem: format!(
                "the cluster's stricter ACL settings override those of {}{more}",
                names.join(", ")
            ),
            fix: format!("set {} there, and restart", mode.settings()),
            weakens_security: false,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_become_weaker_only_once_all_servers_agree() {
        let open = ServerDefaults::default();
        let closed = ServerDefaults { acls: AclMode::Deny, denies_calls: true };
        assert_eq!(strictest(open, [Some(open), Some(closed)], open), closed);
        assert_eq!(strictest(open, [Some(open), None], closed), closed);
        assert_eq!(strictest(open, [Some(open), Some(open)], closed), open);
        assert_eq!(strictest(closed, [None], open), closed);
    }
}
