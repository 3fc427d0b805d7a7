//! Combines the frames of many HTTP/2 streams into one write.
//!
//! The h2 crate flushes its socket after almost every data frame, which costs one system call and
//! one TLS record per frame. This adapter postpones a flush until the connection's task runs again.
//! The tasks of other streams run in between and add their frames.
//!
//! INVARIANT: a postponed flush happens at the start of the next read. An HTTP/2 connection tries
//! to read whenever it is polled, so no byte stays in the buffer.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use lictor_copy::{is_memory_tight, pacing::SMALL_WRITE_BYTES};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Once this many bytes are buffered, they are written before more are accepted.
const MAX_BUFFERED_BYTES: usize = 64 << 10;

/// A socket whose flushes are postponed.
pub(crate) struct Coalescing<T> {
    socket: T,
    buffer: Vec<u8>,
    /// Number of bytes at the start of `buffer` that the socket has accepted.
    written: usize,
    /// The size of the last buffer. The next one starts with it, so that it rarely has to grow.
    last_bytes: usize,
    /// Whether the last write found the socket full. The socket then wakes the task.
    is_blocked: bool,
}

impl<T: AsyncWrite + Unpin> Coalescing<T> {
    pub(super) fn new(socket: T) -> Self {
        Self { socket, buffer: Vec::new(), written: 0, last_bytes: 0, is_blocked: false }
    }

    fn poll_write_buffer(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.buffer.is_empty() {
            return Poll::Ready(Ok(()));
        }
        self.is_blocked = true;
        while self.written < self.buffer.len() {
            match ready!(Pin::new(&mut self.socket).poll_write(cx, &self.buffer[self.written..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.written += count,
            }
        }
        ready!(Pin::new(&mut self.socket).poll_flush(cx))?;
        self.last_bytes = self.buffer.len();
        // Free the buffer, so that an idle connection holds none.
        (self.buffer, self.written, self.is_blocked) = (Vec::new(), 0, false);
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for Coalescing<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let written = self.poll_write_buffer(cx);
        // After a failed write, still deliver what the peer has sent, such as a GOAWAY frame.
        match (Pin::new(&mut self.socket).poll_read(cx, buffer), written) {
            (Poll::Pending, Poll::Ready(Err(error))) => Poll::Ready(Err(error)),
            (read, _) => read,
        }
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Coalescing<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let limit = if is_memory_tight() { SMALL_WRITE_BYTES / 2 } else { MAX_BUFFERED_BYTES };
        if self.buffer.len() >= limit {
            ready!(self.poll_write_buffer(cx))?;
        }
        if self.buffer.is_empty() {
            self.buffer =
                Vec::with_capacity(self.last_bytes.min(limit).next_power_of_two().max(4096));
            cx.waker().wake_by_ref();
        }
        self.buffer.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_blocked { self.poll_write_buffer(cx) } else { Poll::Ready(Ok(())) }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_buffer(cx))?;
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn next_read_sends_all_flushed_bytes_at_once() {
        let (here, mut there) = duplex(1024);
        let mut socket = Coalescing::new(here);
        for part in [b"ab", b"cd"] {
            socket.write_all(part).await.unwrap();
            socket.flush().await.unwrap();
        }
        assert_eq!(socket.buffer, b"abcd");
        there.write_all(b"x").await.unwrap();
        assert_eq!(socket.read_u8().await.unwrap(), b'x');
        let mut received = [0; 8];
        assert_eq!(there.read(&mut received).await.unwrap(), 4);
    }

    #[tokio::test]
    async fn delivers_more_than_the_buffer_to_a_slow_reader() {
        let (here, mut there) = duplex(1000);
        let (sent, mut received) = (Vec::from_iter((0..300_000).map(|n| n as u8)), Vec::new());
        let send = async {
            let mut socket = Coalescing::new(here);
            for part in sent.chunks(7001) {
                socket.write_all(part).await.unwrap();
                assert!(socket.buffer.len() < MAX_BUFFERED_BYTES + 7001);
            }
            socket.shutdown().await.unwrap();
        };
        tokio::join!(send, there.read_to_end(&mut received)).1.unwrap();
        assert!(received == sent);
    }
}
