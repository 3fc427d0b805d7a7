//! The probes and lifecycle hooks that a sidecar relays for kubelet. The webhook writes them as a
//! JSON array into the sidecar's variable [`ENV_RELAYS`](crate::contract::ENV_RELAYS).

use serde::{Deserialize, Serialize};

use crate::types::is_default;

/// The request header in which kubelet sends [`HttpRelay::hook_token`].
pub const HOOK_TOKEN_HEADER: &str = "x-lictor-hook-token";

/// One probe or hook of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Relay {
    /// The sidecar's port, to which kubelet connects.
    pub listen: u16,
    /// The application's port.
    pub port: u16,
    #[serde(flatten)]
    pub action: RelayAction,
}

/// The request that the pod's manifest declares. The sidecar sends no other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase")]
pub enum RelayAction {
    Tcp,
    Grpc {
        /// The service name in the health check request.
        #[serde(default, skip_serializing_if = "is_default")]
        service: String,
    },
    Http(HttpRelay),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HttpRelay {
    /// The path and the query, percent-encoded.
    pub target: String,
    /// Whether the application serves HTTPS. Kubelet always reaches the sidecar without TLS.
    #[serde(skip_serializing_if = "is_default")]
    pub tls: bool,
    /// Header names and values.
    #[serde(skip_serializing_if = "is_default")]
    pub headers: Vec<(String, String)>,
    /// The timeout of a probe.
    #[serde(skip_serializing_if = "is_default")]
    pub timeout_seconds: u32,
    /// Set for a lifecycle hook. A hook changes the application's state, so its caller must prove
    /// that it can read the pod's spec.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hook_token: Option<String>,
}
