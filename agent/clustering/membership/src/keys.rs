//! Cluster-wide gossip key operations. To rotate a key: install the new key, use it, then remove
//! the old key.
//!
//! INVARIANT: a member reports success only after the change is saved to its keyring file. The
//! report shows members that failed or did not respond. The operator decides whether it is safe to
//! use a new key.
//!
//! The engine's built-in key queries are not used, because they do not write the file atomically.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use lictor_api::wire;
use serde::{Deserialize, Serialize};

use super::{Key, KeyringError, MemberStatus, Pool, Query, SendError};

const QUERY_NAME: &str = "keys";
/// How long alive members may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A keyring operation that runs on every member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyOperation {
    /// Accept messages with this key.
    Install(Key),
    /// Encrypt with this key, which must be installed.
    Use(Key),
    /// Stop accepting messages with this key, which must not be the primary key.
    Remove(Key),
    /// Report the installed keys.
    List,
}

/// The aggregated responses to a key operation.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct KeyReport {
    /// Number of members that were alive when the query was sent.
    pub nodes: usize,
    /// Number of members that responded.
    pub responded: usize,
    /// Error messages by member name.
    pub errors: BTreeMap<String, String>,
    /// Warnings by member name. The operation succeeded on these members.
    pub warnings: BTreeMap<String, String>,
    /// Number of members that have each key installed. The map keys are base64 secrets.
    pub keys: BTreeMap<String, usize>,
    /// Number of members that use each key as their primary key.
    pub primary_keys: BTreeMap<String, usize>,
}

#[derive(Serialize, Deserialize)]
struct KeyRequest {
    operation: String,
    #[serde(default)]
    key: String,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct KeyResponse {
    #[serde(skip_serializing_if = "String::is_empty")]
    error: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    keys: Vec<String>,
    /// Number of installed keys, if `keys` is truncated.
    #[serde(skip_serializing_if = "Option::is_none")]
    total: Option<usize>,
}

impl KeyResponse {
    /// Encodes the response, and drops keys from the end until it fits in `max_bytes`. The primary
    /// key is the first one and always stays.
    fn encode(mut self, max_bytes: usize) -> Option<Bytes> {
        let total = self.keys.len();
        loop {
            let encoded = serde_json::to_vec(&self).ok()?;
            if encoded.len() <= max_bytes || self.keys.len() <= 1 {
                return Some(encoded.into());
            }
            self.keys.pop();
            self.total = Some(total);
        }
    }
}

/// Registers the handler for key queries.
pub(super) fn handle_queries(pool: &Pool) {
    let weak = std::sync::Arc::downgrade(&pool.0);
    pool.handle_query(QUERY_NAME, move |payload| {
        let weak = weak.clone();
        Box::pin(async move {
            let pool = Pool(weak.upgrade()?);
            let max_bytes = pool.max_response_bytes();
            let response = tokio::task::spawn_blocking(move || pool.apply(&payload)).await.ok()?;
            response.encode(max_bytes)
        })
    });
}

impl Pool {
    /// Sends the operation to every member, and waits up to five seconds for all live members to
    /// respond.
    ///
    /// # Errors
    /// Fails only if the query cannot be sent. Errors on individual members are in the report.
    pub async fn keys(
        &self,
        operation: KeyOperation,
        relay_factor: u8,
    ) -> Result<KeyReport, SendError> {
        let payload = encode(operation);
        let query =
            Query { name: QUERY_NAME, payload, timeout: Some(RESPONSE_TIMEOUT), relay_factor };
        let mut responses = self.query(query).await?;
        let alive = self.members().iter().filter(|m| m.status == MemberStatus::Alive).count();
        let mut report = KeyReport { nodes: alive, ..KeyReport::default() };
        while report.responded < report.nodes {
            let Some(response) = responses.next().await else { break };
            report.add(response.from, &response.payload);
        }
        Ok(report)
    }

    /// Lists the keys of this agent only.
    pub fn local_keys(&self) -> KeyReport {
        let mut report = KeyReport { nodes: 1, ..KeyReport::default() };
        let response = self.apply(&encode(KeyOperation::List));
        report.count(self.name().to_owned(), response);
        report
    }

    /// Returns this agent's keys, with the primary key first. Empty without encryption.
    pub fn installed_keys(&self) -> Vec<Key> {
        let ring = self.0.engine.memberlist().keyring();
        ring.map(|ring| ring.keys().map(Key::from).collect()).unwrap_or_default()
    }

    fn apply(&self, payload: &[u8]) -> KeyResponse {
        let done = wire::from_slice_lossy(payload)
            .map_err(|error| format!("failed to decode key query: {error}"))
            .and_then(|request: KeyRequest| self.change_keys(&request));
        match done {
            Ok(keys) => {
                let keys = keys.iter().map(Key::reveal).collect();
                KeyResponse { keys, ..KeyResponse::default() }
            }
            Err(error) => KeyResponse { error, ..KeyResponse::default() },
        }
    }

    /// Applies a request on this agent. An error message is returned to the requesting member.
    fn change_keys(&self, request: &KeyRequest) -> Result<Vec<Key>, String> {
        let (Some(ring), Some(file)) = (self.0.engine.memberlist().keyring(), &self.0.keyring)
        else {
            return Err("gossip is not encrypted on this agent".into());
        };
        let keys = || -> Vec<Key> { ring.keys().map(Key::from).collect() };
        if request.operation == "list" {
            return Ok(keys());
        }
        let text = |error: KeyringError| error.to_string();
        let key = Key::parse(&request.key).map_err(text)?;
        let file = file.lock();
        match request.operation.as_str() {
            "install" if !keys().contains(&key) => ring.insert(key.secret()),
            "install" => {}
            "use" => ring.use_key(key.secret().as_ref()).map_err(|error| error.to_string())?,
            "remove" => ring.remove(key.secret().as_ref()).map_err(|error| error.to_string())?,
            other => return Err(format!("unknown key operation {other:?}")),
        }
        file.with_keys(keys()).write().map_err(text)?;
        tracing::info!(target: "agent", operation = request.operation, "gossip keys changed");
        Ok(Vec::new())
    }
}

impl KeyReport {
    fn add(&mut self, from: String, payload: &[u8]) {
        match wire::from_slice_lossy(payload) {
            Ok(response) => self.count(from, response),
            Err(error) => {
                let error = format!("failed to decode response: {error}");
                self.count(from, KeyResponse { error, ..KeyResponse::default() });
            }
        }
    }

    fn count(&mut self, from: String, response: KeyResponse) {
        self.responded += 1;
        if let Some(total) = response.total {
            let shown = response.keys.len();
            let warning = format!(
                "truncated key list, showing the first {shown} of {total} keys; \
                 `lictor keyring -list -local-only` on that agent shows all"
            );
            self.warnings.insert(from.clone(), warning);
        }
        if !response.error.is_empty() {
            self.errors.insert(from, response.error);
        }
        if let Some(primary) = response.keys.first() {
            *self.primary_keys.entry(primary.clone()).or_default() += 1;
        }
        for key in response.keys {
            *self.keys.entry(key).or_default() += 1;
        }
    }
}

fn encode(operation: KeyOperation) -> Bytes {
    let (operation, key) = match operation {
        KeyOperation::Install(key) => ("install", key.reveal()),
        KeyOperation::Use(key) => ("use", key.reveal()),
        KeyOperation::Remove(key) => ("remove", key.reveal()),
        KeyOperation::List => ("list", String::new()),
    };
    let request = KeyRequest { operation: operation.to_owned(), key };
    serde_json::to_vec(&request).unwrap_or_default().into()
}
