//! Applies an agent's exceptions to the security rules, and reports where they are not in effect.

use std::{collections::BTreeSet, future::pending, time::Duration};

use lictor_api::types::{
    replication::DatacenterRole,
    security::{Rule, SecuritySettings, ServerProblem, Violation},
};
use lictor_core::state::{State, Topic};
use lictor_server::Server;
use tokio::time::{sleep, timeout};

use crate::Agent;

/// The gossip tag of an agent with `connect.allow_bootstrap_overrides`. Only diagnoses read it.
pub(crate) const BOOTSTRAP_OVERRIDES_TAG: &str = "overrides";
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

impl Agent {
    /// Returns whether this server sends private keys over a connection without TLS.
    pub fn allows_plaintext_keys(&self) -> bool {
        !self.acl.denies_by_default() || self.config.load().security.allows_plaintext
    }

    /// Reports a server whose client agents get no private key, because they connect without TLS.
    pub fn plaintext_violation(&self) -> Option<Violation> {
        let config = self.config.load();
        let has_tls = config.tls.internal_rpc.verify_outgoing || config.tls.auto;
        let is_local = config.advertise_addr.to_canonical().is_loopback();
        (!has_tls && !is_local && !self.allows_plaintext_keys()).then(|| {
            let problem = format!(
                "the server {} uses no TLS, so Envoys and native applications on other machines \
                 get no private key from it",
                config.node_name
            );
            Rule::PlaintextKeys.violation("", problem)
        })
    }

    /// Returns whether this agent's Envoys get no static listeners and clusters.
    pub fn restricts_bootstraps(&self) -> bool {
        self.acl.denies_by_default() && !self.config.load().connect.allows_bootstrap_overrides
    }

    /// Returns the names of the nodes with `connect.allow_bootstrap_overrides`, in lower case.
    pub fn nodes_allowing_bootstrap_overrides(&self) -> BTreeSet<String> {
        let members = self.pools.lan_members(&self.config.load(), &self.node_id).borrow().clone();
        let allowing = members.iter().filter(|member| member.tag(BOOTSTRAP_OVERRIDES_TAG) == "1");
        allowing.map(|member| member.name.to_lowercase()).collect()
    }

    /// The leader's task that stores `security.mesh_gateways`. Never returns.
    pub async fn maintain_mesh_gateways(&self) {
        let mut reloaded = self.reloaded.subscribe();
        loop {
            let wanted = self.wanted_mesh_gateways();
            tokio::select! {
                () = self.keep_stored(wanted) => {}
                Ok(()) = reloaded.changed() => {}
            }
        }
    }

    /// On VMs, a server without the key keeps the stored list. The chart gives all servers one file.
    fn wanted_mesh_gateways(&self) -> Option<BTreeSet<String>> {
        let is_chart = self.kubernetes.as_ref().is_some_and(|it| it.servers_run_in_cluster());
        let default = (is_chart && self.secondary().is_none()).then(BTreeSet::new);
        self.config.load().security.mesh_gateways.clone().or(default)
    }

    async fn keep_stored(&self, wanted: Option<BTreeSet<String>>) {
        let Some((server, wanted)) = self.server().zip(wanted) else { return pending().await };
        loop {
            let differs = self.store.wait_for(|state, topics| {
                topics.add(Topic::Replication);
                let stored = (*state.cluster.security).clone();
                let settings = SecuritySettings { mesh_gateways: wanted.clone(), ..stored };
                (!self.follows_primary(state) && Server::needs_security_settings(state, &settings))
                    .then_some(settings)
            });
            let Ok(settings) = timeout(WARNING_INTERVAL, differs).await else {
                if let Some(found) = self.mesh_gateways_problem(&self.store.snapshot()) {
                    tracing::warn!(fix = found.fix, "{}", found.problem);
                }
                continue;
            };
            if let Err(error) = server.store_security_settings(settings).await {
                tracing::warn!(%error, "failed to store security.mesh_gateways");
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    fn follows_primary(&self, state: &State) -> bool {
        matches!(
            state.datacenter_role(self.secondary().is_some()),
            DatacenterRole::Following | DatacenterRole::Waiting
        )
    }

    /// Reports that this server's list differs from the stored one.
    pub fn mesh_gateways_problem(&self, state: &State) -> Option<ServerProblem> {
        let stored = &state.cluster.security.mesh_gateways;
        let wanted = self.wanted_mesh_gateways().filter(|wanted| wanted != stored)?;
        let fix = match self.follows_primary(state) {
            true => "move the key to the servers of the primary datacenter",
            false => "give all servers the same list, and reload them; the leader's applies",
        };
        let name = &self.config.load().node_name;
        Some(ServerProblem {
            problem: format!("security.mesh_gateways of the server {name} is not in effect"),
            fix: fix.to_owned(),
            weakens_security: !stored.is_subset(&wanted),
        })
    }
}
