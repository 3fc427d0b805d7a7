//! The properties of a request that appear in its log line and its span.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use http::{Version, header, request::Parts};
use lictor_sidecar_base::target::GatewayHop;

use crate::metrics::requests::RouteMetrics;

/// The route and target of a request that ended before it had a route.
pub(super) const NO_ROUTE: &str = "none";

#[derive(Debug, Clone)]
pub(super) struct RequestDetails {
    pub(super) method: InlineText<16>,
    /// Without the query string, which may contain credentials.
    pub(super) path: InlineText<128>,
    pub(super) request_id: InlineText<64>,
    pub(super) route: Option<Arc<RouteMetrics>>,
    pub(super) destination: Option<SocketAddr>,
    /// The gateway at `destination`, if the request goes through one.
    pub(super) gateway: Option<Arc<GatewayHop>>,
    /// The datacenter of the caller (inbound) or of the target (outbound), if it is another one.
    pub(super) peer_datacenter: Option<Arc<str>>,
    pub(super) edge: Option<Box<EdgeDetails>>,
}

/// The additional fields in the access log of an ingress gateway or an API gateway.
#[derive(Debug, Clone)]
pub struct EdgeDetails {
    /// The client behind the trusted hops.
    pub client: IpAddr,
    pub(super) version: Version,
    pub(super) host: Option<InlineText<256>>,
    pub(super) user_agent: Option<InlineText<256>>,
    /// `None` without a body, and if the client has left before the response.
    pub request_bytes: Option<u64>,
    pub response_bytes: u64,
    pub(super) time_to_headers: Option<Duration>,
}

impl EdgeDetails {
    pub(super) fn new(client: IpAddr, request: &Parts) -> Box<Self> {
        let [host, user_agent] = [header::HOST, header::USER_AGENT]
            .map(|name| Some(InlineText::new(request.headers.get(name)?.as_bytes())));
        let (request_bytes, response_bytes, time_to_headers) = Default::default();
        Box::new(Self {
            client,
            version: request.version,
            host,
            user_agent,
            request_bytes,
            response_bytes,
            time_to_headers,
        })
    }
}

impl RequestDetails {
    /// Prefers the route's name for the service, because a connection can outlive a rename.
    pub(super) fn service_name<'a>(&'a self, of_connection: &'a str) -> &'a str {
        self.route.as_ref().map_or(of_connection, |metrics| &*metrics.service)
    }

    pub(super) fn gateway_name(&self) -> Option<&str> {
        self.gateway.as_ref().and_then(|gateway| gateway.gateway_name())
    }

    pub(super) fn route_name(&self) -> &str {
        self.route.as_ref().map_or(NO_ROUTE, |metrics| &*metrics.route)
    }

    pub(super) fn target_name(&self) -> &str {
        self.route.as_ref().map_or(NO_ROUTE, |metrics| &*metrics.target)
    }
}

/// A copy of the first `N` bytes of a client's text, displayed as escaped ASCII.
///
/// Copying needs no allocation. A reference to the original would keep the connection's whole read
/// buffer from being reused until the response ends.
#[derive(Debug, Clone)]
pub(super) struct InlineText<const N: usize> {
    bytes: [u8; N],
    original_length: usize,
}

impl<const N: usize> InlineText<N> {
    pub(super) fn new(text: &[u8]) -> Self {
        let (mut bytes, kept) = ([0; N], text.len().min(N));
        bytes[..kept].copy_from_slice(&text[..kept]);
        Self { bytes, original_length: text.len() }
    }
}

impl<const N: usize> fmt::Display for InlineText<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = if self.original_length > N { "..." } else { "" };
        write!(f, "{}{suffix}", self.bytes[..self.original_length.min(N)].escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_truncated_and_escaped() {
        let display = |text: &[u8]| InlineText::<4>::new(text).to_string();
        assert_eq!([display(b""), display(b"/abc"), display(b"/abcd")], ["", "/abc", "/abc..."]);
        assert_eq!(display(b"\n\xff"), r"\n\xff");
    }
}
