//! Load balancing: chooses the instance of an upstream that a connection tries.
//!
//! Two instances are drawn at random by weight, and the one with fewer connections wins
//! (Mitzenmacher, "The Power of Two Choices"). With equal weights, the two are always different. A
//! hanging application then gets no new connections while other instances have fewer.
//!
//! An attempt counts as a connection from its start. Otherwise an instance that drops packets would
//! look idle.
//!
//! A failed instance is ejected for a while (see [`health`]). By default at most half of the
//! instances are ejected, so that the rest are not overloaded.
//!
//! This module is pure: time and randomness are arguments. Connection counts and health survive
//! endpoint updates, including weight changes.

mod health;

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use lictor_api::SpiffeId;
use rand::{Rng, RngExt as _};

use self::health::InstanceHealth;
use crate::{
    target::{PodEndpoint, Target},
    upstream::{handshake_limit::HandshakeLimit, pool::Pool},
};

/// Maximum number of instances that one connection tries.
const MAX_ATTEMPTS: usize = 5;
/// Maximum number of instances that one connection tries if all untried instances have been ejected
/// for failures. The limit is low so that an outage does not multiply the number of handshakes.
const MAX_ATTEMPTS_WHEN_EJECTED: usize = 2;
/// If a connection attempt gets no response within this time, another attempt starts in parallel.
pub(crate) const PARALLEL_ATTEMPT_DELAY: Duration = Duration::from_millis(300);

/// An upstream with its instances.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) target: Arc<Target>,
    /// The instances, in the same order as `target.endpoints`.
    instances: Vec<Arc<Instance>>,
    /// Cumulative weights of the instances.
    shares: Vec<u64>,
    /// Whether all instances have the same weight.
    has_equal_weights: bool,
    /// The time at which the upstream lost its last instance. `None` if it has instances now, or
    /// has never had any.
    pub(crate) vacant_since: Option<Instant>,
}

/// An instance of an upstream, with its connection count and health.
#[derive(Debug)]
pub(crate) struct Instance {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) spiffe_id: SpiffeId,
    pub(crate) pod: Option<Arc<PodEndpoint>>,
    pub(crate) handshakes: HandshakeLimit,
    /// Whether the instance has rejected a handshake that offered ALPN.
    pub(crate) refuses_alpn: AtomicBool,
    /// Whether the instance supports only one stream per connection.
    pub(crate) refuses_reuse: AtomicBool,
    /// Idle connections. They close when the instance is removed.
    pub(crate) pool: Arc<Pool>,
    connections: AtomicUsize,
    health: Mutex<InstanceHealth>,
}

/// One attempt to connect to an instance. The value is kept while the resulting connection is open,
/// and counts toward the instance's connection count until it is dropped.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) instance: Arc<Instance>,
    began: Instant,
}

impl Cluster {
    /// Builds the load balancing state for an upstream. Instances that are also in the previous
    /// state, `before`, keep their connection counts and health.
    pub(crate) fn new(target: Arc<Target>, before: Option<&Self>, now: Instant) -> Self {
        let known = before.map_or(&[][..], |before| &before.instances);
        let known = BTreeMap::from_iter(known.iter().map(|instance| (instance.key(), instance)));
        let mut instances = Vec::with_capacity(target.endpoints.len());
        let mut shares = Vec::with_capacity(target.endpoints.len());
        let mut total = 0;
        for endpoint in &target.endpoints {
            let key = (endpoint.host.as_str(), endpoint.port, &endpoint.spiffe_id, &endpoint.pod);
            let instance = match known.get(&key) {
                Some(instance) => Arc::clone(instance),
                None => Arc::new(Instance::new(key)),
            };
            instance.health().rules = target.ejection;
            instances.push(instance);
            total += u64::from(endpoint.weight);
            shares.push(total);
        }
        let vacant_since = before.filter(|_| total == 0).and_then(|before| {
            let had_some = before.shares.last().is_some_and(|total| *total > 0);
            if had_some { Some(now) } else { before.vacant_since }
        });
        let has_equal_weights =
            target.endpoints.windows(2).all(|pair| pair[0].weight == pair[1].weight);
        Self { target, instances, shares, has_equal_weights, vacant_since }
    }

    /// Chooses an instance that is not in `tried`, and starts an attempt. Returns `None` if no
    /// instance is left or the attempt limit is reached.
    pub(crate) fn pick(
        &self,
        tried: &[Arc<Instance>],
        now: Instant,
        rng: &mut impl Rng,
    ) -> Option<Attempt> {
        let total = self.shares.last().copied().filter(|total| *total > 0)?;
        if tried.len() >= MAX_ATTEMPTS {
            return None;
        }
        let (first, second) = if self.has_equal_weights {
            draw_two_distinct_indexes(self.instances.len(), rng)
        } else {
            let mut draw = || {
                let ticket = rng.random_range(0..total);
                self.shares.partition_point(|share| *share <= ticket)
            };
            (draw(), draw())
        };
        let is_free = |at: usize| {
            let instance = &self.instances[at];
            !is_listed(instance, tried) && instance.health().is_ready(now)
        };
        // Fast path: both randomly drawn instances are usually available, so there is no need to
        // scan the list.
        let chosen = if is_free(first) && is_free(second) {
            self.pick_less_loaded(first, second, now)
        } else {
            self.pick_by_scan(tried, now, rng)?
        };
        Some(Attempt::begin(&self.instances[chosen], now))
    }

