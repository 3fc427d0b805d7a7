//! Decides whether consecutive server errors eject an instance.
//!
//! Within a written `MaxEjectionPercent`, they always do. Otherwise the instance must fail more often
//! than another one that can take its calls, because a broken route is no fault of one instance.

use std::{
    slice,
    sync::Arc,
    time::{Duration, Instant},
};

use rand::{Rng, RngExt as _};

use super::{
    Attempt, Cluster, Instance, Reply, Selection,
    comparison::Comparison,
    group::{Group, PickContext, max_ejections},
    samples::Sample,
};

/// The maximum percentage of ejected instances, unless one is written.
const DEFAULT_PERCENT: u32 = 10;
/// An instance stands out if the others fail less often than this, or with [`MIN_EVIDENCE`].
const RARE_SHARE: f64 = 0.1;
const MIN_EVIDENCE: f64 = 10_000.0;
/// All instances fail alike from this share of failures at the others.
const COMMON_SHARE: f64 = 0.5;

impl Cluster {
    /// Records an HTTP response for load balancing and the passive health check. If it ejects the
    /// instance, returns the duration of the ejection.
    pub(crate) fn record_response(
        &self,
        attempt: &mut Attempt,
        reply: Reply,
        now: Instant,
        rng: &mut impl Rng,
    ) -> Option<Duration> {
        attempt.end_wait(Some(reply), now);
        let (rules, instance) = (self.target.server_error_ejection, &attempt.instance);
        let is_server_error = reply == Reply::ServerError;
        let has_reached_limit =
            instance.health().server_errors.count_response(is_server_error, attempt.began, rules);
        if !has_reached_limit || rng.random_range(0..100_u32) >= rules.enforcing_percent {
            return None;
        }
        let group = [&self.primary, &self.backup].into_iter().find(|it| it.contains(instance))?;
        let _guard = self.ejection_lock.lock();
        let (ejected, count) = group.count_ejections(now);
        if rules.max_percent.is_some_and(|percent| (ejected + 1) * 100 <= count * percent as usize)
        {
            return instance.health().server_errors.eject(rules, now);
        }
        let Comparison { usual_share, evidence } = self.compare_failures(group, instance, now, rng);
        if usual_share >= COMMON_SHARE && rules.max_percent.is_none() {
            // The first instance to show a problem of all instances may have been ejected.
            self.instances().for_each(|other| other.health().server_errors.end_ejection(now));
        }
        let can_overflow =
            self.next_locality(group).is_some_and(|next| self.can_replace(next, instance, now));
        let has_room = ejected < max_ejections(count, rules.max_percent.unwrap_or(DEFAULT_PERCENT))
            || can_overflow && rules.max_percent.is_none();
        let is_allowed = has_room
            && (usual_share < RARE_SHARE || evidence >= MIN_EVIDENCE)
            && (can_overflow || self.can_replace(group, instance, now));
        is_allowed.then(|| instance.health().server_errors.eject(rules, now))?
    }

    fn compare_failures(
        &self,
        group: &Group,
        instance: &Arc<Instance>,
        now: Instant,
        rng: &mut impl Rng,
    ) -> Comparison {
        let own = instance.responses().and_then(|responses| responses.recent_samples(now).copied());
        self.others(group, instance, now, rng).compare(&own.unwrap_or_default(), Sample::FAILURE)
    }

    /// Returns whether `group` has a ready instance other than `instance`.
    fn can_replace(&self, group: &Group, instance: &Arc<Instance>, now: Instant) -> bool {
        group.has_available_instance(&PickContext {
            target: &self.target,
            selection: Selection::default(),
            tried: slice::from_ref(instance),
            attempts: 0,
            includes_silent: false,
            now,
        })
    }
}
