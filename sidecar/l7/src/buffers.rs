//! The buffer sizes of HTTP connections and streams. They are smaller if memory is scarce, which
//! depends on the memory limit, or tight, which depends on the number of slow readers.

use std::{
    io, mem,
    pin::Pin,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    task::{Context, Poll, ready},
};

use bytes::BufMut as _;
use lictor_copy::{
    is_memory_tight, memory_limit,
    pacing::{ReceiveBuffer, SMALL_WRITE_BYTES},
};
use lictor_sidecar_base::count::{ConnectionCounter, ConnectionGuard};
use socket2::SockRef;
use tokio::{
    io::{AsyncRead, ReadBuf},
    net::TcpStream,
};
use tokio_util::io::poll_read_buf;

/// Below this memory limit, buffers have half their usual size.
const SCARCE_MEMORY_BYTES: usize = 256 << 20;
/// Below this memory limit, the kernel may not grow the receive buffers of HTTP/1 connections.
const AUTOTUNING_MEMORY_BYTES: usize = 1 << 30;
/// `TCP_NOTSENT_LOWAT` of HTTP/1 connections if memory is scarce.
const SCARCE_UNSENT_BYTES: u32 = 16 << 10;
/// hyper's buffers keep about their initial size for messages up to this size. A peer's receive
/// buffer also takes such a message while the peer does not read.
pub(crate) const SMALL_MESSAGE_BYTES: usize = 16 << 10;
/// The limit for large reads of requests.
pub(crate) const REQUEST_READ_BYTES: usize = 64 << 10;
/// The initial size of hyper's read buffer.
const SMALL_READ_BYTES: usize = 8 << 10;
/// One connection gets large reads for each such part of scarce memory.
const MEMORY_PER_LARGE_READER: usize = 8 << 20;
/// The buffers toward a slow reader, and hyper's other buffers of the same request.
const SMALL_BUFFERS_BYTES: usize = 40 << 10;
/// The data that TLS, or hyper's server, reads ahead.
const USUAL_READ_AHEAD_BYTES: usize = 24 << 10;
const MAX_READ_AHEAD_BYTES: usize = 56 << 10;

static LARGE_READERS: ConnectionCounter = ConnectionCounter::new();

fn is_memory_scarce() -> bool {
    memory_limit() < SCARCE_MEMORY_BYTES
}

fn scaled(bytes: usize) -> usize {
    if is_memory_scarce() { bytes / 2 } else { bytes }
}

/// Returns the bytes that a peer may send on an HTTP/1 connection ahead of its reader.
fn window_bytes() -> usize {
    scaled(256 << 10)
}

/// Returns the same for an HTTP/2 stream. These bytes wait in h2's read buffers, which take a third
/// more memory than their data. That matters only if memory is scarce.
pub(crate) fn stream_window_bytes() -> usize {
    if is_memory_scarce() { window_bytes() / 4 * 3 } else { window_bytes() }
}

/// Returns the limit for large reads of responses. hyper keeps a buffer of that size in each direction.
pub(crate) fn response_read_bytes() -> usize {
    if memory_limit() < AUTOTUNING_MEMORY_BYTES { 128 << 10 } else { usize::MAX }
}

/// Returns the bytes that wait for a slow reader before their source is paused.
pub(crate) fn send_buffer_bytes() -> usize {
    if is_memory_tight() { SMALL_WRITE_BYTES } else { scaled(64 << 10) }
}

/// Returns the estimated memory of a stalled body: a full window, and as much again for the buffers
/// toward its reader.
pub(crate) fn stalled_body_bytes() -> usize {
    2 * window_bytes()
}

/// Returns the estimated memory of a stalled body with `received_bytes` of unread data.
pub(crate) fn paced_body_bytes(received_bytes: usize) -> usize {
    received_bytes + if is_memory_tight() { SMALL_BUFFERS_BYTES } else { window_bytes() }
}

/// Tells the body of an HTTP/1 connection about the read buffers of its socket.
#[derive(Debug, Default)]
pub(crate) struct ReadMemory(AtomicUsize);

