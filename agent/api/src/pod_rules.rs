//! The redirection rules of a transparent pod. The webhook writes them into a pod annotation, and
//! the CNI plugin installs them.

use std::{collections::BTreeSet, fmt, num::NonZeroU16, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::network::Network;

/// Full key of the annotation that holds [`PodRules`] as JSON.
pub const RULES_ANNOTATION: &str = "lictor.dev/redirect-rules";
/// Maximum total length of the lists in [`PodRules`]. All rules must fit in one netlink message.
pub const MAX_ENTRIES: usize = 400;

/// Selects the connections of a pod that are redirected to its sidecar.
///
/// Unknown fields are rejected, because a plugin that ignored a rule could leave a port open.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PodRules {
    /// The loopback port that receives outbound connections.
    pub outbound_port: u16,
    /// The port that receives inbound connections to all ports except the open ones.
    pub plaintext_port: u16,
    /// Users whose connections are not redirected, including the sidecar's user.
    pub excluded_users: BTreeSet<u32>,
    /// Destination ports that bypass the sidecar.
    pub excluded_ports: BTreeSet<u16>,
    /// Destination networks that bypass the sidecar, in CIDR notation.
    pub excluded_networks: BTreeSet<String>,
    /// Ports that accept inbound connections directly.
    pub open_ports: BTreeSet<u16>,
    /// Ports that accept inbound connections directly from one network, each as a [`NetworkPort`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub network_ports: BTreeSet<String>,
}

/// A port that the clients in one network reach without mTLS, written `8443=10.0.0.0/16`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NetworkPort {
    pub port: u16,
    pub network: Network,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a port with a network, such as 8443=10.0.0.0/16")]
pub struct InvalidNetworkPort(String);

impl FromStr for NetworkPort {
    type Err = InvalidNetworkPort;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parsed = text.split_once('=').and_then(|(port, network)| {
            let port = port.trim().parse::<NonZeroU16>().ok()?.get();
            Some(Self { port, network: network.trim().parse().ok()? })
        });
        parsed.ok_or_else(|| InvalidNetworkPort(text.to_owned()))
    }
}

impl fmt::Display for NetworkPort {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}={}", self.port, self.network)
    }
}

impl PodRules {
    /// Returns the total length of the lists.
    pub fn entries(&self) -> usize {
        self.excluded_users.len()
            + self.excluded_ports.len()
            + self.excluded_networks.len()
            + self.open_ports.len()
            + self.network_ports.len()
    }

    /// Returns the value of [`RULES_ANNOTATION`].
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("the rules serialize to JSON")
    }
}
