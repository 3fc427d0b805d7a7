//! Load balancing: chooses the instance of an upstream that a connection or request tries.
//!
//! A cluster has primary instances and backup instances. Each [`group`] applies the upstream's load
//! balancing policy. The backup group is used after the primary group has been tried, or first if
//! every primary instance is ejected for server errors. Silent instances come last. The default
//! policy for HTTP requests also compares the instances' responses (see [`adaptive`]).
//!
//! An instance is ejected for a while after connection failures (see [`health`]) or HTTP server
//! errors (see [`ejection`]).
//!
//! This module is pure: time and randomness are arguments. Pools, load and health survive endpoint
//! updates, including weight changes and moves between the groups.

mod adaptive;
mod comparison;
mod ejection;
mod group;
mod hash_table;
mod health;
mod instance;
mod pools;
mod responses;
mod round_robin;
mod samples;
mod server_errors;

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    ptr,
    sync::Arc,
    time::{Duration, Instant},
};

use lictor_sidecar_base::target::{Balancing, Endpoint, ServiceSubset, Target};
use parking_lot::Mutex;
use rand::Rng;

use self::{
    adaptive::{AdaptivePick, Scouting, are_running},
    group::{Group, PickContext},
    instance::{endpoint_key, is_listed},
};
pub(crate) use self::{
    group::{CallKind, Selection},
    instance::{Attempt, AvoidedInstance, Instance, TrialResult},
    responses::Reply,
};

/// How long calls wait after a target has become pending. It covers a server's first request to
/// another datacenter.
const MAX_PENDING_WAIT: Duration = Duration::from_secs(1);

/// The instances among which an attempt may choose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    All,
    /// No failover target. The backup group counts only if it is another locality.
    ActiveTarget,
    Backup,
}

/// An upstream with its instances.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) target: Arc<Target>,
    primary: Group,
    backup: Group,
    /// The service and subset of the primary group.
    primary_peer: Arc<ServiceSubset>,
    /// Held while an instance is ejected for server errors, so that concurrent ejections cannot
    /// exceed the maximum percentage.
    ejection_lock: Mutex<()>,
    scouting: Mutex<Scouting>,
    /// The time at which the upstream lost its last instance. `None` if it has instances now, or
    /// has never had any.
    pub(crate) vacant_since: Option<Instant>,
    /// The time since which the upstream has had pending targets without interruption.
    pending_since: Option<Instant>,
}

impl Cluster {
    /// Builds the load balancing state for an upstream. Instances that are also in the previous
    /// state, `before`, keep their pools, load and health.
    pub(crate) fn new(target: Arc<Target>, before: Option<&Self>, now: Instant) -> Self {
        let known = before.into_iter().flat_map(|before| before.instances());
        let known = BTreeMap::from_iter(known.map(|instance| (instance.key(), instance)));
        let joined = LazyCell::new(|| {
            let kept = target.endpoints.iter().filter_map(|kept| known.get(&endpoint_key(kept)));
            are_running(kept.copied(), now).then_some(now)
        });
        let weighted_instance = |endpoint: &Endpoint, peer: Option<&ServiceSubset>| {
            let instance = match known.get(&endpoint_key(endpoint)) {
                Some(instance) => Arc::clone(instance),
                None => Arc::new(
                    Instance::new(endpoint, peer.and_then(|it| it.datacenter.clone()), now)
                        .with_start(*joined),
                ),
            };
            instance.health().rules = target.ejection;
            if let Some(hop) = &endpoint.gateway {
                instance.pools.update(hop, now);
            }
            (instance, endpoint.weight)
        };
        let active_peer = target.active_target.as_deref();
        let backup_peer = target.backup_target.as_deref().or(active_peer);
        let primary =
            Group::new(target.endpoints.iter().map(|it| weighted_instance(it, active_peer)));
        let backup = Group::new(
            distinct_backup_endpoints(&target).map(|it| weighted_instance(it, backup_peer)),
        );
        let is_vacant = primary.is_vacant() && backup.is_vacant();
        let vacant_since = before.filter(|_| is_vacant).and_then(|before| {
            let was_vacant = before.primary.is_vacant() && before.backup.is_vacant();
            if was_vacant { before.vacant_since } else { Some(now) }
        });
        let pending_since = (!target.pending_targets.is_empty())
            .then(|| before.and_then(|before| before.pending_since).unwrap_or(now));
        let primary_peer = target.active_target.clone().unwrap_or_else(|| {
            let first =
                target.endpoints.iter().find_map(|it| it.spiffe_id.as_ref()?.service_name());
            whole_service(first.unwrap_or(&target.service), None)
        });
        let ejection_lock = Mutex::default();
        let scouting = before.map_or(Scouting::new(now), |before| *before.scouting.lock()).into();
        Self {
            target,
            primary,
            backup,
            primary_peer,
            ejection_lock,
            scouting,
            vacant_since,
            pending_since,
        }
    }

