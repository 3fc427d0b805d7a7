//! Derives an agent's default intention policy, and announces it.

use lictor_api::default_policy::{DEFAULT_POLICY_KEY, DefaultPolicy};
use lictor_config::RuntimeConfig;

use crate::{Agent, data_dir::is_taken_over};

pub fn default_policy(config: &RuntimeConfig) -> DefaultPolicy {
    // COMPAT: in Consul, no setting of the servers overrides a client's policy.
    let is_explicit = config.connect.is_default_explicit || !config.server && is_taken_over(config);
    match (config.connect.default_allow, is_explicit) {
        (true, true) => DefaultPolicy::Allow,
        (false, true) => DefaultPolicy::Deny,
        (true, false) => DefaultPolicy::ImpliedAllow,
        (false, false) => DefaultPolicy::ImpliedDeny,
    }
}

impl Agent {
    pub fn default_policy(&self) -> DefaultPolicy {
        default_policy(&self.config.load())
    }

    /// Only `doctor` reads the tag. Requests carry the policy themselves, because gossip lags.
    pub(crate) async fn announce_default_policy(&self) {
        let Some(lan) = &self.pools.lan else { return };
        let mut tags = lan.tags();
        tags.insert(DEFAULT_POLICY_KEY.to_owned(), self.default_policy().as_str().to_owned());
        if let Err(error) = lan.set_tags(tags).await {
            tracing::warn!(target: "agent", %error, "failed to announce the default intention policy");
        }
    }
}
