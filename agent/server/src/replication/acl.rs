//! The leader task that copies ACL policies and roles from the primary datacenter (Consul "ACL
//! replication"). With `acl.enable_token_replication`, global tokens are replicated too. Without
//! `acl.tokens.replication`, each datacenter keeps its own ACL data.
//!
//! The leader fetches the primary's lists with a blocking query, computes the differences with the
//! pure function [`plan_acl_changes`], and applies them. Every sync is a full comparison, so no
//! state is needed to recover from an interruption.
//!
//! INVARIANT: this datacenter's local tokens are never modified. The primary's local tokens appear
//! in its list but are not stored. Built-in objects are not stored as records.

mod plan;

use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode};
use jiff::Timestamp;
use lictor_api::{
    mesh::ACL_TOKEN,
    types::acl::{HIDDEN_SECRET, Policy, PolicyListStub, Role, Token},
    wire,
};
use lictor_cluster::{
    acl,
    message::{Peer, Request},
    primary::{ProbedServer, identity},
};
use lictor_core::{
    feature_level::REPLICATION_LEVEL,
    fsm::{AclCommand, Command, ReplicationCommand},
    state::{State, acl::StoredToken, replication::Position},
};
use lictor_runtime::backoff::Backoff;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::{Secondary, error::ReplicationError};
use crate::ServerError;
use plan::{PrimaryAclData, plan_acl_changes, shared_ids};

/// Wait time of the blocking query that watches the primary datacenter for ACL changes.
const BLOCKING_QUERY_WAIT: Duration = Duration::from_secs(5);
/// Time after which a missing sync counts as lag. It covers the jitter of the blocking query.
const CONFIRMATION_INTERVAL: Duration = Duration::from_secs(7);
/// Interval of comparisons while the primary does not change. They undo local changes.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a sync is this many times its duration, which limits the load on the primary.
const PAUSE_FACTOR: u32 = 3;
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Delay between two replicated ACL changes. The delay limits replication to 100 writes per second,
/// so that replication does not starve client writes.
const DELAY_BETWEEN_ACL_WRITES: Duration = Duration::from_millis(10);
const MIN_RETRY_INTERVAL: Duration = Duration::from_millis(200);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// A complete comparison with the primary's ACL data at `index`.
#[derive(Clone, Copy)]
struct Comparison {
    index: u64,
    time: Instant,
}

impl Secondary {
    /// Copies the primary's ACL data once a replication token is set. Never returns.
    pub async fn replicate_acls(&self) {
        let mut tokens = self.acl.tokens().changes();
        while self.acl.tokens().replication_token().is_none() {
            // The sender lives as long as `self.acl`.
            drop(tokens.changed().await);
        }
        let _running = self.progress.acls.start();
        let mut backoff = Backoff::new(MIN_RETRY_INTERVAL, MAX_RETRY_INTERVAL);
        let mut seen = None;
        loop {
            let interruption = self.interruption();
            seen = tokio::select! {
                () = interruption => None,
                seen = Box::pin(self.sync_or_back_off(seen, &mut backoff)) => seen,
            };
        }
    }

    /// Returns whether this datacenter has shared ACL data that neither came from the primary nor
    /// may be replaced by it.
    pub(super) fn has_own_acl_data(&self, state: &State) -> bool {
        let is_first_sync = state.replication.acls.index == 0 && !state.replication.is_reviewed;
        is_first_sync
            && self.acl.is_enabled()
            && self.acl.tokens().replication_token().is_some()
            && !shared_ids(&state.acl, self.replicates_tokens).is_empty()
    }

    /// Runs one sync, and pauses after a failure.
    async fn sync_or_back_off(
        &self,
        seen: Option<Comparison>,
        backoff: &mut Backoff,
    ) -> Option<Comparison> {
        match self.sync_acls(seen).await {
            Ok(comparison) => {
                backoff.reset_delay();
                comparison
            }
            Err(error) => {
                if let Some(failure) = self.progress.acls.fail(&error) {
                    tracing::warn!(target: "agent.server.replication.acl", primary = self.primary.datacenter(), error = failure.message, fix = failure.fix, "failed to replicate ACLs, retrying");
                }
                self.pause(backoff.next_pause()).await;
                None
            }
        }
    }

    /// Waits until the primary's ACL data changes after `seen` or the blocking query times out,
    /// then copies that data. Returns `None` if it must be compared again at once.
    async fn sync_acls(
        &self,
        seen: Option<Comparison>,
    ) -> Result<Option<Comparison>, ReplicationError> {
        let primary = self.connect().await?;
        let (after, wait) = (seen.map_or(0, |it| it.index), BLOCKING_QUERY_WAIT.as_secs());
        let path = format!("/v1/acl/policies?index={after}&wait={wait}s");
        let (index, stubs) = match self.get(&primary, &path, BLOCKING_QUERY_WAIT).await {
            // A server that stops is no failure if another one responds.
            Err(ReplicationError::Connection(_)) if seen.is_some() => return Ok(None),
            listed => listed?,
        };
        if seen.is_some_and(|it| it.index == index && it.time.elapsed() < COMPARISON_INTERVAL) {
            self.progress.acls.confirm(index, CONFIRMATION_INTERVAL);
            return Ok(seen);
        }
        let time = Instant::now();
        let data = self.fetch_acl_data(&primary, stubs).await?;
        let state = self.server.store().snapshot();
        // The command that accepts the primary needs both datacenters to be upgraded.
        let is_recorded =
            primary.description.is_some() && state.cluster.feature_level >= REPLICATION_LEVEL;
        if is_recorded && self.has_own_acl_data(&state) && data.is_unrelated_to(&state.acl) {
            return Err(ReplicationError::OwnAclData);
        }
        let now = u64::try_from(Timestamp::now().as_second()).unwrap_or(0);
        let changes = plan_acl_changes(&state.acl, data, now);
        let pause = MAX_PAUSE.min(time.elapsed() * PAUSE_FACTOR);
        let is_complete = self.apply_acl_changes(changes).await?;
        if is_complete {
            self.progress.acls.confirm(index, CONFIRMATION_INTERVAL);
        }
        let copied = state.replication.acls;
        if is_complete && is_recorded && (copied.index != index || copied.epoch == 0) {
            self.record_acl_position(&primary, index).await?;
        }
        drop(state);
        sleep(if is_complete { pause } else { MAX_PAUSE }).await;
        Ok(is_complete.then_some(Comparison { index, time }))
    }

