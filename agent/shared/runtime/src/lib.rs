//! Process infrastructure shared by the agent, the sidecar and the operator: supervised tasks,
//! panic reporting, logging, metrics, backoff, accept loops and small files.
//!
//! INVARIANT: this crate knows nothing about Consul, catalogs or meshes. It only defines how a
//! process runs, logs and shuts down.

#![forbid(unsafe_code)]

pub mod accept;
pub mod backoff;
#[cfg(test)]
mod capture;
pub mod clock;
pub mod dedicated;
pub mod driver_watchdog;
#[doc(hidden)]
pub mod failpoint;
pub mod files;
pub mod launch;
pub mod log;
pub mod log_throttle;
pub mod memory;
pub mod metrics;
pub mod panic_hook;
pub mod panics;
pub mod pool;
pub mod profile;
pub mod program;
pub mod random;
pub mod systemd;
pub mod task;

pub use backoff::Backoff;
pub use log::LogHandle;
pub use task::{TaskFailed, Tasks};
