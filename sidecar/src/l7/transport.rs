//! The socket of an HTTP connection to an instance or to the application.
//!
//! The socket records what has happened since the current request began. After a failure, that
//! record can prove that no application has received the request.

use std::{
    io,
    mem::MaybeUninit,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use lictor_copy::TlsStream;
use rustls::AlertDescription;
use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    sync::{oneshot, watch},
};

use crate::tls::{certs::Identity, peer::Peer};

/// A socket that this sidecar has opened.
pub(crate) enum Socket {
    Application(TcpStream),
    Instance(Box<InstanceSocket>),
}

/// An mTLS connection to an instance.
pub(crate) struct InstanceSocket {
    pub(crate) stream: TlsStream,
    pub(crate) peer: Peer,
    /// This sidecar's certificate and roots. Reads fail once the peer's root CA is removed.
    pub(crate) identities: watch::Receiver<Option<Arc<Identity>>>,
}

/// A [`Socket`] that records its [`Progress`].
pub(super) struct Transport {
    pub(super) socket: Socket,
    pub(super) progress: Arc<Progress>,
    /// Signals that the peer has sent its first bytes.
    pub(super) first_read: Option<oneshot::Sender<()>>,
}

/// The events on a socket since the current request began.
#[derive(Debug, Default)]
pub(super) struct Progress {
    writes: AtomicU32,
    has_read: AtomicBool,
    has_body: AtomicBool,
    /// Whether an earlier request has used the connection.
    is_reused: AtomicBool,
    /// Whether the peer has closed the connection cleanly.
    has_ended: AtomicBool,
    is_certificate_rejected: AtomicBool,
}

impl Progress {
    pub(super) fn begin_request(&self, has_body: bool) {
        self.writes.store(0, Relaxed);
        self.has_body.store(has_body, Relaxed);
        self.is_reused.store(self.has_read.swap(false, Relaxed), Relaxed);
    }
}

impl Transport {
    pub(super) fn new(socket: Socket) -> Self {
        let tcp = match &socket {
            Socket::Application(tcp) => tcp,
            Socket::Instance(instance) => instance.stream.tcp(),
        };
        lictor_copy::limit_receive_buffer(tcp);
        Self { socket, progress: Arc::default(), first_read: None }
    }

    /// After a failed request, returns whether the request provably reached no application.
    /// `is_lictor_peer` is true if the peer is known to follow the sidecar protocol's retry rule.
    pub(super) fn proves_unreached(&self, is_lictor_peer: bool) -> bool {
        let Progress { writes, has_read, has_body, is_reused, has_ended, is_certificate_rejected } =
            &*self.progress;
        if writes.load(Relaxed) == 0 {
            return true;
        }
        if has_read.load(Relaxed) {
            return false;
        }
        match &self.socket {
            Socket::Instance(_) => {
                is_certificate_rejected.load(Relaxed) || is_lictor_peer && has_ended.load(Relaxed)
            }
            // The kernel reports EPIPE only if the peer's reset follows its FIN. The application
            // has then closed the socket without reading all of the request's head.
            Socket::Application(tcp) => {
                let error = tcp.take_error().ok().flatten();
                is_reused.load(Relaxed)
                    && !has_body.load(Relaxed)
                    && error.is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
            }
        }
    }

    /// Fails if the application has just closed a reused connection, and a request with a body is
    /// about to be sent. Such a request could not be retried afterwards.
    fn check_before_write(&self) -> io::Result<()> {
        let (Socket::Application(tcp), progress) = (&self.socket, &self.progress) else {
            return Ok(());
        };
        let is_first_write = progress.writes.load(Relaxed) == 0;
        if !(is_first_write && progress.has_body.load(Relaxed) && progress.is_reused.load(Relaxed))
        {
            return Ok(());
        }
        match SockRef::from(tcp).peek(&mut [MaybeUninit::uninit()]) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            _ => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }

    fn writer(&mut self) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        match &mut self.socket {
            Socket::Application(tcp) => Pin::new(tcp),
            Socket::Instance(instance) => Pin::new(&mut instance.stream),
        }
    }
}

impl InstanceSocket {
    fn check_trust(&mut self) -> io::Result<()> {
        if !self.identities.has_changed().unwrap_or(false) {
            return Ok(());
        }
        let roots = self.identities.borrow_and_update().as_ref().map(|now| Arc::clone(now.roots()));
        match roots.is_none_or(|roots| self.peer.is_trusted_by(roots)) {
            true => Ok(()),
            false => Err(io::Error::other("the peer's root CA was removed")),
        }
    }
}

