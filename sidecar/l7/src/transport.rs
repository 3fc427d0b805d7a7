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
        atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use lictor_copy::{
    LostPeerDetector, OriginTlsStream, TlsStream,
    pacing::{ReceiveBuffer, SendQueue},
};
use parking_lot::{Mutex, MutexGuard};
use rustls::AlertDescription;
use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::TcpStream,
    sync::oneshot,
    time::timeout,
};

use lictor_sidecar_base::{
    outcome::{Class, Outcome},
    race::BoxFuture,
    wake_filter::{WakeFilter, WakeSignal},
};

use crate::{
    buffers::{
        ReadLimit, ReadMemory, SMALL_MESSAGE_BYTES, WriteBacklog, limit_socket_buffers,
        response_read_bytes,
    },
    splice::Splice,
};

/// How long a failed request waits for the reset that follows an application's FIN. It must exceed
/// the round-trip time to a gateway's backend.
const RESET_WAIT: Duration = Duration::from_millis(50);

/// A socket that this proxy has opened.
pub enum Socket {
    /// To the local application, or to a gateway's backend without a sidecar.
    Application(TcpStream),
    /// From a gateway to a TLS server, with the trust in the server's sidecar if it has one.
    Origin(Box<OriginTlsStream>, Option<Box<dyn PeerTrust>>),
    Instance(Box<InstanceSocket>),
}

/// An mTLS connection to an instance.
pub struct InstanceSocket {
    pub stream: TlsStream,
    pub trust: Box<dyn PeerTrust>,
}

/// Tells whether the certificate of a connection's peer is still trusted.
pub trait PeerTrust: Send + Sync {
    /// Is called before each read.
    fn is_trusted(&mut self) -> bool;

    fn wait_until_distrusted(&mut self) -> BoxFuture<'_, ()>;
}

/// Runs `copy` until the peer is no longer trusted. Without `trust`, the peer has no sidecar.
pub async fn while_trusted(
    trust: Option<Box<dyn PeerTrust>>,
    copy: impl Future<Output = io::Result<()>>,
) -> Result<(), Outcome> {
    let Some(mut trust) = trust else { return copy.await.map_err(Outcome::copy_failed) };
    tokio::select! {
        biased;
        () = trust.wait_until_distrusted() => {
            Err(Outcome::because(Class::Revoked, "the peer's certificate or root CA was revoked"))
        }
        copied = copy => copied.map_err(Outcome::copy_failed),
    }
}

/// A [`Socket`] that records its [`Progress`].
pub(crate) struct Transport {
    socket: Socket,
    pub(crate) progress: Arc<Progress>,
    /// Signals that the peer has sent its first bytes.
    first_read: Option<oneshot::Sender<()>>,
    is_http1: bool,
    /// hyper tries about seven reads for each response.
    read_filter: WakeFilter,
    pub(crate) read_limit: ReadLimit,
    receive_buffer: ReceiveBuffer,
    send_queue: SendQueue,
    /// Only for HTTP/1. An HTTP/2 peer keeps reading while a stream is paused.
    lost_peer: LostPeerDetector,
    /// The error that has stopped an upload. The peer may have responded before it closed.
    upload_error: Option<io::ErrorKind>,
}

/// The events on a socket since the current request began.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    writes: AtomicU32,
    written_bytes: AtomicUsize,
    backlog: Mutex<WriteBacklog>,
    pub(crate) read_memory: ReadMemory,
    /// A change to the request line.
    splice: Mutex<Option<Splice>>,
    /// Whether a message has been large enough to grow hyper's buffers. Only a new hyper connection
    /// resets this.
    pub(crate) has_grown_buffers: AtomicBool,
    has_read: AtomicBool,
    /// Whether an HTTP/2 connection has written since its last read.
    is_unanswered: AtomicBool,
    has_body: AtomicBool,
    /// Whether an earlier request has used the connection.
    is_reused: AtomicBool,
    /// Whether the peer has closed the connection cleanly.
    has_ended: AtomicBool,
    is_certificate_rejected: AtomicBool,
}

