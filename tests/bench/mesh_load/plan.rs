//! The mesh that `mesh_config.py` has registered.

use lictor_api::mesh::ACL_TOKEN;
use serde::Deserialize;
use serde_json::Value;
use tonic::{Request, metadata::AsciiMetadataValue};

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

impl Registration {
    pub(crate) fn authenticate<T>(&self, message: T) -> anyhow::Result<Request<T>> {
        let mut token: AsciiMetadataValue = self.token.parse()?;
        token.set_sensitive(true);
        let mut request = Request::new(message);
        request.metadata_mut().insert(ACL_TOKEN, token);
        Ok(request)
    }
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
