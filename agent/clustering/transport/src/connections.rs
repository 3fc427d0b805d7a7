//! HTTP/2 connections to servers. All calls to one address share one connection.
//!
//! INVARIANT: when [`Connections::connect`] fails, nothing was sent, so the caller may try another
//! server. If a connection breaks during a request, the request may or may not have been executed.
//!
//! An unresponsive connection is [dropped](Connections::forget) instead of awaited, because TCP
//! retransmissions back off for a long time after a partition.
//!
//! A TLS connection ends when a certificate of either side expires. The pool [replaces](renewal)
//! it before that.

mod renewal;

use std::{
    collections::HashMap,
    io,
    net::SocketAddr,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::BoxFuture;
use http::{
    HeaderMap,
    uri::{Authority, Scheme, Uri},
};
use hyper::{body::Incoming, client::conn::http2, rt::Executor};
use hyper_util::rt::{TokioIo, TokioTimer};
use lictor_api::tls::Purpose;
use lictor_runtime::Tasks;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncWrite},
    sync::oneshot,
    time::{Instant, timeout},
};
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;
use tonic::{body::Body, codegen::Service};

use self::renewal::{Lifetime, Renewal};
use crate::{
    expiry::{self, Expiring},
    network::{self, Dialer, Network, Stream},
    tls::InternalRpc,
};

/// How long a caller waits for TCP, TLS and the HTTP/2 preface together. It is below the one second
/// that TCP waits to resend a lost SYN, so a new attempt starts sooner.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(900);
/// Additional time for an attempt that continues in the background.
const SLOW_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval and timeout of HTTP/2 pings on an idle connection.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// HTTP/2 flow control windows, per stream and per connection.
pub(super) const STREAM_WINDOW_BYTES: u32 = 1 << 20;
pub(super) const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;
/// Maximum concurrent streams per connection. Each forwarded blocking query uses one stream.
pub const MAX_STREAMS: u32 = 16_384;

/// Error message for a peer whose certificate lacks the name `server.<datacenter>.<domain>`.
const NOT_A_SERVER_MESSAGE: &str = "the peer has no server certificate for this datacenter: with \
    verify_incoming it needs server.<datacenter>.<domain> as a subjectAltName";

/// A failure to connect to a server. Nothing was sent, so another server can be tried.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ConnectError {
    /// The connection was not established in time.
    #[error("connecting to {0}: no answer within {CONNECT_TIMEOUT:?}")]
    Timeout(SocketAddr),
    /// TCP, TLS or HTTP/2 failed.
    #[error("connecting to {address}: {source}")]
    Refused { address: SocketAddr, source: Arc<io::Error> },
}

/// An HTTP/2 connection for use with the generated gRPC clients.
#[derive(Debug, Clone)]
pub struct Connection {
    sender: http2::SendRequest<Body>,
    /// HTTP/2 requires a scheme and an authority in every request. lictor servers ignore them.
    scheme: Scheme,
    authority: Authority,
    /// Headers added to every request.
    headers: HeaderMap,
    /// Set only for a pool's TLS connections.
    lifetime: Option<Arc<Lifetime>>,
}

impl Connection {
    /// Returns whether the pool has moved on, because a certificate of this connection expires
    /// soon. Running calls continue until then, but a long stream should move to a new connection.
    pub fn is_replaced(&self) -> bool {
        self.lifetime.as_ref().is_some_and(|lifetime| lifetime.replaced.is_cancelled())
    }

    /// Returns a future that completes once [`Self::is_replaced`] is true. The future does not keep
    /// the connection open.
    pub fn replaced(&self) -> BoxFuture<'static, ()> {
        match &self.lifetime {
            Some(lifetime) => Box::pin(lifetime.replaced.clone().cancelled_owned()),
            None => Box::pin(std::future::pending()),
        }
    }

    /// Sets the headers that this handle adds to every request.
    #[must_use]
    pub fn with_headers(self, headers: HeaderMap) -> Self {
        Self { headers, ..self }
    }

    /// Sets the `:scheme` of requests. Some servers check that it matches the connection.
    #[must_use]
    pub fn with_scheme(self, scheme: Scheme) -> Self {
        Self { scheme, ..self }
    }
}