    /// Starts an attempt at an untried instance at `address`, regardless of its health.
    pub(crate) fn pick_by_address(
        &self,
        address: IpAddr,
        tried: &[Arc<Instance>],
        now: Instant,
    ) -> Option<Attempt> {
        // Compare parsed addresses, because an IPv6 address has several spellings.
        let is_there = |instance: &&Arc<Instance>| instance.host.parse::<IpAddr>() == Ok(address);
        let mut there = self.instances.iter().filter(is_there);
        let instance = there.find(|instance| !is_listed(instance, tried))?;
        Some(Attempt::begin(instance, now))
    }

    /// Chooses an instance by scanning the whole list, and returns its position.
    ///
    /// If too many instances are ejected, those whose ejection ends soonest are considered too. For
    /// a connection's first attempt, the upstream's maximum ejection percentage decides how many
    /// instances must be considered.
    fn pick_by_scan(
        &self,
        tried: &[Arc<Instance>],
        now: Instant,
        rng: &mut impl Rng,
    ) -> Option<usize> {
        let untried = (0..self.instances.len())
            .filter(|at| self.weight(*at) > 0 && !is_listed(&self.instances[*at], tried));
        let (mut candidates, mut ejected): (Vec<usize>, Vec<usize>) =
            untried.partition(|at| self.instances[*at].health().is_ready(now));
        let least = if tried.is_empty() {
            let all = candidates.len() + ejected.len();
            (all - all * self.target.ejection.max_percent as usize / 100).max(1)
        } else {
            usize::from(tried.len() < MAX_ATTEMPTS_WHEN_EJECTED)
        };
        let missing = least.saturating_sub(candidates.len());
        if missing > 0 {
            ejected.sort_unstable_by_key(|at| self.instances[*at].health().ready_time());
            candidates.extend(ejected.into_iter().take(missing));
        }
        let total: u64 = candidates.iter().map(|at| self.weight(*at)).sum();
        if total == 0 {
            return None;
        }
        // Draw two different instances only if no candidate is ejected. Otherwise draw twice
        // independently below. An ejected instance is then chosen only if both draws pick ejected
        // instances.
        if self.has_equal_weights && missing == 0 {
            let (first, second) = draw_two_distinct_indexes(candidates.len(), rng);
            return Some(self.pick_less_loaded(candidates[first], candidates[second], now));
        }
        let mut draw = || {
            let mut ticket = rng.random_range(0..total);
            candidates.iter().copied().find(|at| {
                let weight = self.weight(*at);
                let is_hit = ticket < weight;
                ticket = ticket.saturating_sub(weight);
                is_hit
            })
        };
        let (first, second) = (draw()?, draw()?);
        Some(self.pick_less_loaded(first, second, now))
    }

    /// Returns the position of the better of two instances. An instance that is not ejected is
    /// preferred, and then the instance with fewer connections relative to its weight.
    fn pick_less_loaded(&self, first: usize, second: usize, now: Instant) -> usize {
        let load = |at: usize| {
            let instance = &self.instances[at];
            let connections = instance.connections.load(Relaxed) as u64;
            (!instance.health().is_ready(now), connections * 1_000 / self.weight(at))
        };
        if load(second) < load(first) { second } else { first }
    }

    fn weight(&self, at: usize) -> u64 {
        let before = at.checked_sub(1).map_or(0, |before| self.shares[before]);
        self.shares[at] - before
    }
}

/// Draws two different numbers below `count`. Returns `(0, 0)` if `count` is 1.
fn draw_two_distinct_indexes(count: usize, rng: &mut impl Rng) -> (usize, usize) {
    let first = rng.random_range(0..count);
    let distance = if count > 1 { rng.random_range(1..count) } else { 0 };
    (first, (first + distance) % count)
}

fn is_listed(instance: &Arc<Instance>, list: &[Arc<Instance>]) -> bool {
    list.iter().any(|other| Arc::ptr_eq(instance, other))
}

/// Identifies an instance across endpoint updates.
type InstanceKey<'a> = (&'a str, u16, &'a SpiffeId, &'a Option<Arc<PodEndpoint>>);

impl Instance {
    fn new((host, port, spiffe_id, pod): InstanceKey<'_>) -> Self {
        Self {
            host: host.to_owned(),
            port,
            spiffe_id: spiffe_id.clone(),
            pod: pod.clone(),
            handshakes: HandshakeLimit::default(),
            refuses_alpn: AtomicBool::new(false),
            refuses_reuse: AtomicBool::new(false),
            pool: Arc::default(),
            connections: AtomicUsize::new(0),
            health: Mutex::default(),
        }
    }

    fn key(&self) -> InstanceKey<'_> {
        (&self.host, self.port, &self.spiffe_id, &self.pod)
    }

    fn health(&self) -> MutexGuard<'_, InstanceHealth> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Attempt {
    fn begin(instance: &Arc<Instance>, now: Instant) -> Self {
        instance.connections.fetch_add(1, Relaxed);
        instance.health().begin(now);
        Self { instance: Arc::clone(instance), began: now }
    }

    pub(crate) fn is_late(&self, now: Instant) -> bool {
        now.duration_since(self.began) >= PARALLEL_ATTEMPT_DELAY
    }

    /// Records that the attempt succeeded, which resets the instance's count of consecutive
    /// failures.
    pub(crate) fn succeeded(&self, now: Instant) {
        self.instance.health().succeed(now);
    }

    /// Records that the attempt failed. If this failure ejects the instance from load balancing,
    /// returns the duration of the ejection.
    pub(crate) fn failed(&self, now: Instant) -> Option<Duration> {
        self.instance.health().fail(self.began, now)
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.instance.connections.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests;
