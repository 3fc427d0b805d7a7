//! Replicates ACL policies and roles from the primary datacenter to a secondary one (Consul "ACL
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

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use http::Method;
use jiff::Timestamp;
use lictor_api::{
    error::chain,
    mesh::ACL_TOKEN,
    types::acl::{HIDDEN_SECRET, Policy, PolicyListStub, ReplicationStatus, Role, Token},
    wire,
};
use lictor_cluster::{
    acl::{self, Acl},
    forward::{ForwardError, Forwarder},
    message::{Peer, Request},
};
use lictor_config::RuntimeConfig;
use lictor_core::{fsm::Command, state::acl::StoredToken};
use lictor_runtime::backoff::Backoff;
use serde::de::DeserializeOwned;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{Server, ServerError};
use plan::{PrimaryAclData, plan_acl_changes};

/// Wait time of the blocking query that watches the primary datacenter for ACL changes.
const BLOCKING_QUERY_WAIT: Duration = Duration::from_secs(60);
/// Minimum delay between two syncs with the primary datacenter.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// Delay between two replicated ACL changes. The delay limits replication to 100 writes per second,
/// so that replication does not starve client writes.
const DELAY_BETWEEN_ACL_WRITES: Duration = Duration::from_millis(10);
/// Initial backoff after a failed sync with the primary datacenter.
const MIN_RETRY_INTERVAL: Duration = Duration::from_secs(1);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Go's zero time, reported for events that have not happened yet.
const GO_ZERO_TIME: &str = "0001-01-01T00:00:00Z";

/// The datacenter that ACL data is replicated from, and whether the data includes tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AclReplicationSource {
    /// The primary datacenter.
    pub datacenter: String,
    /// Whether global tokens are replicated too.
    pub with_tokens: bool,
}

impl AclReplicationSource {
    /// Returns the replication source, or `None` unless this agent is a server in a secondary
    /// datacenter with ACLs enabled.
    pub fn from_config(config: &RuntimeConfig) -> Option<Self> {
        let is_secondary = config.server && config.primary_datacenter != config.datacenter;
        (is_secondary && config.acl.enabled).then(|| Self {
            datacenter: config.primary_datacenter.clone(),
            with_tokens: config.acl.replicates_tokens,
        })
    }
}

/// This server's ACL replication status, as returned by `GET /v1/acl/replication`.
#[derive(Debug)]
pub struct AclReplicationProgress(Mutex<ReplicationStatus>);

impl AclReplicationProgress {
    /// Creates the replication status that is reported before the first sync with the primary
    /// datacenter.
    pub fn new(source: Option<&AclReplicationSource>) -> Self {
        let kind =
            |source: &AclReplicationSource| if source.with_tokens { "tokens" } else { "policies" };
        Self(Mutex::new(ReplicationStatus {
            source_datacenter: source.map(|it| it.datacenter.clone()).unwrap_or_default(),
            replication_type: source.map(|it| kind(it).to_owned()).unwrap_or_default(),
            last_success: GO_ZERO_TIME.to_owned(),
            last_error: GO_ZERO_TIME.to_owned(),
            ..ReplicationStatus::default()
        }))
    }