/// A pool of connections to servers.
pub struct Connections {
    tls: Arc<InternalRpc>,
    dialer: Dialer,
    tasks: Tasks,
    /// The connections, keyed by address and datacenter. The datacenter is part of the key because
    /// a server's certificate is verified for only one datacenter.
    open: Mutex<HashMap<(SocketAddr, String), Arc<ConnectionSlot>>>,
}

/// The connection to one server. The lock is held while connecting, so all waiting callers share
/// the result of one attempt, even a failure.
#[derive(Default)]
struct ConnectionSlot(tokio::sync::Mutex<ConnectAttempt>);

/// The result of the last attempt to connect to a server.
#[derive(Default)]
struct ConnectAttempt {
    open: Option<Connection>,
    failed: Option<(Instant, ConnectError)>,
    slow: SlowAttempt,
    slow_anonymous: SlowAttempt,
}

/// An attempt that has exceeded [`CONNECT_TIMEOUT`] and continues for a later caller. A distant or
/// busy server is thus reached, while no caller waits longer for a dead one.
#[derive(Default)]
struct SlowAttempt(Option<oneshot::Receiver<io::Result<Connection>>>);

impl SlowAttempt {
    /// Returns the result of this attempt or of `new`, whichever ends first.
    async fn race(
        &mut self,
        tasks: &Tasks,
        address: SocketAddr,
        mut new: BoxFuture<'static, io::Result<Connection>>,
    ) -> Result<Connection, ConnectError> {
        if let Some(mut slow) = self.0.take() {
            match slow.try_recv() {
                Ok(Ok(open)) if !open.sender.is_closed() => return Ok(open),
                Err(oneshot::error::TryRecvError::Empty) => self.0 = Some(slow),
                // An earlier failure says nothing about the server now.
                _ => {}
            }
        }
        let opened = tokio::select! {
            biased;
            Some(opened) = self.finish() => Ok(opened),
            opened = timeout(CONNECT_TIMEOUT, &mut new) => opened,
        };
        if let Ok(opened) = opened {
            self.0 = None;
            return opened
                .map_err(|source| ConnectError::Refused { address, source: Arc::new(source) });
        }
        if self.0.is_none() {
            let (mut sender, receiver) = oneshot::channel();
            self.0 = Some(receiver);
            tasks.spawn_transient("rpc.connect", async move {
                tokio::select! {
                    () = sender.closed() => {}
                    opened = timeout(SLOW_CONNECT_TIMEOUT, new) => if let Ok(opened) = opened {
                        drop(sender.send(opened));
                    },
                }
            });
        }
        Err(ConnectError::Timeout(address))
    }

    /// Returns `None` if there is no attempt, or if it times out. Cancel safe.
    async fn finish(&mut self) -> Option<io::Result<Connection>> {
        let opened = self.0.as_mut()?.await.ok();
        self.0 = None;
        opened
    }
}

impl Connections {
    pub fn new(tls: Arc<InternalRpc>) -> Self {
        Self { tls, dialer: Dialer::default(), tasks: Tasks::new(), open: Mutex::default() }
    }

    /// Creates a pool that connects in plaintext over `network` instead of TCP.
    pub fn over(network: Arc<dyn Network>) -> Self {
        Self { dialer: Dialer::Other(network), ..Self::new(Arc::default()) }
    }

    /// Creates a second pool with the same settings. Its requests do not queue behind the requests
    /// of this pool.
    #[must_use]
    pub fn separate(&self) -> Self {
        let (tls, dialer, tasks) = (self.tls.clone(), self.dialer.clone(), self.tasks.clone());
        Self { tls, dialer, tasks, open: Mutex::default() }
    }

    /// Returns whether [`Connections::connect`] verifies that the peer is a server of this
    /// datacenter.
    pub fn verifies_servers(&self) -> bool {
        self.tls.verifies_servers()
    }

