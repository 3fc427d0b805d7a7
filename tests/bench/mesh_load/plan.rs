//! The mesh that `mesh_config.py` has registered.

use serde::Deserialize;
use serde_json::Value;

pub(crate) const PROBES: usize = 2;

#[derive(Deserialize)]
pub(crate) struct Plan {
    pub(crate) sidecars: Vec<Registration>,
    pub(crate) probes: [Probe; PROBES],
}

#[derive(Deserialize)]
pub(crate) struct Registration {
    pub(crate) node: String,
    pub(crate) proxy_id: String,
    pub(crate) service: String,
    pub(crate) token: String,
}

/// A service whose health changes are timed.
#[derive(Deserialize)]
pub(crate) struct Probe {
    pub(crate) service: String,
    pub(crate) instances: usize,
    /// The node of the instance that fails and recovers.
    pub(crate) node: String,
    /// Positions in [`Plan::sidecars`].
    pub(crate) callers: Vec<usize>,
    /// The transaction that makes the instance critical.
    pub(crate) fail: Value,
    /// The transaction that makes the instance passing.
    pub(crate) recover: Value,
}
