//! Writes the planned changes to the servers. The order is: ownership records of service names
//! (claims), then catalog nodes, then the pods' instances.
//!
//! A pod that the servers reject is retried separately, so that it does not delay other pods.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    time::Duration,
};

use lictor_api::types::{
    catalog::Node,
    claim::ClaimChanges,
    txn::{MAX_OPERATIONS, TxnError, TxnOp},
};
use lictor_operator_base::claims::Owners;
use metrics::counter;
use tokio::time::{Instant, timeout};

use super::{PlannedBatch, PodChange, RegisteredPod, Registrar, reasons};
use crate::{
    catalog::{
        plan::{self, InstanceSummary},
        registration::Notice,
    },
    controllers::pods::Notices,
    metrics::CATALOG_WRITES,
    servers::{Outcome, Servers, ServersError},
};

/// Maximum transaction size: half of the servers' default limit.
const MAX_TRANSACTION_BYTES: usize = 256 * 1024;
/// Maximum number of service name ownership records per request, to stay under the 512 KiB body
/// limit.
const MAX_CLAIMS: usize = 1000;
/// A transaction that takes longer than this counts as stalled. If some servers are too old to
/// support a request, the servers wait for seconds before they reject it.
const STALL_THRESHOLD: Duration = Duration::from_secs(1);

/// A group of pod changes that are written together. The groups are written in declaration order,
/// so that changes that are more likely to be rejected come later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WritePhase {
    /// The change needs no newer server feature and was not rejected before.
    First,
    /// The change has a multi-port instance, which older servers do not support.
    Ports,
    /// The change registers a transparent proxy, which older servers do not support.
    Transparent,
    /// The servers rejected the pod's previous change.
    Refused,
}

