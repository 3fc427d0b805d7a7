//! Commands that record and revoke the holders of mesh certificates.

use imbl::OrdMap;
use lictor_api::{ServiceName, types::revocation::Cause};
use serde::{Deserialize, Serialize};

use super::{
    Command, Response,
    acl::{self, AclCommand},
};
use crate::{
    feature_level::HOLDERS_LEVEL,
    state::{
        Folded, State,
        catalog::revoked::RevokedPods,
        changed_keys,
        holder::{Holder, HolderKind},
        holders::Holders,
        watch::Change,
    },
};

/// A revoked token keeps its row while it exists. The row's end stays at least this far ahead, so
/// that datacenters without the token keep it too.
pub const MIN_RETENTION_SECS: u64 = 24 * 3600;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum HolderCommand {
    /// Record that this datacenter has authorized a holder. The result is false if it is revoked.
    Record(Holder),
    /// Add revocations, or the rows of another datacenter.
    Merge(Vec<Holder>),
    /// Apply a command that deletes tokens, and revoke their certificates.
    DeleteTokens { deletion: Box<AclCommand>, cause: Cause, now: u64 },
}

impl AclCommand {
    /// Makes a deletion of tokens revoke their certificates. Replication must not use this,
    /// because it also deletes the tokens that a restore has lost.
    pub fn with_revocation(self, state: &State, cause: Cause, now: u64) -> Command {
        let deletes_tokens = matches!(self, Self::DeleteTokens(_) | Self::DeleteAuthMethod(_));
        match deletes_tokens && state.cluster.feature_level >= HOLDERS_LEVEL {
            true => HolderCommand::DeleteTokens { deletion: Box::new(self), cause, now }.into(),
            false => Command::Acl(self),
        }
    }
}

impl From<HolderCommand> for Command {
    fn from(command: HolderCommand) -> Self {
        Self::Holder(Box::new(command))
    }
}

pub(super) fn apply(
    state: &mut State,
    change: &mut Change<'_>,
    command: HolderCommand,
) -> Response {
    match command {
        HolderCommand::Record(holder) => {
            let holder =
                state.holders.get(holder.id).map_or(&holder, |it| &it.holder).merged(&holder);
            let (is_valid, index) = (holder.cause.is_none(), change.index);
            state.holders.set(change, holder, index);
            Response::Applied(is_valid)
        }
        HolderCommand::Merge(holders) => {
            holders.iter().for_each(|it| merge(state, change, it, 0));
            Response::Done
        }
        HolderCommand::DeleteTokens { deletion, cause, now } => {
            let before = state.acl.clone();
            let response = acl::apply(state, change, *deletion);
            let Some(until) = state.ca.as_ref().map(|ca| ca.latest_leaf_expiry(now)) else {
                return response;
            };
            // A token without a row gets one too. A secondary may not have reported it yet.
            for token in before.tokens_missing_from(&state.acl) {
                merge(state, change, &Holder::of_token(&token, until).deleted(cause, now), 0);
            }
            response
        }
    }
}

fn merge(state: &mut State, change: &mut Change<'_>, incoming: &Holder, confirmed_at: u64) {
    if let Some(holder) = state.holders.after_merge(incoming) {
        copy_to_catalog(state, change, &holder);
        state.holders.set(change, holder, confirmed_at);
    }
}

fn copy_to_catalog(state: &mut State, change: &mut Change<'_>, holder: &Holder) {
    if let (pod, Some(service)) = holder.key() {
        state.catalog.set_pod_revoked(change, service, pod, holder.cause.map(|_| holder.until));
    }
}

/// Copies the pod revocations that a command has changed from the catalog to the table.
pub(super) fn copy_from_catalog(
    state: &mut State,
    change: &mut Change<'_>,
    before: &OrdMap<Folded<ServiceName>, RevokedPods>,
) {
    let (now, none, index) = (state.catalog.revoked(), RevokedPods::new(), change.index);
    if state.cluster.feature_level < HOLDERS_LEVEL || before.ptr_eq(now) {
        return;
    }
    for service in changed_keys(before, now) {
        let [before, now] = [before, now].map(|it| it.get(&service).unwrap_or(&none));
        for pod in changed_keys(before, now) {
            let mut holder = Holder::new(pod, HolderKind::Pod, 0).for_service(service.as_str());
            holder.cause = now.get(&pod).map(|_| Cause::Ended);
            holder.version = state
                .holders
                .rows()
                .get(&holder.key())
                .map_or(0, |it| it.holder.version.saturating_add(1));
            state.holders.set(change, holder, index);
        }
    }
}

/// Adds the rows of a restored snapshot to the current ones, so that no revocation is lost.
pub(super) fn restore(state: &mut State, change: &mut Change<'_>, saved: &Holders) {
    if state.cluster.feature_level >= HOLDERS_LEVEL {
        saved.rows().values().for_each(|it| merge(state, change, &it.holder, it.confirmed_at));
        state
            .holders
            .rows()
            .clone()
            .values()
            .for_each(|it| copy_to_catalog(state, change, &it.holder));
    }
}

pub fn is_prunable(state: &State, now: u64) -> bool {
    state.holders.rows().values().any(|it| {
        it.holder.until <= now && !it.holder.is_lasting_tombstone()
            || needs_extension(state, &it.holder, now)
    })
}

/// Removes the expired rows. Those without an end get `end`. Returns whether anything changed.
pub(super) fn prune(state: &mut State, change: &mut Change<'_>, now: u64, end: u64) -> bool {
    let is_due = is_prunable(state, now);
    for holder in state.holders.rows().clone().values().map(|it| &it.holder) {
        if needs_extension(state, holder, now) {
            let until = now.saturating_add(2 * MIN_RETENTION_SECS);
            state.holders.set(change, Holder { until, ..holder.clone() }, 0);
        } else if holder.until == 0 {
            state.holders.set(change, Holder { until: end, ..holder.clone() }, 0);
        } else if holder.has_expired(now) && !holder.is_lasting_tombstone() {
            state.holders.remove(change, holder);
            if let Some(tombstone) = holder.lasting_tombstone() {
                merge(state, change, &tombstone, 0);
            }
        }
    }
    is_due
}

fn needs_extension(state: &State, holder: &Holder, now: u64) -> bool {
    holder.until < now.saturating_add(MIN_RETENTION_SECS) && is_blocked_token(state, holder)
}

/// Returns whether `holder` is a revoked token that still exists.
pub fn is_blocked_token(state: &State, holder: &Holder) -> bool {
    holder.cause.is_some() && is_existing_token(state, holder)
}

pub fn is_existing_token(state: &State, holder: &Holder) -> bool {
    let HolderKind::Token { accessor, .. } = &holder.kind else { return false };
    state.acl.token(accessor).is_some_and(|it| it.holder_id() == holder.id)
}
