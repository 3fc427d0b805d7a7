//! Codes for failures. Programs decide by these codes, so that messages can be reworded.

mod class;

use serde::{Deserialize, Serialize};

pub use self::class::Class;

/// The result that a terminating gateway reports for a linked service that it cannot serve.
pub const LINK_UNUSABLE: &str = "link_unusable";

/// Distinguishes failures that proxies report with the same result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FailureCause {
    /// The ext-authz service denied the call.
    AuthorizerDenied,
    /// The ext-authz service gave no decision.
    AuthorizerFailed,
    /// The sidecar could not open a connection to its application.
    ApplicationUnreachable,
    /// The request's body exceeds the limit of a gateway's access policy.
    BodyTooLarge,
    /// The other side does not support TLS 1.3.
    OldTlsVersion,
    /// The destination's proxy sent the result, and only that proxy has the details.
    Relayed,
    /// Any other cause, including one that only a newer version knows.
    #[default]
    #[serde(other)]
    Unknown,
}

impl FailureCause {
    /// Returns the code in a proxy's reports. It is empty for an unknown cause.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::AuthorizerDenied => "authorizer_denied",
            Self::AuthorizerFailed => "authorizer_failed",
            Self::ApplicationUnreachable => "application_unreachable",
            Self::BodyTooLarge => "body_too_large",
            Self::OldTlsVersion => "old_tls_version",
            Self::Relayed => "relayed",
            Self::Unknown => "",
        }
    }
}

/// Why an agent cannot join a gossip pool. Earlier variants take precedence.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum JoinCause {
    /// This agent has a gossip key, and the peer has none or is another program.
    UnencryptedPeer,
    /// The agents have different gossip keys, or only one has a key.
    GossipKey,
    /// The peer belongs to another datacenter.
    OtherDatacenter,
    /// Another agent has the same node name.
    NameInUse,
    /// A cloud auto-join entry is invalid, or its lookup failed.
    AutoJoin,
    /// Any other cause, including one that only a newer version knows.
    #[default]
    #[serde(other)]
    Unknown,
}

/// Why a config entry is not fully applied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum UnappliedCause {
    /// Envoy applies all settings, but lictor's sidecar does not.
    EnvoyOnly,
    /// No terminating gateway links the entry's `Destination`.
    UnlinkedDestination,
    /// A route that is attached to a Kubernetes Service takes precedence.
    AttachedRoute,
    /// Any other cause, including one that only a newer version knows.
    #[default]
    #[serde(other)]
    Unknown,
}

/// Why a service cannot be reached through gateways.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum PathCause {
    /// No terminating gateway links the service's `Destination`.
    UnlinkedDestination,
    /// A datacenter has no healthy mesh gateway.
    NoMeshGateway,
    /// The service has no healthy terminating gateway.
    NoTerminatingGateway,
    /// Any other cause, including one that only a newer version knows.
    #[default]
    #[serde(other)]
    Unknown,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reported_causes_parse_and_newer_ones_are_unknown() {
        let parse = |code: &str| serde_json::from_value::<FailureCause>(code.into()).unwrap();
        for cause in [
            FailureCause::AuthorizerDenied,
            FailureCause::AuthorizerFailed,
            FailureCause::ApplicationUnreachable,
            FailureCause::BodyTooLarge,
            FailureCause::Relayed,
            FailureCause::Unknown,
        ] {
            assert_eq!(parse(cause.as_str()), cause);
        }
        assert_eq!(parse("newer"), FailureCause::Unknown);
    }

    #[test]
    fn failed_authorizer_is_logged_as_a_denial() {
        assert_eq!(
            Class::parse(crate::traffic::EXTERNAL_FAILED_REASON),
            Some(Class::ExternalFailed)
        );
        assert_eq!(Class::ExternalFailed.as_str(), "external_denied");
    }
}
