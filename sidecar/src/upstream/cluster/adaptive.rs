//! The default policy for HTTP requests: weighted turns, which an instance can lose.
//!
//! Equal instances get exact shares. An instance loses its turn in three cases:
//!
//! - Its responses are slower or fail more often than those of the others (see [`super::responses`]).
//! - It has a larger backlog than another instance that is drawn at random.
//! - It has recently joined a running service.
//!
//! If every instance of a locality is avoided, the next locality takes the calls.

use std::{
    ptr,
    sync::Arc,
    time::{Duration, Instant},
};

use lictor_api::mesh::SLOW_START_TIME;
use rand::{Rng, RngExt as _};

use super::{
    Attempt, AvoidedInstance, Cluster, Instance, TrialResult,
    comparison::{Comparison, Others},
    group::{Group, PickContext},
    responses::Review,
    samples::Sample,
};

/// Maximum number of turns that one request uses up, before the list is scanned.
const MAX_TURNS: usize = 4;
/// Maximum number of instances in each group with which an instance is compared.
const MAX_COMPARED: usize = 8;

/// The share of its weight with which an instance begins its slow start.
const MIN_START_SHARE: f64 = 0.1;
/// A service is running once its instances have responded this often, and for this long.
const MIN_RUNNING_RESPONSES: usize = 50;
const MIN_RUNNING_TIME: Duration = Duration::from_secs(2);

/// The usual response time is at least this long, when it paces requests to a backlog.
const MIN_USUAL_TIME: Duration = Duration::from_millis(2);

/// A slower local response is a reason to measure the next locality.
const MIN_SCOUTED_TIME: Duration = Duration::from_millis(50);
/// The next locality gets at most one such request in this time, and in this many reviews.
const SCOUT_INTERVAL: Duration = Duration::from_secs(10);
const REVIEWS_PER_SCOUT: u32 = 30;

/// Paces the requests that measure the next locality while the local instances seem slow.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scouting {
    last: Instant,
    reviews: u32,
}

impl Scouting {
    pub(super) fn new(now: Instant) -> Self {
        Self { last: now, reviews: 0 }
    }

    fn count_review(&mut self, now: Instant) -> bool {
        self.reviews = self.reviews.saturating_add(1);
        let is_due = self.reviews >= REVIEWS_PER_SCOUT && now >= self.last + SCOUT_INTERVAL;
        if is_due {
            *self = Self::new(now);
        }
        is_due
    }
}

/// What becomes of an instance's turn.
enum Turn {
    Taken,
    /// Another instance is better for now.
    Deferred,
    Avoided,
    /// The next locality gets the request.
    Scouted,
}

/// The choice of an instance for the first attempt of one request.
pub(super) struct AdaptivePick<'a, R> {
    pub(super) cluster: &'a Cluster,
    pub(super) context: &'a PickContext<'a>,
    pub(super) rng: &'a mut R,
    pub(super) avoided: Option<Box<AvoidedInstance>>,
}

impl<'a, R: Rng> AdaptivePick<'a, R> {
    /// Starts an attempt in `group` or in the next locality. Returns `None` if neither has an
    /// instance that is better than the rest.
    pub(super) fn begin(mut self, group: &'a Group) -> Option<Attempt> {
        let (group, instance) = self.choose(group).or_else(|| self.choose_beyond(group))?;
        let mut attempt = self.cluster.begin_attempt(group, instance, self.context.now);
        attempt.avoided = self.avoided;
        Some(attempt)
    }

    fn choose_beyond(&mut self, group: &Group) -> Option<(&'a Group, &'a Arc<Instance>)> {
        let next = self.cluster.next_locality(group)?;
        next.has_available_instance(self.context).then(|| self.choose(next))?
    }

    fn choose(&mut self, group: &'a Group) -> Option<(&'a Group, &'a Arc<Instance>)> {
        let mut deferred = None;
        for _ in 0..MAX_TURNS {
            let at = group.next_shuffled_turn(self.context, self.rng)?;
            match self.offer_turn(group, at) {
                Turn::Taken => return Some((group, &group.instances[at])),
                Turn::Deferred => deferred = deferred.or(Some(at)),
                Turn::Avoided => {}
                Turn::Scouted => {
                    return self.choose_beyond(group).or(Some((group, &group.instances[at])));
                }
            }
        }
        let at = deferred.or_else(|| group.draw_unavoided(self.context, self.rng))?;
        Some((group, &group.instances[at]))
    }

