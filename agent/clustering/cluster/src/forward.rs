//! Forwards requests from a client agent to the servers, and from any agent to other datacenters.
//!
//! An HTTP API request is forwarded whole and handled as if it had arrived at the server directly.
//! Endpoints therefore need no forwarding logic of their own.
//!
//! Servers are tried in turn until the hold timeout. A request is retried if it was definitely not
//! executed. A read is also retried if the connection breaks. A write that may have been executed
//! is never retried.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method, StatusCode};
use lictor_api::server::{
    PROTOCOL_VERSION,
    v1::{self, forward_client::ForwardClient},
};
use lictor_config::runtime::Rate;
use lictor_core::state::acl::SecretHash;
use lictor_runtime::backoff::{Backoff, MAX_JITTER_FRACTION};
use lictor_telemetry::metrics;
use lictor_transport::{
    MAX_REQUEST_BYTES,
    connections::{Connection, Connections},
    servers::Servers,
};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use crate::{
    message::{Request, Response},
    rate::Bucket,
};

/// Time allowed for a server's response, in addition to the wait of a blocking query. It is long
/// enough for a leader election followed by a Raft write that times out.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(40);
/// Timeout for a DNS query at one server.
const DNS_TIMEOUT: Duration = Duration::from_secs(3);
/// Total timeout for a forwarded DNS query, including connecting. Most DNS clients give up after
/// five seconds. Failing earlier lets them try another name server.
const DNS_DEADLINE: Duration = Duration::from_secs(4);
/// Timeout for resolving a token at one server.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes reserved in a forwarded request for everything except the body, such as the URI and the
/// headers.
const MAX_HEAD_BYTES: usize = 1 << 20;
/// Delay before retrying a request that a server rejected. This is also the initial backoff delay
/// after the connection attempts to all servers have failed.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum backoff delay after the connection attempts to all servers have failed. Each attempt
/// costs the server a TLS handshake. The backoff therefore protects servers that reject all agents,
/// for example after certificates have expired.
const MAX_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// A failure to forward a request.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ForwardError {
    /// No server in the local datacenter is known through gossip. Nothing was sent.
    #[error("no known servers")]
    NoServers,
    /// No server in the remote datacenter is known through gossip. Nothing was sent.
    #[error("no path to datacenter {0:?}")]
    NoPath(String),
    /// The call failed after the request was sent. The request may have been executed.
    #[error("rpc error making call: {0}")]
    Call(String),
    /// The request or response does not fit in one message. This mostly affects snapshots.
    #[error(
        "the {0} is larger than the {MAX_REQUEST_BYTES} bytes that agents forward; contact a server directly"
    )]
    TooLarge(&'static str),
    /// No server was reachable within `rpc_hold_timeout`. The request was not executed.
    #[error("no server could be reached: {0}")]
    Unreachable(String),
}

/// Forwards requests to servers.
pub struct Forwarder {
    connections: Arc<Connections>,
    /// Separate connections for blocking queries. One connection carries at most a few thousand
    /// concurrent streams. Blocking queries could use all of them, and other calls would then have
    /// to wait.
    blocking: Connections,
    servers: Arc<Servers>,
    datacenter: String,
    node_name: String,
    hold_timeout: Duration,
    rate: Bucket,
    /// The setting `security.allow_plaintext`.
    allows_plaintext: AtomicBool,
}

impl Forwarder {
    /// Creates the forwarder for the agent `node_name` in `datacenter`. `hold_timeout` limits how
    /// long a request waits for an available server.
    pub fn new(
        connections: Arc<Connections>,
        servers: Arc<Servers>,
        datacenter: String,
        node_name: String,
        hold_timeout: Duration,
    ) -> Self {
        let (blocking, rate) = (connections.separate(), Bucket::default());
        Self {
            connections,
            blocking,
            servers,
            datacenter,
            node_name,
            hold_timeout,
            rate,
            allows_plaintext: AtomicBool::new(false),
        }
    }

    pub fn servers(&self) -> &Arc<Servers> {
        &self.servers
    }

    pub fn datacenter(&self) -> &str {
        &self.datacenter
    }

    pub fn node_name(&self) -> &str {
        &self.node_name
    }

    pub fn connections(&self) -> &Connections {
        &self.connections
    }

    pub(crate) fn hold_timeout(&self) -> Duration {
        self.hold_timeout
    }

    /// Returns whether the rate limit allows forwarding another request. `None` means unlimited.
    pub fn admits(&self, rate: Option<Rate>) -> bool {
        rate.is_none_or(|rate| self.rate.take(rate.per_second, rate.burst))
    }

