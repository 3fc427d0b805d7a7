//! Starts and stops real binaries for tests, each with its own ports and directory.
//!
//! INVARIANT: every process that a test starts is killed by process ID when the test ends.
//! Processes listen only on loopback or in namespaces that the test created. Every wait polls a
//! condition and has a deadline.

pub mod agent;
pub mod binary;
pub mod certificate;
mod cgroup;
pub mod deadline;
mod family;
pub mod fault;
pub mod fetch;
pub mod local;
pub mod machine;
pub mod network;
pub mod ports;
pub mod process;
mod sandbox;
pub mod systemd;
pub mod tools;
pub mod traffic;
pub mod usage;
pub mod vault;
pub mod wait;

pub use agent::Agent;
pub use family::Family;
pub use machine::Machine;
pub use network::Network;
pub use process::Process;
pub use systemd::Systemd;
pub use vault::Vault;
pub use wait::{eventually, within};
