//! The counts of one series over time, and its status.

use std::{array, cmp::Reverse};

use lictor_api::{
    failure::Class,
    traffic::{
        ABANDONED_REASON, DENIAL_REASONS, LATENCY_BOUNDS_MICROS, LATENCY_BUCKETS, MAX_REASONS,
        OTHER_REASON, v1,
    },
    types::traffic::{FailureCount, TrafficCounts, TrafficPoint, TrafficRow, TrafficStatus},
};

use super::{
    recovery::Recovery,
    revocations::{Revocations, count_as_denied},
};

/// A time on the leader's clock. It is negative for calls before the leader's election.
pub(super) type Millis = i64;

/// The whole period: the current minute and the 15 minutes before it.
pub(super) const PERIOD: Resolution = Resolution { step: 60_000, slots: 16 };
/// The last minute.
const RECENT: Resolution = Resolution { step: 10_000, slots: 7 };
/// A rate is averaged over at least this time, so that a single call does not look like a burst.
const MIN_RATE_PERIOD: Millis = 5_000;
/// A series fails from this share of errors.
const FAILING_SHARE: f64 = 0.01;
/// Healthy callers cancel some requests, so abandoned ones count only from this share and number.
const HANGING_SHARE: f64 = 0.1;
const MIN_HANGING_REQUESTS: u64 = 3;
const MAX_REASON_BYTES: usize = 32;
/// The position of [`OTHER_REASON`] in the failure counts.
const OTHER_POSITION: usize = MAX_REASONS - 1;

/// A division of the most recent time into slots.
#[derive(Clone, Copy)]
pub(super) struct Resolution {
    step: Millis,
    slots: i32,
}

impl Resolution {
    fn index(self, time: Millis) -> i32 {
        i32::try_from(time.div_euclid(self.step)).unwrap_or(i32::MAX)
    }

    fn first_index(self, now: Millis) -> i32 {
        self.index(now) - self.slots + 1
    }

    /// Returns the start of the oldest slot.
    pub(super) fn start(self, now: Millis) -> Millis {
        Millis::from(self.first_index(now)) * self.step
    }
}

/// The report that a series has arrived in.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    /// The sequence ID of the sidecar.
    pub(super) sidecar: u64,
    /// The round that the report answers, or 0.
    pub(super) round: u64,
    pub(super) sent: Millis,
}

/// The calls of one slot.
#[derive(Clone, Copy, Default)]
struct Slot {
    index: i32,
    calls: u32,
    /// Indexed like [`Series::reasons`].
    failures: [u32; MAX_REASONS],
    latency: [u32; LATENCY_BUCKETS],
}

impl Slot {
    fn add(&mut self, other: &Self) {
        self.calls = self.calls.saturating_add(other.calls);
        let failures = self.failures.iter_mut().zip(other.failures);
        for (sum, count) in failures.chain(self.latency.iter_mut().zip(other.latency)) {
            *sum = sum.saturating_add(count);
        }
    }
}

/// The slots of one resolution that have calls.
#[derive(Default)]
struct Slots(Vec<Slot>);

impl Slots {
    fn add(&mut self, resolution: Resolution, calls: &Slot, time: Millis, now: Millis) {
        let (first, index) = (resolution.first_index(now), resolution.index(time));
        self.0.retain(|slot| slot.index >= first);
        match self.0.iter_mut().find(|slot| slot.index == index) {
            Some(slot) => slot.add(calls),
            None if index >= first => {
                self.0.reserve_exact(1);
                self.0.push(Slot { index, ..*calls });
            }
            None => {}
        }
    }

    fn current(&self, resolution: Resolution, now: Millis) -> impl Iterator<Item = &Slot> + Clone {
        self.0.iter().filter(move |slot| slot.index >= resolution.first_index(now))
    }
}

/// The calls that the sidecars of one service have reported under the same labels.
#[derive(Default)]
pub(super) struct Series {
    period: Slots,
    recent: Slots,
    /// The failure reasons, except [`OTHER_REASON`].
    reasons: Vec<Box<str>>,
    first_call: Option<Millis>,
    /// The first call after the last pause of more than a minute.
    resumed: Millis,
    last_success: Option<Millis>,
    last_failure: Option<Millis>,
    recovery: Recovery,
    /// The last call, or the last report of an open connection.
    last_activity: Option<Millis>,
    /// The ID of a round, and the open connections in its answers.
    open: (u64, u64),
    carries_http: bool,
}

