//! The socket of a client's HTTP connection.

use std::{
    io,
    pin::Pin,
    sync::atomic::Ordering::Relaxed,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf as _, BytesMut};
use http::StatusCode;
use lictor_copy::{
    Bytes as ByteCounts,
    pacing::{ReceiveBuffer, SendQueue},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf},
    time::timeout,
};

use super::stream::{ClientStream, Io};
use crate::{
    buffers::{REQUEST_READ_BYTES, ReadLimit, SMALL_MESSAGE_BYTES, limit_socket_buffers},
    session::Session,
    splice::Splice,
};

const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A [`ClientStream`] that counts its bytes, and supplements hyper's checks of HTTP/1 requests.
pub(super) struct ClientSocket<'a> {
    pub(super) stream: ClientStream<'a>,
    counts: &'a ByteCounts,
    session: &'a Session,
    /// The bytes that [`Self::wait_for_input`] has read.
    first_bytes: BytesMut,
    is_http1: bool,
    read_limit: ReadLimit,
    receive_buffer: ReceiveBuffer,
    send_queue: SendQueue,
    /// Whether the last write or flush found the socket full.
    pub(super) is_write_blocked: bool,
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
        Self {
            stream,
            counts,
            session,
            first_bytes: BytesMut::new(),
            is_http1: false,
            read_limit: ReadLimit::default(),
            receive_buffer: ReceiveBuffer::default(),
            send_queue: SendQueue::default(),
            is_write_blocked: false,
            held_rejection: None,
            has_client_ended: false,
        }
    }

    /// Waits for the client's next bytes, and returns whether they start an HTTP/2 connection.
    ///
    /// # Cancel safety
    /// Cancel safe: partial input is kept.
    pub(super) async fn wait_for_input(&mut self) -> io::Result<bool> {
        self.read_limit = ReadLimit::default();
        loop {
            // Read a whole small request, so that hyper needs no further system call for it.
            self.first_bytes.reserve(1024);
            let read = self.stream.io().read_buf(&mut self.first_bytes).await?;
            let may_become_preface =
                HTTP2_PREFACE.starts_with(&self.first_bytes) && self.first_bytes != HTTP2_PREFACE;
            if read == 0 || self.is_http1 || !may_become_preface {
                break;
            }
        }
        if !self.is_http1 && !self.first_bytes.starts_with(HTTP2_PREFACE) {
            self.is_http1 = true;
            self.receive_buffer = limit_socket_buffers(self.stream.tcp());
        }
        Ok(!self.is_http1)
    }

    /// Stops treating the bytes as HTTP/1, so that the proxy can write its own.
    pub(super) fn leave_http1(&mut self) {
        self.is_http1 = false;
        self.receive_buffer.restore(self.stream.tcp());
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

    fn poll_read_http1(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        self.receive_buffer.begin_read(self.stream.tcp());
        let read = self.read_limit.poll_read(cx, self.stream.io(), REQUEST_READ_BYTES, buffer);
        self.receive_buffer.end_read(self.stream.tcp(), buffer.filled().len() - before);
        self.session.read_memory.set(&self.receive_buffer, &self.read_limit, true);
        read
    }

    fn poll_write_stream(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = match self.send_queue.poll_admit(cx, self.stream.tcp(), bytes)? {
            Poll::Ready(admitted) => self.writer().poll_write(cx, admitted),
            Poll::Pending => Poll::Pending,
        };
        self.is_write_blocked = written.is_pending();
        let written = ready!(written)?;
        self.counts.received.fetch_add(written as u64, Relaxed);
        Poll::Ready(Ok(written))
    }

    fn writer(&mut self) -> Pin<&mut dyn Io> {
        Pin::new(self.stream.io())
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
            ready!(match socket.is_http1 {
                true => socket.poll_read_http1(cx, buffer),
                false => Pin::new(socket.stream.io()).poll_read(cx, buffer),
            })?;
        } else {
            let count = socket.first_bytes.len().min(buffer.remaining());
            buffer.put_slice(&socket.first_bytes[..count]);
            socket.first_bytes.advance(count);
            if socket.first_bytes.is_empty() {
                socket.first_bytes = BytesMut::new();
            }
        }
        let read = &mut buffer.filled_mut()[before..];
        socket.has_client_ended = read.is_empty();
        socket.counts.sent.fetch_add(read.len() as u64, Relaxed);
        if socket.is_http1 {
            let mut state = socket.session.http1();
            state.scanner.feed(read);
            state.has_grown_buffers |= read.len() > SMALL_MESSAGE_BYTES;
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
        if !self.is_http1 {
            return self.poll_write_stream(cx, bytes);
        }
        let mut state = self.session.http1();
        if !state.is_responding {
            let status = bytes.get(9..12).and_then(|code| StatusCode::from_bytes(code).ok());
            self.held_rejection = Some(status.unwrap_or(StatusCode::BAD_REQUEST));
            return Poll::Ready(Ok(bytes.len()));
        }
        let write = |bytes: &[u8]| self.poll_write_stream(cx, bytes);
        let written = ready!(Splice::poll_write(&mut state.splice, bytes, write))?;
        state.has_responded = true;
        state.has_grown_buffers |= bytes.len() > 2 * SMALL_MESSAGE_BYTES;
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = self.writer().poll_flush(cx);
        self.is_write_blocked = flushed.is_pending();
        if self.is_http1 {
            let mut state = self.session.http1();
            if state.has_responded && !self.session.has_running_requests() {
                (state.is_responding, state.splice) = (false, None);
            }
            state.is_flushing = flushed.is_pending();
            if flushed.is_ready() {
                state.backlog.clear(cx);
            }
        }
        flushed
    }

    /// Only flushes. [`ClientSocket::close`] ends the connection.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(cx)
    }
}
