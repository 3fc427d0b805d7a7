//! Assembles an agent from the other crates, then runs and stops it.
//!
//! [`Running::start`] binds the listeners first, so that a port conflict fails startup early. It
//! then starts consensus, followed by the components that depend on consensus. The `tasks` module
//! spawns the background tasks.
//!
//! This crate also implements [`watch`] and [`remote_exec`], and holds the whole-agent tests of the
//! HTTP API.

#![forbid(unsafe_code)]

mod catalog_writer;
mod config_entries;
mod config_files;
mod file_limit;
mod handover;
mod last_seen;
mod leader_tasks;
mod listeners;
mod metrics;
mod pid_file;
pub mod remote_exec;
mod running;
mod start;
mod tasks;
pub mod watch;

pub use handover::Handover;
pub use listeners::ListenError;
pub use running::{Failure, Running};
pub use start::{StartError, validate};

#[cfg(test)]
mod tests;