    /// See [`InternalRpc::missing_verification`].
    pub fn missing_verification(&self) -> Option<&'static str> {
        self.tls.missing_verification()
    }

    /// Returns the connection to a server of `datacenter`, and opens it if necessary.
    pub async fn connect(
        &self,
        address: SocketAddr,
        datacenter: &str,
    ) -> Result<Connection, ConnectError> {
        let (slot, requested_at) = (self.connection_slot(address, datacenter), Instant::now());
        let mut last = slot.0.lock().await;
        if let Some(open) = last.open.as_ref().filter(|open| !open.sender.is_closed()) {
            return Ok(open.clone());
        }
        if let Some((_, error)) = last.failed.as_ref().filter(|(when, _)| *when >= requested_at) {
            return Err(error.clone());
        }
        let (pool, name) = (self.separate(), datacenter.to_owned());
        // Only an agent with `auto_encrypt` can answer a rejection with a new certificate.
        let confirms = self.tls.uses_auto_encrypt();
        let new = Box::pin(async move { pool.open(address, &name, confirms).await });
        let result = Box::pin(last.slow.race(&self.tasks, address, new)).await;
        if let Ok(Connection { lifetime: Some(lifetime), .. }) = &result {
            let (pool, slot) = (self.separate(), Arc::downgrade(&slot));
            Renewal { pool, slot, address, datacenter: datacenter.to_owned() }
                .start(lifetime.clone());
        }
        last.open = result.clone().ok();
        last.failed = result.clone().err().map(|error| (Instant::now(), error));
        result
    }

    /// Returns the connection to a server of `datacenter` if it is open. Otherwise returns `None`
    /// and connects in the background.
    pub fn connected(
        self: &Arc<Self>,
        address: SocketAddr,
        datacenter: &str,
    ) -> Option<Connection> {
        let slot = self.connection_slot(address, datacenter);
        // If the slot is locked, another task is already connecting.
        let last = slot.0.try_lock().ok()?;
        if let Some(open) = last.open.as_ref().filter(|open| !open.sender.is_closed()) {
            return Some(open.clone());
        }
        let (connections, datacenter) = (self.clone(), datacenter.to_owned());
        self.tasks.spawn_transient("rpc.connect", async move {
            if let Err(error) = connections.connect(address, &datacenter).await {
                tracing::debug!(%error, "failed to connect to server");
            }
        });
        None
    }

    /// Opens an unpooled connection without a client certificate. On such a connection the server
    /// accepts only certificate requests (`auto_encrypt`).
    pub fn connect_anonymous<'a>(
        &'a self,
        address: SocketAddr,
        datacenter: &'a str,
    ) -> BoxFuture<'a, Result<Connection, ConnectError>> {
        Box::pin(async move {
            let slot = self.connection_slot(address, datacenter);
            let (pool, datacenter) = (self.separate(), datacenter.to_owned());
            let new = Box::pin(async move { pool.open_anonymous(address, &datacenter).await });
            let mut last = slot.0.lock().await;
            last.slow_anonymous.race(&self.tasks, address, new).await
        })
    }

    /// Removes the connections to `address`, so that the next [`Connections::connect`] reconnects.
    /// Calls in progress continue on the old connection.
    pub fn forget(&self, address: SocketAddr) {
        self.lock().retain(|(known, _), _| *known != address);
    }

    fn connection_slot(&self, address: SocketAddr, datacenter: &str) -> Arc<ConnectionSlot> {
        self.lock().entry((address, datacenter.to_owned())).or_default().clone()
    }

    fn lock(
        &self,
    ) -> parking_lot::MutexGuard<'_, HashMap<(SocketAddr, String), Arc<ConnectionSlot>>> {
        self.open.lock()
    }

    async fn open_anonymous(
        &self,
        address: SocketAddr,
        datacenter: &str,
    ) -> io::Result<Connection> {
        let Some((config, name)) = self.tls.anonymous_connector(datacenter) else {
            return Err(io::Error::other("server RPC is in plain text"));
        };
        let authority = address.to_string().parse().map_err(io::Error::other)?;
        let stream = network::connect(address).await?;
        let mut stream = TlsConnector::from(config).connect(name, stream).await?;
        // With TLS 1.3, a server rejects a missing certificate only after the handshake. Wait for
        // its first bytes, which are either an alert or the HTTP/2 settings.
        stream.fill_buf().await?;
        handshake(&self.tasks, stream, authority).await
    }

    /// Opens a connection. With `confirms`, it also waits until the server has accepted this agent's
    /// certificate.
    fn open<'a>(
        &'a self,
        address: SocketAddr,
        datacenter: &'a str,
        confirms: bool,
    ) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            if self.tls.awaits_certificate()
                && let Some(problem) = self.tls.certificate_problem()
            {
                return Err(io::Error::other(problem));
            }
            let authority = address.to_string().parse().map_err(io::Error::other)?;
            let stream = match self.dialer.connect(address).await? {
                Stream::Tcp(stream) => stream,
                Stream::Other(stream) => return handshake(&self.tasks, stream, authority).await,
            };
            let own_end = self.tls.own_expiry();
            let Some((config, name)) = self.tls.connector(datacenter) else {
                return handshake(&self.tasks, stream, authority).await;
            };
            let mut stream = TlsConnector::from(config).connect(name, stream).await?;
            // With TLS 1.3, a rejected client certificate is reported only on the first read.
            if confirms && let Err(error) = stream.fill_buf().await {
                if is_alert(&error) {
                    self.tls.notify_rejected();
                }
                return Err(error);
            }
            let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
            if !self.tls.accepts_server(datacenter, chain) {
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, NOT_A_SERVER_MESSAGE));
            }
            let peer_end = self.tls.peer_expiry(Purpose::Server, chain);
            let closed = CancellationToken::new();
            let stream = Expiring::new(stream, peer_end).reporting_close(closed.clone());
            let lifetime = expiry::earlier(own_end, peer_end)
                .map(|end| Arc::new(Lifetime { end, closed, replaced: CancellationToken::new() }));
            Ok(Connection { lifetime, ..handshake(&self.tasks, stream, authority).await? })
        })
    }
}

