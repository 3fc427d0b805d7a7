//! The fields of Envoy's `DeltaDiscoveryRequest` that the server reads.
//!
//! The generated message would also decode the node's metadata and its list of extensions. A few
//! bytes of those fields can take hundreds of bytes in memory.

use std::{collections::BTreeMap, fmt};

pub(crate) const MAX_TICKET_BYTES: usize = 64;

/// A subscription change, and the acknowledgement of a response.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Request {
    #[prost(string, tag = "2")]
    pub type_url: String,
    #[prost(string, repeated, tag = "3")]
    pub subscribe: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    pub unsubscribe: Vec<String>,
    /// The resources that Envoy has from an earlier stream.
    #[prost(btree_map = "string, string", tag = "5")]
    pub initial_versions: BTreeMap<String, String>,
    #[prost(string, tag = "6")]
    pub response_nonce: String,
    #[prost(message, optional, tag = "7")]
    pub rejection: Option<Rejection>,
    /// The secret for this stream's key reports. Envoy's agent adds it to the first request.
    #[prost(string, tag = "1000")]
    pub report_ticket: String,
    /// Envoy's agent sends it in a request without a type, which older servers ignore.
    #[prost(message, optional, tag = "1001")]
    pub key_report: Option<KeyReport>,
    /// Like `report_ticket`, for reports of connections. It is the same on all streams of an Envoy.
    #[prost(string, tag = "1002")]
    pub connection_ticket: String,
    /// The mailboxes in a [`crate::ConnectionReport`]. They are sent like `key_report`.
    #[prost(string, repeated, tag = "1003")]
    pub connected_callers: Vec<String>,
}

/// The state of a JWT provider's keys. xDS has no message for it, so a script calls the agent.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct KeyReport {
    #[prost(fixed64, tag = "1")]
    pub(crate) provider: u64,
    #[prost(bool, tag = "2")]
    pub(crate) has_keys: bool,
}

impl KeyReport {
    pub const SERVICE: &str = "lictor.mesh.v1.Envoy";
    pub const PATH: &str = "/lictor.mesh.v1.Envoy/ReportKeys";
    /// Its value is `TICKET PROVIDER loaded` or `TICKET PROVIDER missing`.
    pub const HEADER: &str = "x-lictor-key-report";

    /// Returns the ticket and the report in a value of [`Self::HEADER`].
    pub fn parse(value: &str) -> Option<(&str, Self)> {
        let (ticket, rest) = value.split_once(' ')?;
        let (provider, state @ ("loaded" | "missing")) = rest.split_once(' ')? else { return None };
        let provider = u64::from_str_radix(provider, 16).ok()?;
        Some((ticket, Self { provider, has_keys: state == "loaded" }))
    }
}

/// Envoy's reason for rejecting a response.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Rejection {
    #[prost(string, tag = "2")]
    pub message: String,
}

/// The part of a stream's first request that is read before the caller is authorized.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Greeting {
    #[prost(message, optional, tag = "1")]
    pub node: Option<Node>,
}

/// Envoy's description of itself.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Node {
    /// The service ID of the proxy's registration.
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(message, optional, tag = "8")]
    build: Option<Build>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Build {
    #[prost(message, optional, tag = "1")]
    version: Option<EnvoyVersion>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct EnvoyVersion {
    #[prost(uint32, tag = "1")]
    pub major: u32,
    #[prost(uint32, tag = "2")]
    pub minor: u32,
    #[prost(uint32, tag = "3")]
    pub patch: u32,
}

/// The newer fields that an Envoy knows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Features {
    pub(crate) sourced_metadata: bool,
    pub(crate) tcp_backoff: bool,
    /// Whether RBAC can match any kind of name in a certificate.
    pub(crate) typed_principals: bool,
    /// Whether outlier detection can eject one endpoint beyond its percentage.
    pub(crate) single_ejection: bool,
    /// Whether a cluster can have a Lua filter.
    pub(crate) cluster_scripts: bool,
    /// Whether it can connect to the application after an authorization check.
    pub(crate) delayed_connections: bool,
    /// Whether an OpenTelemetry log names its service without `common_config`.
    pub(crate) direct_log_service: bool,
}

impl Features {
    pub(crate) fn of(version: Option<EnvoyVersion>) -> Self {
        let since = |minor| version >= Some(EnvoyVersion { major: 1, minor, patch: 0 });
        Self {
            sourced_metadata: since(33),
            tcp_backoff: since(34),
            typed_principals: since(36),
            single_ejection: since(36),
            cluster_scripts: since(36),
            delayed_connections: since(37),
            direct_log_service: since(38),
        }
    }
}

impl Node {
    pub fn version(&self) -> Option<EnvoyVersion> {
        self.build.as_ref()?.version
    }
}

impl fmt::Display for EnvoyVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}
