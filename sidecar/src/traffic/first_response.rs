//! Follows a TCP connection until its first response.
//!
//! Some protocols have no responses. A connection therefore needs one to succeed only if an earlier
//! connection of the same pair has had one, or if the destination has cut the last connection.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use lictor_copy::Bytes;

use super::{Call, Counters, FailureReason, SeriesHint, labels::SeriesKey, waits::Wait};

/// A caller that sends more after this time does not wait for a response. One that closes has given up.
const MIN_WAIT: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct FirstResponse {
    key: Arc<SeriesKey>,
    wait: Arc<Wait>,
    /// `None` if the connection was counted when it was established.
    counters: Option<Arc<Counters>>,
    requested_at: OnceLock<Instant>,
    sent: AtomicU64,
    is_closed: AtomicBool,
    is_counted: AtomicBool,
    is_over: AtomicBool,
}

impl FirstResponse {
    pub(super) fn new(key: Arc<SeriesKey>, wait: Arc<Wait>, counters: &Arc<Counters>) -> Self {
        let counters =
            (wait.has_responded() || wait.was_cut.load(Relaxed)).then(|| Arc::clone(counters));
        let (requested_at, sent, is_closed, is_counted, is_over) = Default::default();
        Self { key, wait, counters, requested_at, sent, is_closed, is_counted, is_over }
    }

    pub(super) fn counts_the_call(&self) -> bool {
        self.counters.is_some()
    }

    /// The caller must be the first stream of the copy.
    pub(super) fn observe(&self, bytes: &Bytes, now: impl Fn() -> Instant) {
        let (sent, received) = bytes.get();
        if self.is_over.load(Relaxed) || (sent, received) == (0, 0) {
            return;
        }
        let now = now();
        let since = *self.requested_at.get_or_init(|| {
            self.wait.begin(now);
            now
        });
        let is_late = now - since > MIN_WAIT;
        let has_just_closed =
            bytes.has_sent_all.load(Relaxed) && !self.is_closed.swap(true, Relaxed);
        if received > 0 {
            // Nobody waits for the response of a connection that already counts as failed.
            self.wait.respond(if self.is_counted.load(Relaxed) { now } else { since }, now);
        } else if self.sent.swap(sent, Relaxed) < sent && is_late {
            self.wait.mark_one_way();
        } else {
            // A hung application keeps the connection open after the caller's timeout.
            if has_just_closed && is_late {
                self.count(Some(self.wait.failure(since, now)), now);
            }
            return;
        }
        self.is_over.store(true, Relaxed);
        self.count(None, now);
    }

    fn count(&self, failure: Option<FailureReason>, time: Instant) {
        if let (false, Some(counters)) = (self.is_counted.swap(true, Relaxed), &self.counters) {
            let call = Call { time, failure, latency: None, is_unmatched: false };
            counters.count(&self.key.to_labels(), &SeriesHint::default(), call);
        }
    }
}

impl Drop for FirstResponse {
    fn drop(&mut self) {
        if self.is_over.load(Relaxed) {
            return;
        }
        let now = Instant::now();
        let Some(&since) = self.requested_at.get() else { return self.count(None, now) };
        let (is_prompt, is_closed) = (now - since < MIN_WAIT, self.is_closed.load(Relaxed));
        self.wait.was_cut.store(is_prompt && !is_closed, Relaxed);
        // A caller that sends and closes may need no response, so its call proves nothing.
        if !(is_prompt && is_closed) {
            self.count(Some(self.wait.failure(since, now)), now);
        }
        if self.wait.has_responded() { self.wait.abandon(now) } else { self.wait.clear() }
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
        // A start in the future makes each drop prompt, also on a slow machine.
        let start = start + 600 * second;
        // Each second has the sent and received totals, and whether the caller has closed.
        for (states, expected) in [
            (&[(5, 0, true)][..], [1, 0]),
            (&[(5, 0, false)], [1, 0]),
            (&[(5, 0, false)], [1, 1]),
            (&[(5, 0, false), (5, 1, false)], [1, 0]),
            (&[(5, 0, true), (5, 0, true), (5, 1, true)], [1, 0]),
            (&[(5, 0, false), (5, 0, true), (5, 1, true)], [1, 1]),
            (&[(5, 0, false)], [1, 1]),
            (&[(5, 0, false), (9, 0, false)], [1, 0]),
            (&[(0, 0, true)], [1, 0]),
        ] {
            let open = traffic.count_connection(&Labels::inbound("web"), Class::Ok).unwrap();
            let OpenConnection::Followed(first) = &open else { panic!("{open:?}") };
            for (at, &(sent, received, is_closed)) in (0..).zip(states) {
                let bytes = Bytes {
                    sent: AtomicU64::new(sent),
                    received: AtomicU64::new(received),
                    has_sent_all: is_closed.into(),
                };
                first.observe(&bytes, || start + at * second);
            }
            drop(open);
            let series = traffic.take_series(false, start).remove(0);
            assert_eq!([series.calls as usize, series.failures.len()], expected, "{states:?}");
        }
    }
}
