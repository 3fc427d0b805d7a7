//! `lictor.mesh.v1`: the gRPC service that provides a sidecar's certificate and configuration.
//!
//! Generated from `proto/lictor/mesh/v1/mesh.proto`. Field numbers are never reused and unknown
//! fields are ignored, so old sidecars work with new servers.

pub mod pacing;
mod protected_addresses;
pub mod saved;

use std::time::Duration;

/// Generated messages, client and server.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    clippy::large_enum_variant,
    reason = "generated code"
)]
pub mod v1 {
    tonic::include_proto!("lictor.mesh.v1");
}

/// Omits the private key, so that no log can contain it.
impl std::fmt::Debug for v1::InlineKeyPair {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("InlineKeyPair").finish_non_exhaustive()
    }
}

/// Response metadata of `Watch`: the ID of the servers' cluster. The indexes of two clusters are not
/// comparable.
pub const CLUSTER_ID: &str = "x-lictor-cluster-id";

/// The TLS 1.2 cipher suites that gateways support, by their OpenSSL names.
pub const GATEWAY_CIPHER_SUITES: [&str; 6] = [
    "ECDHE-ECDSA-AES128-GCM-SHA256",
    "ECDHE-ECDSA-AES256-GCM-SHA384",
    "ECDHE-ECDSA-CHACHA20-POLY1305",
    "ECDHE-RSA-AES128-GCM-SHA256",
    "ECDHE-RSA-AES256-GCM-SHA384",
    "ECDHE-RSA-CHACHA20-POLY1305",
];

/// The protocol version sent with every request.
///
/// A version 1 sidecar requires every upstream to have a listening port or socket. Upstreams for
/// transparent proxying have neither, so servers do not send them to such a sidecar. Version 3
/// adds upstreams for the ports of Kubernetes Services and for pod addresses. Version 4 sends HTTP
/// requests to an endpoint's target port, where older sidecars would use its default port.
pub const PROTOCOL_VERSION: u32 = 4;

/// The header that marks a response made by a sidecar, and names the reason for it.
pub const REASON_HEADER: &str = "x-lictor-reason";

/// Maximum number of bytes of a request's body that an external authorization service receives.
pub const MAX_AUTHORIZATION_BODY_BYTES: u32 = 1 << 20;

/// gRPC metadata key of a Kubernetes token: `authorization: Bearer <token>`.
pub const AUTHORIZATION: &str = "authorization";

/// gRPC metadata key of an ACL token.
pub const ACL_TOKEN: &str = "x-consul-token";

/// Interval at which a sidecar reports its status if nothing has changed.
pub const REPORT_PERIOD: Duration = Duration::from_secs(5 * 60);

/// Maximum number of connection failures in a sidecar's status report.
pub const MAX_REPORTED_FAILURES: usize = 8;

/// Maximum length of each string in a sidecar's status report. Longer strings are truncated.
pub const MAX_REPORTED_TEXT_BYTES: usize = 512;

/// The start of the version in the status report of an Envoy, as in `Envoy 1.40.2`.
pub const ENVOY_VERSION_PREFIX: &str = "Envoy";

/// The result of a reported failure if Envoy has rejected a part of its configuration. The report
/// lists it until Envoy accepts that part.
pub const CONFIG_REJECTED: &str = "config_rejected";

/// The result of a reported failure if a setting cannot be translated for Envoy. The report lists
/// it until the setting changes.
pub const CONFIG_UNSUPPORTED: &str = "config_unsupported";

/// Like [`CONFIG_UNSUPPORTED`], for a setting whose absence stops no traffic.
pub const CONFIG_IGNORED: &str = "config_ignored";

/// The result of a reported failure if calls go to a failover target, although the catalog lists
/// healthy instances of the preferred target.
pub const FAILED_OVER: &str = crate::failure::Class::FailedOver.as_str();

/// The result with which a proxy reports that it avoids a slow or failing instance.
pub const INSTANCE_AVOIDED: &str = crate::failure::Class::InstanceAvoided.as_str();

/// How long server errors eject an instance, unless `BaseEjectionTime` is written.
pub const DEFAULT_EJECTION_TIME: Duration = Duration::from_secs(20);

/// The time in which an instance that joins a running service reaches its full share.
pub const SLOW_START_TIME: Duration = Duration::from_secs(20);

/// The result with which a transparent pod reports that it cannot show its callers' addresses.
pub const NO_CALLER_ADDRESS: &str = crate::failure::Class::NoCallerAddress.as_str();

/// Age up to which a [`FAILED_OVER`] or [`INSTANCE_AVOIDED`] report is current. A proxy repeats them
/// sooner.
pub const MAX_FAILOVER_AGE_SECONDS: i64 = 60;

/// Returns whether a failure with this result is a lasting problem of an Envoy's configuration.
pub fn is_config_problem(result: &str) -> bool {
    matches!(result, CONFIG_REJECTED | CONFIG_UNSUPPORTED | CONFIG_IGNORED)
}