impl Progress {
    pub(crate) fn backlog(&self) -> MutexGuard<'_, WriteBacklog> {
        self.backlog.lock()
    }

    /// Returns whether an HTTP/2 peer has sent nothing since the last write and the last call.
    pub(crate) fn check_silence(&self) -> bool {
        !self.has_read.swap(false, Relaxed) && self.is_unanswered.load(Relaxed)
    }

    pub(crate) fn begin_request(&self, has_body: bool, splice: Option<Splice>) {
        *self.splice.lock() = splice;
        self.writes.store(0, Relaxed);
        self.written_bytes.store(0, Relaxed);
        self.has_body.store(has_body, Relaxed);
        self.is_reused.store(self.has_read.swap(false, Relaxed), Relaxed);
    }
}

impl Socket {
    fn tcp(&self) -> &TcpStream {
        match self {
            Self::Application(tcp) => tcp,
            Self::Origin(tls, _) => tls.tcp(),
            Self::Instance(instance) => instance.stream.tcp(),
        }
    }

    pub(crate) fn is_to_sidecar(&self) -> bool {
        matches!(self, Self::Instance(_))
    }

    fn writer(&mut self) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        match self {
            Self::Application(tcp) => Pin::new(tcp),
            Self::Origin(tls, _) => Pin::new(&mut **tls),
            Self::Instance(instance) => Pin::new(&mut instance.stream),
        }
    }

    /// Fails if the peer is no longer trusted.
    fn reader(&mut self) -> io::Result<&mut (dyn AsyncRead + Unpin)> {
        let (reader, trust): (&mut (dyn AsyncRead + Unpin), _) = match self {
            Self::Application(tcp) => return Ok(tcp),
            Self::Origin(tls, trust) => (&mut **tls, trust.as_mut()),
            Self::Instance(instance) => (&mut instance.stream, Some(&mut instance.trust)),
        };
        match trust.is_none_or(|it| it.is_trusted()) {
            true => Ok(reader),
            false => Err(io::Error::other("the peer's certificate or root CA was revoked")),
        }
    }
}

impl Transport {
    pub(crate) fn for_http1(socket: Socket) -> Self {
        Self { receive_buffer: limit_socket_buffers(socket.tcp()), ..Self::new(socket, true, None) }
    }

    /// Also returns a signal for the peer's first bytes.
    pub(crate) fn for_http2(socket: Socket) -> (Self, oneshot::Receiver<()>) {
        let (signal, first_read) = oneshot::channel();
        (Self::new(socket, false, Some(signal)), first_read)
    }

    fn new(socket: Socket, is_http1: bool, first_read: Option<oneshot::Sender<()>>) -> Self {
        let (progress, read_limit) = (Arc::default(), ReadLimit::default());
        Self {
            socket,
            progress,
            first_read,
            is_http1,
            read_filter: WakeFilter::default(),
            read_limit,
            receive_buffer: ReceiveBuffer::default(),
            send_queue: SendQueue::default(),
            lost_peer: LostPeerDetector::default(),
            upload_error: None,
        }
    }

    /// Tells whether an HTTP/1 socket may have become readable.
    pub(crate) fn read_signal(&self) -> &Arc<WakeSignal> {
        self.read_filter.signal()
    }

