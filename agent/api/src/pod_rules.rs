//! The redirection rules of a transparent pod. The webhook writes them into a pod annotation, and
//! the CNI plugin installs them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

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
}

impl PodRules {
    /// Returns the total length of the lists.
    pub fn entries(&self) -> usize {
        self.excluded_users.len()
            + self.excluded_ports.len()
            + self.excluded_networks.len()
            + self.open_ports.len()
    }

    /// Returns the value of [`RULES_ANNOTATION`].
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("the rules serialize to JSON")
    }
}
