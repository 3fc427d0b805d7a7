//! Applies a load balancing policy to the primary or the backup instances of a cluster.
//!
//! Every policy first selects an instance in O(log n) without allocating. The list is scanned only
//! if that instance is ejected or has been tried.
//!
//! For TCP connections, the default policy draws two instances by weight, and the one with fewer
//! connections wins (Mitzenmacher, "The Power of Two Choices"). With equal weights, the two are
//! always different. A hanging application then gets no new connections while other instances have
//! fewer.

use std::{
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::Instant,
};

use lictor_sidecar_base::target::{Balancing, Target};
use rand::{Rng, RngExt as _};

use super::{
    hash_table::{HashTable, Member},
    instance::{Instance, is_listed},
    round_robin::RoundRobin,
};

/// Maximum number of instances of one group that a connection or request tries.
pub(super) const MAX_ATTEMPTS: usize = 5;
/// Maximum number of attempts in one group if all of its untried instances have been ejected. The
/// limit is low so that an outage does not multiply the number of handshakes.
pub(super) const MAX_ATTEMPTS_WHEN_EJECTED: usize = 2;

/// The properties of a connection or request that influence the choice of an instance.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Selection {
    /// If set, the instance must have this IP address.
    pub(crate) only: Option<IpAddr>,
    /// The key for hash-based policies. Without a key, they choose at random.
    pub(crate) hash: Option<u64>,
    pub(crate) kind: CallKind,
}

/// What a proxy knows about a call's result. It selects the default policy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// The less loaded of two instances gets it.
    #[default]
    Connection,
    /// A TLS connection that a gateway passes through. Instances take turns.
    Passthrough,
    /// See [`super::adaptive`].
    Request,
}

/// The inputs of one choice.
pub(super) struct PickContext<'a> {
    pub(super) target: &'a Target,
    pub(super) selection: Selection,
    pub(super) tried: &'a [Arc<Instance>],
    /// The number of `tried` instances that count toward this group's attempt limit.
    pub(super) attempts: usize,
    pub(super) includes_silent: bool,
    pub(super) now: Instant,
}

/// Weighted instances, with the state of the load balancing policy.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) instances: Vec<Arc<Instance>>,
    /// Cumulative weights of the instances.
    shares: Vec<u64>,
    has_equal_weights: bool,
    round_robin: OnceLock<RoundRobin>,
    /// Built at first use, because most upstreams of a transparent proxy get no traffic.
    hash_table: OnceLock<HashTable>,
}

/// The positions of the instances that an attempt may use.
struct Candidates {
    positions: Vec<usize>,
    /// Whether too few instances were ready, so that ejected instances were added.
    includes_ejected: bool,
}

impl Group {
    pub(super) fn new(weighted_instances: impl Iterator<Item = (Arc<Instance>, u32)>) -> Self {
        let (instances, mut shares): (Vec<_>, Vec<u64>) =
            weighted_instances.map(|(instance, weight)| (instance, u64::from(weight))).unzip();
        let has_equal_weights = shares.windows(2).all(|pair| pair[0] == pair[1]);
        let mut total = 0;
        for share in &mut shares {
            total += *share;
            *share = total;
        }
        let (round_robin, hash_table) = (OnceLock::new(), OnceLock::new());
        Self { instances, shares, has_equal_weights, round_robin, hash_table }
    }

    /// Returns whether the group has no instance with a weight above 0.
    pub(super) fn is_vacant(&self) -> bool {
        self.total_weight() == 0
    }

    pub(super) fn contains(&self, instance: &Arc<Instance>) -> bool {
        is_listed(instance, &self.instances)
    }

    /// Returns the number of instances that are ejected for server errors, and of all instances.
    pub(super) fn count_ejections(&self, now: Instant) -> (usize, usize) {
        let is_ejected = |at: &usize| self.instances[*at].health().server_errors.is_ejected(now);
        (self.weighted_positions().filter(is_ejected).count(), self.weighted_positions().count())
    }

    /// Returns whether every instance is ejected for server errors.
    pub(super) fn is_ejected_for_server_errors(&self, now: Instant) -> bool {
        let is_ejected = |at: usize| self.instances[at].health().server_errors.is_ejected(now);
        self.weighted_positions().all(is_ejected)
    }

    /// Returns whether any untried instance is ready.
    pub(super) fn has_available_instance(&self, context: &PickContext<'_>) -> bool {
        self.weighted_positions().any(|at| self.is_available(at, context))
    }

