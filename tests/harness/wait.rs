//! Polls conditions with a deadline.

use std::time::{Duration, Instant};

use crate::deadline::Watchdog;

/// Like [`within`], with a limit of ten seconds.
pub fn eventually<T>(what: &str, probe: impl FnMut() -> Option<T>) -> T {
    within(Duration::from_secs(10), what, probe)
}

/// Polls until `probe` returns a value. Panics after `limit`, with `what` as the description of the
/// condition.
pub fn within<T>(limit: Duration, what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let _watchdog = Watchdog::for_wait(limit, what);
    let deadline = Instant::now() + limit;
    loop {
        if let Some(value) = probe() {
            return value;
        }
        assert!(Instant::now() < deadline, "waited {limit:?} for {what}");
        pause(Duration::from_millis(20));
    }
}

/// Sleeps between two polls of a condition. Do not use a fixed sleep instead of waiting for a
/// condition.
#[expect(
    clippy::disallowed_methods,
    reason = "the interval of polling a condition with a deadline"
)]
pub fn pause(interval: Duration) {
    std::thread::sleep(interval);
}
