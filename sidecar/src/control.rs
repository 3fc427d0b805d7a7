//! The client of the control plane, and the state that it publishes to the data path.

pub(crate) mod discovery;
pub(crate) mod identity;
mod pending_targets;
pub(crate) mod problems;
pub(crate) mod report;
pub(crate) mod restore;
pub(crate) mod saver;
pub(crate) mod servers;
pub(crate) mod snapshot;
mod socket_balancer;
pub(crate) mod state;
mod token;
pub(crate) mod upstream;