impl Series {
    pub(super) fn add(&mut self, reported: &v1::Series, origin: Origin, now: Millis) {
        let Origin { sidecar, round, sent } = origin;
        self.carries_http |= reported.carries_http;
        if reported.open_connections > 0 {
            self.last_activity = self.last_activity.max(Some(sent));
            if round != 0 {
                let before = if self.open.0 == round { self.open.1 } else { 0 };
                self.open = (round, before + u64::from(reported.open_connections));
            }
        }
        if reported.calls == 0 {
            return;
        }
        let time_of = |age: u32| sent - Millis::from(age);
        let (success, failure) =
            (reported.last_success_age_ms.map(time_of), reported.last_failure_age_ms.map(time_of));
        let last = success.max(failure).unwrap_or(sent);
        let first = time_of(reported.first_call_age_ms).min(last);
        // After an outage of the servers, a report can span minutes. Its last calls are recent.
        let time = first.midpoint(last).max(last - RECENT.step / 2);
        let calls = self.slot_of(reported, now);
        self.period.add(PERIOD, &calls, time, now);
        self.recent.add(RECENT, &calls, time, now);

        let has_paused = self.last_success.max(self.last_failure) < Some(RECENT.start(now));
        self.resumed = if has_paused { first } else { self.resumed.min(first) };
        self.first_call = Some(self.first_call.map_or(first, |known| known.min(first)));
        if failure.is_some() && failure >= self.last_failure {
            self.recovery.add_last_failure(sidecar, reported);
        } else if Some(first) >= self.last_failure {
            self.recovery.add_successes(sidecar, reported.calls);
        }
        self.last_success = self.last_success.max(success);
        self.last_failure = self.last_failure.max(failure);
        self.last_activity = self.last_activity.max(Some(last));
    }

    /// Converts reported counts. It never has more failures than calls.
    fn slot_of(&mut self, reported: &v1::Series, now: Millis) -> Slot {
        let latency = array::from_fn(|bucket| reported.latency.get(bucket).copied().unwrap_or(0));
        let mut slot = Slot { calls: reported.calls, latency, ..Slot::default() };
        let mut remaining = reported.calls;
        for failure in reported.failures.iter().take(MAX_REASONS) {
            let count = failure.calls.min(remaining);
            remaining -= count;
            slot.failures[self.position_of(&failure.reason, &slot, now)] += count;
        }
        slot
    }

    fn find_reason(&self, reason: &str) -> Option<usize> {
        self.reasons.iter().position(|known| **known == *reason)
    }

    /// Returns the position of a reason. Takes over the position of an expired reason if necessary.
    fn position_of(&mut self, reason: &str, adding: &Slot, now: Millis) -> usize {
        if let Some(known) = self.find_reason(reason) {
            return known;
        }
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        let is_valid =
            (1..=MAX_REASON_BYTES).contains(&reason.len()) && reason.bytes().all(is_plain);
        if !is_valid || reason == OTHER_REASON {
            return OTHER_POSITION;
        }
        if self.reasons.len() < OTHER_POSITION {
            self.reasons.push(reason.into());
            return self.reasons.len() - 1;
        }
        let slots = self.period.current(PERIOD, now).chain([adding]);
        let unused = (0..OTHER_POSITION).find(|at| slots.clone().all(|it| it.failures[*at] == 0));
        unused.inspect(|at| self.reasons[*at] = reason.into()).unwrap_or(OTHER_POSITION)
    }

    /// Returns whether a call of the last minute has failed for `reason`.
    pub(super) fn has_recent_failure(&self, reason: &str, now: Millis) -> bool {
        self.find_reason(reason)
            .is_some_and(|at| self.recent.current(RECENT, now).any(|slot| slot.failures[at] > 0))
    }

    /// Adds the requests that this destination has ended after a new deny.
    pub(super) fn add_revocations(&self, revocations: &mut Revocations, now: Millis) {
        let Some(position) = self.find_reason(Class::Revoked.as_str()) else { return };
        // The caller's report can put the same request into a later slot.
        let first_recent = PERIOD.index(RECENT.start(now) - 2 * RECENT.step);
        for slot in self.period.current(PERIOD, now) {
            let count = u64::from(slot.failures[position]);
            revocations.total += count;
            revocations.recent += if slot.index >= first_recent { count } else { 0 };
        }
    }

    pub(super) fn first_call(&self) -> Option<Millis> {
        self.first_call
    }

    /// Returns the time of the last call or open connection, if it is within the period.
    pub(super) fn last_activity(&self, now: Millis) -> Option<Millis> {
        self.last_activity.filter(|time| *time >= PERIOD.start(now))
    }

    /// Returns a row without labels for the period that begins at `start`.
    pub(super) fn to_row(
        &self,
        round: u64,
        start: Millis,
        now: Millis,
        revocations: &mut Revocations,
    ) -> TrafficRow {
        let total_start = self.first_call.unwrap_or(start).max(start);
        let recent_start = self.resumed.max(RECENT.start(now));
        let total = self.counts(
            self.period.current(PERIOD, now),
            now - total_start,
            &mut revocations.total,
        );
        let recent = self.counts(
            self.recent.current(RECENT, now),
            now - recent_start,
            &mut revocations.recent,
        );
        let open_connections = if self.open.0 == round { self.open.1 } else { 0 };
        let seconds_since = |time: Option<Millis>| {
            time.filter(|time| *time >= start).map(|time| (now - time).unsigned_abs() / 1000)
        };
        TrafficRow {
            status: self.status(&recent, open_connections),
            has_last_call_failed: total.errors > 0
                && !self.recovery.has_successes()
                && self.last_failure >= self.last_success,
            seconds_since_success: seconds_since(self.last_success),
            seconds_since_failure: seconds_since(self.last_failure),
            history: (PERIOD.index(start)..=PERIOD.index(now)).map(|at| self.point(at)).collect(),
            total,
            recent,
            open_connections,
            carries_http: self.carries_http,
            ..TrafficRow::default()
        }
    }

