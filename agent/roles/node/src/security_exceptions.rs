//! Applies this server's `security` block to the cluster, and reports where the two differ.
//!
//! A server on a VM without the block changes nothing, so a forgotten key never weakens the profile.

use std::{future::pending, time::Duration};

use lictor_api::types::{
    replication::DatacenterRole,
    security::{Rule, SecuritySettings, ServerProblem},
};
use lictor_core::{
    feature_level::SECURITY_PROFILE_LEVEL,
    state::{State, Topic},
};
use lictor_server::{Server, ca::gateway_names::own_names};
use tokio::time::{sleep, timeout};

use crate::Agent;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

impl Agent {
    /// Needs no request to a server. A client agent knows only the rules that it applies itself.
    pub fn enforces(&self, rule: Rule) -> bool {
        match self.server() {
            Some(_) => self.store.snapshot().cluster.security.enforces(rule),
            None => self.forwarder.enforces(rule.name()),
        }
    }

    /// The leader's task. Never returns.
    pub async fn maintain_security_profile(&self) {
        let mut reloaded = self.reloaded.subscribe();
        loop {
            let wanted = self.wanted_profile();
            tokio::select! {
                () = self.keep_stored(wanted) => {}
                Ok(()) = reloaded.changed() => {}
            }
        }
    }

    /// Keeps this server's certificate names in the catalog under [`Rule::ServerNames`]. Never returns.
    pub async fn maintain_server_names(&self) {
        let mut reloaded = self.reloaded.subscribe();
        loop {
            let is_enforced = self.publish_server_names();
            let switched = self.store.wait_for(|state, topics| {
                topics.add(Topic::Replication);
                (state.cluster.security.enforces(Rule::ServerNames) != is_enforced).then_some(())
            });
            tokio::select! {
                _ = switched => {}
                Ok(()) = reloaded.changed() => {}
            }
        }
    }

    /// Returns whether the stored profile enforces the rule.
    pub fn publish_server_names(&self) -> bool {
        let config = self.config.load();
        let is_enforced = self.store.snapshot().cluster.security.enforces(Rule::ServerNames);
        // After a restart, the stored profile can lag behind the configuration.
        let is_wanted = config.security.as_ref().is_some_and(|it| it.enforces(Rule::ServerNames));
        let names =
            if is_enforced || is_wanted { own_names(&config, &self.tls) } else { Vec::new() };
        self.local.set_server_names(&names);
        is_enforced
    }

    /// The chart gives all servers one file, and omits the block for the profile `consul`.
    fn wanted_profile(&self) -> Option<SecuritySettings> {
        let is_chart = self.kubernetes.as_ref().is_some_and(|it| it.servers_run_in_cluster());
        let default = (is_chart && self.secondary().is_none()).then(SecuritySettings::default);
        self.config.load().security.clone().or(default)
    }

    async fn keep_stored(&self, wanted: Option<SecuritySettings>) {
        let Some((server, wanted)) = self.server().zip(wanted) else { return pending().await };
        loop {
            let differs = self.store.wait_for(|state, topics| {
                topics.add(Topic::Replication);
                (!self.follows_primary(state) && Server::needs_security_profile(state, &wanted))
                    .then_some(())
            });
            if timeout(WARNING_INTERVAL, differs).await.is_err() {
                if let Some(ServerProblem { problem, fix, .. }) =
                    self.security_problem(&self.store.snapshot())
                {
                    tracing::warn!(fix, "{problem}");
                }
            } else if let Err(error) = server.store_security_profile(wanted.clone()).await {
                tracing::warn!(%error, "failed to store the security profile");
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

    pub fn security_problem(&self, state: &State) -> Option<ServerProblem> {
        let (config, stored) = (self.config.load(), &*state.cluster.security);
        let name = &config.node_name;
        if stored.is_strict() && config.acl.default_allow {
            return Some(ServerProblem {
                problem: format!(
                    "the profile is strict, but the ACLs of the server {name} allow by default"
                ),
                fix: "set acl.enabled = true and acl.default_policy = \"deny\", and restart it"
                    .into(),
                weakens_security: true,
            });
        }
        let wanted = self.wanted_profile().filter(|it| it != stored)?;
        let fix = if state.cluster.feature_level < SECURITY_PROFILE_LEVEL {
            "upgrade all servers"
        } else if self.follows_primary(state) {
            "move the block to the servers of the primary datacenter"
        } else {
            "give all servers the same block, and run lictor reload on each; the leader's applies"
        };
        Some(ServerProblem {
            problem: format!("the security block of the server {name} is not in effect"),
            fix: fix.to_owned(),
            weakens_security: Rule::ALL
                .iter()
                .any(|it| wanted.enforces(*it) && !stored.enforces(*it)),
        })
    }
}