    /// Forwards an HTTP API request to a server in `datacenter`. `longest_wait` is the maximum time
    /// the request may block (`max_query_time`), or zero for a non-blocking request.
    pub async fn http(
        &self,
        datacenter: &str,
        request: &Request,
        longest_wait: Duration,
    ) -> Result<Response, ForwardError> {
        if request.body.len() > MAX_REQUEST_BYTES - MAX_HEAD_BYTES {
            return Err(ForwardError::TooLarge("request"));
        }
        let message = self.message(request);
        let call = |connection: Connection| {
            let message = message.clone();
            async move {
                let mut client = ForwardClient::new(connection)
                    .max_decoding_message_size(MAX_REQUEST_BYTES)
                    .max_encoding_message_size(MAX_REQUEST_BYTES);
                client.http(message).await
            }
        };
        let is_read = *request.method() == Method::GET;
        let blocks = is_read && request.has("index");
        let connections = if blocks { &self.blocking } else { &*self.connections };
        let limit = response_timeout(longest_wait);
        Ok(to_response(self.call(connections, datacenter, limit, is_read, call).await?))
    }

    /// Forwards a non-blocking HTTP API request to a specific server in the local datacenter.
    pub async fn http_at(
        &self,
        address: SocketAddr,
        request: &Request,
    ) -> Result<Response, ForwardError> {
        let connection = self.connections.connect(address, &self.datacenter).await;
        let connection =
            connection.map_err(|error| ForwardError::Unreachable(error.to_string()))?;
        let connection = self.servers.within_cluster(connection);
        let response = self.http_on(connection, request, Duration::ZERO).await;
        response.map_err(|status| ForwardError::Call(status.message().to_owned()))
    }

    /// Sends an HTTP API request once, on `connection`.
    pub(crate) async fn http_on(
        &self,
        connection: Connection,
        request: &Request,
        longest_wait: Duration,
    ) -> Result<Response, Status> {
        let mut client = ForwardClient::new(connection)
            .max_decoding_message_size(MAX_REQUEST_BYTES)
            .max_encoding_message_size(MAX_REQUEST_BYTES);
        let reply = timeout(response_timeout(longest_wait), client.http(self.message(request)));
        let reply = reply.await.map_err(|_| Status::deadline_exceeded("no response in time"))??;
        Ok(to_response(reply.into_inner()))
    }

    /// Forwards a DNS message to a server in `datacenter` on behalf of this agent.
    pub async fn dns(
        &self,
        datacenter: &str,
        request: v1::DnsRequest,
    ) -> Result<Bytes, ForwardError> {
        // A remote datacenter's catalog does not contain this node.
        let node = if datacenter == self.datacenter { &*self.node_name } else { "" };
        let (protocol_version, node) = (PROTOCOL_VERSION, node.to_owned());
        let request = v1::DnsRequest { protocol_version, node, ..request };
        let call = |connection: Connection| {
            let request = request.clone();
            async move { ForwardClient::new(connection).dns(request).await }
        };
        let reply = self.call(&self.connections, datacenter, DNS_TIMEOUT, true, call);
        let reply = timeout(DNS_DEADLINE, reply).await;
        let late = |_| Err(ForwardError::Unreachable("no response in time".to_owned()));
        Ok(reply.unwrap_or_else(late)?.message)
    }

    /// Fetches a token with its roles and policies from a server in `datacenter`, encoded as a
    /// state snapshot. Returns `None` if the token does not exist.
    pub async fn resolve_token(
        &self,
        datacenter: &str,
        hash: &SecretHash,
    ) -> Result<Option<Bytes>, ForwardError> {
        let request = v1::ResolveTokenRequest {
            protocol_version: PROTOCOL_VERSION,
            secret_hash: Bytes::copy_from_slice(hash),
        };
        let call = |connection: Connection| {
            let request = request.clone();
            async move {
                let client = ForwardClient::new(connection);
                client.max_decoding_message_size(MAX_REQUEST_BYTES).resolve_token(request).await
            }
        };
        let response =
            self.call(&self.connections, datacenter, RESOLVE_TIMEOUT, true, call).await?;
        Ok(response.state)
    }

    /// Applies `security.allow_plaintext` to the exchanges with other datacenters.
    pub fn allow_plaintext(&self, is_allowed: bool) {
        self.allows_plaintext.store(is_allowed, Ordering::Relaxed);
    }

    pub(crate) fn allows_plaintext(&self) -> bool {
        self.allows_plaintext.load(Ordering::Relaxed)
    }

    /// Connects to any server in `datacenter`. Returns the server's address and the connection.
    pub async fn connect(
        &self,
        datacenter: &str,
    ) -> Result<(SocketAddr, Connection), ForwardError> {
        self.connect_to_any_server(&self.connections, datacenter).await
    }