    fn offer_turn(&mut self, group: &Group, at: usize) -> Turn {
        let (instance, now) = (&group.instances[at], self.context.now);
        let mut backlog = 0;
        if let Some(mut responses) = instance.responses() {
            let mut is_scouting = false;
            if let Some(review) = responses.take_review(now, self.rng) {
                // No thread holds the locks of two instances.
                drop(responses);
                is_scouting = self.review(group, instance, &review);
                responses = instance.track_responses(now);
            }
            if responses.is_avoided() {
                let is_trial = responses.take_trial(now, self.rng);
                return if is_trial { Turn::Taken } else { Turn::Avoided };
            }
            if is_scouting {
                return Turn::Scouted;
            }
            backlog = responses.backlog();
        }
        let is_deferred = backlog > 1 && self.is_busier(group, at, backlog)
            || instance.joined.is_some_and(|joined| {
                now < joined + SLOW_START_TIME && !self.rng.random_bool(start_share(now - joined))
            });
        if is_deferred { Turn::Deferred } else { Turn::Taken }
    }

    /// Compares an instance with the others. Returns whether this request measures the next locality.
    fn review(&mut self, group: &Group, instance: &Arc<Instance>, review: &Review) -> bool {
        let (cluster, now) = (self.cluster, self.context.now);
        if cluster.target.server_error_ejection.is_off() {
            // The instance may have been avoided before this setting was written.
            instance.track_responses(now).conclude(review, Comparison::ALIKE, now);
            return false;
        }
        let others = cluster.others(group, instance, now, self.rng);
        let result = others.compare(&review.samples, review.bad);
        let mut responses = instance.track_responses(now);
        if responses.conclude(review, result, now) {
            let instance = Arc::clone(instance);
            let last_trial = match review.bad {
                _ if review.is_overdue => TrialResult::Unanswered,
                Sample::FAILURE => TrialResult::Failed,
                slow => TrialResult::Slow(slow.time()),
            };
            self.avoided = Some(Box::new(AvoidedInstance { instance, last_trial }));
        }
        !responses.is_avoided()
            && (Sample::after(MIN_SCOUTED_TIME)..Sample::FAILURE).contains(&review.bad)
            && cluster.next_locality(group).is_some()
            && cluster.scouting.lock().count_review(now)
    }

    /// Returns whether the instance at `at` has clearly more waiting requests than a random other one.
    fn is_busier(&mut self, group: &Group, at: usize, backlog: u64) -> bool {
        let (Some(other), now) = (group.draw_other(at, self.context, self.rng), self.context.now)
        else {
            return false;
        };
        let (other_backlog, overtaken, usual) = match group.instances[other].responses() {
            Some(responses) if responses.is_avoided() => return false,
            Some(responses) => {
                let samples = responses.recent_samples(now);
                let usual = samples.and_then(|all| all.newest_first().take(8).min());
                (responses.backlog(), responses.overtaken(), usual)
            }
            None => (0, 0, None),
        };
        // The margin keeps chance from shifting the weights. Where long polls are common, a backlog
        // often consists of them.
        let margin = overtaken.isqrt().max(1);
        let ratio = group.weight(at) as f64 / group.weight(other) as f64;
        let usual = usual.unwrap_or_default().time().max(MIN_USUAL_TIME);
        backlog as f64 > 1.25 * ratio * other_backlog as f64 + margin as f64 * ratio.max(1.0)
            && !group.instances[at].track_responses(now).take_backlog_request(usual, now)
    }
}

fn start_share(age: Duration) -> f64 {
    age.div_duration_f64(SLOW_START_TIME).clamp(MIN_START_SHARE, 1.0)
}

/// Returns whether `instances` have been serving HTTP requests. Only then can a new one start slowly.
pub(super) fn are_running<'a>(
    instances: impl Iterator<Item = &'a Arc<Instance>>,
    now: Instant,
) -> bool {
    let counts = instances.filter_map(|instance| {
        let responses = instance.responses()?;
        let count = responses.recent_samples(now)?.count();
        (now >= responses.first_request + MIN_RUNNING_TIME).then_some(count)
    });
    counts.sum::<usize>() >= MIN_RUNNING_RESPONSES
}

impl Cluster {
    /// Returns the backup group if it is another locality of `group`'s target.
    pub(super) fn next_locality(&self, group: &Group) -> Option<&Group> {
        let is_locality = !self.backup.is_vacant() && !self.has_failover_target();
        (is_locality && ptr::eq(group, &self.primary)).then_some(&self.backup)
    }

    /// Returns the samples of some instances that could take the calls of `instance`.
    pub(super) fn others(
        &self,
        group: &Group,
        instance: &Arc<Instance>,
        now: Instant,
        rng: &mut impl Rng,
    ) -> Others {
        let mut others = Others::default();
        for group in [Some(group), self.next_locality(group)].into_iter().flatten() {
            let candidates = group.instances_from_random_start(rng);
            let samples =
                candidates.filter(|other| !Arc::ptr_eq(other, instance)).filter_map(|other| {
                    let samples = other.responses().and_then(|responses| {
                        others.long_poll_share =
                            others.long_poll_share.max(responses.long_poll_share());
                        responses.samples_for_others(now)
                    });
                    others.has_unknown |= samples.is_none();
                    samples
                });
            others.samples.extend(samples.take(MAX_COMPARED));
        }
        others
    }
}
