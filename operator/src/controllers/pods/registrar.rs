//! Compares the catalog with this cluster's pods and writes the difference.
//!
//! INVARIANT: the cached catalog state holds only records that this process read or wrote, and
//! every write is a check-and-set against that state. A change by another writer fails the
//! transaction and triggers a new read.

mod cluster_ips;
mod deregister;
mod desired_state;
mod exposure;
mod kept_names;
mod namespaces;
mod read;
mod registered_pod;
pub(super) mod selections;
mod write;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use k8s_openapi::api::core::v1::ObjectReference;
use lictor_api::{
    NodeName,
    namespace::wildcard,
    types::{
        catalog::Node,
        claim::{Claim, ClaimChanges, EndedPod},
        txn::TxnError,
    },
};
use lictor_operator_base::{
    claims::{Naming, Owners},
    config::Config,
};
use lictor_runtime::backoff::Backoff;
use metrics::gauge;
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};

pub use self::deregister::{clear, clear_node};
use self::{
    namespaces::NamingChanges, registered_pod::RegisteredPod, selections::Selections,
    write::WritePhase,
};
use super::{
    super::{RESYNC_INTERVAL, backoff, count_failure},
    Notices,
    view::View,
};
use crate::{
    catalog::plan::Change,
    context::rebuild::KeptNames,
    controllers::routes::mesh_pod::MeshPods,
    metrics::INSTANCES,
    servers::{Servers, ServersError},
    watch::cache::Key,
};

/// Maximum number of pods per reconciliation. Limits how long an urgent change waits.
const MAX_PODS: usize = 256;
/// Maximum number of nodes that are read or cleared concurrently.
const MAX_CONCURRENT_NODES: usize = 8;
/// Interval at which the operator asks servers that cannot store Service routes whether they have
/// been upgraded.
const ROUTE_SUPPORT_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The Raft index of the last change to the claims, and all claims. A claim records which namespace
/// owns a service name.
pub(super) type Claims = (u64, Vec<Claim>);

/// The catalog operations planned for one pod.
struct PodChange {
    key: Key,
    about: Option<ObjectReference>,
    /// The pod's service names after the change, if they may have changed.
    names: Vec<EndedPod>,
    change: Change,
}

/// The catalog writes and warning Events planned for one group of pods.
#[derive(Default)]
struct PlannedBatch {
    claims: ClaimChanges,
    /// Catalog nodes to create or update. Each of these virtual nodes holds the pods of one
    /// Kubernetes node.
    nodes: BTreeMap<NodeName, Node>,
    changes: VecDeque<PodChange>,
    /// The phases that apply once the changes are written.
    selections: Vec<(Key, Selections)>,
    notices: Notices,
}

/// Reconciles the catalog with this cluster's pods.
pub(super) struct Registrar<'a, S> {
    servers: &'a S,
    config: &'a Config,
    /// The naming of the namespaces that are not qualified.
    naming: Naming,
    naming_changes: NamingChanges,
    /// The cluster's former name. Set until no catalog record uses it.
    pub(super) former: Option<String>,
    /// Whether a full catalog read found no record with the cluster's former name.
    pub(super) is_rename_complete: bool,
    /// Time of the last full catalog read.
    read_at: Option<Instant>,
    supports_routes: bool,
    /// When to ask the servers again whether they can store Service routes. `None` if they are
    /// known to support routes.
    route_support_check_at: Option<Instant>,
    /// The catalog nodes that hold this cluster's pods. There is one such virtual node per
    /// Kubernetes node.
    nodes: BTreeMap<NodeName, Node>,
    /// Catalog node names that another cluster or an agent already uses.
    foreign_nodes: BTreeSet<NodeName>,
    /// Names of catalog nodes that the operator could not create, because another node already has
    /// the name.
    taken_nodes: BTreeSet<NodeName>,
    /// Whether another cluster's operator writes to the same catalog.
    is_shared: bool,
    /// Whether the current reconciliation has read the whole catalog.
    has_read_all: bool,
    /// Namespaces that were deleted from this cluster but are still recorded as owners of service
    /// names.
    deleted_namespaces: BTreeSet<String>,
    /// Nodes whose cached instances may be out of date.
    stale: BTreeSet<NodeName>,
    /// Nodes that may have no instances left.
    emptied: BTreeSet<NodeName>,
    pods: BTreeMap<Key, RegisteredPod>,
    /// When a phase of a pod's [`Selections`] ends.
    phase_ends: BTreeSet<(Instant, Key)>,
    kept_names: watch::Sender<KeptNames>,
    /// Cached records of which namespace owns each service name. `None` if the records must be read
    /// again.
    pub(super) claims: Option<Claims>,
    owners: Owners,
    /// Whether `owners` must be recomputed.
    are_owners_stale: bool,
    /// Pods whose change the servers rejected, with the reason.
    refused: BTreeMap<Key, String>,
    /// The write phases whose last transaction stalled, each with the servers' rejection message. A
    /// transaction stalls when the servers take seconds to reject it.
    stalled: BTreeMap<WritePhase, String>,
    backoff: Backoff,
    /// Time of the next retry after a failure.
    retry_at: Option<Instant>,
    /// Whether the last reconciliation wrote all pod changes to the catalog, apart from changes
    /// that the servers rejected.
    pub(super) is_current: bool,
    /// Whether the last reconciliation reached [`MAX_PODS`], so that more pods may be waiting.
    pub(super) has_more: bool,
}

