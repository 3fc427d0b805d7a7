//! Spawns the background tasks of the Raft leader.

use std::sync::Arc;

use lictor_node::Agent;
use lictor_runtime::Tasks;
use lictor_server::{
    Server, autopilot, ca::prune, consistency_check, coordinates, reconcile,
    replication::federation, sessions, snapshots, tokens, ttl_checks,
};

use super::config_entries;

/// The tasks that a server runs only while it is the leader.
pub(super) struct LeaderTasks {
    pub(super) server: Arc<Server>,
    pub(super) agent: Arc<Agent>,
}

impl LeaderTasks {
    /// Starts the leader-only tasks for one Raft term. Each task derives its work from the
    /// replicated state, so restarting a task after a panic is equivalent to starting it after an
    /// election.
    pub(super) fn start(&self, term: &Tasks) {
        let Self { server, agent } = self;
        let (config, until) = (agent.config.load_full(), term.shutdown().clone());
        let (leading, ending) = (server.clone(), until.clone());
        term.restart("leader.sessions", move || {
            sessions::expire_sessions_and_lock_delays(leading.clone(), ending.clone())
        });
        if let Some(pool) = agent.pools.lan.clone() {
            let (leading, ending) = (server.clone(), until.clone());
            term.restart("leader.coordinates", move || {
                coordinates::copy_coordinates_to_catalog(
                    leading.clone(),
                    pool.clone(),
                    ending.clone(),
                )
            });
        }
        let members = agent.pools.lan_members(&config, &agent.node_id);
        let (leading, present, ending) = (server.clone(), members.clone(), until.clone());
        let pool = agent.pools.lan.clone();
        term.restart("leader.reconcile", move || {
            reconcile::sync_verified_members_to_catalog(
                leading.clone(),
                pool.clone(),
                present.clone(),
                ending.clone(),
            )
        });
        let cluster = autopilot::AutopilotInputs {
            leader_id: agent.node_id.clone(),
            datacenter: config.datacenter.clone(),
            members,
            defaults: config.autopilot.into(),
        };
        let (leading, ending) = (server.clone(), until.clone());
        term.restart("raft.autopilot", move || {
            autopilot::manage_raft_membership(leading.clone(), cluster.clone(), ending.clone())
        });
        let (leading, ending) = (server.clone(), until.clone());
        term.restart("leader.comparison", move || {
            consistency_check::compare_state_checksums_periodically(leading.clone(), ending.clone())
        });
        let (leading, ending) = (server.clone(), until.clone());
        term.restart("leader.ttl_checks", move || {
            ttl_checks::expire_virtual_node_ttl_checks(leading.clone(), ending.clone())
        });
        let (leading, ending) = (server.clone(), until.clone());
        term.restart("leader.restores", move || {
            snapshots::discard_stalled_restores(leading.clone(), ending.clone())
        });
        self.start_acl_tasks(term);
        self.start_replication_tasks(term);
        agent.start_kubernetes_acl_tasks(term);
        if let Some(authority) = agent.authority().filter(|_| config.connect.enabled).cloned() {
            let ending = until.clone();
            term.restart("leader.roots", move || {
                prune::prune_old_roots_periodically(authority.clone(), ending.clone())
            });
        }
        let (leading, ending, settings) = (server.clone(), until.clone(), config.clone());
        term.restart("leader.config_entries", move || {
            config_entries::write_missing_entries(leading.clone(), settings.clone(), ending.clone())
        });
        if let Some(settings) = config.snapshots.clone() {
            let leading = server.clone();
            term.restart("leader.snapshots", move || {
                snapshots::save_snapshots_on_schedule(
                    leading.clone(),
                    settings.clone(),
                    until.clone(),
                )
            });
        }
    }

    /// Starts the tasks that record the default policies and maintain ACL tokens.
    fn start_acl_tasks(&self, term: &Tasks) {
        let Some(role) = self.agent.role.as_ref() else { return };
        let leader = self.agent.clone();
        term.restart_until_shutdown("leader.access_defaults", move || {
            let leader = leader.clone();
            async move { leader.maintain_access_defaults().await }
        });
        let (leader, initial) = (self.agent.clone(), role.initial_tokens.clone());
        let (leading, ending) = (self.server.clone(), term.shutdown().clone());
        term.restart("leader.tokens", move || {
            let (leader, ending) = (leader.clone(), ending.clone());
            let maintain =
                tokens::maintain_acl_tokens(leading.clone(), initial.clone(), ending.clone());
            async move {
                if ending.run_until_cancelled(leader.wait_for_acls()).await.is_some() {
                    maintain.await;
                }
            }
        });
    }

    /// Starts the tasks that watch peers and other datacenters, and that copy data from the primary.
    fn start_replication_tasks(&self, term: &Tasks) {
        let agent = &self.agent;
        let Some(role) = &agent.role else { return };
        let (forwarder, progress) = (agent.forwarder.clone(), role.replication.clone());
        let primary = agent.config.load().primary_datacenter.clone();
        term.restart_until_shutdown("leader.federation", move || {
            federation::watch_other_datacenters(
                forwarder.clone(),
                primary.clone(),
                progress.clone(),
            )
        });
        if let Some(peers) = agent.peers() {
            let tasks = term.clone();
            term.restart_until_shutdown("leader.peering", move || {
                peers.clone().lead(tasks.clone())
            });
        }
        let leader = agent.clone();
        term.restart_until_shutdown("leader.datacenters", move || {
            let leader = leader.clone();
            async move { leader.record_datacenters().await }
        });
        let leader = agent.clone();
        term.restart_until_shutdown("leader.mesh_gateways", move || {
            let leader = leader.clone();
            async move { leader.maintain_mesh_gateways().await }
        });
        let Some(secondary) = role.secondary.clone() else {
            let server = role.server.clone();
            return term.restart_until_shutdown("leader.epoch", move || {
                federation::begin_epoch(server.clone())
            });
        };
        let following = secondary.clone();
        term.restart_until_shutdown("leader.entry_replication", move || {
            let following = following.clone();
            async move { following.replicate_entries().await }
        });
        let config = agent.config.load_full();
        if config.connect.enabled {
            let (following, authority) = (secondary.clone(), role.authority.clone());
            term.restart_until_shutdown("leader.ca_replication", move || {
                let (following, authority) = (following.clone(), authority.clone());
                let config = config.clone();
                async move { following.replicate_ca(&authority, &config.connect.ca).await }
            });
            let following = secondary.clone();
            term.restart_until_shutdown("leader.holder_replication", move || {
                let following = following.clone();
                async move { following.exchange_holders().await }
            });
        }
        let leader = agent.clone();
        term.restart_until_shutdown("leader.replication", move || {
            let (leader, following) = (leader.clone(), secondary.clone());
            async move {
                leader.wait_for_acls().await;
                following.replicate_acls().await;
            }
        });
    }
}