    /// After a failed request, returns whether the request provably reached no application.
    /// `is_lictor_peer` is true if the peer is known to follow the sidecar protocol's retry rule.
    fn proves_unreached(&self, is_lictor_peer: bool) -> bool {
        let Progress {
            writes,
            has_read,
            has_body,
            is_reused,
            has_ended,
            is_certificate_rejected,
            ..
        } = &*self.progress;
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
            Socket::Application(_) | Socket::Origin(..) => {
                let error = self.socket.tcp().take_error().ok().flatten();
                is_reused.load(Relaxed)
                    && !has_body.load(Relaxed)
                    && error.is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
            }
        }
    }

    /// Like [`Self::proves_unreached`], but waits for a reset that is still on its way. It arrives
    /// one round trip after the request, whereas the application's FIN can arrive at once.
    pub(crate) async fn confirm_unreached(self, is_lictor_peer: bool) -> bool {
        let Progress { writes, has_read, has_body, is_reused, has_ended, .. } = &*self.progress;
        let may_cross_fin = writes.load(Relaxed) > 0
            && is_reused.load(Relaxed)
            && has_ended.load(Relaxed)
            && !has_read.load(Relaxed)
            && !has_body.load(Relaxed);
        if may_cross_fin && !self.socket.is_to_sidecar() {
            _ = timeout(RESET_WAIT, self.socket.tcp().ready(Interest::ERROR)).await;
        }
        self.proves_unreached(is_lictor_peer)
    }

    /// Fails if the application has just closed a reused connection, and a request with a body is
    /// about to be sent. Such a request could not be retried afterwards.
    fn check_before_write(&self) -> io::Result<()> {
        if self.socket.is_to_sidecar() {
            return Ok(());
        }
        let progress = &self.progress;
        let is_first_write = progress.writes.load(Relaxed) == 0;
        if !(is_first_write && progress.has_body.load(Relaxed) && progress.is_reused.load(Relaxed))
        {
            return Ok(());
        }
        match SockRef::from(self.socket.tcp()).peek(&mut [MaybeUninit::uninit()]) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            _ => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }

    pub(crate) fn into_socket(mut self) -> Socket {
        self.lost_peer.reset(self.socket.tcp());
        self.receive_buffer.restore(self.socket.tcp());
        self.socket
    }

    fn fail_if_peer_is_lost<T>(
        &mut self,
        cx: &mut Context<'_>,
        result: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        match result {
            Poll::Pending => self.lost_peer.poll_lost(cx, self.socket.tcp()).map(Err),
            Poll::Ready(_) => result,
        }
    }

    /// Hides an error in the middle of an HTTP/1 upload, because hyper would not read an early
    /// response after it. The failed socket is readable, so the read side ends the request.
    fn hide_upload_error<T>(&mut self, result: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        let progress = &self.progress;
        match result {
            Poll::Ready(Err(error))
                if progress.has_body.load(Relaxed) && progress.written_bytes.load(Relaxed) > 0 =>
            {
                self.upload_error = Some(error.kind());
                Poll::Pending
            }
            other => other,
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
        transport.receive_buffer.begin_read(transport.socket.tcp());
        let read = match transport.socket.reader() {
            Ok(reader) if transport.is_http1 => transport.read_filter.poll(cx, |cx| {
                transport.read_limit.poll_read(cx, reader, response_read_bytes(), buffer)
            }),
            Ok(reader) => Pin::new(reader).poll_read(cx, buffer),
            Err(error) => Poll::Ready(Err(error)),
        };
        let count = buffer.filled().len() - before;
        if transport.is_http1 {
            let Self { socket, receive_buffer, read_limit, progress, .. } = transport;
            receive_buffer.end_read(socket.tcp(), count);
            progress.read_memory.set(
                receive_buffer,
                read_limit,
                !matches!(socket, Socket::Application(_)),
            );
        }
        let read = ready!(transport.fail_if_peer_is_lost(cx, read));
        // The failed write has consumed the socket's error. EPIPE follows a clean end.
        let hidden = transport.upload_error.filter(|kind| *kind != io::ErrorKind::BrokenPipe);
        if let (Ok(()), 0, Some(kind)) = (&read, count, hidden) {
            return Poll::Ready(Err(kind.into()));
        }
        let progress = &transport.progress;
        match &read {
            Ok(()) if count == 0 => progress.has_ended.store(true, Relaxed),
            Ok(()) => {
                if count > SMALL_MESSAGE_BYTES / 2 {
                    progress.has_grown_buffers.store(true, Relaxed);
                }
                progress.has_read.store(true, Relaxed);
                progress.is_unanswered.store(false, Relaxed);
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
        if !self.is_http1 {
            self.progress.is_unanswered.store(true, Relaxed);
            return self.socket.writer().poll_write(cx, bytes);
        }
        if self.upload_error.is_some() {
            return Poll::Pending;
        }
        self.check_before_write()?;
        let Self { socket, progress, send_queue, .. } = &mut *self;
        let mut splice = progress.splice.lock();
        let written = Splice::poll_write(&mut splice, bytes, |bytes| {
            let bytes = ready!(send_queue.poll_admit(cx, socket.tcp(), bytes))?;
            let written = ready!(socket.writer().poll_write(cx, bytes));
            // A TLS write can fail after it has sent a part of the bytes.
            if written.is_ok() || !matches!(socket, Socket::Application(_)) {
                progress.writes.store(progress.writes.load(Relaxed).saturating_add(1), Relaxed);
            }
            Poll::Ready(written)
        });
        drop(splice);
        let written = self.hide_upload_error(written);
        let written = ready!(self.fail_if_peer_is_lost(cx, written))?;
        let before = self.progress.written_bytes.load(Relaxed);
        let after = before.saturating_add(written);
        self.progress.written_bytes.store(after, Relaxed);
        if after > SMALL_MESSAGE_BYTES {
            self.progress.has_grown_buffers.store(true, Relaxed);
        }
        let Self { socket, lost_peer, .. } = &mut *self;
        if before == 0 {
            lost_peer.reset(socket.tcp());
        }
        lost_peer.record_sent(socket.tcp(), after as u64);
        // hyper may not poll the socket again before the response arrives.
        if let Poll::Ready(error) = lost_peer.poll_lost(cx, socket.tcp()) {
            return Poll::Ready(Err(error));
        }
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.upload_error.is_some() {
            return Poll::Pending;
        }
        let flushed = self.socket.writer().poll_flush(cx);
        if self.progress.has_body.load(Relaxed) && matches!(flushed, Poll::Ready(Ok(()))) {
            self.progress.backlog().clear(cx);
        }
        let flushed = self.hide_upload_error(flushed);
        self.fail_if_peer_is_lost(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.writer().poll_shutdown(cx)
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
        let transport = Transport::for_http1(Socket::Application(here));
        transport.progress.has_read.store(true, Relaxed);
        transport.progress.begin_request(has_body, None);
        (transport, listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn large_upload_suspends_the_user_timeout() {
        let (mut transport, _there) = application(true).await;
        let limit = Some(Duration::from_secs(30));
        SockRef::from(transport.socket.tcp()).set_tcp_user_timeout(limit).unwrap();
        for (bytes, expected) in [(100, limit), (20_000, None), (20_000, None), (100, limit)] {
            transport.progress.begin_request(true, None);
            transport.write_all(&vec![0; bytes]).await.unwrap();
            let timeout = SockRef::from(transport.socket.tcp()).tcp_user_timeout();
            assert_eq!(timeout.unwrap(), expected, "{bytes} bytes");
        }
    }

    #[tokio::test]
    async fn lost_machine_fails_a_large_request_during_and_after_its_upload() {
        for bytes in [20_000, 32 << 20] {
            let (mut transport, there) = application(true).await;
            let limit = Duration::from_secs(1);
            SockRef::from(transport.socket.tcp()).set_tcp_user_timeout(Some(limit)).unwrap();
            let drop_all_packets = socket2::SockFilter::new(6, 0, 0, 0);
            SockRef::from(&there).attach_filter(&[drop_all_packets]).unwrap();
            let request = async {
                transport.write_all(&vec![0; bytes]).await?;
                transport.read_u8().await
            };
            let error = timeout(30 * limit, request).await.unwrap().unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
            assert!(!transport.proves_unreached(true));
        }
    }

    #[tokio::test]
    async fn failed_upload_leaves_the_response_readable() {
        let (mut transport, mut there) = application(true).await;
        transport.write_all(b"head").await.unwrap();
        there.write_all(b"413").await.unwrap();
        there.set_zero_linger().unwrap();
        drop(there);
        transport.socket.tcp().ready(tokio::io::Interest::ERROR).await.unwrap();
        let cx = &mut Context::from_waker(std::task::Waker::noop());
        assert!(Pin::new(&mut transport).poll_write(cx, b"body").is_pending());
        let mut response = Vec::new();
        assert!(
            transport.read_to_end(&mut response).await.is_err(),
            "the reset is not a clean end"
        );
        assert_eq!(response, b"413");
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
    async fn request_that_crosses_the_fin_is_unreached_once_the_reset_arrives() {
        let (mut transport, mut there) = application(false).await;
        there.shutdown().await.unwrap();
        transport.write_all(b"request").await.unwrap();
        assert_eq!(transport.read(&mut [0]).await.unwrap(), 0);
        assert!(!transport.proves_unreached(false));
        there.readable().await.unwrap();
        let (is_unreached, ()) =
            tokio::join!(transport.confirm_unreached(false), async move { drop(there) });
        assert!(is_unreached);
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