    /// Returns how long a call that arrives at `now` may wait for a pending target.
    /// The result is zero if the cluster has an instance that ranks before those targets.
    pub(crate) fn pending_wait_left(&self, now: Instant) -> Duration {
        let is_vacant = || self.primary.is_vacant() && self.backup.is_vacant();
        let since =
            self.pending_since.filter(|_| self.target.preferred_pending_targets > 0 || is_vacant());
        since.map_or(Duration::ZERO, |since| {
            MAX_PENDING_WAIT.saturating_sub(now.duration_since(since))
        })
    }

    /// Returns the target for logs and traffic counters. `instance` is the one that the call has
    /// tried last, if any.
    pub(crate) fn peer(&self, instance: Option<&Arc<Instance>>) -> Arc<ServiceSubset> {
        let Some(instance) = instance else { return Arc::clone(&self.primary_peer) };
        let backup = self.target.backup_target.as_ref().filter(|_| self.backup.contains(instance));
        let peer = backup.unwrap_or(&self.primary_peer);
        let service = instance.spiffe_id.as_ref().and_then(|id| id.service_name());
        let service = service.unwrap_or(&peer.service);
        // A Kubernetes Service can select the pods of several services. An update can also replace
        // the target while a call connects.
        if service.eq_ignore_ascii_case(&peer.service) && instance.datacenter == peer.datacenter {
            Arc::clone(peer)
        } else {
            whole_service(service, instance.datacenter.clone())
        }
    }

    /// Chooses an instance that is not in `tried`, and starts an attempt. Returns `None` if both
    /// groups have no instance left or have reached their attempt limit.
    pub(crate) fn pick(
        &self,
        tried: &[Arc<Instance>],
        selection: Selection,
        scope: Scope,
        now: Instant,
        rng: &mut impl Rng,
    ) -> Option<Attempt> {
        if let Some(address) = selection.only {
            return self.pick_by_address(address, tried, now);
        }
        let context = |group: &Group, includes_silent| {
            let attempts = tried.iter().filter(|it| group.contains(it)).count();
            PickContext { target: &self.target, selection, tried, attempts, includes_silent, now }
        };
        let has_backup = scope != Scope::ActiveTarget || !self.has_failover_target();
        let mut groups =
            [(scope != Scope::Backup).then_some(&self.primary), has_backup.then_some(&self.backup)];
        if !self.backup.is_vacant()
            && self.primary.is_ejected_for_server_errors(now)
            && self.backup.has_available_instance(&context(&self.backup, false))
        {
            groups.reverse();
        }
        if (self.target.balancing, selection.kind) == (Balancing::Default, CallKind::Request)
            && tried.is_empty()
            && let Some(group) = groups.into_iter().flatten().find(|group| !group.is_vacant())
            && let context = &context(group, false)
            && let Some(attempt) =
                (AdaptivePick { cluster: self, context, rng, avoided: None }).begin(group)
        {
            return Some(attempt);
        }
        let mut pick = |includes_silent| {
            let mut groups = groups.into_iter().flatten();
            groups.find_map(|group| self.pick_in(group, &context(group, includes_silent), rng))
        };
        pick(false).or_else(|| pick(true))
    }

