//! Follows the responses on a TCP connection.
//!
//! Some protocols have no responses. A connection therefore needs one to succeed only if an earlier
//! connection of the same pair has had one, or if the destination has dropped the last connection.

use std::{
    mem,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Instant,
};

use lictor_copy::Bytes;
use parking_lot::Mutex;

use super::{
    Call, Counters, FailureReason, SeriesHint,
    labels::SeriesKey,
    turns::Turns,
    waits::{MIN_WAIT, Wait},
};

#[derive(Debug)]
pub struct FollowedConnection(Mutex<Connection>);

#[derive(Debug)]
struct Connection {
    key: Arc<SeriesKey>,
    wait: Arc<Wait>,
    /// `None` once the connection is counted.
    counters: Option<Arc<Counters>>,
    seen: Totals,
    phase: Phase,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Totals {
    sent: u64,
    received: u64,
    has_caller_closed: bool,
}

#[derive(Debug)]
enum Phase {
    /// The caller is expected to send first.
    Idle,
    /// The destination may send first, as MySQL does.
    AwaitingGreeting(Instant),
    AwaitingResponse(Instant),
    /// The caller has given up, but a hung application keeps the connection open.
    TimedOut,
    Established(Turns),
}

impl FollowedConnection {
    pub(super) fn open(
        key: Arc<SeriesKey>,
        wait: Arc<Wait>,
        counters: &Arc<Counters>,
        now: Instant,
    ) -> Self {
        let needs_response = wait.has_responded() || wait.was_dropped.load(Relaxed);
        let mut phase = Phase::Idle;
        if !wait.does_caller_start.load(Relaxed) {
            wait.begin(now);
            phase = Phase::AwaitingGreeting(now);
        }
        let counters = Some(Arc::clone(counters));
        let mut connection = Connection { key, wait, counters, seen: Totals::default(), phase };
        if !needs_response {
            connection.count(None, now);
        }
        Self(Mutex::new(connection))
    }

    /// The caller must be the first stream of the copy.
    pub(super) fn observe(&self, bytes: &Bytes, now: impl Fn() -> Instant) {
        let (sent, received) = bytes.get();
        let totals = Totals { sent, received, has_caller_closed: bytes.has_sent_all.load(Relaxed) };
        let mut connection = self.0.lock();
        if connection.seen != totals {
            connection.advance(totals, now());
        }
    }
}

impl Connection {
    fn advance(&mut self, totals: Totals, now: Instant) {
        let before = mem::replace(&mut self.seen, totals);
        let (wait, has_sent) = (&*self.wait, totals.sent > before.sent);
        if (before.sent, before.received) == (0, 0) && totals.sent + totals.received > 0 {
            wait.does_caller_start.store(has_sent, Relaxed);
        }
        if totals.received > before.received {
            return self.receive(now);
        }
        match &mut self.phase {
            Phase::Established(turns) if has_sent => turns.send(wait, now),
            Phase::Idle | Phase::AwaitingGreeting(_) if has_sent => {
                if matches!(self.phase, Phase::AwaitingGreeting(_)) {
                    wait.withdraw();
                }
                wait.begin(now);
                self.phase = Phase::AwaitingResponse(now);
            }
            Phase::AwaitingResponse(since) if has_sent && now - *since > MIN_WAIT => {
                wait.mark_one_way();
                let mut turns = Turns::new(now);
                turns.send(wait, now);
                self.phase = Phase::Established(turns);
                self.count(None, now);
            }
            Phase::AwaitingGreeting(since) | Phase::AwaitingResponse(since)
                if now - *since > MIN_WAIT =>
            {
                let failure = wait.failure(*since, now);
                wait.has_timeouts.store(true, Relaxed);
                self.phase = Phase::TimedOut;
                self.count(Some(failure), now);
            }
            _ => {}
        }
    }

    fn receive(&mut self, now: Instant) {
        let began = match &mut self.phase {
            Phase::Established(turns) => return turns.receive(&self.wait, now),
            Phase::AwaitingGreeting(since) | Phase::AwaitingResponse(since) => *since,
            Phase::Idle | Phase::TimedOut => now,
        };
        self.wait.respond(began, now);
        self.phase = Phase::Established(Turns::new(now));
        self.count(None, now);
    }

    fn count(&mut self, failure: Option<FailureReason>, time: Instant) {
        if let Some(counters) = self.counters.take() {
            let call = Call { time, failure, latency: None, is_unmatched: false };
            counters.count(&self.key.to_labels(), &SeriesHint::default(), call);
        }
    }

