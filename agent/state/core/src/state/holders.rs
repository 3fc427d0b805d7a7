//! The table of certificate holders and their revocations.
//!
//! INVARIANT: a token gets its row before its certificate, so a revocation never lacks room.

use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use lictor_api::{ServiceName, holder::HolderId, names::ANY, types::revocation::Cause};
use serde::{Deserialize, Serialize};

use super::{
    Folded, Topic,
    acl::SecretHash,
    folded::FoldedStr,
    holder::{Holder, HolderKey, HolderKind, MAX_SERVICES, fingerprint},
    watch::Change,
};

/// From this number of rows with certificates, only services within their share get new ones.
pub const FULL_TABLE_ROWS: usize = 200_000;
pub const SERVICE_SHARE: usize = 100;
/// Envoy checks at most about 260,000 revocations against a certificate, and refuses it otherwise.
const MAX_ROWS: usize = 250_000;
/// Limits the rows for all services, which every TLS context of every Envoy gets.
const MAX_UNSCOPED_ROWS: usize = 4096;
/// Limits the deleted tokens without a known certificate. Local and global ones count separately.
pub const MAX_TOMBSTONES: usize = 50_000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderRow {
    pub holder: Holder,
    /// The index at which this datacenter last authorized the token or changed the pod, or 0.
    pub confirmed_at: u64,
    /// The index at which an administrator's revocation took effect here, or 0.
    pub withdrawn_at: u64,
}

/// The revocations that all proxies get. The catalog has those of pods.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Revoked {
    /// Each ID has its [`HolderRow::withdrawn_at`], or 0 for a deleted token.
    pub by_service: OrdMap<Folded<ServiceName>, OrdMap<HolderId, u64>>,
    /// The subjects of the revoked intermediates.
    pub intermediates: OrdMap<HolderId, Bytes>,
    /// At least the highest index in [`Self::by_service`].
    pub last_withdrawal: u64,
}

#[derive(Debug, Clone, Default)]
pub struct Holders {
    rows: OrdMap<HolderKey, Arc<HolderRow>>,
    revoked: Revoked,
    revoked_secrets: OrdSet<(u64, HolderId)>,
    rows_by_service: OrdMap<Folded<ServiceName>, usize>,
    tombstones: usize,
    /// A secondary may still report certificates for these. The oldest deletion comes first.
    global_tombstones: OrdSet<(u64, HolderId)>,
}

impl Revoked {
    pub fn of_service(&self, service: &str) -> Option<&OrdMap<HolderId, u64>> {
        self.by_service.get(&FoldedStr::from_mixed_case(service))
    }
}

impl Holders {
    pub(super) fn from_rows(rows: Vec<Arc<HolderRow>>) -> Self {
        let mut table = Self::default();
        rows.into_iter().for_each(|row| table.replace(&row.holder.key(), Some(row)));
        table
    }

    pub fn rows(&self) -> &OrdMap<HolderKey, Arc<HolderRow>> {
        &self.rows
    }

    /// Finds any row but a pod's.
    pub fn get(&self, id: HolderId) -> Option<&HolderRow> {
        self.rows.get(&(id, None)).map(|it| &**it)
    }

    pub fn of_accessor<'a>(&'a self, wanted: &'a str) -> impl Iterator<Item = &'a Holder> {
        let holders = self.rows.values().map(|it| &it.holder);
        holders.filter(move |it| matches!(&it.kind, HolderKind::Token { accessor, .. } if accessor.eq_ignore_ascii_case(wanted)))
    }

    pub fn revoked(&self) -> &Revoked {
        &self.revoked
    }

    pub fn is_revoked(&self, id: HolderId) -> bool {
        self.get(id).is_some_and(|it| it.holder.cause.is_some())
    }

    /// Returns the revoked tokens that had the secret with this hash.
    pub fn with_revoked_secret(&self, hash: &SecretHash) -> impl Iterator<Item = &HolderRow> {
        let [first, last] = [0, u64::MAX].map(|id| (fingerprint(hash), HolderId(id)));
        self.revoked_secrets.range(first..=last).filter_map(|it| self.get(it.1))
    }

    /// Returns whether `token`, or else a new pod, may get a certificate for `service`.
    pub fn has_room(&self, token: Option<HolderId>, service: &str) -> bool {
        let count =
            |name| self.rows_by_service.get(&FoldedStr::from_mixed_case(name)).map_or(0, |it| *it);
        match token.and_then(|id| self.get(id)).map(|it| &it.holder) {
            Some(known) => {
                known.covers(service)
                    || known.services.len() < MAX_SERVICES
                    || count(ANY) < MAX_UNSCOPED_ROWS
            }
            None if service == ANY => count(ANY) < 2 * MAX_UNSCOPED_ROWS,
            None => {
                self.used_rows()
                    < if count(service) < SERVICE_SHARE { MAX_ROWS } else { FULL_TABLE_ROWS }
            }
        }
    }

    pub fn used_rows(&self) -> usize {
        self.rows.len() - self.tombstones
    }

    pub fn largest_service(&self) -> Option<(&Folded<ServiceName>, &usize)> {
        self.rows_by_service.iter().max_by_key(|it| it.1)
    }

    /// Returns the Unix time up to which the tombstones of global tokens may have been evicted.
    /// A late report turns a tombstone into a full row, so their number can fall below the limit.
    pub fn evicted_until(&self) -> Option<u64> {
        let oldest = self.global_tombstones.get_min()?;
        (self.global_tombstones.len() > MAX_TOMBSTONES / 10 * 9).then_some(oldest.0)
    }

