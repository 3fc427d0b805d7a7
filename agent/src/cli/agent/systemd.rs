//! Reports the agent's status to systemd, and extends the start timeout of units with `Type=notify`.
//!
//! A server replays its whole Raft log before it serves, which can take longer than
//! `TimeoutStartSec`. The timeout is extended only while startup makes progress, so systemd still
//! kills a hung agent.

use std::time::{Duration, UNIX_EPOCH};

use lictor_runtime::{
    Tasks,
    systemd::{NotifyState, notify},
};
use nix::sys::resource::{UsageWho, getrusage};
use tokio::time::sleep;

/// Interval between progress checks.
const PROGRESS_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The message that extends systemd's start timeout to two minutes from now. Startup may therefore
/// stall for two minutes before systemd kills the agent.
const EXTEND_TIMEOUT: NotifyState<'static> = NotifyState::ExtendTimeoutUsec(120_000_000);
/// Minimum CPU time per [`PROGRESS_CHECK_INTERVAL`] that counts as progress. A hung process uses
/// less.
const MIN_CPU_MICROS: i64 = 50_000;

/// Sets the unit's status text. The package's `postinst` waits for a change of this text, so the
/// time makes each text unique.
pub(super) fn report_status(event: &str) {
    let time = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64();
    notify(&NotifyState::Status(&format!("{event} at Unix time {time:.3}")));
}

/// Awaits `start`, and extends systemd's start timeout while startup makes progress.
pub(super) async fn wait_for<T>(start: impl Future<Output = T>) -> T {
    notify(&EXTEND_TIMEOUT);
    // Use a separate task, because `start` may block its thread while it applies the log.
    let tasks = Tasks::new();
    tasks.spawn_until_shutdown(
        "systemd.extend",
        extend_timeout_on_progress(progress_detector(), notify),
    );
    let started = start.await;
    tasks.end().await;
    started
}

/// Extends the timeout after each interval in which `made_progress` returns true. Never returns.
async fn extend_timeout_on_progress(
    mut made_progress: impl FnMut() -> bool,
    notify: impl Fn(&NotifyState<'_>),
) {
    loop {
        sleep(PROGRESS_CHECK_INTERVAL).await;
        if made_progress() {
            notify(&EXTEND_TIMEOUT);
        }
    }
}

/// Returns a function that reports whether this process has used the CPU or read from disk since
/// the previous call.
fn progress_detector() -> impl FnMut() -> bool {
    let mut before = resource_usage();
    move || {
        let now = resource_usage();
        let made_progress = now.0 - before.0 >= MIN_CPU_MICROS || now.1 > before.1;
        before = now;
        made_progress
    }
}

/// Returns this process's CPU time in microseconds and its number of disk reads.
fn resource_usage() -> (i64, i64) {
    // `getrusage` fails only on an invalid argument.
    let Ok(usage) = getrusage(UsageWho::RUSAGE_SELF) else { return (0, 0) };
    let times = [usage.user_time(), usage.system_time()];
    let micros = times.map(|time| time.tv_sec() * 1_000_000 + time.tv_usec());
    (micros.iter().sum(), usage.block_reads())
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use tokio::time::{Instant, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn extends_timeout_until_startup_stalls() {
        let (started, notified) = (Instant::now(), RefCell::new(Vec::new()));
        let made_progress = || started.elapsed().as_secs() <= 20;
        let notify = |state: &NotifyState<'_>| {
            notified.borrow_mut().push((started.elapsed().as_secs(), state.to_string()));
        };
        assert!(
            timeout(Duration::from_secs(600), extend_timeout_on_progress(made_progress, notify))
                .await
                .is_err()
        );
        let expected =
            [5u64, 10, 15, 20].map(|at| (at, "EXTEND_TIMEOUT_USEC=120000000".to_owned()));
        assert_eq!(notified.into_inner(), expected);
    }
}
