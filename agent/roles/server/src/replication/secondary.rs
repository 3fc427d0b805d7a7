//! The parts of a secondary's server that all replication tasks use.

use std::{sync::Arc, time::Duration};

use lictor_api::query::Consistency;
use lictor_cluster::{
    acl::{self, Acl},
    primary::{Primary, PrimaryProblem, ProbedServer},
};
use lictor_core::{
    fsm::{Command, ReplicationCommand, Response},
    state::{State, Topic, acl::SecretHash},
};
use tokio::time::sleep;

use super::{Progress, error::ReplicationError};
use crate::{Server, ServerError};

/// A server of a secondary datacenter.
pub struct Secondary {
    pub server: Arc<Server>,
    pub primary: Arc<Primary>,
    /// Provides `acl.tokens.replication`.
    pub acl: Arc<Acl>,
    pub progress: Arc<Progress>,
    /// Whether global tokens are replicated, in addition to policies and roles.
    pub replicates_tokens: bool,
}

impl Secondary {
    /// Returns a state that includes every acknowledged write.
    pub(super) async fn current_state(&self) -> Result<Arc<State>, ServerError> {
        self.server.barrier(Consistency::Default).await?;
        Ok(self.server.store().snapshot())
    }

    /// Returns the hash of the replication token, or of the anonymous token if there is none.
    pub(super) fn token_hash(&self) -> SecretHash {
        let token = self.acl.tokens().replication_token();
        token.map_or(acl::ANONYMOUS, |token| acl::hash(token.expose()))
    }

    /// Connects to the primary. If it has lost writes, replication halts until an administrator
    /// accepts it.
    pub(super) async fn connect(&self) -> Result<ProbedServer, ReplicationError> {
        let state = self.current_state().await?;
        let (revision, is_halted) = (state.entries_revision(), state.replication.is_halted);
        drop(state);
        match self.primary.connect().await {
            Err(error) if error.problem == PrimaryProblem::LostWrites && !is_halted => {
                self.commit(ReplicationCommand::Halt { revision }).await?;
                Err(error.into())
            }
            connected => Ok(connected?),
        }
    }

    /// Returns the index at which the command was applied, or `None` if it was outdated.
    pub(super) async fn commit(
        &self,
        command: ReplicationCommand,
    ) -> Result<Option<u64>, ServerError> {
        let done = self.server.commit(Command::Replication(Box::new(command))).await?;
        let index = self.server.store().snapshot().index_of(done.index);
        Ok((done.response == Response::Applied(true)).then_some(index))
    }

    /// Returns a future that completes when an attempt must start again: after a change to the
    /// replication token, the mode, the feature level or the primary, after a restore, or when the
    /// security rules forbid the connection.
    pub(super) fn interruption(&self) -> impl Future<Output = ()> + Send + '_ {
        let relation = move |state: &State| {
            let replication = &state.replication;
            let (role, level) = (state.datacenter_role(true), state.cluster.feature_level);
            let is_refused = self.primary.is_refused(&state.cluster);
            let primary = replication.primary.clone();
            (role, level, primary, replication.is_halted, state.restored_at(), is_refused)
        };
        let mut tokens = self.acl.tokens().changes();
        let before = relation(&self.server.store().snapshot());
        async move {
            let changed = self.server.store().wait_for(|state, topics| {
                topics.add(Topic::Replication);
                (relation(state) != before).then_some(())
            });
            tokio::select! {
                () = changed => {}
                Ok(()) = tokens.changed() => {}
            }
        }
    }

    /// Waits for `delay` after a failure, or until a server of any datacenter joins or leaves.
    pub(super) async fn pause(&self, delay: Duration) {
        let mut servers = self.server.peers().servers.changes();
        tokio::select! {
            () = sleep(delay) => {}
            Ok(()) = servers.changed() => {}
        }
    }
}
