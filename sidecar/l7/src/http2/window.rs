//! Adapts the receive windows of an HTTP/2 connection to its streams.
//!
//! h2 has one window size for all streams. That size grows for a fast upload from a distant client.
//! The window of a single slow stream shrinks, because the stream withholds a part of it.
//!
//! INVARIANT: a stream withholds less than the initial size, and the size never falls below that.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use lictor_copy::{is_memory_tight, memory_limit, pacing::Pace};

use super::{connection_window_bytes, saturate};
use crate::buffers::stream_window_bytes;

/// The limit for all grown windows of a connection.
const MAX_GRANT_BYTES: usize = 16 << 20;
/// Each growth takes one reserved byte of the connection's window.
pub(super) const MAX_WAKEUPS: u32 = 16 << 10;
const GROWTH_FACTOR: usize = 8;
/// A stream is limited by its window if half of it arrives within this range of time, and the
/// reader mostly waits.
const DISTANT_ROUND_TRIPS: std::ops::Range<Duration> =
    Duration::from_millis(2)..Duration::from_millis(1500);
/// The window of a paced stream can grow again over round trips of up to four times this.
const ASSUMED_ROUND_TRIP: Duration = Duration::from_millis(100);
/// Smaller bodies never read the clock.
const UNMEASURED_BYTES: usize = 32 << 10;

static GRANTED_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The needs of a connection's streams.
#[derive(Debug, Default)]
pub(crate) struct Demand {
    open_bodies: AtomicUsize,
    withheld_bytes: AtomicUsize,
    /// The latest request for a larger window, or 0.
    wanted_bytes: AtomicUsize,
    /// Whether a WINDOW_UPDATE must follow the next settings.
    pub(super) needs_wakeup: AtomicBool,
}

/// The connection's part.
#[derive(Default)]
pub(crate) struct Windows {
    pub(crate) demand: Arc<Demand>,
    /// The memory for grown windows, which all open bodies share.
    granted_bytes: usize,
    /// The current additions to the initial windows.
    stream_extra: usize,
    connection_extra: usize,
    wakeups: u32,
}

impl Windows {
    /// Passes a changed size of the stream windows to `set`, which returns whether it has worked.
    pub(crate) fn resize_streams(&mut self, set: impl FnOnce(u32) -> bool) {
        if self.demand.wanted_bytes.load(Relaxed) | self.granted_bytes | self.stream_extra == 0 {
            return;
        }
        let (bodies, wanted) =
            (self.demand.open_bodies.load(Relaxed), self.demand.wanted_bytes.swap(0, Relaxed));
        // Rounding keeps the size from changing with every stream.
        let shares = bodies.next_power_of_two();
        let budget = memory_limit() / if is_memory_tight() { 32 } else { 8 };
        let left = budget.checked_sub(GRANTED_BYTES.load(Relaxed));
        if bodies == 0 || left.is_none() || self.wakeups == MAX_WAKEUPS {
            self.set_grant(0);
        } else if let Some(left) = left.filter(|_| wanted > 0) {
            let most = MAX_GRANT_BYTES.min(self.granted_bytes + left / 2);
            self.set_grant(wanted.saturating_mul(shares).clamp(self.granted_bytes, most));
        }
        let extra = self.granted_bytes / shares;
        if extra != self.stream_extra && set(saturate(stream_window_bytes() + extra)) {
            if extra > self.stream_extra {
                self.wakeups += 1;
                self.demand.needs_wakeup.store(true, Relaxed);
            }
            self.stream_extra = extra;
        }
    }

    /// Returns a changed size of the connection's window. Grown and withheld windows must not take
    /// from the other streams.
    pub(crate) fn resize_connection(&mut self) -> Option<u32> {
        let extra = self.granted_bytes + self.demand.withheld_bytes.load(Relaxed);
        (std::mem::replace(&mut self.connection_extra, extra) != extra)
            .then(|| connection_window_bytes() + saturate(extra))
    }

    fn set_grant(&mut self, bytes: usize) {
        GRANTED_BYTES.fetch_add(bytes, Relaxed);
        GRANTED_BYTES.fetch_sub(std::mem::replace(&mut self.granted_bytes, bytes), Relaxed);
    }
}

impl Drop for Windows {
    fn drop(&mut self) {
        self.set_grant(0);
    }
}

/// The part of one received body.
pub(super) struct StreamWindow {
    demand: Arc<Demand>,
    read_bytes: usize,
    measurement: Option<Box<Measurement>>,
}

struct Measurement {
    pace: Pace,
    withheld_bytes: usize,
    /// The time from which `read_bytes` and `waited` count.
    started: Instant,
    waited: Duration,
    waiting_since: Option<Instant>,
    window: usize,
}

