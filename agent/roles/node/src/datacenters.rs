//! Remembers the other datacenters until an operator removes them. Gossip alone forgets failed
//! servers after a restart, or after `reconnect_timeout_wan`.

use std::{collections::BTreeSet, time::Duration};

use lictor_core::{
    feature_level::KNOWN_DATACENTERS_LEVEL,
    fsm::{Command, ReplicationCommand},
};
use lictor_membership::{MemberStatus, Pool};
use lictor_server::ServerError;
use tokio::time::sleep;

use crate::Agent;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The other datacenters in the WAN pool. A datacenter is in the set of each of its servers.
#[derive(Default)]
struct Gossiped {
    alive: BTreeSet<String>,
    failed: BTreeSet<String>,
    left: BTreeSet<String>,
}

impl Gossiped {
    fn has_server_in(&self, datacenter: &str) -> bool {
        self.alive.contains(datacenter) || self.failed.contains(datacenter)
    }
}

impl Agent {
    fn gossiped_datacenters(&self) -> Gossiped {
        let (members, mut found) =
            (self.pools.wan.as_ref().map(Pool::members).unwrap_or_default(), Gossiped::default());
        for member in members.iter().filter(|it| it.datacenter() != self.forwarder.datacenter()) {
            let set = match member.status {
                MemberStatus::Alive => &mut found.alive,
                MemberStatus::Failed => &mut found.failed,
                _ => &mut found.left,
            };
            set.insert(member.datacenter().to_owned());
        }
        found
    }

    /// Returns the known datacenters without a live server, sorted.
    pub fn lost_datacenters(&self) -> Vec<String> {
        let Gossiped { alive, failed, left } = self.gossiped_datacenters();
        let known = &*self.store.snapshot().cluster.known_datacenters - &left;
        known.union(&failed).filter(|name| !alive.contains(*name)).cloned().collect()
    }

    /// Returns another datacenter with a server that cannot store the access rules of gateways.
    pub fn datacenter_without_access_rules(&self) -> Option<String> {
        let members = self.pools.wan.as_ref().map(Pool::members).unwrap_or_default();
        let mut others = members.iter().filter(|it| it.datacenter() != self.forwarder.datacenter());
        let old = others
            .find(|it| it.status != MemberStatus::Left && lacks_access_rules(it.tag("lictor")));
        old.map(|member| member.datacenter().to_owned())
    }

    /// Returns whether this is the agent's own datacenter, or the WAN pool has one of its servers.
    pub(crate) fn has_datacenter(&self, name: &str) -> bool {
        name == self.forwarder.datacenter() || self.gossiped_datacenters().has_server_in(name)
    }

    /// The leader's task. Never returns.
    pub async fn record_datacenters(&self) {
        loop {
            let gossiped = self.gossiped_datacenters();
            let gone = gossiped.left.iter().filter(|name| !gossiped.has_server_in(name));
            for name in gossiped.alive.iter().chain(gone) {
                if let Err(error) = self.set_datacenter(name, gossiped.alive.contains(name)).await {
                    tracing::debug!(%error, datacenter = name, "failed to record a datacenter");
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Removes a datacenter unless the WAN pool has one of its servers. Returns whether it did.
    pub async fn forget_datacenter(&self, name: &str) -> Result<bool, ServerError> {
        Ok(!self.gossiped_datacenters().has_server_in(name)
            && self.set_datacenter(name, false).await?)
    }

    /// Returns whether the state has changed.
    async fn set_datacenter(&self, name: &str, is_known: bool) -> Result<bool, ServerError> {
        let cluster = self.store.snapshot().cluster.clone();
        let is_change = cluster.feature_level >= KNOWN_DATACENTERS_LEVEL
            && cluster.known_datacenters.contains(name) != is_known;
        let Some(server) = self.server().filter(|_| is_change) else { return Ok(false) };
        let command = ReplicationCommand::SetDatacenter { name: name.to_owned(), is_known };
        server.propose(Command::Replication(Box::new(command))).await?;
        tracing::info!(datacenter = name, is_known, "datacenter recorded");
        Ok(true)
    }
}

/// `version` is the gossip tag of a server. The first releases have none.
fn lacks_access_rules(version: &str) -> bool {
    let mut numbers = version.split('.').map(|it| it.parse::<u32>().unwrap_or(0));
    [numbers.next(), numbers.next()].map(Option::unwrap_or_default) < [0, 5]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_older_versions_lack_access_rules() {
        let versions = ["", "0.1.0", "0.4.9", env!("CARGO_PKG_VERSION"), "0.10.0", "1.0.0-rc1"];
        assert_eq!(versions.map(lacks_access_rules), [true, true, true, false, false, false]);
    }
}
