//! Pools the HTTP connections to one instance, or to the application.
//!
//! INVARIANT: a connection is reused only within its [`Generation`].

mod body;
mod http1;
mod http2;
mod liveness;

use std::{
    any::Any,
    fmt, mem,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use futures_util::future::Either;
use http::{Request, Response};
use parking_lot::{Mutex, MutexGuard};
use tokio::{task::coop::unconstrained, time::sleep};
use tokio_util::sync::CancellationToken;

pub use self::body::UpstreamBody;
use self::{http1::Http1Connection, http2::Http2Connection};
use lictor_sidecar_base::{
    count::{ConnectionCounter, ConnectionGuard},
    drain::Drain,
};

use crate::{request_body::RequestBody, transport::Socket};

/// Maximum number of HTTP/2 connections to an application that one request tries. A server that
/// limits the requests per connection refuses many at once.
pub const MAX_HTTP2_CONNECTIONS: u32 = 32;
/// Maximum number of idle HTTP/1.1 connections in the process. Each holds up to 24 KiB.
const MAX_IDLE_TOTAL: usize = 512;
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an upload may continue after its response has ended.
const LATE_UPLOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which expired connections, and those that the peer has closed, are dropped. The
/// other idle connections free their buffers.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// The idle timeout and the sweep interval during a graceful shutdown, which waits for the pools.
const SHUTDOWN_IDLE_TIMEOUT: Duration = Duration::from_millis(50);
/// Maximum size of a response's headers.
const MAX_RESPONSE_HEADER_BYTES: usize = 96 << 10;

static IDLE_CONNECTION_COUNT: ConnectionCounter = ConnectionCounter::new();

/// The settings that a connection was opened with, compared by address: this sidecar's certificate
/// for an instance, and the proxy's registration for the application.
pub type Generation = Arc<dyn Any + Send + Sync>;

#[derive(Default)]
pub struct HttpPool {
    connections: Mutex<PooledConnections>,
    /// Held while an HTTP/2 connection is opened, so that concurrent requests share it.
    opening_http2: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct PooledConnections {
    /// The idle connections with the time they became idle, from oldest to newest.
    http1: Vec<(Box<Http1Connection>, Instant, ConnectionGuard<'static>)>,
    /// All open connections, with the time at which the sweep last saw each in use.
    http2: Vec<(Arc<Http2Connection>, Instant)>,
    /// Whether the [`sweep_pool`] task is running.
    is_swept: bool,
}

/// What a connection knows about its origin.
struct ConnectionOrigin {
    address: SocketAddr,
    generation: Generation,
    pool: Weak<HttpPool>,
    drain: Drain,
}

/// A connection that is reserved for one request.
pub struct Lease {
    connection: LeasedConnection,
    /// Whether the connection came from the pool.
    pub is_reused: bool,
}

enum LeasedConnection {
    Http1(Box<Http1Connection>),
    Http2(Arc<Http2Connection>),
}

/// A request that got no response.
#[derive(Debug)]
pub struct SendError {
    /// Whether the request provably reached no application.
    pub is_unreached: bool,
    pub reason: String,
}

type SendResult = Result<Response<UpstreamBody>, SendError>;

impl HttpPool {
    /// Returns a pooled connection that can take another request.
    pub fn take<T>(&self, is_http2: bool, generation: &Arc<T>) -> Option<Lease> {
        let is_current = |origin: &ConnectionOrigin| {
            std::ptr::addr_eq(Arc::as_ptr(&origin.generation), Arc::as_ptr(generation))
        };
        let connection = if is_http2 {
            let http2 = &mut self.lock().http2;
            http2.retain(|(connection, _)| is_current(&connection.origin) && connection.is_open());
            let (connection, _) =
                http2.iter().find(|(it, _)| Http2Connection::reserve_stream(it))?;
            LeasedConnection::Http2(Arc::clone(connection))
        } else {
            loop {
                let (mut connection, ..) = self.lock().http1.pop()?;
                if is_current(&connection.origin) && connection.is_still_idle() {
                    break LeasedConnection::Http1(connection);
                }
            }
        };
        Some(Lease { connection, is_reused: true })
    }

    /// Returns a pooled connection, or opens one with `dial`. `dial` returns the socket and the
    /// peer's address. An HTTP/2 peer must respond to the preface before `greeting_timeout`.
    pub async fn take_or_open<T: Send + Sync + 'static, E: From<std::io::Error>>(
        self: &Arc<Self>,
        is_http2: bool,
        generation: &Arc<T>,
        drain: &Drain,
        greeting_timeout: Duration,
        dial: impl Future<Output = Result<(Socket, SocketAddr), E>>,
    ) -> Result<Lease, E> {
        let _opening = if is_http2 { Some(self.opening_http2.lock().await) } else { None };
        if let Some(lease) = self.take(is_http2, generation) {
            return Ok(lease);
        }
        let (socket, address) = dial.await?;
        let (generation, pool) = (Arc::clone(generation) as Generation, Arc::downgrade(self));
        let origin = ConnectionOrigin { address, generation, pool, drain: drain.clone() };
        let connection = if is_http2 {
            let connection = Http2Connection::open(socket, origin, greeting_timeout).await?;
            self.lock_for_adding(drain).http2.push((Arc::clone(&connection), Instant::now()));
            LeasedConnection::Http2(connection)
        } else {
            LeasedConnection::Http1(Http1Connection::new(socket, origin))
        };
        Ok(Lease { connection, is_reused: false })
    }

    pub fn is_empty(&self) -> bool {
        let pooled = self.lock();
        pooled.http1.is_empty() && pooled.http2.is_empty()
    }

    /// Drops the idle HTTP/1.1 connections. They are probably as dead as one that has just failed.
    pub fn drop_idle_connections(&self) {
        self.lock().http1.clear();
    }

    /// Stops reusing the pooled connections to `address`. Running requests continue.
    pub fn drop_connections_to(&self, address: SocketAddr) {
        let mut pooled = self.lock();
        pooled.http1.retain(|(it, ..)| it.origin.address != address);
        pooled.http2.retain(|(it, _)| it.origin.address != address);
    }

    /// Returns an idle connection to the pool that it came from.
    fn keep(mut connection: Box<Http1Connection>) {
        let Some(pool) = connection.origin.pool.upgrade() else { return };
        let Some(counted) = IDLE_CONNECTION_COUNT.add(MAX_IDLE_TOTAL) else { return };
        connection.limit_idle_buffers();
        let mut pooled = pool.lock_for_adding(&connection.origin.drain);
        pooled.http1.push((connection, Instant::now(), counted));
    }

    /// Locks the pool, and makes sure that it is swept.
    fn lock_for_adding(self: &Arc<Self>, drain: &Drain) -> MutexGuard<'_, PooledConnections> {
        let mut pooled = self.lock();
        if !mem::replace(&mut pooled.is_swept, true) {
            let sweep = sweep_pool(Arc::downgrade(self), drain.begun.clone());
            // With tokio's cooperative budget used up, a closed connection would look idle.
            drain.tasks.spawn_transient("idle HTTP connections", unconstrained(sweep));
        }
        pooled
    }

    fn lock(&self) -> MutexGuard<'_, PooledConnections> {
        self.connections.lock()
    }
}

