//! Builds the ACL settings from the `acl` block.

use std::time::Duration;

use lictor_api::GoDuration;

use super::{
    ConfigError,
    runtime::{Acl, AgentTokens, DownPolicy, TokenPersistence},
    source::{AclSource, Secret},
};

const DEFAULT_TTL: Duration = Duration::from_secs(30);

pub(super) fn build(source: &AclSource) -> Result<Acl, ConfigError> {
    let default_allow = match source.default_policy.as_deref() {
        None | Some("" | "allow") => true,
        Some("deny") => false,
        Some(other) => {
            return Err(ConfigError::invalid(
                "acl.default_policy",
                format!("{other:?} is neither \"allow\" nor \"deny\""),
            ));
        }
    };
    let enabled = source.enabled.unwrap_or(false);
    // Reject a deny policy that would not be enforced, instead of silently ignoring it.
    if !enabled && !default_allow {
        return Err(ConfigError::invalid(
            "acl.default_policy",
            "is \"deny\" while acl.enabled is not true: no API request would be denied; set \
             acl.enabled to true, or replace the policy with default_intention_policy = \"deny\" on \
             the servers, which keeps mesh calls denied",
        ));
    }
    for token in &source.initial_tokens {
        let has_links = !(token.policies.is_empty() && token.roles.is_empty());
        let expires = token.expiration_time.is_some() || !token.expiration_ttl.is_zero();
        if token.secret_id.is_empty() || has_links || expires {
            return Err(ConfigError::invalid(
                "acl.initial_tokens",
                format!(
                    "has an invalid token {:?}: SecretID is required, and only ServiceIdentities, \
                     NodeIdentities and TemplatedPolicies are allowed; a new cluster has no \
                     policies or roles, and initial tokens cannot expire",
                    token.description
                ),
            ));
        }
    }
    let ttl = |given: Option<GoDuration>| given.map_or(DEFAULT_TTL, |ttl| ttl.0);
    let given = |token: &Option<Secret>| token.clone().filter(|secret| !secret.is_empty());
    let tokens = &source.tokens;
    Ok(Acl {
        enabled,
        default_allow,
        lists_keys: source.enable_key_list_policy.unwrap_or(false),
        down_policy: down_policy(source.down_policy.as_deref())?,
        token_ttl: ttl(source.token_ttl),
        policy_ttl: ttl(source.policy_ttl),
        role_ttl: ttl(source.role_ttl),
        initial_management: given(&tokens.initial_management).or_else(|| given(&tokens.master)),
        initial_tokens: source.initial_tokens.clone(),
        token_persistence: match source.enable_token_persistence {
            Some(false) => TokenPersistence::Off,
            None => TokenPersistence::Own,
            Some(true) => TokenPersistence::OwnAndConsul,
        },
        replicates_tokens: source.enable_token_replication.unwrap_or(false),
        tokens: AgentTokens {
            default: given(&tokens.default),
            agent: given(&tokens.agent),
            agent_recovery: given(&tokens.agent_recovery).or_else(|| given(&tokens.agent_master)),
            dns: given(&tokens.dns),
            config_file_service_registration: given(&tokens.config_file_service_registration),
            replication: given(&tokens.replication),
        },
    })
}

fn down_policy(text: Option<&str>) -> Result<DownPolicy, ConfigError> {
    Ok(match text {
        None | Some("" | "extend-cache") => DownPolicy::ExtendCache,
        Some("async-cache") => DownPolicy::AsyncCache,
        Some("allow") => DownPolicy::Allow,
        Some("deny") => DownPolicy::Deny,
        Some(other) => {
            return Err(ConfigError::invalid(
                "acl.down_policy",
                format!(
                    "{other:?} is not \"allow\", \"deny\", \"extend-cache\" or \"async-cache\""
                ),
            ));
        }
    })
}
