//! Keeps the secret of the node's token while a join is in progress.
//!
//! The servers may admit a node whose command is interrupted before the response. The repeated
//! command presents the same secret, which proves that the node's name is its own.

use std::{cell::Cell, fs};

use lictor_api::{Secret, join_credential::Digest};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::machine::Machine;

const FILE: &str = "join.pending";

#[derive(Serialize, Deserialize)]
struct Record {
    node: String,
    /// Another cluster must not receive the secret.
    pin: Digest,
    secret: Secret,
}

pub(super) struct PendingJoin<'a> {
    machine: &'a Machine,
    record: Record,
    /// Whether the servers may have stored the secret.
    may_be_admitted: Cell<bool>,
}

impl<'a> PendingJoin<'a> {
    pub(super) fn open(machine: &'a Machine, pin: Digest) -> Self {
        let stored = fs::read(machine.dir.join(FILE)).ok();
        let stored = stored.and_then(|it| serde_json::from_slice::<Record>(&it).ok());
        let stored = stored.filter(|it| it.node == machine.node && it.pin == pin);
        let may_be_admitted = Cell::new(stored.is_some());
        let secret = Secret::new(Uuid::new_v4().to_string());
        let record = stored.unwrap_or_else(|| Record { node: machine.node.clone(), pin, secret });
        Self { machine, record, may_be_admitted }
    }

    /// Stores the secret for the duration of a request. `is_refusal` tells whether its error proves
    /// that the servers have stored nothing.
    pub(super) async fn during<T, E>(
        &self,
        request: impl AsyncFnOnce(&Secret) -> Result<T, E>,
        is_refusal: impl FnOnce(&E) -> bool,
    ) -> anyhow::Result<Result<T, E>> {
        let earlier = self.may_be_admitted.get();
        if !earlier {
            self.machine.write(FILE, &serde_json::to_string(&self.record)?)?;
            self.may_be_admitted.set(true);
        }
        let result = request(&self.record.secret).await;
        if !earlier && result.as_ref().is_err_and(is_refusal) {
            self.remove()?;
        }
        Ok(result)
    }

    pub(super) fn remove(&self) -> anyhow::Result<()> {
        self.may_be_admitted.set(false);
        Ok(fs::remove_file(self.machine.dir.join(FILE))?)
    }
}