impl fmt::Debug for HttpPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pooled = self.lock();
        write!(f, "HttpPool({} + {})", pooled.http1.len(), pooled.http2.len())
    }
}

impl Lease {
    pub fn address(&self) -> SocketAddr {
        match &self.connection {
            LeasedConnection::Http1(connection) => connection.origin.address,
            LeasedConnection::Http2(connection) => connection.origin.address,
        }
    }

    /// Queues a request at once, so that the future need not store it. The future sends it, and
    /// waits for the head of its response.
    pub fn send(self, request: Request<RequestBody>) -> impl Future<Output = SendResult> {
        match self.connection {
            LeasedConnection::Http1(connection) => Either::Left(connection.send(request)),
            LeasedConnection::Http2(connection) => Either::Right(connection.send(request)),
        }
    }

    /// Returns an unused connection to its pool.
    pub fn release(self) {
        if let LeasedConnection::Http1(connection) = self.connection {
            HttpPool::keep(connection);
        }
    }
}

/// Drops expired and closed connections until the pool is empty.
async fn sweep_pool(pool: Weak<HttpPool>, shutdown: CancellationToken) {
    loop {
        let mut limit = IDLE_TIMEOUT;
        if shutdown.run_until_cancelled(sleep(SWEEP_INTERVAL)).await.is_none() {
            limit = SHUTDOWN_IDLE_TIMEOUT;
            sleep(limit).await;
        }
        let Some(pool) = pool.upgrade() else { return };
        let mut pooled = pool.lock();
        pooled.http1.retain_mut(|(it, since, _)| since.elapsed() < limit && it.is_idle());
        for (connection, ..) in &mut pooled.http1 {
            connection.free_buffers();
        }
        pooled.http2.retain_mut(|(connection, last_used)| {
            if Http2Connection::was_used(connection) {
                *last_used = Instant::now();
            }
            last_used.elapsed() < limit && connection.is_open()
        });
        if pooled.http1.is_empty() && pooled.http2.is_empty() {
            pooled.is_swept = false;
            return;
        }
    }
}