impl<'a, S: Servers> Registrar<'a, S> {
    pub(super) fn new(servers: &'a S, config: &'a Config) -> Self {
        Self {
            servers,
            config,
            naming: Naming::configured(&config.inject),
            naming_changes: NamingChanges::default(),
            former: config.former_cluster.clone(),
            is_rename_complete: false,
            read_at: None,
            supports_routes: false,
            route_support_check_at: None,
            nodes: BTreeMap::new(),
            foreign_nodes: BTreeSet::new(),
            taken_nodes: BTreeSet::new(),
            is_shared: false,
            has_read_all: false,
            deleted_namespaces: BTreeSet::new(),
            stale: BTreeSet::new(),
            emptied: BTreeSet::new(),
            pods: BTreeMap::new(),
            phase_ends: BTreeSet::new(),
            kept_names: watch::Sender::default(),
            claims: None,
            owners: Owners::new(),
            are_owners_stale: false,
            refused: BTreeMap::new(),
            stalled: BTreeMap::new(),
            backoff: backoff(),
            retry_at: None,
            is_current: false,
            has_more: false,
        }
    }

    /// Returns the time of the next retry or periodic check.
    pub(super) fn next_reconcile_time(&self) -> Instant {
        let resync = self.read_at.unwrap_or_else(Instant::now) + RESYNC_INTERVAL;
        let checks = self.route_support_check_at.into_iter().chain(self.naming_changes.retry_at);
        let periodic = checks.fold(resync, Instant::min);
        // A periodic check stays overdue while reads fail, so it must not shorten the backoff.
        let next = self.retry_at.unwrap_or(periodic);
        self.phase_ends.first().map_or(next, |(end, _)| next.min(*end))
    }

    /// Returns the pods whose proxies are in the catalog, whatever their health. Returns `None`
    /// until the catalog has been read.
    pub(super) fn mesh_pods(&self) -> Option<MeshPods> {
        self.read_at.is_some().then(|| registered_pod::index_pods_by_address(&self.pods))
    }

    /// Replaces the cached records of which namespace owns each service name.
    pub(super) fn set_claims(&mut self, claims: Claims) {
        (self.claims, self.are_owners_stale) = (Some(claims), true);
    }

    /// Returns the namespace that owns each service name, or `None` while that data is out of date.
    pub(super) fn known_owners(&self) -> Option<&Owners> {
        (self.claims.is_some() && !self.are_owners_stale).then_some(&self.owners)
    }

    /// Like [`Self::known_owners`], but without the namespaces that still wait for qualified names.
    pub(super) fn stored_owners(&self) -> Option<Cow<'_, Owners>> {
        self.known_owners().map(|_| self.owners_without_waiting())
    }

    fn owners_without_waiting(&self) -> Cow<'_, Owners> {
        let mut owners = Cow::Borrowed(&self.owners);
        for namespace in &self.naming_changes.waiting {
            owners.to_mut().remove(&wildcard(namespace));
        }
        owners
    }

    /// Returns whether `cluster` is this cluster's current or former name.
    fn is_own(&self, cluster: &str) -> bool {
        cluster == self.config.cluster || self.former.as_deref() == Some(cluster)
    }

    /// Reconciles up to [`MAX_PODS`] changed pods with the catalog. Returns the warnings to publish
    /// as Kubernetes Events.
    pub(super) async fn reconcile_dirty_pods(&mut self, view: &Mutex<View>) -> Notices {
        if self.retry_at.is_some_and(|at| at <= Instant::now()) {
            self.retry_at = None;
            view.lock().mark_dirty(self.refused.keys().cloned());
        }
        let now = Instant::now();
        let ended = self.phase_ends.extract_if(.., |(end, _)| *end <= now);
        view.lock().mark_dirty(ended.map(|(_, key)| key));
        (self.is_current, self.has_more) = (false, false);
        if let Err(error) = self.read(view).await {
            self.schedule_retry(&error, "read catalog");
            return Notices::new();
        }
        let mut planned = self.plan_batch(&mut view.lock());
        if let Err(error) = self.write(&mut planned).await {
            let others = planned.notices.keys().filter(|key| !self.refused.contains_key(*key));
            view.lock().mark_dirty(others.cloned());
            self.schedule_retry(&error, "write catalog");
            return planned.notices;
        }
        (self.is_current, self.has_more) = (true, planned.notices.len() >= MAX_PODS);
        match self.write_naming_changes().await {
            Ok(is_changed) => self.has_more |= is_changed,
            Err(error) => {
                self.schedule_retry(&error, "qualify namespace");
                return planned.notices;
            }
        }
        if self.refused.is_empty() {
            self.backoff.reset_delay();
        } else if self.retry_at.is_none() {
            self.retry_at = Some(Instant::now() + self.backoff.next_pause());
        }
        let rows = self.pods.values().map(|known| known.rows().len()).sum::<usize>();
        gauge!(INSTANCES).set(u32::try_from(rows).unwrap_or(u32::MAX));
        planned.notices
    }

    fn schedule_retry(&mut self, error: &ServersError, what: &str) {
        let pause = self.backoff.next_pause();
        self.retry_at = Some(Instant::now() + pause);
        count_failure("pods");
        let error: &dyn std::error::Error = error;
        tracing::warn!(error, what, ?pause, "failed to sync pods to the catalog");
    }
}

/// Joins the error messages of a rejected transaction.
pub fn reasons(errors: &[TxnError]) -> String {
    errors.iter().map(|error| error.what.as_str()).collect::<Vec<_>>().join(", ")
}