    /// Like [`Self::connect`], with another set of connections.
    pub async fn connect_to_any_server(
        &self,
        connections: &Connections,
        datacenter: &str,
    ) -> Result<(SocketAddr, Connection), ForwardError> {
        let deadline = Instant::now() + self.hold_timeout;
        let mut last = self.no_servers_error(datacenter);
        let mut backoff = Backoff::new(RETRY_INTERVAL, MAX_RETRY_INTERVAL);
        loop {
            for server in self.servers.to_try(datacenter) {
                match connections.connect(server.address, &server.datacenter).await {
                    Ok(connection) if datacenter == self.datacenter => {
                        return Ok((server.address, self.servers.within_cluster(connection)));
                    }
                    Ok(connection) => return Ok((server.address, connection)),
                    Err(error) => {
                        tracing::debug!(server = server.name, address = %server.address, "failed to connect to server");
                        self.report_failure(&server.datacenter, server.address);
                        last = ForwardError::Unreachable(error.to_string());
                    }
                }
            }
            // If no server is known, fail immediately instead of waiting for gossip.
            let is_known = !matches!(last, ForwardError::NoPath(_) | ForwardError::NoServers);
            if !is_known || Instant::now() >= deadline {
                return Err(last);
            }
            sleep(backoff.next_pause()).await;
        }
    }

    /// Calls servers in turn until one accepts the request. A server that is stopping, has no
    /// leader or belongs to another cluster rejects the request without executing it. A read is
    /// also retried after a broken connection.
    async fn call<T, F>(
        &self,
        connections: &Connections,
        datacenter: &str,
        limit: Duration,
        is_read: bool,
        call: impl Fn(Connection) -> F,
    ) -> Result<T, ForwardError>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        // Measure `rpc_hold_timeout` from the first failure, not from the start of the request,
        // because a blocking query may run for minutes before its server leaves.
        let mut refused = None;
        loop {
            let (address, connection) = self.connect_to_any_server(connections, datacenter).await?;
            // Update the metrics only after connecting, so that a client cannot create metric
            // labels by naming unknown datacenters.
            if datacenter == self.datacenter {
                metrics::CLIENT_RPC.increment();
            } else {
                metrics::RPC_CROSS_DC.with(&[datacenter]).increment();
            }
            let status = match timeout(limit, call(connection)).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded("no response in time"),
            };
            metrics::CLIENT_RPC_FAILED.increment();
            self.report_failure(datacenter, address);
            let deadline = *refused.get_or_insert_with(Instant::now) + self.hold_timeout;
            if status.code() == Code::OutOfRange {
                return Err(ForwardError::TooLarge("response"));
            }
            let is_refusal = status.code() == Code::FailedPrecondition;
            // Drop the connection only if it is broken. A timeout does not prove that, because the
            // server may be waiting for another datacenter. A dropped connection also stays open
            // while other requests use it. Reconnecting after every timeout would therefore exhaust
            // the server's connection limit.
            let is_broken = is_broken(status.code());
            if is_broken {
                self.connections.forget(address);
                self.blocking.forget(address);
            }
            let may_retry = is_refusal || is_read && is_broken;
            if !may_retry || Instant::now() >= deadline {
                return Err(ForwardError::Call(status.message().to_owned()));
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn no_servers_error(&self, datacenter: &str) -> ForwardError {
        if datacenter == self.datacenter {
            ForwardError::NoServers
        } else {
            ForwardError::NoPath(datacenter.to_owned())
        }
    }

    /// Reports that a call to the server at `address` failed. If requests to `datacenter` currently
    /// try that server first, later requests try the next server first.
    pub fn report_failure(&self, datacenter: &str, address: SocketAddr) {
        // When many calls to one server fail together, only the first failure changes the preferred
        // server.
        let first = self.servers.to_try(datacenter).into_iter().next();
        if first.is_some_and(|first| first.address == address) {
            self.servers.prefer_next(1);
        }
    }

    /// Converts an HTTP API request into the gRPC message that is forwarded to a server.
    fn message(&self, request: &Request) -> v1::HttpRequest {
        let headers = request.forwarded_headers();
        v1::HttpRequest {
            protocol_version: PROTOCOL_VERSION,
            method: request.method().to_string(),
            uri: request.uri().to_owned(),
            headers: headers
                .map(|(name, value)| v1::Header { name: name.to_string(), value: value.into() })
                .collect(),
            body: request.body.clone(),
            datacenter: self.datacenter.clone(),
            node: self.node_name.clone(),
            client: request.client().map_or_else(String::new, |address| address.to_string()),
        }
    }
}

/// Returns the timeout for a request that blocks for up to `longest_wait`.
fn response_timeout(longest_wait: Duration) -> Duration {
    longest_wait + longest_wait.mul_f64(MAX_JITTER_FRACTION) + RESPONSE_TIMEOUT
}

/// Returns whether a status code indicates a broken connection rather than a server response.
pub(crate) fn is_broken(code: Code) -> bool {
    matches!(code, Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled)
}

fn to_response(reply: v1::HttpResponse) -> Response {
    let status = u16::try_from(reply.status).ok().and_then(|code| StatusCode::from_u16(code).ok());
    let mut response = Response::empty(status.unwrap_or(StatusCode::BAD_GATEWAY));
    for header in reply.headers {
        if let (Ok(name), Ok(value)) =
            (HeaderName::from_bytes(header.name.as_bytes()), HeaderValue::from_bytes(&header.value))
        {
            response.headers.insert(name, value);
        }
    }
    response.body = reply.body;
    response
}

#[cfg(test)]
mod tests;
