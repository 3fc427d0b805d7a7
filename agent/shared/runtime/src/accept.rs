//! The accept loop shared by all listeners.
//!
//! [`Connections`] runs each connection in a named task, and [`ConnectionLimiter`] limits the
//! number of open connections. Shutdown is graceful at first and forced after a grace period.
//!
//! INVARIANT: peers can hold only a limited number of connections. Dropping a [`Slot`] releases it,
//! so a panic cannot leak a slot.
//!
//! INVARIANT: when file descriptors are exhausted, the loop logs the error and backs off. It never
//! exits or spins.
//!
//! Each server handles TLS and HTTP itself, and closes connections that got no slot.

mod slots;

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use tokio::{
    net::{TcpListener, TcpStream, UnixListener, UnixStream},
    runtime::Handle,
    time::sleep,
};

pub use self::slots::{ConnectionLimiter, Slot, WhenFull};
use crate::{backoff::Backoff, task::Tasks};

/// Initial backoff after `accept` fails, usually because file descriptors are exhausted.
const MIN_ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const MAX_ACCEPT_PAUSE: Duration = Duration::from_secs(1);

/// Returns `address`, or `0.0.0.0` in place of `[::]` on a host without IPv6.
///
/// `[::]` accepts both IPv4 and IPv6 connections, but cannot be bound on such a host.
pub fn bindable_listen_address(address: SocketAddr) -> SocketAddr {
    let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
    if address.ip() == any.ip() && UdpSocket::bind(any).is_err() {
        return SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port()));
    }
    address
}

/// A source of connections: a bound socket or a test double.
pub trait Listener: Sync {
    type Stream;

    /// Waits for the next connection. The peer address is `None` for Unix sockets.
    ///
    /// # Cancel safety
    /// Cancel safe: no connection is lost.
    fn accept(&self)
    -> impl Future<Output = io::Result<(Self::Stream, Option<SocketAddr>)>> + Send;
}

impl Listener for TcpListener {
    type Stream = TcpStream;

    async fn accept(&self) -> io::Result<(TcpStream, Option<SocketAddr>)> {
        let (stream, address) = Self::accept(self).await?;
        Ok((stream, Some(address)))
    }
}

impl Listener for UnixListener {
    type Stream = UnixStream;

    async fn accept(&self) -> io::Result<(UnixStream, Option<SocketAddr>)> {
        let (stream, _) = Self::accept(self).await?;
        Ok((stream, None))
    }
}

#[derive(Debug)]
pub struct Accepted<S> {
    pub stream: S,
    /// The peer address, or `None` for a Unix socket.
    pub address: Option<SocketAddr>,
    /// Counts the connection against the limits until dropped.
    ///
    /// `None` means that the total or per-address limit is reached, and the server must reject the
    /// connection. This never happens with [`WhenFull::Wait`] and no per-address limit.
    pub slot: Option<Slot>,
}

/// The tasks that serve a server's open connections, across all its listeners. Clones share the
/// same tasks.
#[derive(Debug, Clone)]
pub struct Connections {
    tasks: Tasks,
    name: &'static str,
}

impl Connections {
    /// Creates an empty set of connections. Each connection task is named `name`.
    pub fn new(tasks: &Tasks, name: &'static str) -> Self {
        Self { tasks: tasks.group(), name }
    }

    /// Returns a clone that spawns new tasks on `runtime`.
    #[must_use]
    pub fn on(&self, runtime: &Handle) -> Self {
        Self { tasks: self.tasks.on(runtime), name: self.name }
    }

    /// Spawns a task for a connection or a stream. [`Connections::drain`] waits for the task.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn_transient(self.name, task);
    }

    /// Returns the number of open connections.
    pub fn open(&self) -> usize {
        self.tasks.group_len()
    }

    /// Accepts connections forever and serves each in a separate task.
    ///
    /// # Cancel safety
    /// Cancel safe: drop the future to stop accepting.
    pub async fn accept<L: Listener, F>(
        &self,
        listener: &L,
        slots: &Arc<ConnectionLimiter>,
        serve: impl Fn(Accepted<L::Stream>) -> F,
    ) -> !
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut backoff = Backoff::new(MIN_ACCEPT_PAUSE, MAX_ACCEPT_PAUSE);
        loop {
            let reserved = slots.reserve_connection_permit().await;
            match listener.accept().await {
                Ok((stream, address)) => {
                    backoff.reset_delay();
                    let slot =
                        slots.take_connection_slot(reserved, address.map(|address| address.ip()));
                    self.spawn(serve(Accepted { stream, address, slot }));
                }
                // The peer closed the connection before it was accepted. This is harmless.
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    let pause = backoff.next_pause();
                    tracing::warn!(task = self.name, %error, ?pause, "cannot accept connections");
                    sleep(pause).await;
                }
            }
        }
    }

    /// Waits up to `grace` for all connections to close, then aborts the rest. Returns the number
    /// of aborted connections.
    ///
    /// Call this after the accept loops have stopped. It does not signal the connections, which
    /// must watch the server's shutdown token.
    pub async fn drain(&self, grace: Duration) -> usize {
        let late = self.tasks.drain_group(grace).await;
        if late > 0 {
            tracing::warn!(task = self.name, connections = late, "connections did not end in time");
        }
        late
    }
}

/// Returns whether an accepted connection comes from this machine. Linux gives a connection to one of
/// the machine's addresses that same address as its source, and drops such packets from outside.
pub fn is_from_this_machine(stream: &tokio::net::TcpStream) -> bool {
    let ends = stream.peer_addr().ok().zip(stream.local_addr().ok());
    ends.is_some_and(|(peer, local)| {
        peer.ip() == local.ip() || peer.ip().to_canonical().is_loopback()
    })
}

#[cfg(test)]
mod tests;
