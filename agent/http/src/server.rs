//! Listeners and connections: HTTP/1.1 and HTTP/2 over TCP, TLS and Unix sockets.
//!
//! INVARIANT: every resource that a client can hold is limited:
//! - connections, per address and in total;
//! - concurrent requests per connection;
//! - time for handshakes, headers and bodies;
//! - memory for request bodies (`body.rs`) and unread responses (`unread.rs`).
//!
//! At shutdown, blocking queries end immediately and other requests get a grace period to finish.
//!
//! HTTP/2 requests with the content type `application/grpc` go to the gRPC services.

mod group;
mod limits;
mod receive;
mod unread;

use std::{
    convert::Infallible,
    io,
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, join_all},
    stream,
};
use http::{
    Method, StatusCode, Version,
    header::{CONTENT_TYPE, HeaderName},
};
use http_body_util::{Either, Full, StreamBody};
use hyper::{
    body::{Frame, Incoming},
    server::conn::http2,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use lictor_cluster::message::{self, headers};
use lictor_config::runtime::Network;
use lictor_node::Agent;
use lictor_runtime::{
    Tasks,
    accept::{self, Accepted, Connections, Slot},
};
use lictor_server::ServerError;
use lictor_transport::{listener::Streams, tls::TlsConfig};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream, UnixListener, UnixStream},
    sync::Semaphore,
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use super::{
    Api, HttpError, Peer, Request, Response,
    body::{self, BodyBudget},
    dispatch::{find, handle_request},
    origin::{self, OriginHeaders, RequestInfo},
    routes::{Route, RouteMatch},
};
use crate::connection::{Body, HeaderLimits, ResponseFuture};
use group::ListenerGroup;
pub use limits::{ServerLimits, StreamLimit};
use receive::will_send_body;
use unread::{CHUNK_BYTES, UnreadBudget};

/// Timeout for the headers of the first request. Kept short, so that unused connections do not
/// count against the connection limit for long.
const FIRST_HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the headers of later requests, and therefore the idle timeout. It exceeds the 90 s
/// idle timeout of Go clients, so that they never reuse a connection that is being closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Time for a rejected client to read the error before the connection closes.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
/// The response to a client with too many connections.
const TOO_MANY_CONNECTIONS_RESPONSE: (StatusCode, &str) = (
    StatusCode::TOO_MANY_REQUESTS,
    "Your IP is issuing too many concurrent connections, please rate limit your calls\n",
);
/// The response to plain HTTP on an HTTPS port. COMPAT: matches Go's message.
const NOT_HTTPS_RESPONSE: (StatusCode, &str) =
    (StatusCode::BAD_REQUEST, "Client sent an HTTP request to an HTTPS server.\n");
/// Size of the buffer for the first bytes of a connection, which reveal the HTTP version. Kept
/// small, because the buffer lives as long as the connection.
const FIRST_READ_BYTES: usize = 16;
/// HTTP/1: default maximum size of request headers. Each connection may buffer this much.
const MAX_HEADER_BYTES: usize = 64 << 10;
/// HTTP/2: maximum number of concurrent requests per connection. Clients open another connection
/// for more. RFC 9113 section 6.5.2 recommends at least 100.
pub const MAX_STREAMS: u32 = 100;
/// The gRPC service for Envoy, whose requests are streams.
pub const XDS_SERVICE: &str = "envoy.service.discovery.v3.AggregatedDiscoveryService";
/// The gRPC service for Envoy's reports. Each worker thread has its own connection for them. It is
/// closed after a report, because the workers would use up the connection limit of their address.
pub const LOGS_SERVICE: &str = "opentelemetry.proto.collector.logs.v1.LogsService";
/// Maximum size of an xDS request. After a reconnect, one request lists all clusters or endpoints.
pub const MAX_XDS_REQUEST_BYTES: usize = 2 << 20;
/// HTTP/2: flow control windows, which limit the unread body bytes that hyper buffers.
const STREAM_WINDOW_BYTES: u32 = 64 << 10;
const CONNECTION_WINDOW_BYTES: u32 = 256 << 10;
/// Time for in-flight requests to finish after shutdown starts.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);
/// Time for a blocking query to read the current data before an upgrade.
const LAST_READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for a new connection to send its first bytes after shutdown starts. Clients do not retry a
/// request that fails on a new connection.
const FIRST_BYTES_GRACE: Duration = Duration::from_millis(250);
/// HTTP/2: interval between keep-alive pings.
const HTTP2_PING_INTERVAL: Duration = Duration::from_secs(30);

