//! Follows a TCP connection until its first response.
//!
//! Some protocols have no responses. A connection therefore needs one to succeed only if an earlier
//! connection of the same pair has had one.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use super::{Call, Counters, FailureReason, SeriesHint, labels::SeriesKey, waits::Wait};

/// A caller that sends more after this time does not wait for a response.
const MIN_WAIT: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct FirstResponse {
    key: Arc<SeriesKey>,
    wait: Arc<Wait>,
    /// `None` if the connection was counted when it was established.
    counters: Option<Arc<Counters>>,
    requested_at: OnceLock<Instant>,
    sent: AtomicU64,
    is_over: AtomicBool,
}

impl FirstResponse {
    pub(super) fn new(key: Arc<SeriesKey>, wait: Arc<Wait>, counters: &Arc<Counters>) -> Self {
        let counters = wait.has_responded().then(|| Arc::clone(counters));
        let (requested_at, sent, is_over) = Default::default();
        Self { key, wait, counters, requested_at, sent, is_over }
    }

    pub(super) fn counts_the_call(&self) -> bool {
        self.counters.is_some()
    }

    /// Takes the totals of the caller's and the destination's bytes.
    pub(super) fn observe(&self, (sent, received): (u64, u64), now: impl Fn() -> Instant) {
        if self.is_over.load(Relaxed) {
            return;
        }
        if received > 0 {
            return self.finish(true, None, now());
        }
        if sent > 0 {
            let now = now();
            let since = *self.requested_at.get_or_init(|| {
                self.wait.begin(now);
                now
            });
            if self.sent.swap(sent, Relaxed) < sent && now - since > MIN_WAIT {
                self.wait.mark_one_way();
                self.finish(false, None, now);
            }
        }
    }

    fn finish(&self, has_response: bool, failure: Option<FailureReason>, time: Instant) {
        if self.is_over.swap(true, Relaxed) {
            return;
        }
        if has_response || self.requested_at.get().is_some() {
            self.wait.end(has_response);
        }
        if let Some(counters) = &self.counters {
            let call = Call { time, failure, latency: None, is_unmatched: false };
            counters.count(&self.key.to_labels(), &SeriesHint::default(), call);
        }
    }
}

impl Drop for FirstResponse {
    fn drop(&mut self) {
        let failure = self.requested_at.get().map(|_| FailureReason::Abandoned);
        self.finish(false, failure, Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        outcome::Class,
        traffic::{Labels, OpenConnection, Traffic},
    };

    #[test]
    fn connection_needs_a_response_once_its_pair_has_had_one() {
        let (traffic, start, second) = (Traffic::default(), Instant::now(), Duration::from_secs(1));
        // Each connection has its byte totals after each second.
        for (totals, failures) in [
            (&[(5, 0)][..], 0),
            (&[(5, 0), (5, 1)], 0),
            (&[(5, 0), (5, 0)], 1),
            (&[(5, 0), (9, 0)], 0),
            (&[(0, 0)], 0),
        ] {
            let open = traffic.count_connection(&Labels::inbound("web"), Class::Ok).unwrap();
            let OpenConnection::Followed(first) = &open else { panic!("{open:?}") };
            (0..).zip(totals).for_each(|(at, bytes)| first.observe(*bytes, || start + at * second));
            drop(open);
            let series = traffic.take_series(false, start).remove(0);
            assert_eq!((series.calls, series.failures.len()), (1, failures), "{totals:?}");
        }
    }
}
