//! The server RPC port: accepts connections from agents and dispatches their calls to the services.
//!
//! INVARIANT: the peer is identified from its TLS certificate before any service sees a call.
//! Services find the [`Caller`] in the request's extensions.
//!
//! If certificates are required, an agent without one may connect only to a server that issues them
//! (`auto_encrypt.allow_tls`). Such an agent may call only [`RpcLimits::anonymous_paths`], and is
//! disconnected after a short time.
//!
//! A connection ends when the peer's certificate expires. A peer that has renewed its certificate
//! moves to a new connection earlier.
//!
//! Each client's resources are limited: connections per address, handshake time, and streams and
//! bytes per connection.
//!
//! INVARIANT: Raft calls never wait for a request handler. They run on the runtime that accepts
//! connections. All other calls run on the runtime of the tasks passed to [`serve`].

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant, SystemTime},
};

use hyper::{body::Incoming, rt::Executor, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use lictor_api::{server::v1::raft_server, tls::Purpose};
use lictor_config::RuntimeConfig;
use lictor_runtime::{
    Tasks,
    accept::{Accepted, ConnectionLimiter, Connections, Slot},
    log_throttle::LogThrottle,
};
use rustls::ServerConfig;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    runtime::Handle,
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status, codegen::Service, service::Routes};

use crate::{
    connections::{CONNECTION_WINDOW_BYTES, MAX_STREAMS, STREAM_WINDOW_BYTES},
    expiry::{self, Expiring},
    network::{Listener, Stream},
    tls::{InternalRpc, Role, is_tls},
};

/// Maximum lifetime of a connection without a client certificate. It is short because the agent
/// only needs to request a certificate.
const ANONYMOUS_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_ANONYMOUS_STREAMS: u32 = 4;
/// Interval of HTTP/2 pings on an idle connection.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// Grace period for running calls at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// The agent that made a call, as authenticated by its connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    pub address: SocketAddr,
    /// The role from the agent's certificate. Without TLS, any agent may act as a server.
    pub role: Role,
    /// Whether the connection lacks TLS and comes from another machine.
    pub is_plaintext: bool,
}

impl Caller {
    fn without_tls(address: SocketAddr) -> Self {
        Self { address, role: Role::Open, is_plaintext: !address.ip().to_canonical().is_loopback() }
    }

    /// Returns the caller of `request`.
    ///
    /// # Errors
    /// Returns `INTERNAL` if the request did not arrive through [`serve`].
    pub fn of<T>(request: &Request<T>) -> Result<&Self, Status> {
        let caller = request.extensions().get();
        caller.ok_or_else(|| Status::internal("the request has no caller identity"))
    }

    /// Fails with `PERMISSION_DENIED` unless the caller is a server of `datacenter`.
    pub fn require_server(&self, datacenter: &str) -> Result<(), Status> {
        if self.role.is_server_of(datacenter) {
            return Ok(());
        }
        tracing::warn!(address = %self.address, "rejected a server-only call from an agent without a server certificate");
        Err(Status::permission_denied(format!("a certificate for server.{datacenter} is required")))
    }
}

/// The time at which a certificate of a call's connection expires, which ends that connection.
#[derive(Debug, Clone, Copy)]
pub struct ConnectionEnd(pub SystemTime);

impl ConnectionEnd {
    /// Returns the remaining lifetime of the connection of `request`, if it has a limit.
    pub fn time_left<T>(request: &Request<T>) -> Option<Duration> {
        request.extensions().get::<Self>()?.0.duration_since(SystemTime::now()).ok()
    }
}

/// Limits that the server RPC port applies to other agents.
#[derive(Debug, Clone, Copy)]
pub struct RpcLimits {
    /// Maximum connections per address (`limits.rpc_max_conns_per_client`). 0 means unlimited.
    pub connections: usize,
    /// TLS handshake timeout (`limits.rpc_handshake_timeout`).
    pub handshake: Duration,
    /// The only gRPC methods that an agent without a certificate may call.
    pub anonymous_paths: &'static [&'static str],
}