impl ReadMemory {
    pub(crate) fn set(&self, buffer: &ReceiveBuffer, limit: &ReadLimit, reads_ahead: bool) {
        let ahead = match (reads_ahead, is_memory_scarce()) {
            (false, _) => 0,
            (true, false) => USUAL_READ_AHEAD_BYTES,
            // The program itself takes most of the memory that is not counted.
            (true, true) => MAX_READ_AHEAD_BYTES,
        };
        let grown = if limit.has_grown { window_bytes() } else { 0 };
        self.0.store(buffer.paced_bytes().map_or(0, |bytes| bytes + grown + ahead), Relaxed);
    }

    pub(crate) fn stalled_body_bytes(&self) -> usize {
        match self.0.load(Relaxed) {
            0 => stalled_body_bytes(),
            bytes => paced_body_bytes(bytes),
        }
    }
}

/// Keeps the kernel from growing the buffers of an HTTP/1 connection to megabytes. An HTTP/2
/// connection needs no such limit, because it is always read and its streams share its buffers.
pub(crate) fn limit_socket_buffers(socket: &TcpStream) -> ReceiveBuffer {
    if is_memory_scarce() {
        // This fails only on a closed socket, or on one that lacks the option.
        drop(SockRef::from(socket).set_tcp_notsent_lowat(SCARCE_UNSENT_BYTES));
    }
    match memory_limit() < AUTOTUNING_MEMORY_BYTES {
        true => ReceiveBuffer::fixed(socket, window_bytes()),
        false => ReceiveBuffer::default(),
    }
}

/// Limits the reads of an HTTP/1 connection. hyper doubles its read buffer whenever a read fills it,
/// and its own limit for that buffer must leave room for the largest headers.
///
/// If memory is scarce, only some connections get large reads. While it is tight, none does.
#[derive(Debug, Default)]
pub(crate) struct ReadLimit {
    large_reads: Option<ConnectionGuard<'static>>,
    has_grown: bool,
}

impl ReadLimit {
    /// `usual_limit` applies if the connection gets large reads.
    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        reader: &mut (impl AsyncRead + Unpin + ?Sized),
        usual_limit: usize,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let is_small = is_memory_tight() || is_memory_scarce() && self.large_reads.is_none();
        let limit = if is_small { SMALL_READ_BYTES } else { usual_limit };
        self.has_grown |= buffer.remaining() > 2 * SMALL_MESSAGE_BYTES;
        if buffer.remaining() < limit {
            return Pin::new(reader).poll_read(cx, buffer);
        }
        // A `ReadBuf` for the part would have to be zeroed in every poll.
        let count = ready!(poll_read_buf(Pin::new(reader), cx, &mut buffer.limit(limit - 1)))?;
        let is_full = count == limit - 1;
        if is_full && is_small && !is_memory_tight() {
            self.large_reads = LARGE_READERS.add(memory_limit() / MEMORY_PER_LARGE_READER);
        }
        Poll::Ready(Ok(()))
    }
}

/// Limits the part of a body that hyper holds for an HTTP/1 socket. hyper's own limit is far higher,
/// because it must leave room for the largest headers.
#[derive(Debug, Default)]
pub(crate) struct WriteBacklog {
    /// The bytes that hyper has taken since its last complete flush.
    bytes: usize,
    is_flush_awaited: bool,
}

impl WriteBacklog {
    pub(crate) fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
    }

    /// Returns whether the body must pause. If so, the next flush wakes the task.
    pub(crate) fn is_full(&mut self) -> bool {
        // A single read of a bulk transfer reaches the limit, even if it ends within a TLS record.
        self.must_wait(if is_memory_scarce() { SMALL_READ_BYTES } else { send_buffer_bytes() } / 2)
    }

    /// Returns whether hyper holds any bytes. If so, the next flush wakes the task.
    pub(crate) fn is_unflushed(&mut self) -> bool {
        self.must_wait(1)
    }

    fn must_wait(&mut self, limit: usize) -> bool {
        self.is_flush_awaited = self.bytes >= limit;
        self.is_flush_awaited
    }

    /// Records a complete flush. The body and the socket are polled by the same task.
    pub(crate) fn clear(&mut self, cx: &Context<'_>) {
        if mem::take(self).is_flush_awaited {
            cx.waker().wake_by_ref();
        }
    }
}
