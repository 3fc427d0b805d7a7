//! The agent's signal handlers.
//!
//! They are installed before startup, which is slow for a server with a long Raft log. Without a
//! handler, logrotate's SIGHUP would kill the agent, and a container's PID 1 would lose SIGTERM.

use std::{process, time::Duration};

use anyhow::Context;
use lictor_runtime::Tasks;
use nix::sys::signal::{SIGHUP, SIGUSR1, SIGUSR2, SigSet};
use tokio::{
    runtime::Builder,
    signal::unix::{Signal, SignalKind, signal},
    time::sleep,
};

/// Time for startup to finish after SIGINT or SIGTERM, which allows a graceful shutdown.
const STARTUP_GRACE_PERIOD: Duration = Duration::from_secs(2);

pub(super) struct Signals {
    pub(super) hangup: Signal,
    /// COMPAT: Consul prints its metrics on SIGUSR1.
    pub(super) report: Signal,
    pub(super) upgrade: Signal,
    pub(super) interrupt: Signal,
    pub(super) terminate: Signal,
}

impl Signals {
    pub(super) fn listen() -> anyhow::Result<Self> {
        let listen = |kind| signal(kind).context("listening for signals");
        Ok(Self {
            hangup: listen(SignalKind::hangup())?,
            report: listen(SignalKind::user_defined1())?,
            upgrade: listen(SignalKind::user_defined2())?,
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
        })
    }
}

/// Exits the process after SIGINT or SIGTERM, unless the caller ends the returned task within
/// [`STARTUP_GRACE_PERIOD`]. Startup cannot be cancelled, because it may block its thread.
pub(super) fn abort_slow_startup_on_signal() -> anyhow::Result<Tasks> {
    let Signals { mut interrupt, mut terminate, .. } = Signals::listen()?;
    let tasks = Tasks::new();
    tasks.spawn_until_shutdown("startup.signals", async move {
        // A running server exits with the same codes.
        let code = tokio::select! {
            _ = interrupt.recv() => 1,
            _ = terminate.recv() => 0,
        };
        sleep(STARTUP_GRACE_PERIOD).await;
        process::exit(code);
    });
    Ok(tasks)
}

fn nonfatal_signals() -> SigSet {
    [SIGHUP, SIGUSR1, SIGUSR2].into_iter().collect()
}

/// Blocks the signals that would kill the next binary before it has installed its handlers.
pub(super) fn block_for_exec() -> nix::Result<()> {
    nonfatal_signals().thread_block()
}

/// Reverts [`block_for_exec`]. Must be called before any thread inherits the signal mask.
pub(super) fn unblock_after_exec() -> anyhow::Result<()> {
    if SigSet::thread_get_mask()?.contains(SIGUSR2) {
        // tokio's handlers stay installed after their runtime is dropped.
        let runtime = Builder::new_current_thread().enable_io().build()?;
        let _context = runtime.enter();
        for number in &nonfatal_signals() {
            drop(signal(SignalKind::from_raw(number as i32))?);
        }
        nonfatal_signals().thread_unblock()?;
    }
    Ok(())
}