impl RpcLimits {
    /// Reads the limits from the configuration.
    pub fn new(config: &RuntimeConfig, anonymous_paths: &'static [&'static str]) -> Self {
        let limits = &config.limits;
        Self {
            connections: limits.rpc_max_conns_per_client,
            handshake: limits.rpc_handshake_timeout,
            anonymous_paths,
        }
    }
}

/// Serves until `tasks` shuts down, then waits up to 2 s for running calls.
pub async fn serve(
    listener: impl Into<Listener>,
    tls: Arc<InternalRpc>,
    routes: Routes,
    bounds: RpcLimits,
    tasks: Tasks,
) {
    let (shutdown, slots) =
        (tasks.shutdown().clone(), ConnectionLimiter::with_per_address_limit(bounds.connections));
    let handlers = Connections::new(&tasks, "rpc.connection");
    let connections = handlers.on(&Handle::current());
    let server = Arc::new(Server {
        tls,
        routes,
        bounds,
        raft: connections.clone(),
        handlers,
        rejections: LogThrottle::default(),
        shutdown: shutdown.clone(),
    });
    let listener = listener.into();
    let serve = |accepted| Arc::clone(&server).serve_accepted_stream(accepted);
    shutdown.run_until_cancelled(connections.accept(&listener, &slots, serve)).await;
    // Close the port before draining, so that new connections fail fast and agents try another
    // server.
    drop(listener);
    connections.drain(SHUTDOWN_TIMEOUT).await;
}

/// Spawns HTTP/2 stream tasks so that shutdown waits for them and panics are reported.
#[derive(Debug, Clone)]
pub struct Streams(pub Connections);

impl<F> Executor<F> for Streams
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, task: F) {
        self.0.spawn(task);
    }
}

/// Runs each call of one connection on the runtime for its service.
///
/// hyper does not tell an executor which request a task belongs to. It calls the executor
/// immediately after the service, so the service stores the choice in `next_is_raft`.
#[derive(Clone)]
struct CallExecutor {
    server: Arc<Server>,
    next_is_raft: Arc<AtomicBool>,
}

impl<F> Executor<F> for CallExecutor
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, task: F) {
        match self.next_is_raft.swap(false, Ordering::Relaxed) {
            true => self.server.raft.spawn(task),
            false => self.server.handlers.spawn(task),
        }
    }
}

fn is_raft(path: &str) -> bool {
    path.split('/').nth(1) == Some(raft_server::SERVICE_NAME)
}

struct Server {
    tls: Arc<InternalRpc>,
    routes: Routes,
    bounds: RpcLimits,
    raft: Connections,
    handlers: Connections,
    /// Throttles logs about rejected connections, because any peer can trigger them at any rate.
    rejections: LogThrottle,
    shutdown: CancellationToken,
}

impl Server {
    async fn serve_accepted_stream(self: Arc<Self>, accepted: Accepted<(Stream, SocketAddr)>) {
        let Accepted { stream: (stream, address), slot, .. } = accepted;
        let Some(slot) = slot else {
            if let Some(connections) = self.rejections.add("too many", Instant::now()) {
                tracing::warn!(%address, connections, limit = self.bounds.connections, "too many server RPC connections");
            }
            return;
        };
        match stream {
            Stream::Tcp(stream) => self.serve_tcp(stream, address, slot).await,
            Stream::Other(stream) => self.spawn(stream, Caller::without_tls(address), None, slot),
        }
    }

