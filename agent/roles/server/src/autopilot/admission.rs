//! Decides which servers in the gossip pool may join the Raft cluster.
//!
//! A server is admitted if it has no Raft data or its data belongs to this cluster. It must also
//! support the cluster's feature level.
//!
//! Without this check, two clusters whose gossip pools merge would corrupt each other. Their logs
//! contain different entries with the same IDs, and Raft assumes that such entries are identical.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{TryFutureExt, future::join_all};
use lictor_api::server::v1::StandingResponse;
use lictor_consensus::Peer;
use lictor_core::fault_injection::{Bug, is_planted};
use lictor_transport::servers::KnownServer;
use uuid::Uuid;

use super::{GossipServer, GossipStatus};
use crate::{Server, bootstrap};

/// Maximum number of new servers whose Raft status is queried in one autopilot evaluation. The
/// remaining servers are queried in later evaluations.
const MAX_STATUS_QUERIES_PER_EVALUATION: usize = 8;

/// Decides which new servers may join Raft, and remembers the results between autopilot
/// evaluations.
#[derive(Debug, Default)]
pub(super) struct ServerAdmission {
    rejected: BTreeSet<String>,
    /// For each node ID, the number of the autopilot evaluation that last queried the server.
    last_queried: BTreeMap<String, u64>,
    round: u64,
}

impl ServerAdmission {
    /// Returns `members` without the new servers that may not join Raft. A new server is left out
    /// if it was rejected or has not reported its Raft status yet.
    pub(super) async fn admit_joining_servers(
        &mut self,
        server: &Server,
        peers: &[Peer],
        mut members: Vec<GossipServer>,
    ) -> Vec<GossipServer> {
        let is_new =
            |member: &GossipServer| !peers.iter().any(|peer| peer.node_id == member.node_id);
        let is_present = |id: &String| members.iter().any(|member| member.node_id == *id);
        self.rejected.retain(is_present);
        self.last_queried.retain(|id, _| is_present(id));
        let mut candidates: Vec<&GossipServer> = members
            .iter()
            .filter(|member| member.liveness == GossipStatus::Alive && is_new(member))
            .collect();
        // Start with the servers that were queried longest ago. Otherwise unresponsive servers
        // could prevent the other servers from ever being queried.
        candidates.sort_by_key(|member| self.last_queried.get(&member.node_id).copied());
        candidates.truncate(MAX_STATUS_QUERIES_PER_EVALUATION);
        self.round += 1;
        self.last_queried
            .extend(candidates.iter().map(|member| (member.node_id.clone(), self.round)));
        let own = server.consensus().cluster();
        let responses = join_all(candidates.into_iter().map(async |member| {
            let known = KnownServer {
                datacenter: server.peers().datacenter.clone(),
                name: member.node_name.clone(),
                id: member.node_id.clone(),
                address: member.address,
                expect: 0,
                started: 0,
            };
            let raft_status =
                bootstrap::request_raft_status(server, &known).and_then(async |raft_status| {
                    let feature_level =
                        bootstrap::detect_peer_feature_level(server, &known, &raft_status).await?;
                    Ok(StandingResponse { feature_level, ..raft_status })
                });
            (member, raft_status.await)
        }));
        let level = server.store().snapshot().cluster.feature_level;
        let mut admitted = BTreeSet::new();
        for (member, response) in responses.await {
            match response {
                Ok(raft_status) if raft_status.feature_level < level => {
                    self.reject_old_version(member, raft_status.feature_level, level);
                }
                Ok(raft_status) if raft_data_allows_join(&raft_status, own, peers) => {
                    admitted.insert(member.node_id.clone());
                }
                Ok(raft_status) => self.log_cluster_mismatch(member, &raft_status, own),
                Err(error) => {
                    tracing::debug!(target: "agent.server.autopilot", node_id = member.node_id, %error, "failed to query the Raft status of a new server");
                }
            }
        }
        members.retain(|member| {
            member.liveness != GossipStatus::Alive
                || !is_new(member)
                || admitted.contains(&member.node_id)
        });
        members
    }

    fn reject_old_version(&mut self, member: &GossipServer, its_level: u32, cluster_level: u32) {
        if self.rejected.insert(member.node_id.clone()) {
            tracing::error!(
                target: "agent.server.autopilot",
                server = member.node_name,
                address = %member.address,
                its_level,
                cluster_level,
                "a server below the cluster's feature level is not admitted; upgrade it to the version of \
                 the other servers"
            );
        }
    }

    /// Logs, once per server, that `member` may not join because it has the Raft data of another
    /// cluster.
    fn log_cluster_mismatch(
        &mut self,
        member: &GossipServer,
        raft_status: &StandingResponse,
        own: Option<Uuid>,
    ) {
        if !self.rejected.insert(member.node_id.clone()) {
            return;
        }
        let text = |id: Option<Uuid>| id.map_or_else(|| "unknown".to_owned(), |id| id.to_string());
        tracing::error!(
            target: "agent.server.autopilot",
            server = member.node_name,
            address = %member.address,
            its_cluster = text(Uuid::from_slice(&raft_status.cluster).ok()),
            this_cluster = text(own),
            "a server with data of another cluster joined the gossip pool and was not admitted; \
             remove it from this pool (retry_join), or, after checking that its cluster does not \
             need it, move its data directory aside and restart it"
        );
    }
}

/// Returns whether a server's Raft data allows it to join this cluster.
///
/// Data written by older versions has no cluster ID. Such data belongs to this cluster if it lists
/// one of this cluster's servers, because node IDs are unique.
fn raft_data_allows_join(
    raft_status: &StandingResponse,
    own: Option<Uuid>,
    peers: &[Peer],
) -> bool {
    let is_ours = own.is_some_and(|own| raft_status.cluster == own.as_bytes()[..]);
    let knows = |peer: &Peer| {
        let id = Uuid::parse_str(&peer.node_id).unwrap_or_default();
        raft_status.servers.iter().any(|known| *known == id.as_bytes()[..])
    };
    let knows_us = raft_status.cluster.is_empty() && peers.iter().any(knows);
    !raft_status.has_data || is_ours || knows_us || is_planted(Bug::IdentityUnchecked)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admits_only_empty_servers_or_servers_of_this_cluster() {
        let (own, other, server) = (Uuid::from_u128(1), Uuid::from_u128(2), Uuid::from_u128(3));
        let bytes = |id: Uuid| bytes::Bytes::copy_from_slice(id.as_bytes());
        let address = ([10, 0, 0, 1], 8300).into();
        let (node_id, node_name) = (server.to_string(), "s1".to_owned());
        let peers = [Peer { node_id, node_name, address, voter: true }];
        for (has_data, cluster, servers, expected) in [
            (false, None, vec![], true),
            (true, Some(own), vec![], true),
            (true, Some(other), vec![bytes(server)], false),
            (true, None, vec![bytes(other)], false),
            (true, None, vec![bytes(other), bytes(server)], true),
        ] {
            let cluster = cluster.map(bytes).unwrap_or_default();
            let raft_status =
                StandingResponse { has_data, cluster, servers, ..StandingResponse::default() };
            assert_eq!(
                raft_data_allows_join(&raft_status, Some(own), &peers),
                expected,
                "{raft_status:?}"
            );
        }
    }
}
