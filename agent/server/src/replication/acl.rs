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
    state::acl::StoredToken,
};
use lictor_runtime::backoff::Backoff;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use super::{Secondary, error::ReplicationError};
use crate::ServerError;
use plan::{PrimaryAclData, plan_acl_changes};

/// Wait time of the blocking query that watches the primary datacenter for ACL changes.
const BLOCKING_QUERY_WAIT: Duration = Duration::from_secs(60);
/// Time after which a missing sync counts as lag. It covers the jitter of the blocking query.
const CONFIRMATION_INTERVAL: Duration = Duration::from_secs(70);
/// The pause after a sync is this many times its duration, which limits the load on the primary.
const PAUSE_FACTOR: u32 = 3;
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Delay between two replicated ACL changes. The delay limits replication to 100 writes per second,
/// so that replication does not starve client writes.
const DELAY_BETWEEN_ACL_WRITES: Duration = Duration::from_millis(10);
const MIN_RETRY_INTERVAL: Duration = Duration::from_millis(200);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(5);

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
        let mut seen = 0;
        loop {
            let interruption = self.interruption();
            seen = tokio::select! {
                () = interruption => 0,
                seen = Box::pin(self.sync_or_back_off(seen, &mut backoff)) => seen,
            };
        }
    }

    /// Runs one sync and the pause after it. Returns the index for the next sync to wait on.
    async fn sync_or_back_off(&self, seen: u64, backoff: &mut Backoff) -> u64 {
        match self.sync_acls(seen).await {
            Ok((index, duration)) => {
                backoff.reset_delay();
                sleep(MAX_PAUSE.min(duration * PAUSE_FACTOR)).await;
                index
            }
            Err(error) => {
                if let Some(failure) = self.progress.acls.fail(&error) {
                    tracing::warn!(target: "agent.server.replication.acl", primary = self.primary.datacenter(), error = failure.message, fix = failure.fix, "failed to replicate ACLs, retrying");
                }
                self.pause(backoff.next_pause()).await;
                0
            }
        }
    }

    /// Waits until the primary datacenter's index exceeds `seen` or the blocking query times out,
    /// then copies the primary's ACL data. Returns the copied index, or 0 if the copy must be
    /// compared again, and the time that the lists took.
    async fn sync_acls(&self, seen: u64) -> Result<(u64, Duration), ReplicationError> {
        let primary = self.connect().await?;
        let wait = format!("/v1/acl/policies?index={seen}&wait={}s", BLOCKING_QUERY_WAIT.as_secs());
        let (index, stubs) = match self.get(&primary, &wait, BLOCKING_QUERY_WAIT).await {
            // A server that stops is no failure if another one responds.
            Err(ReplicationError::Connection(_)) if seen != 0 => return Ok((0, Duration::ZERO)),
            listed => listed?,
        };
        let started = Instant::now();
        let data = self.fetch_acl_data(&primary, stubs).await?;
        let now = u64::try_from(Timestamp::now().as_second()).unwrap_or(0);
        let changes = plan_acl_changes(&self.server.store().snapshot().acl, data, now);
        let duration = started.elapsed();
        if !self.apply_acl_changes(changes).await? {
            return Ok((0, MAX_PAUSE));
        }
        self.progress.acls.confirm(index, CONFIRMATION_INTERVAL);
        let state = self.server.store().snapshot();
        if let Some(description) = &primary.description
            && state.cluster.feature_level >= REPLICATION_LEVEL
            && state.replication.acl_index != index
        {
            let (primary, has_tokens) = (identity(description), self.replicates_tokens);
            self.commit(ReplicationCommand::RecordAcls { primary, index, has_tokens }).await?;
        }
        Ok((index, duration))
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
        let response = response.map_err(|it| ReplicationError::Connection(it.message().into()))?;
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

fn to_stored_token(token: Token) -> Result<StoredToken, ReplicationError> {
    if token.secret_id.expose() == HIDDEN_SECRET {
        return Err(ReplicationError::Denied("the secrets of tokens are hidden".to_owned()));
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
