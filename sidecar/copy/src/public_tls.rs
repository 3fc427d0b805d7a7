//! The TLS connection of a gateway's client. It uses the record layer of rustls, because these
//! clients also need TLS 1.2 and session tickets.

mod server_name;
mod transcript;

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use rustls::{
    ServerConfig,
    crypto::CryptoProvider,
    pki_types::CertificateDer,
    server::{Acceptor, NoServerSessionStorage, ProducesTickets},
};
use tokio::{
    io::{AsyncBufRead as _, AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::{LazyConfigAcceptor, server};

pub use self::server_name::{ServerNameMask, ServerNameReader};
use crate::tls::MAX_RECORD_BYTES;

/// Maximum number of bytes that a client may send without completing any application data. This
/// covers its part of the handshake, or one record. rustls alone would buffer 64 KiB per client.
const MAX_BYTES_WITHOUT_DATA: usize = MAX_RECORD_BYTES + (8 << 10);
/// Maximum number of encrypted bytes that wait for a slow client.
const MAX_UNSENT_BYTES: usize = 2 * MAX_RECORD_BYTES;

pub struct PublicTlsConfig {
    regular: Arc<ServerConfig>,
    /// It has no tickets, because the mask cannot follow a resumed handshake.
    for_masked_names: Arc<ServerConfig>,
}

impl PublicTlsConfig {
    /// `build` applies all settings except those for session resumption.
    pub fn new<E>(
        provider: CryptoProvider,
        tickets: Option<Arc<dyn ProducesTickets>>,
        build: impl Fn(CryptoProvider) -> Result<ServerConfig, E>,
    ) -> Result<Self, E> {
        let build = |provider, tickets: Option<_>| {
            let mut config = build(provider)?;
            // Tickets keep no state per client.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = usize::from(tickets.is_some());
            config.ticketer = tickets.unwrap_or(config.ticketer);
            Ok(Arc::new(config))
        };
        let for_masked_names = build(transcript::restoring_provider(provider.clone()), None)?;
        Ok(Self { regular: build(provider, tickets)?, for_masked_names })
    }
}

/// The server's end of a TLS 1.2 or TLS 1.3 connection.
///
/// A TCP close without close_notify counts as a clean end, because many clients close that way.
pub struct PublicTlsStream(server::TlsStream<LimitedSocket>);

struct LimitedSocket {
    tcp: TcpStream,
    bytes_without_data: usize,
    /// `None` after the handshake.
    mask: Option<Box<ServerNameMask>>,
    has_masked_name: bool,
}

impl PublicTlsStream {
    /// Runs the handshake.
    ///
    /// # Errors
    /// The connection failed, or either side rejected the handshake.
    pub async fn accept(tcp: TcpStream, config: &PublicTlsConfig) -> io::Result<Box<Self>> {
        let mask = Some(Box::default());
        let socket = LimitedSocket { tcp, bytes_without_data: 0, mask, has_masked_name: false };
        let handshake = {
            let hello = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;
            let (config, name) = match hello.io.mask.as_ref().and_then(|it| it.original_name()) {
                Some(name) => (config.for_masked_names.clone(), name.to_vec()),
                None => (config.regular.clone(), Vec::new()),
            };
            Box::pin(transcript::ORIGINAL_NAME.scope(name, async {
                hello
                    .into_stream_with(config, |it| it.set_buffer_limit(Some(MAX_UNSENT_BYTES)))
                    .await
            }))
        };
        let mut stream = Box::new(Self(handshake.await?));
        let socket = stream.0.get_mut().0;
        socket.has_masked_name = socket.mask.take().is_some_and(|it| it.original_name().is_some());
        socket.bytes_without_data = 0;
        Ok(stream)
    }

    pub fn tcp(&self) -> &TcpStream {
        &self.0.get_ref().0.tcp
    }

    /// Returns the server name in lower case, if the client has sent a valid one.
    pub fn server_name(&self) -> Option<&str> {
        let (socket, connection) = self.0.get_ref();
        connection.server_name().filter(|_| !socket.has_masked_name)
    }

    /// Returns the client's certificates, leaf first. The client holds the leaf's private key.
    pub fn client_chain(&self) -> &[CertificateDer<'static>] {
        self.0.get_ref().1.peer_certificates().unwrap_or_default()
    }
}

impl AsyncRead for PublicTlsStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Take one record at a time, because the limit on the socket restarts only between calls.
        let data = match ready!(Pin::new(&mut self.0).poll_fill_buf(cx)) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => &[],
            data => data?,
        };
        let count = data.len().min(buffer.remaining());
        buffer.put_slice(&data[..count]);
        Pin::new(&mut self.0).consume(count);
        self.0.get_mut().0.bytes_without_data = 0;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for PublicTlsStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

impl AsyncRead for LimitedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.bytes_without_data > MAX_BYTES_WITHOUT_DATA {
            let reason = "the client sent too many TLS bytes without application data";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, reason)));
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.tcp).poll_read(cx, buffer))?;
        self.bytes_without_data += buffer.filled().len() - before;
        if let Some(mask) = &mut self.mask {
            mask.apply(&mut buffer.filled_mut()[before..]);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for LimitedSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tcp).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match parts {
            // A plain write costs the kernel less than a vectored one.
            [only] => self.poll_write(cx, only),
            _ => Pin::new(&mut self.tcp).poll_write_vectored(cx, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(cx)
    }
}
