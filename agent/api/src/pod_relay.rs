//! The probes and lifecycle hooks that a sidecar relays for kubelet. The webhook writes them as a
//! JSON array into the sidecar's variable [`ENV_RELAYS`](crate::contract::ENV_RELAYS).

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{network::Network, types::is_default};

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

/// A client that may call a pod's HTTP hooks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum HookSource {
    /// The node's address and the pod's default gateways. Most CNI plugins give kubelet one of them.
    Node,
    Network(Network),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is neither \"node\" nor a network such as 10.0.0.0/8")]
pub struct InvalidHookSource(String);

impl FromStr for HookSource {
    type Err = InvalidHookSource;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "node" => Ok(Self::Node),
            _ => text.parse().map(Self::Network).map_err(|_| InvalidHookSource(text.to_owned())),
        }
    }
}

impl TryFrom<String> for HookSource {
    type Error = InvalidHookSource;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl fmt::Display for HookSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node => f.write_str("node"),
            Self::Network(network) => network.fmt(f),
        }
    }
}
