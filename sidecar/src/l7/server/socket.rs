//! The socket of a client's HTTP connection.

use std::{
    io,
    pin::Pin,
    sync::atomic::Ordering::{Relaxed, SeqCst},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf as _, BytesMut};
use http::StatusCode;
use lictor_copy::{Bytes as ByteCounts, TlsStream};
use lictor_rules::FramingScanner;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf},
    net::TcpStream,
    time::timeout,
};

use crate::l7::session::Session;

const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A connection that this sidecar has accepted.
pub(crate) enum ClientStream<'a> {
    Application(&'a mut TcpStream),
    Mesh(&'a mut TlsStream),
}

/// A [`ClientStream`] that counts its bytes, and supplements hyper's checks of HTTP/1 requests.
pub(super) struct ClientSocket<'a> {
    pub(super) stream: ClientStream<'a>,
    counts: &'a ByteCounts,
    session: &'a Session,
    /// The bytes that were read to detect the HTTP version.
    first_bytes: BytesMut,
    /// Set for HTTP/1.
    scanner: Option<FramingScanner>,
    /// The status of the response with which hyper has rejected a malformed request. That response
    /// is held back, because it lacks the reason header.
    pub(super) held_rejection: Option<StatusCode>,
    has_client_ended: bool,
}

impl<'a> ClientSocket<'a> {
    pub(super) fn new(
        stream: ClientStream<'a>,
        counts: &'a ByteCounts,
        session: &'a Session,
    ) -> Self {
        lictor_copy::limit_receive_buffer(match &stream {
            ClientStream::Application(tcp) => tcp,
            ClientStream::Mesh(tls) => tls.tcp(),
        });
        Self {
            stream,
            counts,
            session,
            first_bytes: BytesMut::new(),
            scanner: None,
            held_rejection: None,
            has_client_ended: false,
        }
    }

    /// Waits for the client's first bytes, and returns whether they start an HTTP/2 connection.
    ///
    /// # Cancel safety
    /// Cancel safe: partial input is kept.
    pub(super) async fn detect_http2(&mut self) -> io::Result<bool> {
        while HTTP2_PREFACE.starts_with(&self.first_bytes) && self.first_bytes != HTTP2_PREFACE {
            // Read a whole small request, so that hyper needs no further system call for it.
            self.first_bytes.reserve(1024);
            let read = match &mut self.stream {
                ClientStream::Application(tcp) => tcp.read_buf(&mut self.first_bytes).await?,
                ClientStream::Mesh(tls) => tls.read_buf(&mut self.first_bytes).await?,
            };
            if read == 0 {
                break;
            }
        }
        let is_http2 = self.first_bytes.starts_with(HTTP2_PREFACE);
        self.scanner = (!is_http2).then(FramingScanner::default);
        Ok(is_http2)
    }

    /// Stops treating the bytes as HTTP/1, so that the sidecar can write its own.
    pub(super) fn leave_http1(&mut self) {
        self.scanner = None;
    }

    /// Ends the connection, and discards the client's input for up to `limit`. Closing a socket
    /// with unread input would reset it, and the client could lose the last response. Returns
    /// whether both sides have ended cleanly.
    pub(super) async fn close(&mut self, limit: Duration) -> bool {
        self.leave_http1();
        let closing = async {
            self.writer().shutdown().await?;
            if !self.has_client_ended {
                tokio::io::copy(self, &mut tokio::io::sink()).await?;
            }
            io::Result::Ok(())
        };
        matches!(timeout(limit, closing).await, Ok(Ok(())))
    }

    fn writer(&mut self) -> Pin<&mut (dyn AsyncWrite + Unpin + Send)> {
        match &mut self.stream {
            ClientStream::Application(tcp) => Pin::new(&mut **tcp),
            ClientStream::Mesh(tls) => Pin::new(&mut **tls),
        }
    }
}

impl AsyncRead for ClientSocket<'_> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (socket, before) = (self.get_mut(), buffer.filled().len());
        if socket.first_bytes.is_empty() {
            ready!(match &mut socket.stream {
                ClientStream::Application(tcp) => Pin::new(&mut **tcp).poll_read(cx, buffer),
                ClientStream::Mesh(tls) => Pin::new(&mut **tls).poll_read(cx, buffer),
            })?;
        } else {
            let count = socket.first_bytes.len().min(buffer.remaining());
            buffer.put_slice(&socket.first_bytes[..count]);
            socket.first_bytes.advance(count);
            if socket.first_bytes.is_empty() {
                socket.first_bytes = BytesMut::new();
            }
        }
        let read = &buffer.filled()[before..];
        socket.has_client_ended = read.is_empty();
        socket.counts.sent.fetch_add(read.len() as u64, Relaxed);
        if let Some(scanner) = &mut socket.scanner {
            scanner.feed(read);
            if let Some(number) = scanner.first_ambiguous_request() {
                socket.session.first_ambiguous_request.store(number, SeqCst);
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ClientSocket<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let is_http1 = self.scanner.is_some();
        if is_http1 && self.session.is_between_requests() {
            let status = bytes.get(9..12).and_then(|code| StatusCode::from_bytes(code).ok());
            self.held_rejection = Some(status.unwrap_or(StatusCode::BAD_REQUEST));
            return Poll::Ready(Ok(bytes.len()));
        }
        let written = ready!(self.writer().poll_write(cx, bytes))?;
        self.counts.received.fetch_add(written as u64, Relaxed);
        if is_http1 {
            self.session.note_response_written();
        }
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.scanner.is_some() {
            self.session.note_flushed();
        }
        self.writer().poll_flush(cx)
    }

    /// Only flushes. [`ClientSocket::close`] ends the connection.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(cx)
    }
}