    async fn record_acl_position(
        &self,
        primary: &ProbedServer,
        index: u64,
    ) -> Result<(), ReplicationError> {
        let description = primary.describe([0, index]).await;
        let description = description.map_err(|status| connection_error(&status))?;
        let position = Position { index, epoch: description.copied_acl_epoch.unwrap_or(0) };
        let (primary, has_tokens) = (identity(&description), self.replicates_tokens);
        self.commit(ReplicationCommand::RecordAcls { primary, position, has_tokens }).await?;
        Ok(())
    }

    async fn fetch_acl_data(
        &self,
        primary: &ProbedServer,
        stubs: Vec<PolicyListStub>,
    ) -> Result<PrimaryAclData, ReplicationError> {
        let (_, roles): (_, Vec<Role>) = self.get(primary, "/v1/acl/roles", Duration::ZERO).await?;
        let mut tokens = None;
        if self.replicates_tokens {
            let (_, all): (_, Vec<Token>) =
                self.get(primary, "/v1/acl/tokens", Duration::ZERO).await?;
            let global = all.into_iter().filter(|token| !token.local);
            tokens = Some(global.map(to_stored_token).collect::<Result<_, _>>()?);
        }
        let state = self.server.store().snapshot();
        let mut policies = Vec::with_capacity(stubs.len());
        for stub in stubs {
            // Fetch a policy's rules only if its hash differs from the hash of the local copy.
            policies.push(match state.acl.policy(&stub.id).filter(|own| own.hash == stub.hash) {
                Some(own) => Policy::clone(&own),
                None => {
                    let path = format!("/v1/acl/policy/{}", stub.id);
                    self.get::<Policy>(primary, &path, Duration::ZERO).await?.1
                }
            });
        }
        Ok(PrimaryAclData { policies, roles, tokens })
    }

    /// Returns false if a concurrent write made a change ineffective.
    async fn apply_acl_changes(&self, changes: Vec<AclCommand>) -> Result<bool, ServerError> {
        let (mut rejected, mut is_complete) = (None, true);
        for (position, change) in changes.into_iter().enumerate() {
            if position > 0 {
                sleep(DELAY_BETWEEN_ACL_WRITES).await;
            }
            match self.server.propose(Command::Acl(change)).await {
                // One rejected record must not block the remaining changes.
                Err(error @ ServerError::Rejected(_)) => {
                    rejected.get_or_insert(error);
                }
                applied => is_complete &= applied?,
            }
        }
        rejected.map_or(Ok(is_complete), Err)
    }

    /// Sends a GET request to the primary datacenter, and returns the response's index and decoded
    /// body. `longest_wait` is the maximum time that the request may block.
    async fn get<T: DeserializeOwned>(
        &self,
        primary: &ProbedServer,
        path: &str,
        longest_wait: Duration,
    ) -> Result<(u64, T), ReplicationError> {
        let head = http::Request::builder().method(Method::GET).uri(path);
        let token = self.acl.tokens().replication_token().unwrap_or_default();
        let head = head.header(ACL_TOKEN, token.expose()).body(());
        let (head, ()) =
            head.map_err(|_| ReplicationError::InvalidRequest(path.to_owned()))?.into_parts();
        let request = Request::new(head, Bytes::new(), Peer::Unix);
        let request = request.map_err(|_| ReplicationError::InvalidRequest(path.to_owned()))?;
        let response = primary.http(&request, longest_wait).await;
        let response = response.map_err(|status| connection_error(&status))?;
        if !response.status.is_success() {
            let text = String::from_utf8_lossy(&response.body).into_owned();
            let (path, status) = (path.to_owned(), response.status.as_u16());
            return Err(match response.status {
                StatusCode::FORBIDDEN => ReplicationError::Denied(text),
                _ => ReplicationError::Refused { path, status, text },
            });
        }
        let index = response.headers.get("x-consul-index").and_then(|index| index.to_str().ok());
        let read = wire::from_slice(&response.body).map_err(|source| {
            ReplicationError::UndecodableResponse { path: path.to_owned(), source }
        })?;
        Ok((index.and_then(|index| index.parse().ok()).unwrap_or(0), read))
    }
}

fn connection_error(status: &Status) -> ReplicationError {
    ReplicationError::Connection(status.message().to_owned())
}

fn to_stored_token(token: Token) -> Result<StoredToken, ReplicationError> {
    if token.secret_id.expose() == HIDDEN_SECRET {
        return Err(ReplicationError::Denied("the token lacks permission 'acl:write'".to_owned()));
    }
    let expires = match &token.expiration_time {
        None => None,
        Some(time) => {
            let parsed: Result<Timestamp, _> = time.parse();
            let end = parsed.map_err(|_| ReplicationError::InvalidExpirationTime {
                accessor: token.accessor_id.clone(),
                time: time.clone(),
            })?;
            Some(u64::try_from(end.as_second()).unwrap_or(0))
        }
    };
    Ok(StoredToken { secret_hash: acl::hash(token.secret_id.expose()), token, expires })
}

#[cfg(test)]
mod tests;