/// Returns whether the peer closed the connection with a TLS alert.
fn is_alert(error: &io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    matches!(inner, Some(rustls::Error::AlertReceived(_)))
}

/// Starts an HTTP/2 client on `stream`. The connection closes when its last clone is dropped.
///
/// # Errors
/// Fails on I/O errors. Nothing has been read from the peer at that point.
pub async fn handshake<S>(tasks: &Tasks, stream: S, authority: Authority) -> io::Result<Connection>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    handshake_with_pings(tasks, stream, authority, KEEP_ALIVE_INTERVAL).await
}

/// Like [`handshake`], but pings a silent server only after `ping_interval`.
pub async fn handshake_with_pings<S>(
    tasks: &Tasks,
    stream: S,
    authority: Authority,
    ping_interval: Duration,
) -> io::Result<Connection>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let mut builder = http2::Builder::new(StreamExecutor(tasks.clone()));
    builder
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .keep_alive_interval(ping_interval)
        .keep_alive_timeout(KEEP_ALIVE_INTERVAL)
        .keep_alive_while_idle(true);
    let (sender, connection) =
        builder.handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    tasks.spawn_transient("rpc.client", async move {
        if let Err(error) = connection.await {
            tracing::debug!(error = &error as &dyn std::error::Error, "server connection ended");
        }
    });
    Ok(Connection {
        sender,
        scheme: Scheme::HTTP,
        authority,
        headers: HeaderMap::new(),
        lifetime: None,
    })
}

/// Spawns hyper's per-stream tasks, such as sending a request body.
#[derive(Clone)]
struct StreamExecutor(Tasks);

impl<F> Executor<F> for StreamExecutor
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, task: F) {
        self.0.spawn_transient("rpc.client_stream", task);
    }
}

impl Service<http::Request<Body>> for Connection {
    type Response = http::Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.sender.poll_ready(cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let mut parts = std::mem::take(request.uri_mut()).into_parts();
        parts.scheme = Some(self.scheme.clone());
        parts.authority = Some(self.authority.clone());
        // A scheme, an authority and the gRPC client's path always form a valid URI.
        *request.uri_mut() = Uri::from_parts(parts).unwrap_or_default();
        request.headers_mut().extend(self.headers.clone());
        let mut sender = self.sender.clone();
        Box::pin(async move { sender.send_request(request).await })
    }
}

#[cfg(test)]
mod tests;
