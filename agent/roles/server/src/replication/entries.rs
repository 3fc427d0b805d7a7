//! The leader task that copies config entries and intentions from the primary datacenter.
//!
//! The leader holds one stream to a server of the primary, and applies each message as one command.
//! A command names the local revision that it expects. After a restore, a switch or a write by
//! another leader, the command therefore has no effect and the stream starts again.

use std::time::Duration;

use lictor_api::{server::v1, types::replication::DatacenterRole};
use lictor_cluster::primary::{PrimaryProblem, ProbedServer, identity};
use lictor_core::{
    feature_level::REBUILD_LEVEL,
    fsm::{ReplicationCommand, replication::EntryBatch},
    state::replication::Position,
};
use lictor_runtime::{backoff::Backoff, pool};
use tokio::time::{sleep, timeout};
use tonic::{Code, Status, Streaming};

use super::{Secondary, error::ReplicationError, wire};

/// Interval of the empty messages that confirm an unchanged copy.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which a missing heartbeat counts as lag.
const CONFIRMATION_INTERVAL: Duration = Duration::from_millis(1500);
/// Timeout for one message, which may be large. HTTP/2 pings detect a lost connection sooner.
pub(super) const MESSAGE_TIMEOUT: Duration = Duration::from_secs(120);
const MIN_RETRY_INTERVAL: Duration = Duration::from_millis(50);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(3);

impl Secondary {
    /// Copies the primary's entries whenever this datacenter follows it. Never returns.
    pub async fn replicate_entries(&self) {
        loop {
            if !self.follows() {
                let interruption = self.interruption();
                if !self.follows() {
                    interruption.await;
                }
                continue;
            }
            let _running = self.progress.entries.start();
            let mut backoff = Backoff::new(MIN_RETRY_INTERVAL, MAX_RETRY_INTERVAL);
            while self.follows() {
                let interruption = self.interruption();
                tokio::select! {
                    () = interruption => {}
                    () = Box::pin(self.follow_or_back_off(&mut backoff)) => {}
                }
            }
        }
    }

    fn follows(&self) -> bool {
        self.server.store().snapshot().datacenter_role(true) != DatacenterRole::Independent
    }

    async fn follow_or_back_off(&self, backoff: &mut Backoff) {
        let Err(error) = self.follow_stream(backoff).await else {
            return sleep(MIN_RETRY_INTERVAL).await;
        };
        if let Some(failure) = self.progress.entries.fail(&error) {
            tracing::warn!(target: "agent.server.replication.config_entry", error = failure.message, fix = failure.fix, "failed to replicate config entries; the last copy stays in effect");
        }
        self.pause(backoff.next_pause()).await;
    }

    /// Applies the messages of one stream. Returns `Ok` if a new stream should start at once.
    async fn follow_stream(&self, backoff: &mut Backoff) -> Result<(), ReplicationError> {
        let state = self.current_state().await?;
        let mut revision = state.entries_revision();
        // Held-back entries are requested again, because the feature level may have risen.
        let is_whole = state.replication.held_back.is_empty();
        let mut position = if is_whole { state.replication.entries } else { Position::default() };
        drop(state);
        let server = self.connect().await?;
        let (description, mut stream) = self.open_stream(&server, position.index).await?;
        let mut has_responded = false;
        loop {
            let message = match self.next_message(&mut stream).await {
                // A server that stops or loses its leader is no failure if another one responds.
                Err(ReplicationError::Connection(_)) if has_responded => return Ok(()),
                message => message?,
            };
            has_responded = true;
            let state = self.server.store().snapshot();
            if state.entries_revision() != revision {
                return Ok(());
            }
            // The security settings go first, because the first copy lets proxies start.
            self.server.store_primary_acl_mode(&message.acl_mode).await?;
            if let Some(settings) = wire::security(&message) {
                self.server.store_security_settings(settings).await?;
            }
            if message.is_complete || wire::position(&message) != position {
                position = wire::position(&message);
                let is_reset = message.restored_at > state.replication.entries.index
                    && state.cluster.feature_level >= REBUILD_LEVEL;
                let is_large = message.is_complete;
                let update = pool::run_if(is_large, || wire::decode_update(message, &state)).await;
                let Some(wire::Update { changes, held_back }) = update else { return Ok(()) };
                let primary = identity(description);
                let batch =
                    EntryBatch { revision, primary, position, changes, held_back, is_reset };
                match self.commit(ReplicationCommand::Copy(batch)).await? {
                    Some(applied_at) => revision = applied_at,
                    None => return Ok(()),
                }
            }
            backoff.reset_delay();
            if self.progress.entries.confirm(position.index, CONFIRMATION_INTERVAL) {
                tracing::info!(target: "agent.server.replication.config_entry", index = position.index, "config entries are replicated");
            }
        }
    }

    /// Opens the stream with the replication token. `index` identifies the local copy, or is 0.
    pub(super) async fn open_stream<'a>(
        &self,
        server: &'a ProbedServer,
        index: u64,
    ) -> Result<(&'a v1::Description, Streaming<v1::FollowResponse>), ReplicationError> {
        let description = server.description.as_ref();
        let description =
            description.ok_or_else(|| self.primary.error(PrimaryProblem::OldVersion))?;
        let token = self.token_hash();
        let stream = timeout(MESSAGE_TIMEOUT, server.follow(&token, index)).await;
        let stream =
            stream.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response in time")));
        Ok((description, stream.map_err(|status| self.stream_error(&status))?))
    }

    pub(super) async fn next_message<T>(
        &self,
        stream: &mut Streaming<T>,
    ) -> Result<T, ReplicationError> {
        match timeout(MESSAGE_TIMEOUT, stream.message()).await {
            Ok(Ok(Some(message))) => Ok(message),
            Ok(Err(status)) => Err(self.stream_error(&status)),
            Ok(Ok(None)) | Err(_) => Err(ReplicationError::Connection("no response".to_owned())),
        }
    }

    pub(super) fn stream_error(&self, status: &Status) -> ReplicationError {
        match status.code() {
            Code::PermissionDenied if self.acl.tokens().replication_token().is_none() => {
                ReplicationError::NoToken
            }
            Code::PermissionDenied => ReplicationError::Denied(status.message().to_owned()),
            Code::OutOfRange => ReplicationError::TooLarge,
            _ => ReplicationError::Connection(status.message().to_owned()),
        }
    }
}
