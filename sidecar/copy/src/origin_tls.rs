//! The TLS connection from a gateway to an application that terminates TLS itself. It uses the
//! record layer of rustls, because these servers may need TLS 1.2.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use rustls::{AlertDescription, ClientConfig, pki_types::ServerName};
use tokio::{
    io::{AsyncBufRead as _, AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, client};

use crate::tls::{MAX_RECORD_BYTES, TlsStream};

/// Maximum number of encrypted bytes that wait for a slow server.
const MAX_UNSENT_BYTES: usize = 2 * MAX_RECORD_BYTES;

/// The client's end of a TLS 1.2 or TLS 1.3 connection.
///
/// A TCP close without close_notify counts as a clean end, because many servers close that way.
pub struct OriginTlsStream {
    tls: client::TlsStream<Carrier>,
    /// The advice if the server rejects the client certificate.
    certificate_fix: &'static str,
}

/// The connection that carries the TLS records.
pub enum Carrier {
    Tcp(TcpStream),
    /// A TCP stream through the server's sidecar.
    Mesh(Box<TlsStream>),
}

impl OriginTlsStream {
    /// Runs the handshake.
    ///
    /// # Errors
    /// The connection failed, or either side rejected the handshake.
    pub async fn connect(
        carrier: Carrier,
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
        certificate_fix: &'static str,
    ) -> io::Result<Box<Self>> {
        let handshake = TlsConnector::from(config).connect(name, carrier).await;
        let mut tls = handshake.map_err(|error| explain_rejection(error, certificate_fix))?;
        tls.get_mut().1.set_buffer_limit(Some(MAX_UNSENT_BYTES));
        Ok(Box::new(Self { tls, certificate_fix }))
    }

    pub fn tcp(&self) -> &TcpStream {
        match self.tls.get_ref().0 {
            Carrier::Tcp(tcp) => tcp,
            Carrier::Mesh(mesh) => mesh.tcp(),
        }
    }

    pub fn alpn_protocol(&self) -> Option<&[u8]> {
        self.tls.get_ref().1.alpn_protocol()
    }
}

/// Adds the fix if the server has rejected the client certificate. With TLS 1.3, the alert arrives
/// only after the handshake.
fn explain_rejection(error: io::Error, fix: &str) -> io::Error {
    use AlertDescription as Alert;
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::AlertReceived(
            alert @ (Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateRequired
            | Alert::CertificateUnknown
            | Alert::UnknownCA
            | Alert::UnsupportedCertificate),
        )) => io::Error::other(format!(
            "the server requires a valid client certificate (TLS alert {alert:?}); {fix}"
        )),
        _ => error,
    }
}

impl AsyncRead for OriginTlsStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let fix = self.certificate_fix;
        // Take one record at a time, so that a reset after the data is reported by the next call.
        let data = match ready!(Pin::new(&mut self.tls).poll_fill_buf(cx)) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => &[],
            data => data.map_err(|error| explain_rejection(error, fix))?,
        };
        let count = data.len().min(buffer.remaining());
        buffer.put_slice(&data[..count]);
        Pin::new(&mut self.tls).consume(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for OriginTlsStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tls).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_shutdown(cx)
    }
}

impl Carrier {
    fn writer(&mut self) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        match self {
            Self::Tcp(tcp) => Pin::new(tcp),
            Self::Mesh(mesh) => Pin::new(&mut **mesh),
        }
    }
}

impl AsyncRead for Carrier {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(tcp) => Pin::new(tcp).poll_read(cx, buffer),
            Self::Mesh(mesh) => Pin::new(&mut **mesh).poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for Carrier {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().writer().poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().writer().poll_write_vectored(cx, parts)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().writer().poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().writer().poll_shutdown(cx)
    }
}
