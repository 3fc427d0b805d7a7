//! Unix socket support, for local applications that use a path instead of a port.
//!
//! The data path is written for TCP. Reads, writes and shutdown work the same on both socket types,
//! so a Unix connection is wrapped in a `TcpStream`. Resets are the exception: an application sees
//! an abort as a clean end, unless the sidecar left data unread.
//!
//! INVARIANT: the socket file is removed by the last process that holds the socket, also across a
//! hot restart. A killed process leaves its file behind, so a socket file without a listener is
//! replaced. Other files are never touched.

use std::{
    fs::{self, Permissions},
    io,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::fs::{FileTypeExt as _, PermissionsExt as _},
    },
    path::{Path, PathBuf},
    time::Duration,
};

use socket2::{Domain, SockAddr, Socket, Type};
use tokio::{
    net::{TcpStream, UnixListener, UnixStream},
    time::sleep,
};

/// Delay between connection attempts while the application's accept queue is full.
const QUEUE_FULL_RETRY_DELAY: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(crate) struct Listener {
    socket: UnixListener,
    /// Removes the socket file on drop. This field must come after `socket`, so that the socket is
    /// closed first. The file of an open socket is not removed.
    _file: SocketFileGuard,
}

/// Removes a socket file on drop, unless a process still holds the socket.
#[derive(Debug)]
struct SocketFileGuard(PathBuf);

impl Listener {
    /// Wraps a non-blocking listening socket that is bound to `path`.
    pub(crate) fn new(socket: Socket, path: &Path) -> io::Result<Self> {
        let socket = UnixListener::from_std(socket.into())?;
        Ok(Self { socket, _file: SocketFileGuard(path.to_owned()) })
    }

    /// Accepts the next connection.
    ///
    /// # Cancel safety
    /// Cancel safe: no connection is lost.
    pub(crate) async fn accept(&self) -> io::Result<TcpStream> {
        let (stream, _) = self.socket.accept().await?;
        wrap_as_tcp_stream(stream)
    }
}

impl AsFd for Listener {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl Drop for SocketFileGuard {
    fn drop(&mut self) {
        // Ignore a failure to remove the socket file, because the next process that binds the path
        // replaces the file.
        drop(remove_stale_socket_file(&self.0));
    }
}

/// Opens a listening socket at `path` with the permissions `mode`.
///
/// # Errors
/// The path is in use, or the file cannot be created.
pub fn bind(path: &Path, mode: u32, backlog: i32) -> io::Result<Socket> {
    remove_stale_socket_file(path)?;
    let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
    socket.bind(&SockAddr::unix(path)?)?;
    // Set the mode before listening, so that no client can connect under the default permissions.
    set_mode(path, mode)?;
    socket.listen(backlog)?;
    Ok(socket)
}

pub(crate) fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode))
}

pub(crate) fn is_socket(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|file| file.file_type().is_socket())
}

/// Connects to the socket at `path` on behalf of a mesh client. Retries while the accept queue is
/// full, so the caller must apply a timeout.
///
/// # Errors
/// The connection fails, or the socket is accessible only to its owner.
pub async fn connect(path: &str) -> io::Result<TcpStream> {
    // Refuse to connect to a socket that only its owner may access. The process behind such a
    // socket, for example an agent, may trust every client as its owner. The path comes from a
    // service registration, which another user may have written.
    if fs::metadata(path)?.permissions().mode() & 0o077 == 0 {
        let reason = "the socket is accessible only to its owner; also grant access to its group";
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
    }
    loop {
        match UnixStream::connect(path).await {
            // A non-blocking Unix connect fails on a full queue, whereas TCP would wait.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                sleep(QUEUE_FULL_RETRY_DELAY).await
            }
            connected => return wrap_as_tcp_stream(connected?),
        }
    }
}

/// Removes a socket file if no process holds the socket.
fn remove_stale_socket_file(path: &Path) -> io::Result<()> {
    if !is_socket(path) {
        return Ok(());
    }
    // Test the socket with a datagram connect, which never reaches a live stream listener.
    // `ConnectionRefused` means that no process holds the socket.
    let probed = Socket::new(Domain::UNIX, Type::DGRAM, None)?.connect(&SockAddr::unix(path)?);
    if probed.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
        fs::remove_file(path)?;
    }
    Ok(())
}

/// Returns the two ends of a connection that no other process can reach.
pub fn pair() -> io::Result<(TcpStream, TcpStream)> {
    let (first, second) = UnixStream::pair()?;
    Ok((wrap_as_tcp_stream(first)?, wrap_as_tcp_stream(second)?))
}

fn wrap_as_tcp_stream(stream: UnixStream) -> io::Result<TcpStream> {
    TcpStream::from_std(OwnedFd::from(stream.into_std()?).into())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn rejects_owner_only_socket() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("http.sock");
        let _agent = std::os::unix::net::UnixListener::bind(&path).unwrap();
        for (mode, is_reached) in [(0o600, false), (0o660, true), (0o755, true)] {
            set_mode(&path, mode).unwrap();
            assert_eq!(connect(path.to_str().unwrap()).await.is_ok(), is_reached, "{mode:o}");
        }
    }

    #[tokio::test]
    async fn connect_waits_while_accept_queue_is_full() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("app.sock");
        let application = Listener::new(super::bind(&path, 0o660, 0).unwrap(), &path).unwrap();
        let path = path.to_str().unwrap();
        let _first = connect(path).await.unwrap();
        let (second, accepted) = tokio::join!(biased; connect(path), application.accept());
        assert!(accepted.is_ok() && second.is_ok(), "{second:?}");
    }

    #[tokio::test]
    async fn replaces_only_stale_socket_files() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("db.sock");
        let bind = || Listener::new(super::bind(&path, 0o660, 8)?, &path);
        let is_taken = || bind().is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse);

        // Simulates SIGKILL: the file exists, but has no listener.
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        let open = bind().unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o660);
        assert!(is_taken(), "another sidecar listens there");
        let (mut client, served) = tokio::join!(UnixStream::connect(&path), open.accept());
        served.unwrap().write_all(b"x").await.unwrap();
        let mut received = Vec::new();
        client.as_mut().unwrap().read_to_end(&mut received).await.unwrap();
        assert_eq!(received, b"x");
        drop(open);
        assert!(!path.exists());

        let open = bind().unwrap();
        let inherited = open.as_fd().try_clone_to_owned().unwrap();
        drop(open);
        assert!(is_taken(), "another process has the socket");
        drop(inherited);

        let open = bind().unwrap();
        fs::remove_file(&path).unwrap();
        fs::write(&path, "not ours").unwrap();
        assert!(is_taken());
        drop(open);
        assert_eq!(fs::read_to_string(&path).unwrap(), "not ours");
    }
}