    pub fn status(&self) -> ReplicationStatus {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn update_replication_status(&self, change: impl FnOnce(&mut ReplicationStatus)) {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

/// A failed sync with the primary datacenter. Changes applied before the failure are kept.
#[derive(Debug, thiserror::Error)]
enum ReplicationError {
    #[error("failed to query {datacenter}")]
    Forward { datacenter: String, source: ForwardError },
    #[error("{path}: {status}: {text}")]
    Refused { path: String, status: u16, text: String },
    #[error("reading {path}")]
    UndecodableResponse { path: String, source: wire::DecodeError },
    #[error(
        "failed to request {0}: the path or acl.tokens.replication contains invalid characters"
    )]
    InvalidRequest(String),
    #[error("secrets of tokens are hidden: acl.tokens.replication needs acl = \"write\" in {0}")]
    TokenSecretsHidden(String),
    #[error("token {accessor} expires at {time:?}, which is not a valid timestamp")]
    InvalidExpirationTime { accessor: String, time: String },
    #[error(transparent)]
    Server(#[from] ServerError),
}

/// The leader task that copies ACL data from the primary datacenter.
pub struct AclReplicationTask {
    pub server: Arc<Server>,
    /// Sends requests to the primary datacenter.
    pub forwarder: Arc<Forwarder>,
    /// Provides the token presented to the primary (`acl.tokens.replication`).
    pub acl: Arc<Acl>,
    pub source: AclReplicationSource,
    pub progress: Arc<AclReplicationProgress>,
}

impl AclReplicationTask {
    /// Replicates from the primary datacenter until `until` is cancelled on loss of leadership.
    pub async fn replicate_until_cancelled(&self, until: CancellationToken) {
        tokio::select! {
            () = until.cancelled() => {}
            () = self.replicate_acls_continuously() => {}
        }
        self.progress.update_replication_status(|status| status.running = false);
    }

    async fn replicate_acls_continuously(&self) {
        let mut tokens = self.acl.tokens().changes();
        while self.acl.tokens().replication_token().is_none() {
            if tokens.changed().await.is_err() {
                return;
            }
        }
        self.progress
            .update_replication_status(|status| (status.enabled, status.running) = (true, true));
        let mut backoff = Backoff::new(MIN_RETRY_INTERVAL, MAX_RETRY_INTERVAL);
        let mut seen = 0;
        loop {
            let round = self.sync_with_primary(seen).await;
            let now = Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
            let pause = match round {
                Ok((index, changed)) => {
                    backoff.reset_delay();
                    // If this sync changed anything, reset the index so that the next sync compares
                    // the ACL data again without blocking.
                    seen = if changed { 0 } else { index };
                    self.progress.update_replication_status(|status| {
                        status.last_success = now;
                        status.replicated_index = index;
                        status.replicated_role_index = index;
                        if self.source.with_tokens {
                            status.replicated_token_index = index;
                        }
                    });
                    SYNC_INTERVAL
                }
                Err(error) => {
                    seen = 0;
                    let error = chain(&error);
                    tracing::warn!(target: "agent.server.replication.acl", primary = self.source.datacenter, %error, "failed to replicate ACLs, retrying");
                    self.progress.update_replication_status(|status| {
                        status.last_error = now;
                        status.last_error_message = error;
                    });
                    backoff.next_pause()
                }
            };
            sleep(pause).await;
        }
    }

    /// Waits until the primary datacenter's index exceeds `seen` or the blocking query times out,
    /// then copies the primary's ACL data. Returns the primary's index and whether anything
    /// changed.
    async fn sync_with_primary(&self, seen: u64) -> Result<(u64, bool), ReplicationError> {
        let wait = format!("/v1/acl/policies?index={seen}&wait={}s", BLOCKING_QUERY_WAIT.as_secs());
        let (index, stubs): (u64, Vec<PolicyListStub>) =
            self.get_from_primary(&wait, BLOCKING_QUERY_WAIT).await?;
        let (_, roles): (_, Vec<Role>) =
            self.get_from_primary("/v1/acl/roles", Duration::ZERO).await?;
        let tokens = match self.source.with_tokens {
            true => Some(self.fetch_global_tokens().await?),
            false => None,
        };
        let state = self.server.store().snapshot();
        let mut policies = Vec::with_capacity(stubs.len());
        for stub in stubs {
            // Fetch a policy's rules only if its hash differs from the hash of the local copy.
            policies.push(match state.acl.policy(&stub.id).filter(|own| own.hash == stub.hash) {
                Some(own) => Policy::clone(&own),
                None => {
                    let path = format!("/v1/acl/policy/{}", stub.id);
                    self.get_from_primary::<Policy>(&path, Duration::ZERO).await?.1
                }
            });
        }
        let now = u64::try_from(Timestamp::now().as_second()).unwrap_or(0);
        let changes = plan_acl_changes(&state.acl, PrimaryAclData { policies, roles, tokens }, now);
        let changed = !changes.is_empty();
        let mut rejected = None;
        for change in changes {
            match self.server.propose(Command::Acl(change)).await {
                // One rejected record must not block the remaining changes.
                Err(error @ ServerError::Rejected(_)) => {
                    rejected.get_or_insert(error);
                }
                done => {
                    done?;
                }
            }
            sleep(DELAY_BETWEEN_ACL_WRITES).await;
        }
        match rejected {
            Some(error) => Err(error.into()),
            None => Ok((index, changed)),
        }
    }

    async fn fetch_global_tokens(&self) -> Result<Vec<StoredToken>, ReplicationError> {
        let (_, tokens): (_, Vec<Token>) =
            self.get_from_primary("/v1/acl/tokens", Duration::ZERO).await?;
        let global = tokens.into_iter().filter(|token| !token.local);
        global.map(|token| self.to_stored_token(token)).collect()
    }

    fn to_stored_token(&self, token: Token) -> Result<StoredToken, ReplicationError> {
        if token.secret_id.expose() == HIDDEN_SECRET {
            return Err(ReplicationError::TokenSecretsHidden(self.source.datacenter.clone()));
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

    /// Sends a GET request to the primary datacenter, and returns the response's index and decoded
    /// body. `longest_wait` is the maximum time that the request may block.
    async fn get_from_primary<T: DeserializeOwned>(
        &self,
        path: &str,
        longest_wait: Duration,
    ) -> Result<(u64, T), ReplicationError> {
        let refused = |status: u16, text: &str| ReplicationError::Refused {
            path: path.to_owned(),
            status,
            text: text.to_owned(),
        };
        let head = http::Request::builder().method(Method::GET).uri(path);
        let token = self.acl.tokens().replication_token().unwrap_or_default();
        let head = head.header(ACL_TOKEN, token.expose()).body(());
        let (head, ()) =
            head.map_err(|_| ReplicationError::InvalidRequest(path.to_owned()))?.into_parts();
        let request = Request::new(head, Bytes::new(), Peer::Unix);
        let request = request.map_err(|_| ReplicationError::InvalidRequest(path.to_owned()))?;
        let datacenter = &self.source.datacenter;
        let response =
            self.forwarder.http(datacenter, &request, longest_wait).await.map_err(|source| {
                ReplicationError::Forward { datacenter: datacenter.clone(), source }
            })?;
        if !response.status.is_success() {
            return Err(refused(
                response.status.as_u16(),
                &String::from_utf8_lossy(&response.body),
            ));
        }
        let index = response.headers.get("x-consul-index").and_then(|index| index.to_str().ok());
        let read = wire::from_slice(&response.body).map_err(|source| {
            ReplicationError::UndecodableResponse { path: path.to_owned(), source }
        })?;
        Ok((index.and_then(|index| index.parse().ok()).unwrap_or(0), read))
    }
}

#[cfg(test)]
mod tests;
