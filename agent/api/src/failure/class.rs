//! The results of connections and requests, and their names.

/// How a connection ended. The values are fixed, because they are metric labels and the access
/// log's `result` field.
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
    /// the peer's certificate or root was revoked.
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
    /// Calls avoid an instance that passes its checks, because it is slow or fails. This is never the
    /// result of a call.
    InstanceAvoided,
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
    /// An access policy of a gateway excludes the client's address.
    AddressDenied,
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
    /// The host of an HTTP request belongs to another listener than the connection's server name.
    Misdirected,
    /// The copy of an HTTP request was not sent to its mirror, to keep the original fast.
    MirrorDropped,
}

impl Class {
    /// The connection results that do not count as failures. The Helm chart's dashboard uses the
    /// same list. `Reset` is included because a sidecar also sees a reset when its peer closes a
    /// connection for an ordinary reason.
    pub const NON_FAILURES: [Self; 5] =
        [Self::Ok, Self::Reset, Self::Probe, Self::IdleTimeout, Self::Drained];

    /// Returns whether the result counts as a failure.
    pub fn is_failure(self) -> bool {
        !Self::NON_FAILURES.contains(&self)
    }

    /// Returns the name in logs, metrics and responses.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::ExternalFailed => Self::ExternalDenied.traffic_reason(),
            _ => self.traffic_reason(),
        }
    }
}

/// Derives both conversions from one list, which the compiler checks for completeness.
macro_rules! names {
    ($($class:ident => $name:literal,)*) => {
        impl Class {
            const fn traffic_reason(self) -> &'static str {
                match self {
                    $(Self::$class => $name,)*
                }
            }

            /// Parses a result or a reason in live traffic. Returns `None` for other reasons, such
            /// as `http_503`, and for the classes of a newer version.
            pub fn parse(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$class),)*
                    _ => None,
                }
            }
        }
    };
}

names! {
    Ok => "ok",
    Reset => "reset",
    Probe => "probe",
    HandshakeFailed => "handshake_failed",
    IdentityRefused => "identity_refused",
    Denied => "denied",
    Revoked => "revoked",
    IdleTimeout => "idle_timeout",
    DialFailed => "dial_failed",
    NoEndpoints => "no_endpoints",
    ConnectFailed => "connect_failed",
    FailedOver => "failed_over",
    InstanceAvoided => "instance_avoided",
    NoCallerAddress => "no_caller_address",
    Unsupported => "unsupported",
    NotReady => "not_ready",
    TooMany => "too_many_connections",
    TooManyHandshakes => "too_many_handshakes",
    MemoryPressure => "memory_pressure",
    Stalled => "stalled",
    Drained => "drained",
    BadRequest => "bad_request",
    JwtRefused => "jwt_refused",
    AddressDenied => "address_denied",
    ExternalDenied => "external_denied",
    RateLimited => "rate_limited",
    TooManyRequests => "too_many_requests",
    RequestTimeout => "request_timeout",
    UpstreamReset => "upstream_reset",
    NoRoute => "no_route",
    InvalidRoute => "invalid_route",
    Misdirected => "misdirected",
    MirrorDropped => "mirror_dropped",
    ExternalFailed => "external_failed",
}
