//! Health check types shared by the catalog and health APIs. Re-exported by [`super::health`].

use std::{collections::BTreeMap, fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize};

use super::is_default;
use crate::{CheckId, GoDuration, NodeName, ServiceId, ServiceName};

/// The status of a check, ordered from best to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckStatus {
    /// Healthy.
    Passing,
    /// Degraded, but still receives traffic.
    Warning,
    /// Unhealthy, and receives no traffic. This is the default until a check's first result.
    #[default]
    Critical,
}

/// Error for a string other than `passing`, `warning` or `critical`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("Invalid check status: '{0}'")]
pub struct InvalidCheckStatus(pub String);

impl CheckStatus {
    /// Returns the name used in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

impl fmt::Display for CheckStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for CheckStatus {
    type Err = InvalidCheckStatus;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "passing" => Ok(Self::Passing),
            "warning" => Ok(Self::Warning),
            "critical" => Ok(Self::Critical),
            other => Err(InvalidCheckStatus(other.to_owned())),
        }
    }
}

impl<'de> Deserialize<'de> for CheckStatus {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        if text.is_empty() {
            return Ok(Self::Critical);
        }
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// A health check in the catalog.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HealthCheck {
    pub node: NodeName,
    /// Unique on the node.
    #[serde(rename = "CheckID")]
    pub check_id: CheckId,
    pub name: String,
    pub status: CheckStatus,
    pub notes: String,
    /// Output of the last run, at most 4096 bytes.
    pub output: String,
    /// The service instance that is checked. Empty for a node check.
    #[serde(rename = "ServiceID")]
    pub service_id: ServiceId,
    /// Service name of the checked instance.
    pub service_name: ServiceName,
    /// Tags of the checked instance.
    pub service_tags: Vec<String>,
    /// For example `http`, `tcp`, `ttl` or `script`.
    #[serde(rename = "Type")]
    pub check_type: String,
    /// Time between runs as a Go duration, or empty.
    pub interval: String,
    /// Timeout of one run as a Go duration, or empty.
    pub timeout: String,
    /// The port on which a sidecar exposes this check's path without mTLS, or 0 if the path is not
    /// exposed.
    pub exposed_port: u16,
    /// Set for a check of a peer. No request can set it.
    #[serde(skip_serializing_if = "is_default", skip_deserializing)]
    pub peer_name: String,
    pub definition: HealthCheckDefinition,
    pub create_index: u64,
    pub modify_index: u64,
}

impl HealthCheck {
    /// Returns the name of the sessions that decide this check's status.
    pub fn followed_session(&self) -> Option<&str> {
        Some(self.definition.session_name.as_str())
            .filter(|name| self.check_type == "session" && !name.is_empty())
    }

    /// Returns whether two checks are equal, ignoring their Raft indexes.
    pub fn same_check(&self, other: &Self) -> bool {
        let strip = |check: &Self| Self { create_index: 0, modify_index: 0, ..check.clone() };
        strip(self) == strip(other)
    }

    /// Returns the output to store when this check's TTL expires. COMPAT: Consul's wording.
    pub fn expired_output(&self) -> String {
        match self.output.as_str() {
            "" => "TTL expired".to_owned(),
            last if last.starts_with("TTL expired") => last.to_owned(),
            last => format!("TTL expired (last output before timeout follows): {last}"),
        }
    }
}

/// The part of a check's definition that is stored in the catalog.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HealthCheckDefinition {
    /// URL to fetch.
    #[serde(rename = "HTTP", skip_serializing_if = "is_default")]
    pub http: String,
    #[serde(skip_serializing_if = "is_default")]
    pub header: BTreeMap<String, Vec<String>>,
    #[serde(skip_serializing_if = "is_default")]
    pub method: String,
    #[serde(skip_serializing_if = "is_default")]
    pub body: String,
    /// Treat a redirect as the final response instead of following it.
    #[serde(skip_serializing_if = "is_default")]
    pub disable_redirects: bool,
    /// Accept any server certificate.
    #[serde(rename = "TLSSkipVerify", skip_serializing_if = "is_default")]
    pub tls_skip_verify: bool,
    /// Name to verify in the server's certificate.
    #[serde(rename = "TLSServerName", skip_serializing_if = "is_default")]
    pub tls_server_name: String,
    /// Address to connect to.
    #[serde(rename = "TCP", skip_serializing_if = "is_default")]
    pub tcp: String,
    /// Perform a TLS handshake after connecting.
    #[serde(rename = "TCPUseTLS", skip_serializing_if = "is_default")]
    pub tcp_use_tls: bool,
    /// Address to send a datagram to.
    #[serde(rename = "UDP", skip_serializing_if = "is_default")]
    pub udp: String,
    /// gRPC health endpoint.
    #[serde(rename = "GRPC", skip_serializing_if = "is_default")]
    pub grpc: String,
    /// Use TLS for the gRPC check.
    #[serde(rename = "GRPCUseTLS", skip_serializing_if = "is_default")]
    pub grpc_use_tls: bool,
    /// Address to send an HTTP/2 ping to.
    #[serde(rename = "H2PING", skip_serializing_if = "is_default")]
    pub h2ping: String,
    /// Use TLS for the HTTP/2 ping.
    #[serde(rename = "H2PingUseTLS", skip_serializing_if = "is_default")]
    pub h2ping_use_tls: bool,
    /// Name of an operating system service to check.
    #[serde(rename = "OSService", skip_serializing_if = "is_default")]
    pub os_service: String,
    /// Program and arguments.
    #[serde(skip_serializing_if = "is_default")]
    pub script_args: Vec<String>,
    /// The Docker container in which the program runs.
    #[serde(rename = "DockerContainerID", skip_serializing_if = "is_default")]
    pub docker_container_id: String,
    /// The shell to use in the container.
    #[serde(skip_serializing_if = "is_default")]
    pub shell: String,
    /// For an alias check, the node whose health this check mirrors.
    #[serde(skip_serializing_if = "is_default")]
    pub alias_node: String,
    /// For an alias check, the service instance whose health this check mirrors.
    #[serde(skip_serializing_if = "is_default")]
    pub alias_service: String,
    /// A check of type `session` passes while its node has a session with this name.
    #[serde(skip_serializing_if = "is_default")]
    pub session_name: String,
    /// The check becomes critical if it receives no update within this time.
    #[serde(rename = "TTL", skip_serializing_if = "is_default")]
    pub ttl: GoDuration,
    /// Time between runs.
    #[serde(alias = "IntervalDuration", skip_serializing_if = "is_default")]
    pub interval: GoDuration,
    /// Timeout of one run.
    #[serde(alias = "TimeoutDuration", skip_serializing_if = "is_default")]
    pub timeout: GoDuration,
    /// Deregister the service once the check has been critical for this long.
    #[serde(alias = "DeregisterCriticalServiceAfterDuration", skip_serializing_if = "is_default")]
    pub deregister_critical_service_after: GoDuration,
    /// Maximum size of the stored output in bytes.
    #[serde(skip_serializing_if = "is_default")]
    pub output_max_size: u32,
}
