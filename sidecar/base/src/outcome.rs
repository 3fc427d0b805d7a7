//! The outcome of a connection, as reported by metrics and the access log.
//!
//! [`Class`] has a fixed set of values, because it is used as a metric label and as the access
//! log's `result` field.

use std::{fmt, io};

use lictor_copy::MemoryPressure;

/// Which kind of listener accepted the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// From the mesh to the application.
    Inbound,
    /// From the application to the mesh.
    Outbound,
}

/// How a connection ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// Both sides closed the connection cleanly.
    Ok,
    /// One side aborted the connection.
    Reset,
    /// The peer disconnected before or during the TLS handshake, as a TCP health check does.
    Probe,
    /// The TLS handshake failed or took too long.
    HandshakeFailed,
    /// The peer's certificate or identity is not acceptable.
    IdentityRefused,
    /// The connection was not authorized. Either no intention allows it, the client's pod was
    /// deleted, or the mesh forbids destinations outside the mesh.
    Denied,
    /// An open connection was reset because an intention changed, the client's pod was deleted, or
    /// the peer's root was removed.
    Revoked,
    /// No data moved in either direction for the idle timeout.
    IdleTimeout,
    /// The application could not be reached.
    DialFailed,
    /// The upstream has no healthy instance.
    NoEndpoints,
    /// No endpoint could be reached.
    ConnectFailed,
    /// Calls go to a failover target, because healthy instances cannot be used. This is never the
    /// result of a call.
    FailedOver,
    /// The application cannot see its callers' addresses. This is never the result of a call.
    NoCallerAddress,
    /// The upstream is not supported, or the connection has no destination.
    Unsupported,
    /// There is no certificate or no configuration yet.
    NotReady,
    /// The connection limit of the sidecar, the service or the upstream was reached.
    TooMany,
    /// The limit on concurrent handshakes was reached, in total or for the peer's address.
    TooManyHandshakes,
    /// The connection was rejected because stalled connections use too much memory.
    MemoryPressure,
    /// The connection was reset to free memory, because its peer had not been reading for longer
    /// than any other connection's peer.
    Stalled,
    /// The connection was reset because it was still open when the shutdown grace period ended.
    Drained,
    /// An HTTP request is malformed, ambiguous or too large.
    BadRequest,
    /// An HTTP request lacks a valid JWT that an intention requires.
    JwtRefused,
    /// The external authorization service denied the request or connection.
    ExternalDenied,
    /// The external authorization service gave no decision. Only live traffic tells this from a
    /// denial; logs, metrics and responses use the same name for both.
    ExternalFailed,
    /// An HTTP request exceeded the service's rate limit.
    RateLimited,
    /// The limit on concurrent or pending HTTP requests was reached.
    TooManyRequests,
    /// An HTTP request exceeded a configured timeout.
    RequestTimeout,
    /// The destination broke off an HTTP exchange, or sent an invalid response.
    UpstreamReset,
    /// No host or route of a gateway matches an HTTP request or a TLS server name.
    NoRoute,
    /// The route of a gateway has invalid settings or no destination, or leads back to the gateway.
    InvalidRoute,
}

impl Class {
    /// The connection results that do not count as failures. The Helm chart's dashboard uses the
    /// same list. `Reset` is included because a sidecar also sees a reset when its peer closes a
    /// connection for an ordinary reason.
    const NON_FAILURES: [Self; 5] =
        [Self::Ok, Self::Reset, Self::Probe, Self::IdleTimeout, Self::Drained];

    pub fn is_failure(self) -> bool {
        !Self::NON_FAILURES.contains(&self)
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Reset => "reset",
            Self::Probe => "probe",
            Self::HandshakeFailed => "handshake_failed",
            Self::IdentityRefused => "identity_refused",
            Self::Denied => "denied",
            Self::Revoked => "revoked",
            Self::IdleTimeout => "idle_timeout",
            Self::DialFailed => "dial_failed",
            Self::NoEndpoints => "no_endpoints",
            Self::ConnectFailed => "connect_failed",
            Self::FailedOver => "failed_over",
            Self::NoCallerAddress => "no_caller_address",
            Self::Unsupported => "unsupported",
            Self::NotReady => "not_ready",
            Self::TooMany => "too_many_connections",
            Self::TooManyHandshakes => "too_many_handshakes",
            Self::MemoryPressure => "memory_pressure",
            Self::Stalled => "stalled",
            Self::Drained => "drained",
            Self::BadRequest => "bad_request",
            Self::JwtRefused => "jwt_refused",
            Self::ExternalDenied | Self::ExternalFailed => "external_denied",
            Self::RateLimited => "rate_limited",
            Self::TooManyRequests => "too_many_requests",
            Self::RequestTimeout => "request_timeout",
            Self::UpstreamReset => "upstream_reset",
            Self::NoRoute => "no_route",
            Self::InvalidRoute => "invalid_route",
        }
    }
}

impl Side {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Inbound => "inbound",
            Self::Outbound => "outbound",
        }
    }
}

/// The result class of a connection, and the reason for a failure.
#[derive(Debug, Clone)]
pub struct Outcome {
    pub class: Class,
    pub reason: Option<String>,
}

impl Outcome {
    pub fn new(class: Class) -> Self {
        Self { class, reason: None }
    }

    pub fn because(class: Class, reason: impl fmt::Display) -> Self {
        Self { class, reason: Some(reason.to_string()) }
    }

    pub fn copy_failed(error: io::Error) -> Self {
        let class = if MemoryPressure::is_cause_of(&error) { Class::Stalled } else { Class::Reset };
        Self::because(class, error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dashboard_uses_the_same_failure_classes() {
        let dashboard = include_str!("../../../charts/lictor/monitoring/mesh.json");
        let ordinary = Class::NON_FAILURES.map(Class::as_str).join("|");
        let excluded = format!(r#"result!~\"{ordinary}\""#);
        assert!(dashboard.contains(&excluded), "no panel has {excluded}");
    }
}
