//! Detects calls that wait for a response. The counters miss them, because a caller without a
//! timeout never ends its call.
//!
//! Any response clears the state of its pair, so a long poll beside other calls is no hang. Races
//! between threads can only lower the number of waiting calls or delay the detection.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use lictor_api::{
    mesh::v1::{ReportedProblem, reported_problem::Code},
    traffic::MAX_SERIES_PER_REPORT,
};

use super::{labels::SeriesKey, lock};

const MIN_WAIT_SECONDS: u32 = 10;
const MIN_HANGING_CALLS: u32 = 3;
/// Fewer calls that wait for longer are taken for idle streams.
const MAX_SINGLE_WAIT_SECONDS: u32 = 15 * 60;

#[derive(Debug, Default)]
pub(super) struct Waits(Mutex<BTreeMap<SeriesKey, Arc<Wait>>>);

/// The calls between this proxy and one peer that have begun since the last response.
#[derive(Debug)]
pub(crate) struct Wait {
    created: Instant,
    calls: AtomicU32,
    /// The start of the first of `calls`, in seconds after `created`.
    since: AtomicU32,
    /// The duration of the slowest successful request, in seconds.
    slowest: AtomicU32,
    has_responded: AtomicBool,
    /// Whether a TCP caller has kept sending without any response, as a syslog client does.
    is_one_way: AtomicBool,
}

impl Waits {
    /// Returns `None` beyond the limit on series.
    pub(super) fn of(&self, key: &SeriesKey, now: Instant) -> Option<Arc<Wait>> {
        let mut waits = lock(&self.0);
        if let Some(wait) = waits.get(key) {
            return Some(Arc::clone(wait));
        }
        if waits.len() >= MAX_SERIES_PER_REPORT {
            waits.extract_if(.., |_, wait| Arc::strong_count(wait) == 1).next()?;
        }
        Some(Arc::clone(waits.entry(key.clone()).or_insert_with(|| Arc::new(Wait::new(now)))))
    }

    pub(super) fn problems(&self, now: Instant) -> Vec<ReportedProblem> {
        let waits = lock(&self.0);
        waits.iter().filter_map(|(key, wait)| Some(key.label_problem(wait.problem(now)?))).collect()
    }
}

impl Wait {
    fn new(created: Instant) -> Self {
        let (calls, since, slowest, has_responded, is_one_way) = Default::default();
        Self { created, calls, since, slowest, has_responded, is_one_way }
    }

    pub(crate) fn begin(&self, now: Instant) {
        let calls = self.calls.load(Relaxed);
        if calls == 0 {
            self.since.store(seconds(now.saturating_duration_since(self.created)), Relaxed);
        }
        self.calls.store(calls.saturating_add(1), Relaxed);
    }

    /// Every call that has begun must end.
    pub(crate) fn end(&self, has_response: bool) {
        self.calls.store(0, Relaxed);
        if has_response {
            self.has_responded.store(true, Relaxed);
        }
    }

    /// Raises the limit for a pair with slow responses.
    pub(crate) fn record_success(&self, duration: Duration) {
        if seconds(duration) > MIN_WAIT_SECONDS / 2 {
            self.slowest.fetch_max(seconds(duration), Relaxed);
        }
    }

    pub(super) fn has_responded(&self) -> bool {
        self.has_responded.load(Relaxed)
    }

    pub(super) fn mark_one_way(&self) {
        self.is_one_way.store(true, Relaxed);
    }

    fn problem(&self, now: Instant) -> Option<ReportedProblem> {
        let age = seconds(now.saturating_duration_since(self.created));
        let (calls, waited) =
            (self.calls.load(Relaxed), age.saturating_sub(self.since.load(Relaxed)));
        let limit = self
            .slowest
            .load(Relaxed)
            .saturating_mul(2)
            .clamp(MIN_WAIT_SECONDS, MAX_SINGLE_WAIT_SECONDS);
        let code = match calls {
            _ if waited <= limit || self.is_one_way.load(Relaxed) && !self.has_responded() => {
                return None;
            }
            MIN_HANGING_CALLS.. => Code::CallsHang,
            1.. if waited <= MAX_SINGLE_WAIT_SECONDS => Code::CallWaits,
            _ => return None,
        };
        let detail = format!("no response for {waited} s; waiting calls: {calls}");
        Some(ReportedProblem { code: code.into(), detail, ..ReportedProblem::default() })
    }
}

fn seconds(duration: Duration) -> u32 {
    u32::try_from(duration.as_secs()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unusual_waits_without_a_later_response_are_problems() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let wait = Wait::new(start);
        let codes =
            || [10, 11, 61, 901].map(|at| wait.problem(start + at * second).map(|it| it.code()));
        let (waits, hang) = (Some(Code::CallWaits), Some(Code::CallsHang));
        wait.begin(start);
        assert_eq!(codes(), [None, waits, waits, None]);
        (0..2).for_each(|_| wait.begin(start + 5 * second));
        assert_eq!(codes(), [None, hang, hang, hang]);
        wait.record_success(30 * second);
        assert_eq!(codes(), [None, None, hang, hang]);
        wait.end(true);
        assert_eq!(codes(), [None; 4]);
    }
}