/// A bound socket.
pub enum Listener {
    /// Plain HTTP.
    Tcp(TcpListener),
    /// HTTPS.
    Tls(TcpListener, TlsConfig),
    /// Plain HTTP on a Unix socket.
    Unix(UnixListener),
}

/// The gRPC services. Every listener serves both them and the HTTP API.
pub struct Grpc {
    pub routes: Routes,
    /// The listeners of the gRPC ports, which have their own connection limit.
    pub listeners: Vec<Listener>,
}

/// Serves requests until `tasks` shuts down, then drains the connections. `grpc` handles gRPC
/// requests, if set.
pub async fn serve(
    api: Api,
    listeners: Vec<Listener>,
    grpc: Option<Grpc>,
    bounds: ServerLimits,
    tasks: Tasks,
) {
    let Api { agent, routes } = api;
    let (shutdown, connections) = (tasks.shutdown().clone(), Connections::new(&tasks, "http"));
    let max_header_bytes = agent.config.load().http.max_header_bytes;
    let (grpc, grpc_listeners) = grpc.map(|grpc| (grpc.routes, grpc.listeners)).unzip();
    let server = Arc::new(Server {
        agent,
        routes,
        grpc,
        streams: bounds.streams,
        connections: connections.clone(),
        bodies: BodyBudget::new(bounds.bodies_bytes),
        unread_bytes: bounds.unread_bytes,
        archive_upload: Semaphore::new(1),
        http2: http2_settings(Streams(connections.clone()), max_header_bytes),
        max_header_bytes,
        shutdown: shutdown.clone(),
    });
    let mut limited = Vec::new();
    for (listeners, group) in [
        (listeners, ListenerGroup::new("http", bounds.connections)),
        (grpc_listeners.unwrap_or_default(), ListenerGroup::new("grpc", bounds.grpc_connections)),
    ] {
        for listener in listeners {
            let (agent, group) = (server.agent.clone(), group.clone());
            limited.push(LimitedListener { listener, agent, group });
        }
    }
    let accepting = limited.iter().map(|listener| {
        connections.accept(listener, &listener.group.slots, |accepted| {
            server.clone().serve_accepted_connection(accepted)
        })
    });
    shutdown.run_until_cancelled(join_all(accepting)).await;
    // If there are no listeners, accepting ends immediately, so wait for shutdown explicitly.
    shutdown.cancelled().await;
    // Close the listeners before draining, so that new clients fail fast and try another agent.
    drop(limited);
    connections.drain(SHUTDOWN_GRACE).await;
}

/// A listener that applies the currently configured per-client connection limit.
struct LimitedListener {
    listener: Listener,
    agent: Arc<Agent>,
    group: Arc<ListenerGroup>,
}

/// An accepted connection, before any TLS handshake.
enum Stream {
    Tcp(TcpStream, SocketAddr),
    Tls(TcpStream, SocketAddr, Option<Arc<rustls::ServerConfig>>),
    Unix(UnixStream),
}

impl accept::Listener for LimitedListener {
    type Stream = (Stream, Arc<ListenerGroup>);

    async fn accept(&self) -> io::Result<(Self::Stream, Option<SocketAddr>)> {
        let (stream, address) = match &self.listener {
            Listener::Unix(socket) => (Stream::Unix(socket.accept().await?.0), None),
            Listener::Tcp(socket) => {
                let (stream, address) = socket.accept().await?;
                (Stream::Tcp(stream, address), Some(address))
            }
            Listener::Tls(socket, tls) => {
                let (stream, address) = socket.accept().await?;
                (Stream::Tls(stream, address, tls.load_full()), Some(address))
            }
        };
        // Load the currently configured per-client connection limit before this connection is
        // counted. A limit of 0 means unlimited, as it does for server RPC connections.
        let max_per_address = self.agent.config.load().limits.http_max_conns_per_client;
        self.group.slots.set_max_per_address(max_per_address);
        Ok(((stream, self.group.clone()), address))
    }
}