    fn status(&self, recent: &TrafficCounts, open_connections: u64) -> TrafficStatus {
        if recent.requests == 0 && open_connections == 0 {
            return TrafficStatus::Idle;
        }
        let share = |count: u64| count as f64 / recent.requests.max(1) as f64;
        let abandoned = recent.failures.iter().find(|it| it.reason == ABANDONED_REASON);
        let abandoned = abandoned.map_or(0, |it| it.count);
        let hangs = abandoned >= MIN_HANGING_REQUESTS.min(recent.requests)
            && share(abandoned) >= HANGING_SHARE;
        let errors = if hangs { recent.errors } else { recent.errors - abandoned };
        if share(errors) < FAILING_SHARE {
            return TrafficStatus::Ok;
        }
        if self.recovery.is_complete(recent.requests, recent.errors) {
            TrafficStatus::Recovered
        } else if recent.denied == errors {
            TrafficStatus::Denied
        } else {
            TrafficStatus::Failing
        }
    }

    fn counts<'a>(
        &self,
        slots: impl Iterator<Item = &'a Slot> + Clone,
        duration: Millis,
        revoked: &mut u64,
    ) -> TrafficCounts {
        let sum = |count: &dyn Fn(&Slot) -> u32| slots.clone().map(|it| u64::from(count(it))).sum();
        let failures = (0..MAX_REASONS).map(|at| (at, sum(&|slot| slot.failures[at])));
        let mut failures: Vec<FailureCount> = failures
            .filter(|(_, count)| *count > 0)
            .map(|(at, count)| {
                let reason = self.reasons.get(at).map_or(OTHER_REASON, |reason| reason);
                FailureCount { reason: reason.to_owned(), count }
            })
            .collect();
        if *revoked > 0 {
            count_as_denied(&mut failures, revoked);
        }
        failures.sort_by_key(|failure| Reverse(failure.count));
        let denials = failures.iter().filter(|it| DENIAL_REASONS.contains(&it.reason.as_str()));
        let latency = array::from_fn(|bucket| sum(&|slot| slot.latency[bucket]));
        let requests: u64 = sum(&|slot| slot.calls);
        TrafficCounts {
            requests,
            errors: failures.iter().map(|failure| failure.count).sum(),
            denied: denials.map(|failure| failure.count).sum(),
            rate: thousandths(requests as f64 * 1000.0 / duration.max(MIN_RATE_PERIOD) as f64),
            p50_ms: quantile_ms(&latency, 0.5),
            p99_ms: quantile_ms(&latency, 0.99),
            failures,
        }
    }

    fn point(&self, index: i32) -> TrafficPoint {
        let slot = self.period.0.iter().find(|slot| slot.index == index);
        slot.map_or_else(TrafficPoint::default, |slot| TrafficPoint {
            requests: slot.calls.into(),
            errors: slot.failures.into_iter().map(u64::from).sum(),
            p99_ms: quantile_ms(&slot.latency.map(u64::from), 0.99),
        })
    }
}

/// Estimates a quantile, assuming that the latencies within a bucket are spread evenly.
fn quantile_ms(buckets: &[u64; LATENCY_BUCKETS], quantile: f64) -> Option<f64> {
    let mut rank = quantile * buckets.iter().sum::<u64>() as f64;
    let mut lower = 0.0;
    for (bucket, count) in buckets.iter().map(|count| *count as f64).enumerate() {
        let upper = LATENCY_BOUNDS_MICROS.get(bucket).map_or(lower, |micros| *micros as f64 / 1e3);
        if count > 0.0 && rank <= count {
            return Some(thousandths(lower + (upper - lower) * rank / count));
        }
        (rank, lower) = (rank - count, upper);
    }
    None
}

fn thousandths(number: f64) -> f64 {
    (number * 1000.0).round() / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_high_share_of_abandoned_requests_fails() {
        for (requests, count, is_failing) in
            [(1, 1, true), (5, 2, false), (30, 3, true), (100, 9, false)]
        {
            let failures = vec![FailureCount { reason: ABANDONED_REASON.to_owned(), count }];
            let recent = TrafficCounts { requests, errors: count, failures, ..<_>::default() };
            let status = Series::default().status(&recent, 0);
            assert_eq!(status == TrafficStatus::Failing, is_failing, "{count} of {requests}");
        }
    }
}
