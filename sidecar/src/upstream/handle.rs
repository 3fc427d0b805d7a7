//! A long-lived handle to an upstream whose endpoints change.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use lictor_runtime::Tasks;
use lictor_runtime::clock::unix_now;
use lictor_sidecar_base::{
    outcome::{Class, Outcome, Side},
    target::{ServiceSubset, Target},
};
use lictor_sidecar_telemetry::{access_log::failures::FailedPeer, metrics};
use tokio::{sync::watch, time::timeout};

use super::{
    cluster::{Attempt, AvoidedInstance, Cluster, Instance, Reply, Scope, Selection, TrialResult},
    origin::BackendTls,
};
use crate::{
    config::Limits,
    control::state::{State, wait_until_set},
};

/// The current [`Cluster`] of an upstream, with the settings needed to connect to it.
#[derive(Debug)]
pub(crate) struct ClusterHandle {
    /// Used until the servers have sent the catalog name.
    initial_name: String,
    pub(crate) state: Arc<State>,
    pub(crate) limits: Limits,
    /// Set for a gateway's backend that needs TLS. It never changes, so no pooled connection
    /// outlives its settings.
    pub(crate) tls: Option<Arc<BackendTls>>,
    /// Owns the probes.
    pub(super) tasks: Tasks,
    /// The Unix time at which a failover was last recorded.
    last_failover_seconds: AtomicU64,
    series: metrics::SeriesLease,
    /// The upstream's current instances, or `None` until the servers have sent them.
    pub(super) current: watch::Sender<Option<Arc<Cluster>>>,
}

impl ClusterHandle {
    pub(crate) fn new(service: &str, state: Arc<State>, limits: Limits, tasks: Tasks) -> Self {
        let (initial_name, (last_failover_seconds, current)) = (service.to_owned(), <_>::default());
        let series = metrics::SeriesLease::default();
        Self {
            initial_name,
            state,
            limits,
            tls: None,
            tasks,
            last_failover_seconds,
            series,
            current,
        }
    }

    /// Returns a handle without endpoints for another cluster of the same upstream.
    pub(crate) fn sibling(&self, service: &str) -> Self {
        let (state, tls) = (Arc::clone(&self.state), self.tls.clone());
        Self::new(service, state, self.limits.clone(), self.tasks.clone()).with_tls(tls)
    }

    pub(crate) fn with_tls(self, tls: Option<Arc<BackendTls>>) -> Self {
        Self { tls, ..self }
    }

    /// Returns the name for logs and metrics. It can change with each update.
    pub(crate) fn service(&self) -> String {
        let cluster = self.current.borrow();
        cluster.as_ref().map_or(&self.initial_name, |cluster| &cluster.target.service).clone()
    }

    /// Like [`Self::service`], but also keeps the service's metric series while this handle exists.
    pub(crate) fn service_label(&self) -> String {
        let service = self.service();
        self.series.hold(&service);
        service
    }

    /// Replaces the endpoints. Open connections are not affected.
    pub(crate) fn update(&self, target: Option<&Arc<Target>>) {
        self.current.send_if_modified(|cluster| {
            // Compare pointers, so that an equal copy replaces the old one and frees its memory.
            if cluster.as_ref().map(|it| Arc::as_ptr(&it.target)) == target.map(Arc::as_ptr) {
                return false;
            }
            let new = |target: &Arc<Target>| {
                Cluster::new(Arc::clone(target), cluster.as_deref(), Instant::now())
            };
            *cluster = target.map(new).map(Arc::new);
            true
        });
    }

    /// Returns the current cluster, or `None` until the servers have sent it.
    pub(crate) fn current(&self) -> Option<Arc<Cluster>> {
        self.current.borrow().clone()
    }

    pub(crate) fn target(&self) -> Option<Arc<Target>> {
        self.current.borrow().as_ref().map(|cluster| Arc::clone(&cluster.target))
    }

    /// Returns [`Cluster::peer`], or `None` until the servers have sent the cluster.
    pub(crate) fn peer(&self, instance: Option<&Arc<Instance>>) -> Option<Arc<ServiceSubset>> {
        self.current.borrow().as_ref().map(|cluster| cluster.peer(instance))
    }

    /// Returns how long a connection that arrives at `now` may wait for an upstream without
    /// instances to get a new instance. This grace period starts when the last instance is removed,
    /// and lasts as long as the connect timeout.
    pub(crate) fn grace_period_left(&self, now: Instant) -> Duration {
        let since = self.current.borrow().as_ref().and_then(|cluster| cluster.vacant_since);
        let left = |since| self.limits.connect_timeout.saturating_sub(now.duration_since(since));
        since.map_or(Duration::ZERO, left)
    }

    /// Waits until an upstream that has lost its last instance has an instance again. Returns
    /// `false` if the grace period ends first.
    pub(crate) async fn wait_for_instance(&self) -> bool {
        let limit = self.grace_period_left(Instant::now());
        let mut changes = self.current.subscribe();
        let is_back = |cluster: &Option<Arc<Cluster>>| {
            cluster.as_ref().is_some_and(|cluster| cluster.vacant_since.is_none())
        };
        timeout(limit, changes.wait_for(is_back)).await.is_ok()
    }

    /// Waits while [`Cluster::pending_wait_left`] allows it.
    pub(super) async fn wait_for_pending_targets(&self) {
        let time_left = |cluster: &Option<Arc<Cluster>>| {
            cluster.as_ref().map_or(Duration::ZERO, |it| it.pending_wait_left(Instant::now()))
        };
        let mut changes = self.current.subscribe();
        let limit = time_left(&self.current());
        drop(timeout(limit, changes.wait_for(|cluster| time_left(cluster).is_zero())).await);
    }

