//! The agent's own tokens, set in the configuration or with `PUT /v1/agent/token/`.
//!
//! A token set through the API is stored in the data directory. It overrides the configured token
//! until the configuration gets a new one. Without persistence, every reload restores the
//! configured tokens.
//!
//! INVARIANT: with persistence, a request to set a token takes effect only after the token has been
//! written to the file.

mod file;
#[cfg(test)]
mod tests;

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use arc_swap::ArcSwap;
use lictor_api::Secret;
use lictor_config::runtime::{AgentTokens, RuntimeConfig, TokenPersistence};
use lictor_core::state::acl::SecretHash;
use parking_lot::Mutex;
use tokio::sync::watch;

use self::file::TokenFile;
use super::hash;

/// The purpose of an agent token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Used for requests that have no token.
    Default,
    /// The token with which the agent registers its node in the catalog.
    Agent,
    /// The token that grants access to this agent even when no server is reachable.
    Recovery,
    /// The token whose permissions filter DNS results.
    Dns,
    /// The token with which the agent registers the services from its configuration files.
    FileRegistration,
    /// The token with which a server replicates ACL tokens, policies and roles from the primary
    /// datacenter.
    Replication,
}

impl Purpose {
    /// Parses a token name from the API, including Consul's legacy names.
    pub fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "default" | "acl_token" => Self::Default,
            "agent" | "acl_agent_token" => Self::Agent,
            "agent_recovery" | "recovery" | "agent_master" | "acl_agent_master_token" => {
                Self::Recovery
            }
            "dns" => Self::Dns,
            "config_file_service_registration" => Self::FileRegistration,
            "replication" | "acl_replication_token" => Self::Replication,
            _ => return None,
        })
    }
}

/// A failure to persist a token. The active tokens are unchanged.
#[derive(Debug, thiserror::Error)]
#[error("failed to write {path:?}")]
pub struct PersistError {
    path: PathBuf,
    source: io::Error,
}

/// The agent's active tokens.
pub struct Tokens {
    active: ArcSwap<ActiveTokens>,
    /// The tokens that were set through the HTTP API, and the digests of the configured ones.
    set: Mutex<TokenFile>,
    /// The persisted tokens that a changed configuration replaced at startup.
    replaced_at_start: AgentTokens,
    path: Option<PathBuf>,
    changes: watch::Sender<()>,
}

/// The active tokens, with precomputed hashes for comparing them to request tokens.
#[derive(Debug, Default)]
pub(super) struct ActiveTokens {
    pub(super) tokens: AgentTokens,
    pub(super) default: Option<SecretHash>,
    pub(super) dns: Option<SecretHash>,
    pub(super) recovery: Option<SecretHash>,
}

impl Tokens {
    /// Loads the configured and the persisted tokens.
    pub(super) fn load(config: &RuntimeConfig) -> Self {
        let (persistence, configured) = (config.acl.token_persistence, &config.acl.tokens);
        let directory = config.data_dir.as_deref().filter(|_| persistence != TokenPersistence::Off);
        let path = directory.map(|directory| directory.join(file::NAME));
        let mut set =
            path.as_deref().map(|path| TokenFile::read(path, persistence)).unwrap_or_default();
        // A file without digests overrides the configuration only with the explicit key, because
        // its writer ignored it without that key.
        if set.configured_sha256.is_none() && persistence == TokenPersistence::OwnAndConsul {
            set.configured_sha256 = Some(digests(configured));
            if let Some(path) = path.as_deref().filter(|_| set.tokens != AgentTokens::default()) {
                write_or_warn(&set, path);
            }
        }
        let persisted = set.tokens.clone();
        let mut tokens = Self {
            active: ArcSwap::default(),
            set: Mutex::new(set),
            replaced_at_start: AgentTokens::default(),
            path,
            changes: watch::Sender::default(),
        };
        tokens.reload(configured);
        tokens.replaced_at_start = difference(&persisted, &tokens.set.get_mut().tokens);
        tokens
    }

    /// Applies the tokens of a reloaded configuration. Performs blocking disk I/O if they changed.
    pub(super) fn reload(&self, configured: &AgentTokens) {
        let mut set = self.set.lock();
        let Some(path) = &self.path else {
            self.publish(merge(configured, &set.tokens));
            return;
        };
        let current = digests(configured);
        let previous = set.configured_sha256.replace(current.clone());
        if previous.as_ref() != Some(&current) && set.tokens != AgentTokens::default() {
            let changed = difference(&current, &previous.unwrap_or_default());
            set.tokens =
                combine(&set.tokens, &changed, |set, new| set.filter(|_| new.is_none()).cloned());
            // If the write fails, the next start finds the same change again.
            write_or_warn(&set, path);
        }
        self.publish(merge(&set.tokens, configured));
    }

    /// Returns the active tokens that were set through the API.
    pub fn set_through_api(&self) -> AgentTokens {
        let (set, active) = (self.set.lock(), self.active());
        combine(&set.tokens, &active.tokens, |set, active| set.filter(|_| set == active).cloned())
    }