    fn pick_in(
        &self,
        group: &Group,
        context: &PickContext<'_>,
        rng: &mut impl Rng,
    ) -> Option<Attempt> {
        Some(self.begin_attempt(group, group.pick(context, rng)?, context.now))
    }

    fn begin_attempt(&self, group: &Group, instance: &Arc<Instance>, now: Instant) -> Attempt {
        let mut attempt = Attempt::begin(instance, now);
        attempt.is_failover = ptr::eq(group, &self.backup) && self.has_failover_target();
        attempt
    }

    /// Returns whether the backup group is more than another locality of the active target.
    fn has_failover_target(&self) -> bool {
        let Target { active_target, backup_target, .. } = &*self.target;
        !self.primary.is_vacant() && (backup_target.is_some() || active_target.is_none())
    }

    /// Returns the primary instances if backup instances can take their calls.
    pub(crate) fn instances_with_backup(&self) -> &[Arc<Instance>] {
        if self.backup.is_vacant() { &[] } else { &self.primary.instances }
    }

    /// Starts an attempt at a ready instance that is neither in `tried` nor in `failed`. A failed
    /// request is no reason to leave the primary group, or the instance that affinity requires.
    pub(crate) fn pick_other(
        &self,
        tried: &[Arc<Instance>],
        failed: &[Arc<Instance>],
        selection: Selection,
        now: Instant,
        rng: &mut impl Rng,
    ) -> Option<Attempt> {
        let is_backup_used =
            self.primary.is_vacant() || self.primary.is_ejected_for_server_errors(now);
        let group = if is_backup_used { &self.backup } else { &self.primary };
        let (excluded, attempts) = ([tried, failed].concat(), tried.len().max(1));
        let context = PickContext {
            target: &self.target,
            selection,
            tried: &excluded,
            attempts,
            includes_silent: false,
            now,
        };
        if selection.only.is_some() || !group.has_available_instance(&context) {
            return None;
        }
        self.pick_in(group, &context, rng)
    }

    /// Starts an attempt at an untried instance at `address`, regardless of its health. A gateway
    /// is never selected, because it may forward to any instance.
    fn pick_by_address(
        &self,
        address: IpAddr,
        tried: &[Arc<Instance>],
        now: Instant,
    ) -> Option<Attempt> {
        // Compare parsed addresses, because an IPv6 address has several spellings.
        let is_there = |instance: &&Arc<Instance>| {
            instance.gateway.is_none() && instance.host.parse::<IpAddr>() == Ok(address)
        };
        let instance = self.instances().filter(is_there).find(|it| !is_listed(it, tried))?;
        Some(Attempt::begin(instance, now))
    }

    fn instances(&self) -> impl Iterator<Item = &Arc<Instance>> {
        self.primary.instances.iter().chain(&self.backup.instances)
    }
}

fn whole_service(service: &str, datacenter: Option<Arc<str>>) -> Arc<ServiceSubset> {
    Arc::new(ServiceSubset { service: service.to_owned(), subset: String::new(), datacenter })
}

/// Returns the backup endpoints that are not also primary endpoints. Failover targets can overlap.
fn distinct_backup_endpoints(target: &Target) -> impl Iterator<Item = &Endpoint> {
    let mut primary_keys = BTreeSet::new();
    if !target.backup_endpoints.is_empty() {
        primary_keys.extend(target.endpoints.iter().filter(|it| it.weight > 0).map(endpoint_key));
    }
    target.backup_endpoints.iter().filter(move |it| !primary_keys.contains(&endpoint_key(it)))
}

#[cfg(test)]
mod tests;