fn http2_settings(streams: Streams, max_header_bytes: Option<u32>) -> http2::Builder<Streams> {
    let mut builder = http2::Builder::new(streams);
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(HTTP2_PING_INTERVAL)
        .max_concurrent_streams(MAX_STREAMS)
        // If this host stalls briefly, a client may cancel all of its requests before the server
        // has accepted any. Allow that, because by default hyper closes the whole connection after
        // 20 such stream resets.
        .max_pending_accept_reset_streams(MAX_STREAMS as usize)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_send_buf_size(CHUNK_BYTES);
    if let Some(bytes) = max_header_bytes {
        builder.max_header_list_size(bytes);
    }
    builder
}

/// The state shared by all connections of the HTTP server.
struct Server {
    agent: Arc<Agent>,
    routes: &'static [Route],
    grpc: Option<Routes>,
    streams: StreamLimit,
    connections: Connections,
    bodies: BodyBudget,
    unread_bytes: u32,
    /// Allows one archive upload at a time.
    archive_upload: Semaphore,
    http2: http2::Builder<Streams>,
    max_header_bytes: Option<u32>,
    shutdown: CancellationToken,
}

/// Start time, method and path of a request. `None` unless debug logging is enabled.
type RequestLogInfo = Option<Box<(Instant, Method, String)>>;

/// How to handle a request, decided from its headers.
enum RequestPlan {
    /// Respond with an error. Boxed to keep the future of a blocking request small.
    Rejected(Box<Response>),
    /// Pass the request to a gRPC service.
    Grpc(Routes, Box<http::Request<Incoming>>, Peer),
    /// Receive the body, then run the handler.
    WithBody(Box<http::Request<Incoming>>, RouteMatch, Peer),
    /// Run the handler without a body.
    WithoutBody(Request, RouteMatch),
}

