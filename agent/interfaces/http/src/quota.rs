//! Cluster-wide storage quotas (`limits.quotas`).
//!
//! A command is first applied to a cheap copy of the state, so that a transaction is measured as a
//! whole. Concurrent writes are each checked against the same earlier state, so together they can
//! exceed a quota by their own size. A server's own registrations have only the check of shares.

use std::sync::Arc;

use lictor_api::types::security::{Rule, Violation};
use lictor_config::runtime::Quotas;
use lictor_core::{
    acl::Caller,
    fsm::{self, Command, KvCommand, catalog::check_duplicated_tags_limit},
    state::{State, Stored, watch::ChangedTopics},
};

/// Error for a command that would exceed a quota. The command was not applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{what} would grow to {would_be}, and limits.quotas.{key} is {quota}: nothing was changed; \
     delete what is not needed, or raise the quota on the servers"
)]
pub struct QuotaExceeded {
    key: &'static str,
    what: &'static str,
    quota: usize,
    would_be: usize,
}

/// A write into the last tenth of a quota. That reserve is for tokens with at most a tenth of it.
pub(super) struct ReserveUse {
    after: Arc<State>,
    kind: Stored,
    key: &'static str,
    share: usize,
}

impl ReserveUse {
    /// Returns the reserves that any further instance or check would use.
    pub(super) fn of_registrations(state: &Arc<State>, quotas: &Quotas) -> Vec<Self> {
        let all = [
            (Stored::Services, "services", quotas.services),
            (Stored::Checks, "checks", quotas.checks),
        ];
        all.into_iter()
            .filter(|&(kind, _, quota)| {
                quota > 0 && state.usage().of(kind) >= quota - share_of(quota)
            })
            .map(|(kind, key, quota)| Self {
                after: state.clone(),
                kind,
                key,
                share: share_of(quota),
            })
            .collect()
    }

    pub(super) fn check(&self, caller: &Caller) -> Option<Violation> {
        let Self { after, kind, key, share } = self;
        caller.exceeds_share(after, *kind, *share).then(|| {
            let problem = format!("limits.quotas.{key} is over 90 % used, and the data of one token exceeds a tenth of it");
            Rule::QuotaShare.violation("", problem)
        })
    }
}

fn share_of(quota: usize) -> usize {
    quota / 10
}

/// Checks that a command does not grow usage beyond `quotas`. Commands that reduce usage always
/// pass.
pub(super) fn check_quotas(
    state: &State,
    command: &Command,
    quotas: &Quotas,
) -> Result<Vec<ReserveUse>, QuotaExceeded> {
    if *quotas == Quotas::default() || !may_grow(command) {
        return Ok(Vec::new());
    }
    // Skip the quota check for a command that exceeds the tag limits. The server rejects that
    // command anyway, and applying it to a copy of the state would use excessive memory.
    if check_duplicated_tags_limit(state, command).is_err() {
        return Ok(Vec::new());
    }
    let (mut tried, index) = (state.clone(), state.raft_index() + 1);
    fsm::apply(&mut tried, index, command.clone(), &mut ChangedTopics::default());
    let mut reserves = Vec::new();
    for (kind, key, what, quota) in [
        (Stored::KvBytes, "kv_bytes", "the KV store", quotas.kv_bytes),
        (Stored::Nodes, "nodes", "the number of nodes (one per 4 KiB)", quotas.nodes),
        (Stored::Services, "services", "the number of instances (one per 4 KiB)", quotas.services),
        (Stored::Checks, "checks", "the number of checks (one per 4 KiB)", quotas.checks),
        (Stored::Sessions, "sessions", "the number of sessions", quotas.sessions),
    ] {
        let (would_be, share) = (tried.usage().of(kind), share_of(quota));
        if quota == 0 || would_be <= state.usage().of(kind) {
            continue;
        }
        if would_be > quota {
            return Err(QuotaExceeded { key, what, quota, would_be });
        }
        if would_be > quota - share {
            reserves.push(ReserveUse { after: Arc::new(tried.clone()), kind, key, share });
        }
    }
    Ok(reserves)
}

/// Returns whether the command can increase the storage usage that quotas limit.
fn may_grow(command: &Command) -> bool {
    match command {
        Command::Register(_) | Command::Session(_) | Command::Transaction(_) => true,
        Command::Kv(command) => !matches!(
            command,
            KvCommand::Delete { .. }
                | KvCommand::CheckAndDelete { .. }
                | KvCommand::DeleteTree { .. }
        ),
        _ => false,
    }
}