impl<S: Servers> Registrar<'_, S> {
    /// Writes the planned changes. INVARIANT: the owner of a service name is stored before any
    /// instance is registered under that name.
    pub(super) async fn write(&mut self, planned: &mut PlannedBatch) -> Result<(), ServersError> {
        if planned.claims != ClaimChanges::default() {
            self.write_claims(&planned.claims).await?;
            for key in planned.notices.keys() {
                if let Some(known) = self.pods.get_mut(key) {
                    known.remove_names(&planned.claims.ended);
                }
            }
        }
        let nodes: Vec<_> = mem::take(&mut planned.nodes).into_values().collect();
        for nodes in nodes.chunks(MAX_OPERATIONS) {
            self.write_nodes(nodes).await?;
        }
        let mut phases = BTreeMap::<WritePhase, VecDeque<PodChange>>::new();
        for one in mem::take(&mut planned.changes) {
            phases.entry(self.phase(&one)).or_default().push_back(one);
        }
        for (phase, changes) in phases {
            self.write_pods(phase, changes, &mut planned.notices).await?;
        }
        let now = Instant::now();
        for (key, mut selections) in mem::take(&mut planned.selections) {
            let known = self.pods.get_mut(&key).filter(|_| !self.refused.contains_key(&key));
            if let Some(known) = known {
                self.phase_ends.extend(selections.start_timers(now).map(|end| (end, key)));
                known.set_selections(selections);
            }
        }
        for key in planned.notices.keys() {
            if self.pods.get(key).is_some_and(RegisteredPod::is_empty) {
                self.pods.remove(key);
            }
        }
        self.remove_nodes().await
    }

    /// Writes changes to the ownership records of service names. Then verifies that the owners
    /// stored on the servers match the owners computed here.
    async fn write_claims(&mut self, changes: &ClaimChanges) -> Result<(), ServersError> {
        // The cached ownership records are stale whether or not the write succeeds.
        self.claims = None;
        let ClaimChanges { gone, made, ended } = changes;
        if !(gone.is_empty() && ended.is_empty()) {
            let (gone, ended) = (gone.clone(), ended.clone());
            self.servers.claim(&ClaimChanges { gone, made: Vec::new(), ended }).await?;
        }
        for made in made.chunks(MAX_CLAIMS) {
            let made = ClaimChanges { made: made.to_vec(), ..ClaimChanges::default() };
            self.servers.claim(&made).await?;
        }
        let stored = self.servers.claims(0).await?;
        let pairs = stored.1.iter().map(|claim| (claim.service.clone(), claim.namespace.clone()));
        if pairs.collect::<Owners>() != *self.owners_without_waiting() {
            return Err(ServersError::Changed("the owner of a name".to_owned()));
        }
        self.claims = Some(stored);
        Ok(())
    }

    /// Creates or replaces catalog nodes. Every node in `nodes` must differ from its cached catalog
    /// record.
    async fn write_nodes(&mut self, nodes: &[Node]) -> Result<(), ServersError> {
        let operation = |node: &Node| plan::node(node, self.nodes.get(&node.name));
        let operations: Vec<_> = nodes.iter().filter_map(operation).collect();
        match self.transact(&operations).await? {
            Ok(indexes) => {
                for (node, modify_index) in nodes.iter().zip(indexes) {
                    let node = Node { modify_index, ..node.clone() };
                    self.nodes.insert(node.name.clone(), node);
                }
                Ok(())
            }
            Err(errors) => {
                // Another cluster or an agent may now use the node name. The next full read shows
                // which nodes belong to this cluster.
                let at = |error: &TxnError| nodes.get(usize::try_from(error.op_index).ok()?);
                let taken = errors.iter().filter_map(at).map(|node| node.name.clone());
                self.taken_nodes.extend(taken);
                self.read_at = None;
                Err(ServersError::Changed(reasons(&errors)))
            }
        }
    }

    /// Returns the write phase of a pod change, which determines how early the change is written.
    fn phase(&self, one: &PodChange) -> WritePhase {
        let operations = one.change.operations.iter();
        let services =
            operations.filter_map(|operation| Some(&operation.service.as_ref()?.service));
        let newer = services.filter_map(|service| match &*service.proxy.mode {
            "transparent" => Some(WritePhase::Transparent),
            _ => (!service.ports.is_empty()).then_some(WritePhase::Ports),
        });
        let is_refused = self.refused.contains_key(&one.key);
        newer.max().unwrap_or(if is_refused { WritePhase::Refused } else { WritePhase::First })
    }

    /// Writes one group of pod changes to the catalog, in as few transactions as possible.
    async fn write_pods(
        &mut self,
        phase: WritePhase,
        changes: VecDeque<PodChange>,
        notices: &mut Notices,
    ) -> Result<(), ServersError> {
        // New pods go last, because only they can be rejected by a server quota.
        let (mut queue, new): (VecDeque<_>, VecDeque<_>) =
            changes.into_iter().partition(|one| self.pods.contains_key(&one.key));
        queue.extend(new);
        let mut room = MAX_OPERATIONS;
        while !queue.is_empty() {
            let batch = next_batch(&mut queue, room);
            let operations = batch.iter().flat_map(|one| one.change.operations.iter().cloned());
            let operations: Vec<TxnOp> = operations.collect();
            let started = Instant::now();
            let outcome = self.transact_in_phase(phase, &operations).await;
            let is_stalled = phase > WritePhase::First && started.elapsed() >= STALL_THRESHOLD;
            match outcome {
                Ok(Ok(indexes)) => {
                    self.stalled.remove(&phase);
                    self.cache_applied_changes(batch, &indexes);
                }
                Ok(Err(errors)) => {
                    let others = self.defer_rejected(batch, &errors, notices)?;
                    queue = others.into_iter().chain(queue).collect();
                }
                // The servers took seconds to reject this transaction. The remaining changes would
                // take as long, so mark them as rejected without sending them.
                Err(ServersError::Refused { body, .. }) if is_stalled => {
                    for one in batch.into_iter().chain(mem::take(&mut queue)) {
                        self.mark_rejected(one, &body, notices);
                    }
                    self.stalled.insert(phase, body);
                }
                // Any change in the batch may have caused the rejection, so send one change per
                // transaction from now on.
                Err(ServersError::Refused { .. }) if batch.len() > 1 => {
                    room = 0;
                    queue = batch.into_iter().chain(queue).collect();
                }
                Err(error) => {
                    for one in batch {
                        match &error {
                            ServersError::Refused { body, .. } => {
                                self.mark_rejected(one, body, notices)
                            }
                            // The transaction may have been applied despite the error, so reread
                            // its nodes.
                            _ => self.stale.extend(one.change.nodes()),
                        }
                    }
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Runs a catalog transaction. If the servers were slow to reject the previous transaction of
    /// this `phase`, this transaction times out after [`STALL_THRESHOLD`], because it delays all
    /// other pods.
    async fn transact_in_phase(
        &self,
        phase: WritePhase,
        operations: &[TxnOp],
    ) -> Result<Outcome, ServersError> {
        let Some(reason) = self.stalled.get(&phase) else { return self.transact(operations).await };
        let outcome = timeout(STALL_THRESHOLD, self.transact(operations)).await;
        outcome.unwrap_or_else(|_| {
            let (what, body) = ("a transaction".to_owned(), reason.clone());
            Err(ServersError::Refused { what, status: 500, body })
        })
    }

    async fn transact(&self, operations: &[TxnOp]) -> Result<Outcome, ServersError> {
        let outcome = self.servers.transact(operations).await;
        let result = match &outcome {
            Ok(Ok(_)) => "ok",
            Ok(Err(_)) => "refused",
            Err(_) => "error",
        };
        counter!(CATALOG_WRITES, "result" => result).increment(1);
        outcome
    }

    /// Records applied changes in the cache. `indexes` has one modify index per operation.
    fn cache_applied_changes(&mut self, batch: Vec<PodChange>, indexes: &[u64]) {
        let mut indexes = indexes.iter().copied();
        for PodChange { key, names, mut change, .. } in batch {
            let own: Vec<u64> = indexes.by_ref().take(change.operations.len()).collect();
            change.record_modify_indexes(&own);
            self.refused.remove(&key);
            let known = self.pods.entry(key).or_default();
            let is_gone =
                |row: &&InstanceSummary| !change.rows.iter().any(|now| now.node == row.node);
            self.emptied.extend(known.rows().iter().filter(is_gone).map(|row| row.node.clone()));
            known.set_rows(change.rows);
            for name in names {
                known.add_name(name);
            }
        }
    }

    /// Marks the changes that caused `errors` as rejected, and returns the rest of the batch.
    fn defer_rejected(
        &mut self,
        batch: Vec<PodChange>,
        errors: &[TxnError],
        notices: &mut Notices,
    ) -> Result<Vec<PodChange>, ServersError> {
        let (count, mut first, mut others) = (batch.len(), 0, Vec::new());
        for one in batch {
            let operations = first..first + one.change.operations.len() as u64;
            first = operations.end;
            match errors.iter().find(|error| operations.contains(&error.op_index)) {
                Some(error) => self.mark_rejected(one, &error.what, notices),
                None => others.push(one),
            }
        }
        // If no change matches an error, fail rather than resend the same batch forever.
        if others.len() == count { Err(ServersError::Changed(reasons(errors))) } else { Ok(others) }
    }

    /// Postpones a pod's rejected change until the next retry. Adds a warning to `notices` if the
    /// change is rejected twice for the same reason.
    fn mark_rejected(&mut self, one: PodChange, reason: &str, notices: &mut Notices) {
        let PodChange { key, about, change, .. } = one;
        self.stale.extend(change.nodes());
        let before = self.refused.insert(key.clone(), reason.to_owned());
        let is_known = before.as_deref() == Some(reason);
        if !is_known {
            tracing::warn!(namespace = key.0, pod = key.1, reason, "failed to register pod");
        }
        if let Some(about) = about.filter(|_| is_known) {
            let note = format!("the servers rejected this pod's registration: {reason}");
            notices.entry(key).or_default().push(Notice { about, reason: "NotRegistered", note });
        }
    }

    /// Removes this cluster's catalog nodes that have become empty. A node is kept if any client
    /// still has an instance on it.
    async fn remove_nodes(&mut self) -> Result<(), ServersError> {
        while let Some(name) = self.emptied.pop_first() {
            let mut rows = self.pods.values().flat_map(RegisteredPod::rows);
            // Keep a node that is due to be reread, because the retry of a rejected pod may need
            // it.
            let is_used = self.stale.contains(&name) || rows.any(|row| row.node == name);
            let Some(node) = self.nodes.get(&name).filter(|_| !is_used) else { continue };
            if !self.servers.instances(&name).await?.is_empty() {
                continue;
            }
            let removal = [plan::node_removal(node)];
            if let Err(errors) = self.transact(&removal).await? {
                self.read_at = None;
                return Err(ServersError::Changed(reasons(&errors)));
            }
            self.nodes.remove(&name);
        }
        Ok(())
    }
}

/// Removes the changes for the next transaction from `queue` and returns them. The result has at
/// most `room` operations, except that it always contains at least one change.
fn next_batch(queue: &mut VecDeque<PodChange>, room: usize) -> Vec<PodChange> {
    let (mut batch, mut operations, mut bytes) = (Vec::new(), 0, 0);
    while let Some(next) = queue.front() {
        operations += next.change.operations.len();
        bytes += serde_json::to_vec(&next.change.operations).map_or(0, |text| text.len());
        if !batch.is_empty() && (operations > room || bytes > MAX_TRANSACTION_BYTES) {
            break;
        }
        batch.extend(queue.pop_front());
    }
    batch
}