    /// Returns the row's holder after merging `incoming`, or `None` if that changes nothing.
    pub fn after_merge(&self, incoming: &Holder) -> Option<Holder> {
        let Some(old) = self.rows.get(&incoming.key()) else {
            let global = &self.global_tombstones;
            let has_room = match global_tombstone(incoming) {
                Some(new) => global.len() < MAX_TOMBSTONES || global.get_min() < Some(&new),
                None => {
                    !incoming.services.is_empty() || self.tombstones - global.len() < MAX_TOMBSTONES
                }
            };
            return has_room.then(|| incoming.merged(incoming));
        };
        let mut merged = old.holder.merged(incoming);
        // Only a pod's own datacenter knows that it is back, and how long its certificates last.
        if merged.kind == HolderKind::Pod && old.confirmed_at > 0 && old.holder.cause.is_some() {
            (merged.cause, merged.until) = (old.holder.cause, old.holder.until);
        }
        (merged != old.holder).then_some(merged)
    }

    /// Stores `holder`. An earlier confirmation stays.
    pub(crate) fn set(&mut self, change: &mut Change<'_>, holder: Holder, confirmed_at: u64) {
        let (key, old) = (holder.key(), self.rows.get(&holder.key()));
        let confirmed_at = old.map_or(0, |it| it.confirmed_at).max(confirmed_at);
        let unchanged = old.filter(|it| {
            (it.holder.cause, &it.holder.services) == (holder.cause, &holder.services)
        });
        let withdrawn_at = match unchanged {
            Some(old) => old.withdrawn_at,
            None if holder.cause > Some(Cause::Ended) => change.index,
            None => 0,
        };
        if old.is_none_or(|it| it.holder != holder) {
            touch(change, &holder);
        }
        self.replace(&key, Some(Arc::new(HolderRow { holder, confirmed_at, withdrawn_at })));
        if self.global_tombstones.len() > MAX_TOMBSTONES
            && let Some(&(_, oldest)) = self.global_tombstones.get_min()
        {
            self.replace(&(oldest, None), None);
        }
    }

    pub(crate) fn remove(&mut self, change: &mut Change<'_>, holder: &Holder) {
        touch(change, holder);
        self.replace(&holder.key(), None);
    }

    fn replace(&mut self, key: &HolderKey, row: Option<Arc<HolderRow>>) {
        if let Some(old) = self.rows.remove(key) {
            self.unindex(&old.holder);
        }
        if let Some(row) = row {
            self.index(&row);
            self.rows.insert(key.clone(), row);
        }
    }

    fn index(&mut self, HolderRow { holder, withdrawn_at, .. }: &HolderRow) {
        // Vault and Terraform delete tokens all the time. Like a logout, a deletion therefore
        // drains only the Envoys that have the token's connections.
        let is_deleted_token =
            holder.cause == Some(Cause::Deleted) && matches!(holder.kind, HolderKind::Token { .. });
        let withdrawn_at = if is_deleted_token { 0 } else { *withdrawn_at };
        self.tombstones += usize::from(holder.services.is_empty());
        self.global_tombstones.extend(global_tombstone(holder));
        for service in &holder.services {
            *self.rows_by_service.entry(service.clone()).or_default() += 1;
            if is_sent_to_all(holder) {
                self.revoked.last_withdrawal = self.revoked.last_withdrawal.max(withdrawn_at);
                self.revoked
                    .by_service
                    .entry(service.clone())
                    .or_default()
                    .insert(holder.id, withdrawn_at);
            }
        }
        match (&holder.kind, holder.cause) {
            (HolderKind::Token { fingerprint, .. }, Some(_)) => {
                _ = self.revoked_secrets.insert((*fingerprint, holder.id))
            }
            (HolderKind::Intermediate { subject_der, .. }, Some(_)) => {
                _ = self.revoked.intermediates.insert(holder.id, subject_der.clone())
            }
            _ => {}
        }
    }

    fn unindex(&mut self, holder: &Holder) {
        self.tombstones -= usize::from(holder.services.is_empty());
        if let Some(tombstone) = global_tombstone(holder) {
            self.global_tombstones.remove(&tombstone);
        }
        for service in &holder.services {
            if let Some(count @ 2..) = self.rows_by_service.remove(service) {
                self.rows_by_service.insert(service.clone(), count - 1);
            }
            if is_sent_to_all(holder)
                && let Some(mut ids) = self.revoked.by_service.remove(service)
            {
                ids.remove(&holder.id);
                self.revoked.by_service.extend((!ids.is_empty()).then(|| (service.clone(), ids)));
            }
        }
        match holder.kind {
            HolderKind::Token { fingerprint, .. } => {
                _ = self.revoked_secrets.remove(&(fingerprint, holder.id))
            }
            HolderKind::Intermediate { .. } => _ = self.revoked.intermediates.remove(&holder.id),
            HolderKind::Pod | HolderKind::Certificate { .. } => {}
        }
    }
}

fn global_tombstone(holder: &Holder) -> Option<(u64, HolderId)> {
    holder.services.is_empty().then_some((holder.global.as_ref()?.deleted_at, holder.id))
}

fn is_sent_to_all(holder: &Holder) -> bool {
    holder.cause.is_some() && holder.kind != HolderKind::Pod && !holder.services.is_empty()
}

fn touch(change: &mut Change<'_>, holder: &Holder) {
    change.touch(Topic::Holders);
    if is_sent_to_all(holder) {
        change.touch(Topic::RevokedHolders);
    }
}