    /// Returns `failure` with the problem of another datacenter or a gateway, if that explains the
    /// lack of endpoints. The result is for the log, and not for clients.
    pub(crate) fn add_remote_problem(&self, failure: &Outcome) -> Option<Outcome> {
        let target = self.target().filter(|_| failure.class == Class::NoEndpoints)?;
        let (reason, problem) = (failure.reason.as_ref()?, target.remote_problem.as_ref()?);
        Some(Outcome::because(failure.class, format_args!("{reason}: {problem}")))
    }

    /// Waits for the first endpoints from the servers. Returns `false` after the connect timeout.
    pub(crate) async fn wait_for_endpoints(&self) -> bool {
        wait_until_set(&self.current, self.limits.connect_timeout).await.is_some()
    }

    /// Returns the lower of the upstream's and the sidecar's connection limits.
    pub(crate) fn max_connections(&self) -> usize {
        let cluster = self.current.borrow();
        let own = cluster.as_ref().and_then(|cluster| cluster.target.max_connections);
        own.unwrap_or(usize::MAX).min(self.limits.max_connections)
    }

    /// Chooses an instance that is not in `tried`, and starts an attempt. Falls back to the backup
    /// endpoints after the primary endpoints have been tried.
    pub(crate) fn pick(
        &self,
        tried: &[Arc<Instance>],
        selection: Selection,
        scope: Scope,
    ) -> Option<Attempt> {
        let cluster = self.current()?;
        let mut attempt =
            cluster.pick(tried, selection, scope, Instant::now(), &mut rand::rng())?;
        if let Some(avoided) = attempt.avoided.take() {
            self.record_avoidance(&cluster, &avoided);
        }
        Some(attempt)
    }

    /// Reports an instance that calls avoid. Few calls fail, and its checks pass, so nothing else
    /// would tell `lictor doctor`.
    fn record_avoidance(&self, cluster: &Cluster, avoided: &AvoidedInstance) {
        let AvoidedInstance { instance, last_trial } = avoided;
        let problem = match last_trial {
            TrialResult::Failed => "failed or throttled more calls than the others".to_owned(),
            TrialResult::Unanswered => "did not respond to a trial call in time".to_owned(),
            TrialResult::Slow(time) => {
                format!("was slower than the others; a trial call took {time:.0?}")
            }
        };
        let target = cluster.peer(Some(instance));
        let address = lictor_api::names::join_host_port(&instance.host, instance.port);
        tracing::warn!(
            dst.service = %target.service,
            dst.addr = %address,
            dst.gateway = instance.gateway_name(),
            error = %format_args!("it {problem}"),
            "endpoint avoided"
        );
        let peer = FailedPeer { datacenter: target.datacenter.as_deref(), ..FailedPeer::default() };
        let outcome = Outcome::because(
            Class::InstanceAvoided,
            format_args!("the instance behind {instance} {problem}"),
        );
        self.state.failures.record_failure(Side::Outbound, &target.service, peer, &outcome);
    }

    /// Starts an attempt at a ready instance that has not `failed` the request. If all have, avoids
    /// only the last one.
    pub(crate) fn pick_other(
        &self,
        tried: &[Arc<Instance>],
        failed: &[Arc<Instance>],
        selection: Selection,
    ) -> Option<Attempt> {
        let last = &failed[failed.len().checked_sub(1)?..];
        let (cluster, now, rng) = (self.current()?, Instant::now(), &mut rand::rng());
        [failed, last]
            .into_iter()
            .find_map(|failed| cluster.pick_other(tried, failed, selection, now, rng))
    }

    /// Records that a call goes to the failover target, at most once per second. Such calls succeed
    /// and the catalog is healthy, so nothing else would tell `lictor doctor`.
    pub(super) fn record_failover(&self, cause: Option<&Outcome>) {
        let now = unix_now();
        let is_due = self.last_failover_seconds.swap(now, Relaxed) != now;
        let Some(cluster) = is_due.then(|| self.current()).flatten() else { return };
        let mut instances = cluster.instances_with_backup().iter();
        let silent = instances.find(|instance| instance.health().is_silent(Instant::now()));
        let cause = match (cause.and_then(|it| it.reason.clone()), silent) {
            (Some(reason), _) => reason,
            (None, Some(instance)) => format!("connections through {instance} time out"),
            (None, None) => "they respond with server errors".to_owned(),
        };
        let active = cluster.peer(None);
        let datacenter = active.datacenter.as_deref();
        let backup = cluster.target.backup_target.as_ref().and_then(|it| it.datacenter.as_deref());
        let [from, to] = [datacenter, backup].map(|it| it.unwrap_or("this datacenter"));
        let reason = format!(
            "it uses a target in {to}, although instances in {from} pass their checks: {cause}"
        );
        let peer = FailedPeer { datacenter, ..FailedPeer::default() };
        let outcome = Outcome::because(Class::FailedOver, reason);
        self.state.failures.record_failure(Side::Outbound, &active.service, peer, &outcome);
    }

    /// Records an HTTP response for load balancing and the passive health check.
    pub(crate) fn record_response(&self, attempt: &mut Attempt, reply: Reply) {
        let pause = self.current.borrow().as_ref().and_then(|cluster| {
            cluster.record_response(attempt, reply, Instant::now(), &mut rand::rng())
        });
        let Some(pause) = pause else { return };
        let Instance { host, port, .. } = &*attempt.instance;
        let service = self.service_label();
        tracing::warn!(
            dst.service = %service,
            dst.addr = %lictor_api::names::join_host_port(host, *port),
            dst.gateway = attempt.instance.gateway_name(),
            ?pause,
            error = "too many consecutive server errors",
            "endpoint ejected"
        );
        metrics::endpoint_failed(&service);
    }
}
