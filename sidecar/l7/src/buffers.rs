//! The buffer sizes of HTTP connections and streams. They are halved if memory is scarce.

use std::{
    io,
    task::{Poll, ready},
};

use lictor_copy::memory_limit;
use socket2::SockRef;
use tokio::{io::ReadBuf, net::TcpStream};

/// Below this memory limit, all buffers have half their usual size.
const SCARCE_MEMORY_BYTES: usize = 256 << 20;
/// Below this memory limit, the kernel may not grow the receive buffers of HTTP/1 connections.
const AUTOTUNING_MEMORY_BYTES: usize = 1 << 30;

fn scaled(bytes: usize) -> usize {
    if memory_limit() < SCARCE_MEMORY_BYTES { bytes / 2 } else { bytes }
}

/// Returns the bytes that a peer may send on a stream or an HTTP/1 connection ahead of its reader.
pub(crate) fn window_bytes() -> usize {
    scaled(256 << 10)
}

/// Returns the bytes that wait for a slow reader before their source is paused.
pub(crate) fn send_buffer_bytes() -> usize {
    scaled(64 << 10)
}

/// Returns the estimated memory of a stalled body: a full window, and as much again for the buffers
/// toward its reader.
pub(crate) fn stalled_body_bytes() -> usize {
    2 * window_bytes()
}

/// Keeps the kernel from growing the receive buffer of an HTTP/1 connection to megabytes. HTTP/2
/// connections need no such limit, because they are always read.
pub(crate) fn limit_receive_buffer(socket: &TcpStream) {
    if memory_limit() < AUTOTUNING_MEMORY_BYTES {
        // The kernel doubles the size. The call fails only on a closed socket.
        drop(SockRef::from(socket).set_recv_buffer_size(window_bytes() / 2));
    }
}

/// Reads fewer than `limit` bytes with `read`. hyper doubles its read buffer whenever a read fills
/// it, and its own limit for that buffer must leave room for the largest headers.
pub(crate) fn poll_read_below(
    limit: usize,
    buffer: &mut ReadBuf<'_>,
    read: impl FnOnce(&mut ReadBuf<'_>) -> Poll<io::Result<()>>,
) -> Poll<io::Result<()>> {
    if buffer.remaining() < limit {
        return read(buffer);
    }
    let mut part = ReadBuf::new(buffer.initialize_unfilled_to(limit - 1));
    ready!(read(&mut part))?;
    let count = part.filled().len();
    buffer.advance(count);
    Poll::Ready(Ok(()))
}

/// Returns the limit for reads of responses, or `None` if memory allows hyper's own limit.
pub(crate) fn response_read_limit() -> Option<usize> {
    (memory_limit() < SCARCE_MEMORY_BYTES).then(send_buffer_bytes)
}
