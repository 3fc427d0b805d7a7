//! The TLS connection from a terminating gateway to a server outside the mesh. It uses the record
//! layer of rustls, because these servers may need TLS 1.2.

use std::{
    io,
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

use crate::tls::MAX_RECORD_BYTES;

/// Maximum number of encrypted bytes that wait for a slow server.
const MAX_UNSENT_BYTES: usize = 2 * MAX_RECORD_BYTES;

/// The client's end of a TLS 1.2 or TLS 1.3 connection.
///
/// A TCP close without close_notify counts as a clean end, because many servers close that way.
pub struct OriginTlsStream(client::TlsStream<TcpStream>);

impl OriginTlsStream {
    /// Runs the handshake.
    ///
    /// # Errors
    /// The connection failed, or either side rejected the handshake.
    pub async fn connect(
        tcp: TcpStream,
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
    ) -> io::Result<Box<Self>> {
        let handshake = TlsConnector::from(config).connect(name, tcp);
        let mut stream = Box::new(Self(handshake.await.map_err(explain_rejection)?));
        stream.0.get_mut().1.set_buffer_limit(Some(MAX_UNSENT_BYTES));
        Ok(stream)
    }

    pub fn tcp(&self) -> &TcpStream {
        self.0.get_ref().0
    }

    pub fn alpn_protocol(&self) -> Option<&[u8]> {
        self.0.get_ref().1.alpn_protocol()
    }
}

/// Adds the fix if the server has rejected the client certificate. With TLS 1.3, the alert arrives
/// only after the handshake.
fn explain_rejection(error: io::Error) -> io::Error {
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
            "the server requires a valid client certificate (TLS alert {alert:?}); set CertFile \
             and KeyFile to one that it trusts"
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
        // Take one record at a time, so that a reset after the data is reported by the next call.
        let data = match ready!(Pin::new(&mut self.0).poll_fill_buf(cx)) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => &[],
            data => data.map_err(explain_rejection)?,
        };
        let count = data.len().min(buffer.remaining());
        buffer.put_slice(&data[..count]);
        Pin::new(&mut self.0).consume(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for OriginTlsStream {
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
