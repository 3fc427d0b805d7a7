//! Estimates and limits the memory that routes on Services take in a sidecar that does not use them.
//!
//! The estimates cover the peak, at which a sidecar holds two configurations and saves one.
//! `tests/cluster/route_memory.rs` compares them with a real sidecar.

use serde::{Deserialize, Serialize};

use super::gateway_api::RouteRecord;

/// Maximum sum of [`RouteRecord::bytes_in_sidecar`] for the routes of one namespace. A backend of
/// several routes counts once.
pub const MAX_NAMESPACE_ROUTE_BYTES: usize = 24 << 20;
/// For a Service port, at its addresses of one kind and IP family.
const PORT_BYTES: usize = 8 << 10;
pub const ADDRESS_BYTES: usize = 512;
pub const BACKEND_BYTES: usize = 20 << 10;
pub const ENDPOINT_BYTES: usize = 2 << 10;
/// The copies of encoded rules: in buffers, in both configurations and in the saved state.
const RULE_COPIES: usize = 10;

/// A limit on the routes that need no intention, and therefore go to every transparent pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OpenRouteLimit {
    Namespace,
    Cluster,
}

impl OpenRouteLimit {
    pub const fn bytes(self) -> usize {
        match self {
            Self::Namespace => 2 << 20,
            Self::Cluster => 8 << 20,
        }
    }

    /// Returns the cause and the fix, for a route above this limit.
    pub fn describe(self) -> [String; 2] {
        let scope = match self {
            Self::Namespace => "its namespace",
            Self::Cluster => "the cluster",
        };
        let cause = format!(
            "pods in other namespaces ignore the route unless they may call a backend, because the \
             routes of {scope} on Services without sidecars exceed {} MiB",
            self.bytes() >> 20
        );
        [cause, "use fewer such routes and ports, or add sidecars to the Service's pods".to_owned()]
    }
}

impl RouteRecord {
    /// Estimates the memory for a sidecar that may call all of the route's Services. Endpoints and
    /// further addresses are not included.
    pub fn bytes_in_sidecar(&self) -> usize {
        let of_ports = self.bytes_per_port().saturating_mul(self.services.len());
        of_ports.saturating_add(BACKEND_BYTES * self.backends.len())
    }

    pub fn bytes_per_port(&self) -> usize {
        PORT_BYTES + RULE_COPIES * self.rule_bytes()
    }
}
