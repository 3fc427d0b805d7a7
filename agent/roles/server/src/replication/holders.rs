//! The leader task that exchanges certificate holders and revocations with the primary datacenter.
//!
//! Each side merges the rows of the other. A restore or a loss on one side is therefore repaired by
//! the other, and the primary passes a secondary's rows on to all others.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use imbl::OrdMap;
use lictor_api::{
    server::{PROTOCOL_VERSION, v1},
    types::{revocation::Cause, security::ServerProblem},
};
use lictor_cluster::primary::ProbedServer;
use lictor_core::{
    feature_level::HOLDERS_LEVEL,
    fsm::{HolderCommand, holder::is_existing_token},
    msgpack,
    state::{
        State, Topic, WatchSet, changed_keys,
        holder::{Holder, HolderKey, HolderKind},
        holders::HolderRow,
    },
};
use lictor_runtime::backoff::Backoff;
use lictor_runtime::clock::unix_now;
use tonic::Status;

use super::{Secondary, error::ReplicationError};
use crate::{
    Server, ServerError,
    ca::holders::{EXPIRY_MARGIN_SECS, of_intermediate},
};

/// Maximum number of rows in a message or a command.
pub const BATCH_ROWS: usize = 512;
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
const MIN_RETRY_INTERVAL: Duration = Duration::from_millis(50);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Follows the changes of the local table.
#[derive(Default)]
pub struct Changes(OrdMap<HolderKey, Arc<HolderRow>>);

impl Changes {
    /// Returns the new and changed holders, without waiting.
    pub fn take(&mut self, state: &State) -> Vec<Holder> {
        let (old, new) = (std::mem::replace(&mut self.0, state.holders.rows().clone()), &self.0);
        let changed = changed_keys(&old, new).filter_map(|key| Some(&new.get(&key)?.holder));
        let now = unix_now();
        changed.filter(|it| !it.has_expired(now)).cloned().collect()
    }

    /// Cancel safe.
    pub async fn wait(&self, server: &Server) {
        let changed = server.store().wait_for(|state: &State, topics: &mut WatchSet| {
            topics.add(Topic::Holders);
            changed_keys(&self.0, state.holders.rows()).next().map(drop)
        });
        changed.await;
    }
}

pub fn encode(holders: &[Holder]) -> Result<Bytes, Status> {
    rmp_serde::to_vec_named(holders).map(Bytes::from).map_err(|it| Status::aborted(it.to_string()))
}

pub fn decode(bytes: &[u8]) -> Result<Vec<Holder>, Status> {
    let holders =
        msgpack::from_slice::<Vec<Holder>>(bytes).ok().filter(|it| it.len() <= BATCH_ROWS);
    holders.ok_or_else(|| {
        Status::unimplemented("the list of certificate holders has an unknown format")
    })
}

/// Revokes the tokens that a secondary reports only after the eviction of their tombstones.
/// `state` is the primary's. A token that is newer than all evictions may be lost in a restore.
pub fn revoke_late_reports(state: &State, reported: &mut [Holder]) {
    let Some(evicted_until) = state.holders.evicted_until() else { return };
    for holder in reported.iter_mut().filter(|it| state.holders.get(it.id).is_none()) {
        let created = holder
            .global
            .as_ref()
            .map(|it| it.create_time.parse::<jiff::Timestamp>().unwrap_or_default());
        if created.is_some_and(|it| it.as_second() <= evicted_until.cast_signed())
            && !is_existing_token(state, holder)
        {
            holder.cause.get_or_insert(Cause::Deleted);
        }
    }
}

impl Server {
    /// Stores the rows of another datacenter. Writes nothing if they are known.
    pub async fn merge_holders(&self, mut holders: Vec<Holder>) -> Result<(), ServerError> {
        let (state, now) = (self.store().snapshot(), unix_now());
        holders.retain(|it| !it.has_expired(now) && state.holders.after_merge(it).is_some());
        // A serial number does not tell which datacenter's lifetime applies.
        let is_new_serial = |it: &&mut Holder| {
            matches!(it.kind, HolderKind::Certificate { .. }) && state.holders.get(it.id).is_none()
        };
        let expiry =
            state.ca.as_ref().map_or(0, |ca| ca.latest_leaf_expiry(now) + EXPIRY_MARGIN_SECS);
        holders.iter_mut().filter(is_new_serial).for_each(|it| it.until = it.until.max(expiry));
        drop(state);
        if !holders.is_empty() {
            self.propose(HolderCommand::Merge(holders).into()).await?;
        }
        Ok(())
    }
}

impl Secondary {
    /// Never returns.
    pub async fn exchange_holders(&self) {
        let shares = self.server.store().wait_for(|state: &State, topics: &mut WatchSet| {
            topics.add(Topic::Roots);
            topics.add(Topic::Replication);
            (state.ca.as_ref()?.primary.is_some()
                || state.trusts_primary()
                || self.replicates_tokens)
                .then_some(())
        });
        shares.await;
        let _running = self.progress.holders.start();
        let mut backoff = Backoff::new(MIN_RETRY_INTERVAL, MAX_RETRY_INTERVAL);
        loop {
            let error = tokio::select! {
                () = self.interruption() => continue,
                Err(error) = Box::pin(self.exchange_with_one_server(&mut backoff)) => error,
            };
            let error = match error {
                // The other tasks report a lost connection and a lost leader.
                ReplicationError::Primary(_) | ReplicationError::Connection(_) => None,
                ReplicationError::Server(ServerError::NoLeader | ServerError::LeadershipLost) => {
                    None
                }
                ReplicationError::NoSharedCa => Some(ReplicationError::NoSharedHolders),
                other => Some(other),
            };
            if let Some(failure) = error.and_then(|it| self.progress.holders.fail(&it)) {
                tracing::warn!(target: "agent.server.replication.ca", error = failure.message, fix = failure.fix, "failed to exchange revocations with the primary datacenter");
            }
            self.pause(backoff.next_pause()).await;
        }
    }