impl Server {
    /// Serves one accepted connection. Plain, TLS and rejected connections each get their own boxed
    /// future, so that a plain connection does not use the memory that the other kinds need.
    fn serve_accepted_connection(
        self: Arc<Self>,
        accepted: Accepted<(Stream, Arc<ListenerGroup>)>,
    ) -> BoxFuture<'static, ()> {
        let Accepted { stream: (stream, group), address, slot } = accepted;
        if slot.is_none() {
            group.record_rejection(address);
        }
        if let Stream::Tcp(stream, _) | Stream::Tls(stream, ..) = &stream
            && let Err(error) = stream.set_nodelay(true)
        {
            tracing::debug!(%error, "HTTP connection ended early");
        }
        match (stream, slot) {
            (Stream::Unix(stream), None) => {
                Box::pin(reject_connection(stream, TOO_MANY_CONNECTIONS_RESPONSE))
            }
            (Stream::Tcp(stream, _) | Stream::Tls(stream, ..), None) => {
                Box::pin(reject_connection(stream, TOO_MANY_CONNECTIONS_RESPONSE))
            }
            (Stream::Unix(stream), Some(slot)) => {
                Box::pin(self.serve_connection(Box::new(stream), Peer::Unix, false, slot))
            }
            (Stream::Tcp(stream, address), Some(slot)) => {
                Box::pin(self.serve_connection(Box::new(stream), Peer::Tcp(address), false, slot))
            }
            (Stream::Tls(stream, address, tls), Some(slot)) => Box::pin(async move {
                // Boxed, so that the open connection does not keep the handshake's memory.
                if let Some(stream) = Box::pin(self.handshake(&group, tls, stream)).await {
                    self.serve_connection(stream, Peer::Tcp(address), true, slot).await;
                }
            }),
        }
    }

    /// Performs the TLS handshake. The stream is boxed to keep the futures that hold it small.
    async fn handshake(
        &self,
        group: &ListenerGroup,
        config: Option<Arc<rustls::ServerConfig>>,
        stream: TcpStream,
    ) -> Option<Box<tokio_rustls::server::TlsStream<TcpStream>>> {
        let acceptor = tokio_rustls::TlsAcceptor::from(config?);
        let handshake_timeout = self.agent.config.load().limits.https_handshake_timeout;
        let mut first = [0];
        timeout(handshake_timeout, stream.peek(&mut first)).await.ok()?.ok()?;
        // An HTTP request starts with an uppercase letter, and a TLS handshake with the byte 22.
        if first[0].is_ascii_uppercase() {
            Box::pin(reject_connection(stream, NOT_HTTPS_RESPONSE)).await;
            return None;
        }
        timeout(handshake_timeout, group.wait_for_handshake_turn()).await.ok()?;
        match timeout(handshake_timeout, acceptor.accept(stream).into_fallible()).await.ok()? {
            Ok(stream) => Some(Box::new(stream)),
            Err((error, mut stream)) => {
                tracing::debug!(%error, "TLS handshake failed");
                // With TLS 1.3, the client has already started sending its request. Closing with
                // unread data would reset the connection and lose the TLS alert, such as
                // "certificate required".
                let parting = async {
                    stream.shutdown().await?;
                    while stream.read(&mut [0; 512]).await? > 0 {}
                    io::Result::Ok(())
                };
                timeout(LINGER_TIMEOUT, parting).await.ok();
                None
            }
        }
    }

    /// Detects the HTTP version and serves the connection. `_slot` counts against the connection
    /// limits until the connection ends.
    async fn serve_connection(
        self: Arc<Self>,
        stream: Box<dyn crate::connection::Stream>,
        peer: Peer,
        is_tls: bool,
        _slot: Slot,
    ) {
        let deadline = Instant::now() + FIRST_HEADER_TIMEOUT;
        let mut stream = BufReader::with_capacity(FIRST_READ_BYTES, stream);
        let first = timeout_at(deadline, stream.fill_buf());
        // Box the future that reads the first bytes, so that its memory is freed when the read
        // completes. An unboxed future would take up space for as long as the connection is open.
        let first = Box::pin(async {
            tokio::select! {
                first = first => Some(first),
                () = self.shutdown.cancelled().then(|()| sleep(FIRST_BYTES_GRACE)) => None,
            }
        })
        .await;
        let Some(Ok(Ok(first))) = first else { return };
        // The HTTP/2 preface (RFC 9113 section 3.4) may arrive in pieces. Two bytes suffice,
        // because no supported method starts with "PR".
        let is_http2 = first.len() > 1 && first.iter().zip(b"PRI ").all(|(sent, its)| sent == its);
        let ended = if is_http2 {
            Box::pin(self.serve_http2(stream, deadline, peer, is_tls)).await
        } else {
            let respond = |request: http::Request<Incoming>| -> ResponseFuture {
                let logged = capture_log_info(&request);
                Box::pin(self.clone().respond(self.plan_request(request, peer, is_tls), logged))
            };
            let max_bytes = self.max_header_bytes.map_or(MAX_HEADER_BYTES, |bytes| bytes as usize);
            let bounds = HeaderLimits { first_deadline: deadline, idle: IDLE_TIMEOUT, max_bytes };
            crate::connection::serve(stream, bounds, &respond, &self.shutdown).await
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "HTTP connection ended early");
        }
    }

    /// Serves an HTTP/2 connection. Closes it if no request arrives before `deadline` or if the
    /// client stops reading.
    async fn serve_http2(
        self: &Arc<Self>,
        stream: BufReader<Box<dyn crate::connection::Stream>>,
        deadline: Instant,
        peer: Peer,
        is_tls: bool,
    ) -> hyper::Result<()> {
        let (has_request, unread) = (AtomicBool::new(false), UnreadBudget::new(self.unread_bytes));
        let closing = self.shutdown.child_token();
        let service = service_fn(|request: http::Request<Incoming>| {
            has_request.store(true, Ordering::Relaxed);
            if request.uri().path().split('/').nth(1) == Some(LOGS_SERVICE) {
                closing.cancel();
            }
            let logged = capture_log_info(&request);
            let plan = self.plan_request(request, peer, is_tls);
            let response = self.clone().respond_within_budget(plan, logged, unread.clone());
            response.map(Ok::<_, Infallible>)
        });
        let connection = self.http2.serve_connection(TokioIo::new(stream), service);
        let mut connection = pin!(connection);
        let silent = async {
            sleep_until(deadline).await;
            if has_request.load(Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            // Poll the connection first, so that a request that has already arrived never times
            // out.
            biased;
            ended = connection.as_mut() => ended,
            () = silent => Ok(()),
            () = unread.stalled() => Ok(()),
            () = closing.cancelled() => {
                connection.as_mut().graceful_shutdown();
                tokio::select! {
                    ended = connection => ended,
                    () = unread.stalled() => Ok(()),
                }
            }
        }
    }

    /// Handles one request. The futures for uncommon cases are boxed, because the returned future
    /// is allocated for every request.
    ///
    /// The headers must be parsed before the future is created, so that hyper's read buffer is no
    /// longer referenced. Otherwise hyper allocates a second read buffer when it checks for a
    /// closed connection, which happens before it first polls the future.
    fn respond(
        self: Arc<Self>,
        plan: Result<RequestPlan, HttpError>,
        logged: RequestLogInfo,
    ) -> impl Future<Output = http::Response<Body>> {
        let plan =
            plan.unwrap_or_else(|error| RequestPlan::Rejected(Box::new(error.into_response())));
        async move {
            let mut response = match plan {
                RequestPlan::Rejected(response) => *response,
                RequestPlan::Grpc(services, request, peer) => {
                    return Box::pin(self.call_grpc(services, *request, peer)).await;
                }
                RequestPlan::WithBody(request, found, peer) => {
                    Box::pin(self.handle_with_body(*request, found, peer)).await
                }
                RequestPlan::WithoutBody(request, found) => self.handle(found, request).await,
            };
            if let Some((started, method, path)) = logged.map(|logged| *logged) {
                let latency_us = started.elapsed().as_micros() as u64;
                tracing::debug!(%method, path, status = response.status.as_u16(), latency_us, "http request");
            }
            let config = self.agent.config.load();
            for (name, value) in &config.http.response_headers {
                // The headers were validated when the configuration was loaded.
                if let (Ok(name), Ok(value)) = (name.parse::<HeaderName>(), value.parse()) {
                    response.headers.insert(name, value);
                }
            }
            let mut out = http::Response::new(match (response.parts, response.live) {
                (None, None) => Either::Left(Full::new(response.body)),
                (Some(parts), _) => Either::Right(streamed_body(parts)),
                (None, Some(live)) => {
                    Either::Right(body_until_shutdown(self.shutdown.clone(), live))
                }
            });
            *out.status_mut() = response.status;
            *out.headers_mut() = response.headers.into_map();
            out
        }
    }

    /// Routes a request and applies the checks that need only its headers.
    fn plan_request(
        &self,
        request: http::Request<Incoming>,
        peer: Peer,
        is_tls: bool,
    ) -> Result<RequestPlan, HttpError> {
        let kind = headers::get(request.headers(), &CONTENT_TYPE);
        let is_grpc = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        // gRPC requires HTTP/2, which browsers only use over TLS. The origin checks below therefore
        // only need to cover the HTTP API.
        let is_grpc = is_grpc && request.version() == Version::HTTP_2;
        if is_grpc && let Some(grpc) = &self.grpc {
            return Ok(RequestPlan::Grpc(grpc.clone(), Box::new(request), peer));
        }
        let found = find(&self.agent, self.routes, request.uri().path());
        let admitted = self.check_http_restrictions(&request, found.route(), peer, is_tls);
        if admitted.is_ok() && body::handler_needs_body(request.method(), found.route()) {
            return Ok(RequestPlan::WithBody(Box::new(request), found, peer));
        }
        let will_send_body = will_send_body(&request);
        let (head, incoming) = request.into_parts();
        if will_send_body {
            self.discard(incoming);
        }
        admitted?;
        Ok(RequestPlan::WithoutBody(Request::new(head, Bytes::new(), peer)?, found))
    }

    /// Rejects blocked endpoints, writes from disallowed addresses and cross-site requests.
    fn check_http_restrictions(
        &self,
        request: &http::Request<Incoming>,
        route: Option<&Route>,
        peer: Peer,
        is_tls: bool,
    ) -> Result<(), HttpError> {
        let config = self.agent.config.load();
        let rules = &config.http;
        if rules.block_endpoints.iter().any(|path| request.uri().path().starts_with(path)) {
            return Err(HttpError::Blocked);
        }
        let Peer::Tcp(address) = peer else { return Ok(()) };
        let reads = [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method());
        let may_write = |network: &Network| network.contains(address.ip());
        if !reads && !rules.allow_write_from.is_empty() {
            let allowed = rules.allow_write_from.iter().any(may_write);
            allowed.then_some(()).ok_or(HttpError::RestrictedWrite)?;
        }
        let is_secret = route.is_some_and(|route| route.has_secrets);
        let info = RequestInfo { method: request.method(), is_secret, is_tls };
        let sender = OriginHeaders::of(request.uri(), request.headers());
        origin::check_origin(sender, info, &config)
    }

    /// Dispatches a request. Blocking queries are aborted at shutdown.
    async fn handle(&self, found: RouteMatch, request: Request) -> Response {
        let blocks = request.has("index") || request.has("hash");
        let copy = (blocks && request.method() == Method::GET).then(|| request.clone());
        // Pinned in place, because `select!` would otherwise store the future twice.
        let handling = pin!(handle_request(&self.agent, found, request));
        tokio::select! {
            // Prefer a ready response over the shutdown error.
            biased;
            response = handling => response,
            () = self.shutdown.cancelled(), if blocks => {
                let current = Box::pin(self.read_before_upgrade(copy)).await;
                current.unwrap_or_else(|| HttpError::Server(ServerError::ShuttingDown).into_response())
            }
        }
    }

    /// Ends a blocking query as its timeout would. Many clients give up a lock after one error.
    async fn read_before_upgrade(&self, request: Option<Request>) -> Option<Response> {
        let mut request = request.filter(|_| self.agent.upgrading.is_cancelled())?;
        request.unblock();
        let found = find(&self.agent, self.routes, request.path());
        timeout(LAST_READ_TIMEOUT, handle_request(&self.agent, found, request)).await.ok()
    }
}