    /// Returns the failure of the call.
    fn end(&mut self, now: Instant) -> Option<FailureReason> {
        let (wait, is_closed) = (&*self.wait, self.seen.has_caller_closed);
        let failure = match &mut self.phase {
            Phase::Idle => return None,
            Phase::Established(turns) => {
                turns.end(wait, now);
                return None;
            }
            // Health checks connect and close at once.
            Phase::AwaitingGreeting(since) if now - *since < MIN_WAIT || !wait.has_responded() => {
                wait.withdraw();
                return None;
            }
            Phase::AwaitingGreeting(since) | Phase::AwaitingResponse(since) => {
                let is_prompt = now - *since < MIN_WAIT;
                let is_dropped = is_prompt && !is_closed;
                wait.was_dropped.store(is_dropped, Relaxed);
                // Envoy denies a connection by closing it. That is a failure, but not a hang.
                if is_dropped && !self.key.is_inbound() {
                    wait.withdraw();
                    return Some(FailureReason::Abandoned);
                }
                // A caller that sends and closes may need no response.
                (!(is_prompt && is_closed)).then(|| wait.failure(*since, now))
            }
            Phase::TimedOut => None,
        };
        if wait.has_responded() {
            wait.abandon(now)
        } else {
            wait.clear()
        }
        failure
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let now = Instant::now();
        let failure = self.end(now);
        self.count(failure, now);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use lictor_api::mesh::v1::reported_problem::Code;

    use super::*;
    use crate::traffic::{Labels, OpenConnection, Traffic};

    const SECOND: Duration = Duration::from_secs(1);

    /// Each second has the sent and received totals, and whether the caller has closed.
    fn connect(traffic: &Traffic, start: Instant, states: &[(u64, u64, bool)]) -> OpenConnection {
        let open = traffic.open_connection(&Labels::inbound("web"), start).unwrap();
        let OpenConnection::Followed(connection) = &open else { panic!("{open:?}") };
        for (at, &(sent, received, is_closed)) in (0..).zip(states) {
            let bytes = Bytes {
                sent: sent.into(),
                received: received.into(),
                has_sent_all: is_closed.into(),
            };
            connection.observe(&bytes, || start + at * SECOND);
        }
        open
    }

    #[test]
    fn connection_needs_a_response_once_its_pair_has_had_one() {
        // A start in the future makes each drop prompt, also on a slow machine.
        let (traffic, start) = (Traffic::default(), Instant::now() + 600 * SECOND);
        for (states, failures) in [
            (&[(5, 0, true)][..], 0),
            (&[(5, 0, false)], 0),
            (&[(5, 0, false)], 1),
            (&[(5, 0, false), (5, 1, false)], 0),
            (&[(5, 0, true), (5, 0, true), (5, 1, true)], 0),
            (&[(5, 0, false), (5, 0, true), (5, 1, true)], 1),
            (&[(5, 0, false)], 1),
            (&[(5, 0, true)], 0),
            (&[(5, 0, false), (9, 0, false)], 0),
            (&[(0, 0, false), (0, 0, true)], 0),
            (&[(0, 1, false)], 0),
            (&[(0, 0, true)], 0),
            (&[(0, 0, false), (0, 0, true)], 1),
        ] {
            drop(connect(&traffic, start, states));
            let series = traffic.take_series(false, start).remove(0);
            assert_eq!((series.calls, series.failures.len()), (1, failures), "{states:?}");
        }
    }

    #[test]
    fn connections_that_an_upstream_closes_at_once_fail_without_a_hang() {
        let (traffic, start) = (Traffic::default(), Instant::now() + 600 * SECOND);
        for received in [1, 0, 0, 0] {
            let open = traffic.open_connection(&Labels::outbound("db", "db", ""), start).unwrap();
            let OpenConnection::Followed(connection) = &open else { panic!("{open:?}") };
            let bytes = Bytes { sent: 5.into(), received: received.into(), ..Bytes::default() };
            connection.observe(&bytes, || start);
        }
        assert_eq!(traffic.counters.waits.problems(start + 20 * SECOND), []);
        let series = traffic.take_series(false, start).remove(0);
        assert_eq!((series.calls, series.failures[0].calls), (4, 3));
    }

    #[test]
    fn silent_connections_hang_unless_their_callers_send_first() {
        let timeout = [(0, 0, false), (0, 0, true)];
        for (earlier, states, expected) in [
            (&[(0, 1, false)][..], &[][..], Some(Code::CallsHang)),
            (&[(5, 0, false), (5, 1, false)], &[], None),
            (&[], &[], Some(Code::CallWaits)),
            (&[], &timeout, Some(Code::CallsHang)),
        ] {
            let (traffic, start) = (Traffic::default(), Instant::now());
            let _open = [earlier, states, states, states].map(|it| connect(&traffic, start, it));
            let problems = traffic.counters.waits.problems(start + 20 * SECOND);
            assert_eq!(problems.first().map(|it| it.code()), expected, "{earlier:?} {states:?}");
        }
    }
}