    /// Returns the finding for `lictor doctor`. Only the leader has one.
    pub fn holders_problem(&self) -> Option<ServerProblem> {
        let failure = self.progress.holders.read()?.1?;
        let problem =
            format!("revocations are not exchanged with other datacenters: {}", failure.message);
        let weakens_security = self.acl.denies_by_default();
        Some(ServerProblem { problem, fix: failure.fix, weakens_security })
    }

    async fn exchange_with_one_server(&self, backoff: &mut Backoff) -> Result<!, ReplicationError> {
        self.record_own_intermediate().await?;
        let server = self.connect().await?;
        let mut stream =
            self.call_ca(Duration::ZERO, server.follow_holders(self.holders_request())).await?;
        let (mut changes, mut received, mut is_current) =
            (Changes::default(), BTreeMap::new(), false);
        loop {
            tokio::select! {
                message = self.next_message(&mut stream) => {
                    let message = message?;
                    let holders = decode(&message.holders).map_err(|_| ReplicationError::NoSharedHolders)?;
                    received.extend(holders.iter().map(|it| (it.key(), it.clone())));
                    self.server.merge_holders(holders).await?;
                    is_current = message.is_current;
                }
                () = changes.wait(&self.server), if is_current => {}
            }
            if is_current {
                let mut own = changes.take(&self.server.store().snapshot());
                own.retain(|it| {
                    received.get(&it.key()).is_none_or(|theirs| theirs.merged(it) != *theirs)
                });
                received.clear();
                // The primary would take the tokens that it has never had for deleted ones.
                if !own.is_empty() && self.has_own_acl_data(&self.server.store().snapshot()) {
                    own.iter_mut().for_each(|it| it.global = None);
                }
                self.share(&server, &own).await?;
                backoff.reset_delay();
                self.progress.holders.confirm(0, HEARTBEAT_INTERVAL);
            }
        }
    }

    /// A primary of an earlier release has not recorded the intermediates that it signed.
    async fn record_own_intermediate(&self) -> Result<(), ReplicationError> {
        let state = self.current_state().await?;
        if state.cluster.feature_level < HOLDERS_LEVEL {
            return Err(ReplicationError::NoSharedHolders);
        }
        let roots = state.ca.iter().filter(|it| it.primary.is_some()).flat_map(|it| &it.roots);
        let own = roots.filter_map(|it| {
            of_intermediate(&self.server.peers().datacenter, it.intermediate_certs.first()?).ok()
        });
        let own = Vec::from_iter(own);
        Ok(self.server.merge_holders(own).await?)
    }

    async fn share(
        &self,
        server: &ProbedServer,
        holders: &[Holder],
    ) -> Result<(), ReplicationError> {
        for batch in holders.chunks(BATCH_ROWS) {
            let call = async {
                server
                    .share_holders(v1::HoldersRequest {
                        holders: encode(batch)?,
                        ..self.holders_request()
                    })
                    .await
            };
            self.call_ca(Duration::ZERO, call).await?;
        }
        Ok(())
    }

    fn holders_request(&self) -> v1::HoldersRequest {
        v1::HoldersRequest {
            protocol_version: PROTOCOL_VERSION,
            secret_hash: self.token_hash().to_vec().into(),
            datacenter: self.server.peers().datacenter.clone(),
            holders: Bytes::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use lictor_api::types::acl::Token;
    use lictor_core::{
        fsm::{self, AclCommand, Command},
        state::{acl::StoredToken, holders::MAX_TOMBSTONES, watch::ChangedTopics},
    };

    use super::*;

    fn token(accessor: &str, created: i64, local: bool) -> StoredToken {
        let create_time = jiff::Timestamp::from_second(created).unwrap().to_string();
        let token = Token { accessor_id: accessor.into(), create_time, local, ..<_>::default() };
        StoredToken { token, secret_hash: [7; 32], expires: None }
    }

    #[test]
    fn eviction_of_a_tombstone_loses_no_revocation() {
        let tokens = [
            token("deleted", 1, false),
            token("existing", 1, false),
            token("local", 1, true),
            token("lost", 30, false),
        ];
        let tombstone =
            |token: &StoredToken, at| Holder::of_token(token, 99).deleted(Cause::Ended, at);
        let later = (0..MAX_TOMBSTONES).map(|it| tombstone(&token(&it.to_string(), 1, false), 20));
        let mut state = State::default();
        for (index, (command, expected)) in (1..).zip([
            (
                Command::Acl(AclCommand::SetToken {
                    token: Box::new(tokens[1].clone()),
                    replaces: false,
                }),
                false,
            ),
            (HolderCommand::Merge(vec![tombstone(&tokens[0], 10)]).into(), false),
            (HolderCommand::Merge(later.collect()).into(), true),
        ]) {
            fsm::apply(&mut state, index, command, &mut ChangedTopics::default());
            let mut reported =
                tokens.each_ref().map(|it| Holder::of_token(it, 99).for_service("web"));
            revoke_late_reports(&state, &mut reported);
            assert_eq!(reported.map(|it| it.cause.is_some()), [expected, false, false, false]);
        }
        assert_eq!(state.holders.rows().len(), MAX_TOMBSTONES);
        assert_eq!(state.holders.after_merge(&tombstone(&tokens[0], 10)), None);
    }
}