    /// Chooses an untried instance. Returns `None` if no instance is left or the attempt limit is
    /// reached.
    pub(super) fn pick(
        &self,
        context: &PickContext<'_>,
        rng: &mut impl Rng,
    ) -> Option<&Arc<Instance>> {
        if self.is_vacant() || context.attempts >= MAX_ATTEMPTS {
            return None;
        }
        let Selection { hash, kind, .. } = context.selection;
        let chosen = match (context.target.balancing, hash) {
            (Balancing::Default, _) if kind == CallKind::Connection => {
                self.pick_least_loaded(2, context, rng)
            }
            (Balancing::LeastRequest { choice_count }, _) => {
                self.pick_least_loaded(choice_count, context, rng)
            }
            // A retry takes no turn. Otherwise every first attempt would go to the failing one of
            // two instances.
            (Balancing::Default | Balancing::RoundRobin, _) if context.attempts == 0 => {
                let ticket = self.round_robin(rng).next_ticket();
                self.keep_or_redraw(self.ticket_owner(ticket), context, rng)
            }
            (Balancing::Default, _)
                if kind == CallKind::Request
                    && let Some(drawn) = self.draw_unavoided(context, rng) =>
            {
                Some(drawn)
            }
            (Balancing::RingHash { min_size, max_size }, Some(hash)) => {
                let build = || HashTable::ring(self.hash_members(), min_size, max_size);
                self.pick_by_hash(self.hash_table.get_or_init(build), hash, context)
            }
            (Balancing::Maglev, Some(hash)) => {
                let build = || HashTable::maglev(self.hash_members());
                self.pick_by_hash(self.hash_table.get_or_init(build), hash, context)
            }
            _ => {
                let drawn = self.draw_by_weight(rng);
                self.keep_or_redraw(drawn, context, rng)
            }
        };
        chosen.map(|at| &self.instances[at])
    }

    fn round_robin(&self, rng: &mut impl Rng) -> &RoundRobin {
        let weights = (0..self.instances.len()).map(|at| self.weight(at));
        self.round_robin.get_or_init(|| RoundRobin::new(weights, rng))
    }

    /// Returns the position of the instance whose turn it is. The group must not be vacant.
    pub(super) fn next_shuffled_turn(
        &self,
        context: &PickContext<'_>,
        rng: &mut impl Rng,
    ) -> Option<usize> {
        let ticket = self.round_robin(rng).next_shuffled_ticket();
        self.keep_or_redraw(self.ticket_owner(ticket), context, rng)
    }

    /// Scans the list, and draws a ready instance that the default policy does not avoid.
    pub(super) fn draw_unavoided(
        &self,
        context: &PickContext<'_>,
        rng: &mut impl Rng,
    ) -> Option<usize> {
        let positions = Vec::from_iter(self.weighted_positions().filter(|at| {
            self.is_available(*at, context)
                && self.instances[*at].responses().is_none_or(|responses| !responses.is_avoided())
        }));
        if positions.is_empty() { None } else { self.draw_from(&positions, rng) }
    }

    /// Draws one position other than `at`, and returns it if its instance can take a call.
    pub(super) fn draw_other(
        &self,
        at: usize,
        context: &PickContext<'_>,
        rng: &mut impl Rng,
    ) -> Option<usize> {
        let count = self.instances.len();
        let other = (count > 1).then(|| (at + rng.random_range(1..count)) % count)?;
        (self.weight(other) > 0 && self.is_available(other, context)).then_some(other)
    }

