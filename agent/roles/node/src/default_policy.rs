//! Derives an agent's default intention policy, announces it, and collects those of the clients.

use lictor_api::default_policy::{DEFAULT_POLICY_KEY, DefaultPolicy};
use lictor_config::RuntimeConfig;
use lictor_core::state::State;
use lictor_mesh::intention::DefaultPolicies;

use crate::{Agent, data_dir::is_taken_over};

// COMPAT: in Consul, no setting of the servers overrides a client's policy. In released versions of
// lictor, an explicit one does. So Consul's meaning applies to agents and clusters with its data.

pub(crate) fn configured_policy(config: &RuntimeConfig) -> DefaultPolicy {
    let is_explicit = config.connect.is_default_explicit || !config.server && is_taken_over(config);
    match (config.connect.default_allow, is_explicit) {
        (true, true) => DefaultPolicy::Allow,
        (false, true) => DefaultPolicy::Deny,
        (true, false) => DefaultPolicy::ImpliedAllow,
        (false, false) => DefaultPolicy::ImpliedDeny,
    }
}

/// Returns the policy in effect. A server that sets none denies if the cluster does.
pub fn default_policy(config: &RuntimeConfig, state: &State) -> DefaultPolicy {
    let servers = state.cluster.access_defaults.servers;
    let cluster_denies =
        state.cluster.denies_by_default() || servers.is_some_and(|servers| servers.denies_calls);
    match configured_policy(config) {
        DefaultPolicy::ImpliedAllow if cluster_denies => DefaultPolicy::ImpliedDeny,
        DefaultPolicy::Allow if state.cluster.is_from_consul => DefaultPolicy::ImpliedAllow,
        policy => policy,
    }
}

impl Agent {
    pub fn default_policy(&self) -> DefaultPolicy {
        default_policy(&self.config.load(), &self.store.snapshot())
    }

    /// Returns the policies as gossip reports them, for diagnoses on a server.
    pub fn default_policies(&self) -> DefaultPolicies {
        let own = self.default_policy();
        let servers_allow = own.allows();
        let members = self.pools.lan.as_ref().filter(|_| servers_allow).map(|it| it.members());
        let denying = members.iter().flat_map(|it| it.iter()).filter(|member| {
            let policy = member.tags.get(DEFAULT_POLICY_KEY);
            policy.is_some_and(|it| DefaultPolicy::from_name(it).restricts(own))
        });
        let denying_nodes = denying.map(|it| it.name.to_lowercase()).collect();
        DefaultPolicies { servers_allow, denying_nodes }
    }

    /// Diagnoses and the leader read the tag. Requests carry the policy themselves, because gossip lags.
    pub(crate) async fn announce_default_policy(&self) {
        let Some(lan) = &self.pools.lan else { return };
        let (mut tags, policy) = (lan.tags(), configured_policy(&self.config.load()));
        tags.insert(DEFAULT_POLICY_KEY.to_owned(), policy.as_str().to_owned());
        if let Err(error) = lan.set_tags(tags).await {
            tracing::warn!(target: "agent", %error, "failed to announce the default intention policy");
        }
    }
}
