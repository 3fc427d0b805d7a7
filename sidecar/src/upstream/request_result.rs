//! Classifies the result of an HTTP request for the health of its instance.

use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use lictor_l7::pool::MAX_HTTP2_CONNECTIONS;
use lictor_sidecar_base::outcome::Class;

use super::{
    Failover,
    cluster::{Attempt, Reply},
};

pub(crate) const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// Maximum number of closed pooled connections that one request tries without blaming the instance.
const MAX_STALE_CONNECTIONS: u32 = 3;

impl Reply {
    pub(crate) fn of<B>(response: &Response<B>) -> Self {
        match response.status() {
            StatusCode::TOO_MANY_REQUESTS => Self::Throttled,
            status if status.is_server_error() => Self::ServerError,
            _ => Self::of_grpc_status(response.headers()),
        }
    }

    /// Reads headers or trailers. The gRPC statuses are those that correspond to 429 and 5xx.
    pub(crate) fn of_grpc_status(headers: &HeaderMap) -> Self {
        match headers.get(GRPC_STATUS).map(HeaderValue::as_bytes) {
            Some(b"8") => Self::Throttled,
            Some(b"2" | b"4" | b"12" | b"13" | b"14" | b"15") => Self::ServerError,
            _ => Self::Served,
        }
    }
}

/// The connection on which a request has failed before it reached the instance.
#[derive(Clone, Copy)]
pub(crate) struct ClosedConnection {
    pub(crate) is_reused: bool,
    /// Whether it is an HTTP/2 connection to an application, and not to a sidecar.
    pub(crate) is_http2_application: bool,
}

/// The number of closed pooled connections that one request has tried.
#[derive(Default)]
pub(crate) struct StaleConnections(u32);

impl StaleConnections {
    /// Lets the request try the instance again if the connection may only have been stale.
    /// Otherwise records a failure of the instance.
    pub(crate) fn record(
        &mut self,
        failover: &mut Failover<'_>,
        attempt: &Attempt,
        connection: ClosedConnection,
        reason: &str,
    ) {
        attempt.instance.pools.drop_idle_connections();
        let is_stale = match connection.is_http2_application {
            true => self.0 + 1 < MAX_HTTP2_CONNECTIONS,
            false => connection.is_reused && self.0 < MAX_STALE_CONNECTIONS,
        };
        if is_stale {
            self.0 += 1;
            failover.allow_again(attempt);
        } else {
            failover.record_failure(attempt, Class::ConnectFailed, reason);
        }
    }
}