/// Returns whether the peer ended the handshake because of this sidecar's certificate. Other alerts
/// prove nothing, because a corrupted record can cause them after the request has been delivered.
fn is_certificate_alert(error: &io::Error) -> bool {
    use AlertDescription as Alert;
    matches!(
        error.get_ref().and_then(|inner| inner.downcast_ref()),
        Some(rustls::Error::AlertReceived(
            Alert::BadCertificate
                | Alert::CertificateExpired
                | Alert::CertificateRequired
                | Alert::CertificateUnknown
                | Alert::UnknownCA
                | Alert::UnsupportedCertificate
        ))
    )
}

impl AsyncRead for Transport {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (transport, before) = (self.get_mut(), buffer.filled().len());
        let read = ready!(match &mut transport.socket {
            Socket::Application(tcp) => Pin::new(tcp).poll_read(cx, buffer),
            Socket::Instance(instance) => {
                instance.check_trust()?;
                Pin::new(&mut instance.stream).poll_read(cx, buffer)
            }
        });
        let progress = &transport.progress;
        match &read {
            Ok(()) if buffer.filled().len() == before => progress.has_ended.store(true, Relaxed),
            Ok(()) => {
                progress.has_read.store(true, Relaxed);
                if let Some(signal) = transport.first_read.take() {
                    // The receiver is gone if it has given up on this connection.
                    _ = signal.send(());
                }
            }
            Err(error) if is_certificate_alert(error) => {
                progress.is_certificate_rejected.store(true, Relaxed);
            }
            Err(_) => {}
        }
        Poll::Ready(read)
    }
}

impl AsyncWrite for Transport {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check_before_write()?;
        let written = ready!(self.writer().poll_write(cx, bytes));
        // A TLS write can fail after it has sent a part of the bytes.
        if written.is_ok() || matches!(self.socket, Socket::Instance(_)) {
            let writes = &self.progress.writes;
            writes.store(writes.load(Relaxed).saturating_add(1), Relaxed);
        }
        Poll::Ready(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer().poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::*;

    /// Returns a reused connection on which a request is about to be sent.
    async fn application(has_body: bool) -> (Transport, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let here = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let transport = Transport::new(Socket::Application(here));
        transport.progress.has_read.store(true, Relaxed);
        transport.progress.begin_request(has_body);
        (transport, listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn request_to_a_closed_connection_is_unreached() {
        let (mut transport, there) = application(false).await;
        drop(there);
        assert_eq!(transport.read(&mut [0]).await.unwrap(), 0);
        transport.write_all(b"request").await.unwrap();
        let Socket::Application(tcp) = &transport.socket else { unreachable!() };
        tcp.ready(tokio::io::Interest::ERROR).await.unwrap();
        assert!(transport.proves_unreached(false));
    }

    #[tokio::test]
    async fn body_is_not_sent_to_a_closed_connection() {
        let (mut transport, there) = application(true).await;
        drop(there);
        assert_eq!(transport.read(&mut [0]).await.unwrap(), 0);
        assert!(transport.write_all(b"request").await.is_err());
        assert!(transport.proves_unreached(false));
    }

    #[tokio::test]
    async fn partly_read_body_is_not_unreached() {
        let (mut transport, mut there) = application(true).await;
        transport.write_all(b"head, body").await.unwrap();
        there.read_exact(&mut [0; 4]).await.unwrap();
        there.shutdown().await.unwrap();
        drop(there);
        let Socket::Application(tcp) = &transport.socket else { unreachable!() };
        tcp.ready(tokio::io::Interest::ERROR).await.unwrap();
        assert!(!transport.proves_unreached(false));
    }

    #[tokio::test]
    async fn request_that_was_read_is_not_unreached() {
        for aborts in [false, true] {
            let (mut transport, mut there) = application(false).await;
            transport.write_all(b"request").await.unwrap();
            there.read_exact(&mut [0; 7]).await.unwrap();
            if aborts {
                there.set_zero_linger().unwrap();
            }
            drop(there);
            assert_eq!(transport.read(&mut [0]).await.is_err(), aborts);
            assert!(!transport.proves_unreached(false));
        }
    }
}
