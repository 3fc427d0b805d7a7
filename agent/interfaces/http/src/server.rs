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
mod peering;
mod receive;
mod respond;
mod unread;

use std::{
    io,
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, join_all},
};
use http::StatusCode;
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use lictor_node::Agent;
use lictor_runtime::accept::is_from_this_machine;
use lictor_runtime::{
    Tasks,
    accept::{self, Accepted, Connections, Slot},
};
use lictor_transport::{listener::Streams, tls::TlsConfig};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream, UnixListener, UnixStream},
    sync::Semaphore,
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};
use tokio_rustls::LazyConfigAcceptor;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use super::{Api, HttpError, Peer, body::BodyBudget, routes::Route};
use crate::connection::{HeaderLimits, ResponseFuture};
use group::ListenerGroup;
pub use limits::{ServerLimits, StreamLimit};
pub use peering::PeerConnection;
use respond::{RequestPlan, capture_log_info};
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
/// Time for a new connection to send its first bytes after shutdown starts. Clients do not retry a
/// request that fails on a new connection.
const FIRST_BYTES_GRACE: Duration = Duration::from_millis(250);
const GRPC_GROUP: &str = "grpc";
/// HTTP/2: interval between keep-alive pings.
const HTTP2_PING_INTERVAL: Duration = Duration::from_secs(30);

type Planner<'a> = dyn Fn(http::Request<Incoming>) -> Result<RequestPlan, HttpError> + Sync + 'a;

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
        (
            grpc_listeners.unwrap_or_default(),
            ListenerGroup::new(GRPC_GROUP, bounds.grpc_connections),
        ),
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

/// How a connection protects its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Channel {
    Tls,
    /// The connection does not leave this machine.
    Local,
    Plaintext,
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
                Box::pin(self.serve_connection(Box::new(stream), Peer::Unix, Channel::Local, slot))
            }
            (Stream::Tcp(stream, address), Some(slot)) => {
                let channel =
                    if is_from_this_machine(&stream) { Channel::Local } else { Channel::Plaintext };
                Box::pin(self.serve_connection(Box::new(stream), Peer::Tcp(address), channel, slot))
            }
            (Stream::Tls(stream, address, tls), Some(slot)) => Box::pin(async move {
                // Boxed, so that the open connection does not keep the handshake's memory.
                match Box::pin(self.handshake(&group, tls, stream)).await {
                    Some(stream)
                        if peering::is_dialer(&group, stream.get_ref().1.server_name()) =>
                    {
                        Box::pin(self.serve_dialer(stream, address, slot)).await;
                    }
                    Some(stream) => {
                        self.serve_connection(stream, Peer::Tcp(address), Channel::Tls, slot).await
                    }
                    None => {}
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
        let handshake_timeout = self.agent.config.load().limits.https_handshake_timeout;
        let mut first = [0];
        timeout(handshake_timeout, stream.peek(&mut first)).await.ok()?.ok()?;
        // An HTTP request starts with an uppercase letter, and a TLS handshake with the byte 22.
        if first[0].is_ascii_uppercase() {
            Box::pin(reject_connection(stream, NOT_HTTPS_RESPONSE)).await;
            return None;
        }
        timeout(handshake_timeout, group.wait_for_handshake_turn()).await.ok()?;
        let accept = async {
            let mut hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream);
            let started = match (&mut hello).await {
                Ok(started) => started,
                Err(error) => return Some(Err((error, hello.take_io()?))),
            };
            let config = match peering::is_dialer(group, started.client_hello().server_name()) {
                true => self.agent.tls.peering.load_full(),
                false => config,
            };
            Some(started.into_stream(config?).into_fallible().await)
        };
        match timeout(handshake_timeout, accept).await.ok()?? {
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
        channel: Channel,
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
            Box::pin(self.serve_http2(stream, deadline, &|it| self.plan_request(it, peer, channel)))
                .await
        } else {
            let respond = |request: http::Request<Incoming>| -> ResponseFuture {
                let logged = capture_log_info(&request);
                Box::pin(self.clone().respond(self.plan_request(request, peer, channel), logged))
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
        plan: &Planner<'_>,
    ) -> hyper::Result<()> {
        let (has_request, unread) = (AtomicBool::new(false), UnreadBudget::new(self.unread_bytes));
        let closing = self.shutdown.child_token();
        let service = service_fn(|request: http::Request<Incoming>| {
            has_request.store(true, Ordering::Relaxed);
            if request.uri().path().split('/').nth(1) == Some(LOGS_SERVICE) {
                closing.cancel();
            }
            let logged = capture_log_info(&request);
            let response =
                self.clone().respond_within_budget(plan(request), logged, unread.clone());
            response.map(Ok::<_, !>)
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