    /// Spawns the task that serves an identified peer. Only servers make Raft calls, so the traffic
    /// of client agents stays off Raft's runtime.
    fn spawn<S>(self: &Arc<Self>, stream: S, caller: Caller, end: Option<SystemTime>, slot: Slot)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let tasks = match caller.role {
            Role::Open | Role::Server { .. } => &self.raft,
            Role::Client | Role::Unauthenticated => &self.handlers,
        };
        let server = Arc::clone(self);
        tasks.spawn(async move {
            server.serve_connection(stream, caller, end).await;
            drop(slot);
        });
    }

    async fn serve_tcp(self: &Arc<Self>, stream: TcpStream, address: SocketAddr, slot: Slot) {
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "connection ended early");
        }
        let own_end = self.tls.own_expiry();
        match self.acceptor(&stream).await {
            Err(error) => tracing::debug!(%address, %error, "connection ended early"),
            Ok(None) => {
                let is_plaintext = !lictor_runtime::accept::is_from_this_machine(&stream);
                let caller = Caller { is_plaintext, ..Caller::without_tls(address) };
                self.spawn(stream, caller, None, slot);
            }
            Ok(Some(config)) => {
                let accepted = tokio_rustls::TlsAcceptor::from(config).accept(stream);
                match timeout(self.bounds.handshake, accepted).await {
                    Ok(Ok(stream)) => {
                        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
                        let role = self.tls.role(chain);
                        if role.is_agent() || self.tls.issues_certificates() {
                            let peer_end = self.tls.peer_expiry(Purpose::Client, chain);
                            let caller = Caller { address, role, is_plaintext: false };
                            let end = expiry::earlier(own_end, peer_end);
                            self.spawn(Expiring::new(stream, peer_end), caller, end, slot);
                        } else if let Some(connections) =
                            self.rejections.add("no agent", Instant::now())
                        {
                            tracing::warn!(%address, connections, "rejected a connection without an agent certificate");
                        }
                    }
                    Ok(Err(error)) => {
                        if let Some(connections) = self.rejections.add("handshake", Instant::now())
                        {
                            tracing::warn!(%address, connections, %error, "server RPC handshake failed");
                        }
                    }
                    Err(_) => tracing::debug!(%address, "server RPC handshake took too long"),
                }
            }
        }
    }

    /// Returns the TLS configuration for this connection, or `None` to serve it in plaintext.
    async fn acceptor(&self, stream: &TcpStream) -> io::Result<Option<Arc<ServerConfig>>> {
        let Some(config) = self.tls.acceptor() else { return Ok(None) };
        if self.tls.accepts_plain_text() {
            let first = timeout(self.bounds.handshake, is_tls(stream)).await;
            if !first.map_err(|_| io::ErrorKind::TimedOut)?? {
                return Ok(None);
            }
        }
        Ok(Some(config))
    }

    async fn serve_connection<S>(
        self: &Arc<Self>,
        stream: S,
        caller: Caller,
        end: Option<SystemTime>,
    ) where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let calls = CallExecutor { server: Arc::clone(self), next_is_raft: Arc::default() };
        let mut builder = http2::Builder::new(calls.clone());
        builder.timer(TokioTimer::new()).keep_alive_interval(KEEP_ALIVE_INTERVAL);
        let is_known = caller.role.is_agent();
        if is_known {
            builder
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                .max_concurrent_streams(MAX_STREAMS)
                // Raise the limit on cancelled calls that have not been accepted yet. A brief stall
                // of this server could exceed the default of 20, which would close the connection
                // and fail all its other calls.
                .max_pending_accept_reset_streams(MAX_STREAMS as usize);
        } else {
            builder.max_concurrent_streams(MAX_ANONYMOUS_STREAMS);
        }
        let service = service_fn(|mut request: http::Request<Incoming>| {
            request.extensions_mut().insert(caller.clone());
            if let Some(end) = end {
                request.extensions_mut().insert(ConnectionEnd(end));
            }
            calls.next_is_raft.store(is_raft(request.uri().path()), Ordering::Relaxed);
            let mut routes = self.routes.clone();
            let may_call = is_known || self.bounds.anonymous_paths.contains(&request.uri().path());
            if !may_call {
                tracing::warn!(
                    address = %caller.address,
                    path = request.uri().path(),
                    "rejected a call from an agent without a certificate"
                );
            }
            async move {
                match may_call {
                    true => routes.call(request).await,
                    false => Ok(Status::permission_denied("a certificate is required").into_http()),
                }
            }
        });
        let expired = async {
            match is_known {
                true => std::future::pending::<()>().await,
                false => tokio::time::sleep(ANONYMOUS_TIMEOUT).await,
            }
        };
        let mut connection =
            std::pin::pin!(builder.serve_connection(TokioIo::new(stream), service));
        let ended = tokio::select! {
            ended = connection.as_mut() => ended,
            () = expired => return,
            () = self.shutdown.cancelled() => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = ended {
            tracing::debug!(address = %caller.address, %error, "server RPC connection ended early");
        }
    }
}

#[cfg(test)]
mod tests;
