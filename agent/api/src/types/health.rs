//! Health checks and healthy instances (Consul "Health HTTP API").

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::catalog::{Node, NodeService};
pub use super::check::{CheckStatus, HealthCheck, HealthCheckDefinition, InvalidCheckStatus};
use crate::wire::{self, DecodeError};

/// Returns whether maintenance mode has added the check, to a node or to a service instance.
pub fn is_maintenance_check(id: &str) -> bool {
    id == "_node_maintenance" || id.starts_with("_service_maintenance:")
}

/// An entry of `GET /v1/health/service/:name`: an instance, its node, and the checks of both.
///
/// The fields are shared with the catalog, so a watched service is not copied for each watcher.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CheckServiceNode {
    pub node: Arc<Node>,
    pub service: Arc<NodeService>,
    /// Node checks first, then service checks.
    pub checks: Vec<Arc<HealthCheck>>,
}

impl CheckServiceNode {
    /// Decodes a response body, ignoring unknown fields.
    ///
    /// This function is not generic, so the large deserializer is compiled once instead of in every
    /// calling crate.
    pub fn read_rows(body: &[u8]) -> Result<Vec<Self>, DecodeError> {
        wire::from_slice_lossy(body)
    }
}
