//! Listening sockets and the accept loop, for both upstream and public listeners.
//!
//! SO_REUSEPORT is not set, so a busy port is an error instead of being shared by accident.
//! Connections over the limit are rejected immediately, so a flood costs neither memory nor file
//! descriptors. `[::]` listens on both IP families, or only on IPv4 if IPv6 is unavailable. Unix
//! sockets are handled like TCP ports (see [`unix`]).

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    os::fd::AsFd,
    path::Path,
    sync::Arc,
    time::Duration,
};

use lictor_runtime::{
    Tasks,
    accept::{self, ConnectionLimiter, Connections, Slot},
};
use lictor_sidecar_base::target::Bind;
use nix::errno::Errno;
use socket2::{Domain, SockAddr, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::TcpStream;
use tokio_util::sync::DropGuard;

use crate::{
    ports::{self, Port},
    unix,
};

/// Size of the accept queue. This is the kernel's default `somaxconn`.
const MAX_BACKLOG: i32 = 4096;
/// TCP keepalive settings that detect a dead peer on an idle connection within 30 seconds.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(15))
    .with_interval(Duration::from_secs(5))
    .with_retries(3);
/// Initial `TCP_NOTSENT_LOWAT`. `lictor_copy` raises it for bulk transfers.
const MAX_UNSENT_BYTES: u32 = 64 * 1024;
/// Placeholder for the peer address of a Unix socket.
pub const UNIX_PEER_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// A listener could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Another process is listening at the address.
    #[error("{0} is already in use")]
    InUse(Bind),
    /// Binding failed for a reason other than the address being in use.
    #[error("failed to listen on {0}")]
    Other(Bind, #[source] io::Error),
}

impl BindError {
    fn new(wanted: Bind, error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::AddrInUse => Self::InUse(wanted),
            _ => Self::Other(wanted, error),
        }
    }
}

/// Opens a listener, or takes it over from the old process after a hot restart. Also returns the
/// bound address, which differs from `wanted` for port 0.
pub fn open(wanted: &Bind) -> Result<(Port, Bind), BindError> {
    let port = match wanted {
        Bind::Tcp(address) => bind(*address)?,
        Bind::Unix(path, mode) => {
            listen_unix(path, *mode).map_err(|error| BindError::new(wanted.clone(), error))?
        }
    };
    let bound = port.address().map_or_else(|| wanted.clone(), Bind::from);
    Ok((port, bound))
}

/// Opens or takes over a TCP listener.
pub fn bind(address: SocketAddr) -> Result<Port, BindError> {
    let opened = match listen(address) {
        Err(error)
            if address.ip() == Ipv6Addr::UNSPECIFIED
                && error.kind() != io::ErrorKind::AddrInUse =>
        {
            listen(SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port())))
        }
        opened => opened,
    };
    opened.map_err(|error| BindError::new(address.into(), error))
}

fn listen(address: SocketAddr) -> io::Result<Port> {
    if let Some(port) = ports::take_inherited(&address.into()) {
        // Set the socket options again, because the old process may be a version that sets
        // different ones.
        prepare(&port)?;
        return Ok(port);
    }
    let socket = Socket::new(Domain::for_address(address), Type::STREAM.nonblocking(), None)?;
    socket.set_reuse_address(true)?;
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        socket.set_only_v6(false)?;
    }
    socket.bind(&address.into())?;
    // Set the options before listening, so that every accepted connection inherits them.
    prepare(&socket)?;
    socket.listen(MAX_BACKLOG)?;
    Port::new(socket)
}

fn listen_unix(path: &Path, mode: u32) -> io::Result<Port> {
    match ports::take_inherited(&SockAddr::unix(path)?) {
        // Use the inherited socket only if its file still exists, because clients cannot reach it
        // otherwise.
        Some(port) if unix::is_socket(path) => {
            unix::set_mode(path, mode)?;
            Ok(port)
        }
        _ => Port::new(unix::bind(path, mode, MAX_BACKLOG)?),
    }
}

/// An accepted connection. `slot` is `None` if the connection limit is reached.
pub struct Accepted {
    pub stream: TcpStream,
    pub peer: SocketAddr,
    pub slot: Option<Slot>,
}

/// A running accept loop. Dropping it closes the listener.
#[derive(Debug)]
pub struct Listening {
    tasks: Tasks,
    _closes: DropGuard,
}

impl Listening {
    /// Closes the listener, and waits until its port or path is free.
    pub async fn close(self) {
        self.tasks.end().await;
    }
}

/// Starts a task that accepts connections and runs `serve` for each in a separate task. Accepting
/// stops when the task group `owner` shuts down or the listener is closed. A panic in `serve`
/// affects only that connection.
pub fn accept<F>(
    listener: Port,
    slots: &Arc<ConnectionLimiter>,
    owner: &Tasks,
    connections: &Connections,
    serve: impl Fn(Accepted) -> F + Send + Sync + 'static,
) -> Listening
where
    F: Future<Output = ()> + Send + 'static,
{
    let (tasks, slots, connections) = (owner.group(), Arc::clone(slots), connections.clone());
    let closes = tasks.shutdown().clone().drop_guard();
    tasks.spawn_until_shutdown("listener", async move {
        let serve = |accepted: accept::Accepted<TcpStream>| {
            let accept::Accepted { stream, address, slot } = accepted;
            serve(Accepted { stream, peer: address.unwrap_or(UNIX_PEER_ADDRESS), slot })
        };
        match connections.accept(&listener, &slots, serve).await {}
    });
    Listening { tasks, _closes: closes }
}

/// Sets the options of a proxied socket or a listener: TCP_NODELAY, keepalive, and a small send
/// queue to limit the memory of slow readers. Does nothing for a Unix socket.
///
/// # Errors
/// The socket is already closed.
pub fn prepare(socket: &impl AsFd) -> io::Result<()> {
    let socket = SockRef::from(socket);
    match socket.set_tcp_nodelay(true) {
        Err(error) if error.raw_os_error() == Some(Errno::EOPNOTSUPP as i32) => return Ok(()),
        set => set?,
    }
    // Some sandboxes do not support this option.
    drop(socket.set_tcp_notsent_lowat(MAX_UNSENT_BYTES));
    socket.set_tcp_keepalive(&KEEPALIVE)
}

/// Sets the sidecar's TCP options on an accepted socket (see [`prepare`]), unless the socket has
/// inherited them from its listener. Sockets always inherit them on Linux, but not in some
/// sandboxes.
pub fn prepare_accepted(stream: &TcpStream) -> io::Result<()> {
    if SockRef::from(stream).keepalive()? { Ok(()) } else { prepare(stream) }
}

/// Returns the address that the client dialed, or `None` if the connection was not redirected.
pub fn original_destination(stream: &TcpStream) -> Option<SocketAddr> {
    // Rebuild each address without its IPv6 flow label and IPv4 mapping, so that they compare.
    let plain = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
    let (here, socket) = (plain(stream.local_addr().ok()?), SockRef::from(stream));
    let to = if here.is_ipv4() { socket.original_dst_v4() } else { socket.original_dst_v6() };
    let to = plain(to.ok()?.as_socket()?);
    // If the original destination is the listener's own address, the client connected directly.
    (to != here).then_some(to)
}

/// Closes a connection with a reset, so that the peer never mistakes it for the end of the data.
pub fn reset(stream: TcpStream) {
    // Fails only if the socket is already closed, and then there is no peer to reset.
    drop(stream.set_zero_linger());
    drop(stream);
}

#[cfg(test)]
mod tests;