impl StreamWindow {
    pub(super) fn new(demand: &Arc<Demand>) -> Self {
        demand.open_bodies.fetch_add(1, Relaxed);
        Self { demand: Arc::clone(demand), read_bytes: 0, measurement: None }
    }

    /// Records that the reader has found no data.
    pub(super) fn record_wait(&mut self, now: impl FnOnce() -> Instant) {
        if let Some(measurement) = &mut self.measurement {
            measurement.waiting_since.get_or_insert_with(now);
        }
    }

    /// Records a read, and returns the bytes of the window to release.
    pub(super) fn record_read(
        &mut self,
        bytes: usize,
        is_tight: bool,
        now: impl FnOnce() -> Instant,
    ) -> usize {
        self.read_bytes += bytes;
        if self.measurement.is_none() && self.read_bytes < UNMEASURED_BYTES {
            return bytes;
        }
        let (now, initial) = (now(), stream_window_bytes());
        let it = self.measurement.get_or_insert_with(|| {
            let pace = Pace::new(ASSUMED_ROUND_TRIP, now);
            let (withheld_bytes, waited, waiting_since) = Default::default();
            Box::new(Measurement {
                pace,
                withheld_bytes,
                started: now,
                waited,
                waiting_since,
                window: initial,
            })
        });
        it.waited += it.waiting_since.take().map_or(Duration::ZERO, |since| now - since);
        if self.read_bytes >= it.window / 2 {
            if DISTANT_ROUND_TRIPS.contains(&it.waited) && 2 * it.waited >= now - it.started {
                it.window = MAX_GRANT_BYTES.min(GROWTH_FACTOR * it.window);
                self.demand.wanted_bytes.fetch_max(it.window, Relaxed);
            }
            (self.read_bytes, it.started, it.waited) = (0, now, Duration::ZERO);
        }
        let needed = it.pace.record(bytes, now);
        let unneeded = if is_tight { initial.saturating_sub(needed) } else { 0 };
        // The released part shows progress to the sender, and wakes a connection without a window.
        let withheld = unneeded.min(it.withheld_bytes + bytes / 8 * 7);
        let before = std::mem::replace(&mut it.withheld_bytes, withheld);
        if withheld != before {
            // Atomic additions wrap, so this also subtracts.
            self.demand.withheld_bytes.fetch_add(withheld.wrapping_sub(before), Relaxed);
        }
        before + bytes - withheld
    }

    pub(super) fn withheld_bytes(&self) -> usize {
        self.measurement.as_ref().map_or(0, |it| it.withheld_bytes)
    }
}

impl Drop for StreamWindow {
    fn drop(&mut self) {
        self.demand.open_bodies.fetch_sub(1, Relaxed);
        if self.withheld_bytes() > 0 {
            self.demand.withheld_bytes.fetch_sub(self.withheld_bytes(), Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use lictor_copy::pacing::MIN_WINDOW_BYTES;

    use super::*;

    #[test]
    fn window_grows_only_while_a_reader_waits_for_a_fast_and_distant_sender() {
        for (millis, is_waiting, grows) in
            [(300, true, true), (300, false, false), (0, true, false), (5000, true, false)]
        {
            let (mut windows, start) = (Windows::default(), Instant::now());
            let mut stream = StreamWindow::new(&windows.demand);
            stream.record_read(64 << 10, false, || start);
            if is_waiting {
                stream.record_wait(|| start);
            }
            stream.record_read(64 << 10, false, || start + Duration::from_millis(millis));
            windows.resize_streams(|_| true);
            assert_eq!(windows.stream_extra, if grows { 2 << 20 } else { 0 }, "{millis} ms");
            let second = StreamWindow::new(&windows.demand);
            windows.resize_streams(|_| true);
            assert_eq!(windows.stream_extra, if grows { 1 << 20 } else { 0 });
            drop((stream, second));
            windows.resize_streams(|_| true);
            assert_eq!((windows.granted_bytes, windows.stream_extra), (0, 0));
        }
    }

    #[test]
    fn slow_stream_withholds_its_window_while_memory_is_tight() {
        let (mut windows, start) = (Windows::default(), Instant::now());
        let (mut stream, withheld) =
            (StreamWindow::new(&windows.demand), stream_window_bytes() - MIN_WINDOW_BYTES);
        let released = (0..40)
            .map(|second| stream.record_read(10_000, true, || start + Duration::from_secs(second)));
        assert_eq!(released.sum::<usize>(), 400_000 - withheld);
        assert_eq!(
            windows.resize_connection(),
            Some(connection_window_bytes() + saturate(withheld))
        );
        assert_eq!(stream.record_read(1, false, || start), withheld + 1);
        assert_eq!(windows.resize_connection(), Some(connection_window_bytes()));
    }
}