/// Captures the request details for the debug log.
fn capture_log_info(request: &http::Request<Incoming>) -> RequestLogInfo {
    // Do not use `tracing::enabled!` here. After that macro runs, log outputs that have their own
    // filter skip the next event of this thread.
    let is_logged = tracing::Level::DEBUG <= tracing::level_filters::LevelFilter::current();
    is_logged.then(|| {
        Box::new((Instant::now(), request.method().clone(), request.uri().path().to_owned()))
    })
}

/// Returns a streamed body. An error aborts the transfer, so that the client does not mistake a
/// partial body for a complete one.
fn streamed_body(parts: message::Parts) -> tonic::body::Body {
    let frames = stream::try_unfold(parts, |mut parts| async move {
        let part = parts.next().await?;
        Ok::<_, io::Error>(part.map(|part| (Frame::data(part), parts)))
    });
    tonic::body::Body::new(StreamBody::new(frames))
}

/// Returns a streamed body that continues until shutdown or until the connection closes.
fn body_until_shutdown(shutdown: CancellationToken, live: message::Live) -> tonic::body::Body {
    let parts = live.0.take_until(shutdown.cancelled_owned());
    let frames = parts.map(|part| Ok::<_, Infallible>(Frame::data(part)));
    tonic::body::Body::new(StreamBody::new(frames))
}

/// Writes an HTTP/1.1 error response and closes the connection.
async fn reject_connection(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    (status, text): (StatusCode, &str),
) {
    let response = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{text}",
        text.len(),
    );
    // Read the client's request before closing. Unread data would cause a reset that discards the
    // response.
    let exchange = async {
        stream.write_all(response.as_bytes()).await?;
        stream.shutdown().await?;
        stream.read(&mut [0; 4096]).await
    };
    if let Ok(Err(error)) = timeout(LINGER_TIMEOUT, exchange).await {
        tracing::debug!(%error, "HTTP connection ended early");
    }
}