    /// Returns each instance with a weight above 0. The group must not be vacant.
    pub(super) fn instances_from_random_start<R: Rng>(
        &self,
        rng: &mut R,
    ) -> impl Iterator<Item = &Arc<Instance>> + use<'_, R> {
        let (count, start) = (self.instances.len(), rng.random_range(0..self.instances.len()));
        (start..count)
            .chain(0..start)
            .filter(|at| self.weight(*at) > 0)
            .map(|at| &self.instances[at])
    }

    /// Returns `selected` if the attempt may use it, and a random candidate otherwise.
    fn keep_or_redraw(
        &self,
        selected: usize,
        context: &PickContext<'_>,
        rng: &mut impl Rng,
    ) -> Option<usize> {
        if self.is_available(selected, context) {
            return Some(selected);
        }
        let positions = self.candidates(context)?.positions;
        if positions.contains(&selected) { Some(selected) } else { self.draw_from(&positions, rng) }
    }

    /// Returns the first instance in the key's order of preference that the attempt may use.
    fn pick_by_hash(
        &self,
        table: &HashTable,
        hash: u64,
        context: &PickContext<'_>,
    ) -> Option<usize> {
        let preferred = table.positions_for(hash).next()?;
        if self.is_available(preferred, context) {
            return Some(preferred);
        }
        let mut positions = self.candidates(context)?.positions;
        positions.sort_unstable();
        table.positions_for(hash).find(|at| positions.binary_search(at).is_ok())
    }

    /// Draws `choice_count` instances, but at least two, and returns the least loaded one.
    fn pick_least_loaded(
        &self,
        choice_count: u32,
        context: &PickContext<'_>,
        rng: &mut impl Rng,
    ) -> Option<usize> {
        let (mut first, mut second) = if self.has_equal_weights {
            draw_two_distinct_indexes(self.instances.len(), rng)
        } else {
            (self.draw_by_weight(rng), self.draw_by_weight(rng))
        };
        if !self.is_available(first, context) || !self.is_available(second, context) {
            (first, second) = self.draw_two_candidates(context, rng)?;
        }
        let mut best = self.less_loaded(first, second, context.now);
        for _ in 2..choice_count {
            let other = self.draw_by_weight(rng);
            if self.is_available(other, context) {
                best = self.less_loaded(best, other, context.now);
            }
        }
        Some(best)
    }

    fn draw_two_candidates(
        &self,
        context: &PickContext<'_>,
        rng: &mut impl Rng,
    ) -> Option<(usize, usize)> {
        let Candidates { positions, includes_ejected } = self.candidates(context)?;
        // With ejected candidates, the draws are independent. An ejected instance is then chosen
        // only if both draws pick ejected instances.
        if includes_ejected || !self.has_equal_weights {
            return Some((self.draw_from(&positions, rng)?, self.draw_from(&positions, rng)?));
        }
        let (first, second) = draw_two_distinct_indexes(positions.len(), rng);
        Some((positions[first], positions[second]))
    }

    /// Scans the list for untried instances that are ready. Returns `None` if there is no
    /// candidate.
    ///
    /// If too many instances are ejected, those whose ejection ends soonest are candidates too, so
    /// that the rest are not overloaded. For a first attempt, the upstream's maximum ejection
    /// percentage decides how many candidates are needed.
    fn candidates(&self, context: &PickContext<'_>) -> Option<Candidates> {
        let PickContext { target, tried, attempts, includes_silent, now, .. } = *context;
        let untried = self
            .weighted_positions()
            .filter(|at| !is_listed(&self.instances[*at], tried))
            .filter(|at| includes_silent || !self.instances[*at].health().is_silent(now));
        let (mut positions, mut ejected): (Vec<usize>, Vec<usize>) =
            untried.partition(|at| self.instances[*at].health().is_ready(now));
        let needed = if attempts == 0 {
            let count = positions.len() + ejected.len();
            count.saturating_sub(max_ejections(count, target.ejection.max_percent)).max(1)
        } else {
            usize::from(attempts < MAX_ATTEMPTS_WHEN_EJECTED)
        };
        let missing = needed.saturating_sub(positions.len());
        if missing > 0 {
            // The keys are cached, because other threads can change them during the sort.
            ejected.sort_by_cached_key(|at| self.instances[*at].health().ready_time());
            positions.extend(ejected.into_iter().take(missing));
        }
        (!positions.is_empty()).then_some(Candidates { positions, includes_ejected: missing > 0 })
    }

    fn is_available(&self, at: usize, context: &PickContext<'_>) -> bool {
        let instance = &self.instances[at];
        !is_listed(instance, context.tried) && instance.health().is_ready(context.now)
    }

    /// Returns the position of the better of two instances. An instance that is not ejected is
    /// preferred, and then the instance with less load relative to its weight.
    fn less_loaded(&self, first: usize, second: usize, now: Instant) -> usize {
        let cost = |at: usize| {
            let instance = &self.instances[at];
            (!instance.health().is_ready(now), instance.load() as u64 * 1_000 / self.weight(at))
        };
        if cost(second) < cost(first) { second } else { first }
    }

    fn draw_by_weight(&self, rng: &mut impl Rng) -> usize {
        self.ticket_owner(rng.random_range(0..self.total_weight()))
    }

    /// Draws one of `positions` by weight. The list must not be empty.
    fn draw_from(&self, positions: &[usize], rng: &mut impl Rng) -> Option<usize> {
        let total: u64 = positions.iter().map(|at| self.weight(*at)).sum();
        let mut ticket = rng.random_range(0..total);
        positions.iter().copied().find(|at| {
            let weight = self.weight(*at);
            let is_hit = ticket < weight;
            ticket = ticket.saturating_sub(weight);
            is_hit
        })
    }

    /// Maps a number below the total weight to an instance. Each instance owns as many numbers as
    /// its weight.
    fn ticket_owner(&self, ticket: u64) -> usize {
        self.shares.partition_point(|share| *share <= ticket)
    }

    fn hash_members(&self) -> Vec<Member> {
        let member = |position: usize| {
            let Instance { host, port, .. } = &*self.instances[position];
            Member { name: format!("{host}:{port}"), weight: self.weight(position), position }
        };
        self.weighted_positions().map(member).collect()
    }

    /// Returns the positions of the instances with a weight above 0.
    fn weighted_positions(&self) -> impl Iterator<Item = usize> {
        (0..self.instances.len()).filter(|at| self.weight(*at) > 0)
    }

    pub(super) fn weight(&self, at: usize) -> u64 {
        let before = at.checked_sub(1).map_or(0, |before| self.shares[before]);
        self.shares[at] - before
    }

    fn total_weight(&self) -> u64 {
        self.shares.last().copied().unwrap_or_default()
    }
}

/// Returns how many of `count` instances may be ejected: at least one, unless `percent` is 0.
pub(super) fn max_ejections(count: usize, percent: u32) -> usize {
    (count * percent as usize / 100).max(usize::from(percent > 0))
}

/// Draws two different numbers below `count`. Returns `(0, 0)` if `count` is 1.
fn draw_two_distinct_indexes(count: usize, rng: &mut impl Rng) -> (usize, usize) {
    let first = rng.random_range(0..count);
    let distance = if count > 1 { rng.random_range(1..count) } else { 0 };
    (first, (first + distance) % count)
}
