//! The reasons why mesh calls cannot cross a peering.

use lictor_api::{names::prefix, types::gateway::PathProblem};

/// A name can come from a registration, which does not limit it.
const MAX_NAME_BYTES: usize = 128;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum PeerProblem {
    Unknown,
    Pending,
    Terminated,
    /// Calls still use the last known endpoints.
    Disconnected,
    OwnTrustDomain,
    /// The peer does not export the service to this cluster.
    NotImported,
    NoMeshEndpoint,
    InvalidIdentity,
    LocalGatewayMode,
    /// This cluster does not export the service to the peer.
    NotExported,
}

impl PeerProblem {
    pub(crate) fn describe(self, peer: &str, service: &str) -> String {
        let [peer, service] = [peer, service].map(|name| prefix(name, MAX_NAME_BYTES));
        match self {
            Self::Unknown => format!("this cluster has no peer {peer:?}"),
            Self::Pending => format!("the peer {peer:?} has not connected yet"),
            Self::Terminated => format!("the peer {peer:?} has deleted the peering"),
            Self::Disconnected => format!("the stream of the peer {peer:?} is down"),
            Self::OwnTrustDomain => format!("the peer {peer:?} has this cluster's trust domain"),
            Self::NotImported => format!("the peer {peer:?} does not export {service:?}"),
            Self::NoMeshEndpoint => {
                format!("the peer {peer:?} exports {service:?} without a sidecar or a mesh gateway")
            }
            Self::InvalidIdentity => {
                format!("the peer {peer:?} names no identity of its own for {service:?}")
            }
            Self::LocalGatewayMode => {
                format!("the mesh gateway mode local does not lead to the peer {peer:?}")
            }
            Self::NotExported => format!("{service:?} is not exported to the peer {peer:?}"),
        }
    }

    /// Returns the remedy. Commands are in backticks.
    pub(crate) fn fix(self) -> &'static str {
        match self {
            Self::Unknown => "compare the name with `lictor peering list`",
            Self::Pending => "run `lictor peering establish` there, with this cluster's token",
            Self::Terminated => "establish the peering again",
            Self::Disconnected => "run `lictor doctor` for the cause",
            Self::OwnTrustDomain => "give one of the clusters a CA with another cluster_id",
            Self::NotImported => "ask the peer to add it to its exported-services entry",
            Self::NoMeshEndpoint => {
                "ask the peer to start its sidecar; a Consul peer also needs a mesh gateway"
            }
            Self::InvalidIdentity => "ask the peer to check its trust domain and its resolver",
            Self::LocalGatewayMode => "set the mesh gateway mode of the upstream to remote",
            Self::NotExported => "run `lictor services export -name SERVICE -consumer-peers PEER`",
        }
    }

    pub(crate) fn explain(self, peer: &str, service: &str) -> PathProblem {
        let (problem, fix) = (self.describe(peer, service), self.fix().to_owned());
        PathProblem { problem, fix, ..PathProblem::default() }
    }
}