    /// Applies the result of [`Self::set_through_api`] after an upgrade in place.
    pub fn inherit(&self, inherited: &AgentTokens) {
        let inherited = difference(inherited, &self.replaced_at_start);
        let mut set = self.set.lock();
        let merged = merge(&inherited, &set.tokens);
        if merged != set.tokens {
            set.tokens = merged;
            if let Some(path) = &self.path {
                write_or_warn(&set, path);
            }
        }
        self.publish(merge(&inherited, &self.active().tokens));
    }

    /// Replaces a token, or clears it if `token` is empty. Performs blocking disk I/O.
    pub fn set(&self, purpose: Purpose, token: Secret) -> Result<(), PersistError> {
        let token = Some(token).filter(|token| !token.is_empty());
        // The lock is held during the write, so that the file matches the active tokens.
        let mut set = self.set.lock();
        let (mut changed, mut tokens) = (set.clone(), self.active.load().tokens.clone());
        for tokens in [&mut changed.tokens, &mut tokens] {
            *match purpose {
                Purpose::Default => &mut tokens.default,
                Purpose::Agent => &mut tokens.agent,
                Purpose::Recovery => &mut tokens.agent_recovery,
                Purpose::Dns => &mut tokens.dns,
                Purpose::FileRegistration => &mut tokens.config_file_service_registration,
                Purpose::Replication => &mut tokens.replication,
            } = token.clone();
        }
        if let Some(path) = &self.path {
            changed.write(path).map_err(|source| PersistError { path: path.clone(), source })?;
        }
        *set = changed;
        self.publish(tokens);
        Ok(())
    }

    /// Makes `tokens` the active agent tokens, and notifies the tasks that watch for token
    /// changes.
    fn publish(&self, tokens: AgentTokens) {
        let hashed = |token: &Option<Secret>| token.as_ref().map(|secret| hash(secret.expose()));
        self.active.store(Arc::new(ActiveTokens {
            default: hashed(&tokens.default),
            dns: hashed(&tokens.dns),
            recovery: hashed(&tokens.agent_recovery),
            tokens,
        }));
        self.changes.send_replace(());
    }

    pub(super) fn active(&self) -> arc_swap::Guard<Arc<ActiveTokens>> {
        self.active.load()
    }

    /// Returns a receiver that is notified whenever the agent's tokens change.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Returns the default token, used for requests that have no token.
    pub fn default_token(&self) -> Option<Secret> {
        self.active().tokens.default.clone()
    }

    /// Returns the DNS token or the default token, whichever has this hash.
    pub fn by_hash(&self, hash: &SecretHash) -> Option<Secret> {
        let active = self.active();
        let own = [(&active.dns, &active.tokens.dns), (&active.default, &active.tokens.default)];
        let own = own.into_iter().find(|(known, _)| **known == Some(*hash));
        own.and_then(|(_, token)| token.clone())
    }

    /// Returns the token used to register the node and its checks.
    pub fn node_token(&self) -> Option<Secret> {
        let AgentTokens { agent, default, .. } = &self.active().tokens;
        agent.as_ref().or(default.as_ref()).cloned()
    }

    /// Returns the token used to replicate ACLs from the primary datacenter.
    pub fn replication_token(&self) -> Option<Secret> {
        self.active().tokens.replication.clone()
    }

    /// Returns the token used to register a service. `own` is the token in the service definition.
    /// `is_declared` is true for a service from a configuration file.
    pub fn service_token(&self, own: &Secret, is_declared: bool) -> Option<Secret> {
        let AgentTokens { config_file_service_registration, default, .. } = &self.active().tokens;
        let declared = config_file_service_registration.as_ref().filter(|_| is_declared);
        let own = Some(own).filter(|own| !own.is_empty());
        own.or(declared).or(default.as_ref()).cloned()
    }
}

/// Merges two sets of tokens. `first` takes precedence.
fn merge(first: &AgentTokens, second: &AgentTokens) -> AgentTokens {
    combine(first, second, |first, second| first.or(second).cloned())
}

/// Calls `pick` with the two tokens of each purpose.
fn combine(
    first: &AgentTokens,
    second: &AgentTokens,
    pick: fn(Option<&Secret>, Option<&Secret>) -> Option<Secret>,
) -> AgentTokens {
    let either =
        |of: fn(&AgentTokens) -> &Option<Secret>| pick(of(first).as_ref(), of(second).as_ref());
    AgentTokens {
        default: either(|tokens| &tokens.default),
        agent: either(|tokens| &tokens.agent),
        agent_recovery: either(|tokens| &tokens.agent_recovery),
        dns: either(|tokens| &tokens.dns),
        config_file_service_registration: either(|tokens| &tokens.config_file_service_registration),
        replication: either(|tokens| &tokens.replication),
    }
}

/// Returns the tokens of `first` that differ from those of `second`.
fn difference(first: &AgentTokens, second: &AgentTokens) -> AgentTokens {
    combine(first, second, |first, second| first.filter(|_| first != second).cloned())
}

/// Returns the SHA-256 digest of each token, in hexadecimal.
fn digests(tokens: &AgentTokens) -> AgentTokens {
    combine(tokens, tokens, |token, _| {
        Some(Secret::new(hash(token?.expose()).map(|byte| format!("{byte:02x}")).concat()))
    })
}

fn write_or_warn(set: &TokenFile, path: &Path) {
    if let Err(error) = set.write(path) {
        tracing::warn!(target: "agent", ?path, %error, "failed to update the persisted tokens");
    }
}
