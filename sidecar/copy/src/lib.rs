//! Copies bytes between two streams in both directions, until both directions have ended.
//!
//! An end of stream is forwarded after the last byte, while the other direction continues. For TCP
//! the end is a FIN. For TLS it is close_notify, or an empty record on a reusable connection. An
//! abort is never forwarded as a clean end.
//!
//! An idle direction holds no buffer. Each worker thread has one scratch buffer of
//! [`COPY_BUFFER_BYTES`], which is filled with all available data and written immediately. Bytes
//! that the destination does not accept go into a temporary buffer. Nothing more is read until the
//! kernel has taken them. Bulk data between two plain sockets goes through a [`pipe`] instead.
//!
//! INVARIANT: slow or stalled readers cannot make this process buffer without limit. Once the
//! shared [`budget`] is used up, each connection buffers at most [`LOW_MEMORY_READ_BYTES`]. In
//! addition, a [`TlsStream`] holds one incomplete record of up to [`MAX_RECORD_BYTES`] (16.3 KiB),
//! and about as much plaintext from before the copy starts. Socket buffers have a budget too. If
//! stalled connections still hold too much memory, [`stalls`] rejects and resets connections.
//!
//! This is a separate crate so that it can have its own optimization profile. Generic and `async`
//! functions are compiled in the crate that uses them. [`Bidirectional`] therefore implements
//! `Future` only for the sidecar's eight pairs of stream types, and `poll` is neither generic nor
//! inlined.
#![forbid(unsafe_code)]

mod budget;
mod limit;
mod lost_peer;
mod origin_tls;
pub mod pacing;
mod pipe;
mod public_tls;
mod stalls;
mod stream;
mod tls;

pub use limit::{limit_memory, memory_limit};
pub use lost_peer::LostPeerDetector;
pub use origin_tls::{Carrier, OriginTlsStream};
pub use public_tls::{PublicTlsConfig, PublicTlsStream, ServerNameMask, ServerNameReader};
pub use stalls::{
    CONNECTION_BYTES, Group, MemoryPressure, OpenConnectionGuard, StalledConnectionGuard, Work,
    is_memory_tight, stalled_bytes,
};
pub use tls::{HEADER_BYTES, TlsStream};

use std::{
    cell::RefCell,
    io,
    pin::Pin,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    task::{Context, Poll, ready},
};

use budget::MemoryBudgetShare;
use stream::CopyStream;
use tls::MAX_RECORD_BYTES;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

/// Size of each thread's copy buffer. It is large enough to amortize system calls, and small enough
/// to stay in the CPU cache.
const COPY_BUFFER_BYTES: usize = 256 * 1024;

/// After a read of this size, the next one uses a pipe. Smaller messages are cheaper to copy.
const MIN_BULK_BYTES: usize = 16 * 1024;

/// Maximum number of bytes per read while memory is low. Each connection then buffers at most this
/// many bytes.
const LOW_MEMORY_READ_BYTES: usize = MAX_RECORD_BYTES;

/// Byte counters that can be read while a copy is running.
#[derive(Debug, Default)]
pub struct Bytes {
    /// Bytes copied from the first stream to the second.
    pub sent: AtomicU64,
    /// Bytes copied from the second stream to the first.
    pub received: AtomicU64,
    /// Whether the first stream has ended before the second.
    pub has_sent_all: AtomicBool,
}

impl Bytes {
    /// Returns `(sent, received)`.
    pub fn get(&self) -> (u64, u64) {
        (self.sent.load(Relaxed), self.received.load(Relaxed))
    }
}

/// Copies until both directions have ended, and keeps `bytes` up to date.
///
/// # Errors
/// The first failure of either stream, or [`MemoryPressure`]. The caller should then reset both
/// streams instead of closing them.
///
/// # Cancel safety
/// Bytes in flight are lost. Cancel only to abort.
pub fn bidirectional<'a, A, B>(
    a: &'a mut A,
    b: &'a mut B,
    bytes: &'a Bytes,
    group: Group,
) -> Bidirectional<'a, A, B> {
    let (there, back) = (CopyDirection::default(), CopyDirection::default());
    let (lost_peer, _open) = (LostPeerDetector::default(), OpenConnectionGuard::count());
    Bidirectional { a, b, bytes, group, there, back, lost_peer, _open }
}

/// Future returned by [`bidirectional`].
#[must_use = "nothing is copied unless it is polled"]
pub struct Bidirectional<'a, A, B> {
    a: &'a mut A,
    b: &'a mut B,
    bytes: &'a Bytes,
    group: Group,
    there: CopyDirection,
    back: CopyDirection,
    /// Watches `b`.
    lost_peer: LostPeerDetector,
    _open: OpenConnectionGuard,
}

/// Copies an inbound connection, from a remote sidecar to the local application.
impl Future for Bidirectional<'_, TlsStream, TcpStream> {
    type Output = io::Result<()>;

    #[inline(never)]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        poll_both_directions(self.get_mut(), cx)
    }
}

/// Copies a terminating gateway's connection, from a remote sidecar to a TLS server.
impl Future for Bidirectional<'_, TlsStream, OriginTlsStream> {
    type Output = io::Result<()>;

    #[inline(never)]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        poll_both_directions(self.get_mut(), cx)
    }
}

/// Copies a WebSocket that a mesh gateway routes, from a peer's sidecar to a local one.
impl Future for Bidirectional<'_, TlsStream, TlsStream> {
    type Output = io::Result<()>;

    #[inline(never)]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        poll_both_directions(self.get_mut(), cx)
    }
}

/// Copies an outbound connection, from the local application to a remote sidecar.
impl Future for Bidirectional<'_, TcpStream, TlsStream> {
    type Output = io::Result<()>;

    #[inline(never)]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        poll_both_directions(self.get_mut(), cx)
    }
}

/// Copies a gateway's connection, from a TLS client to a remote sidecar.
impl Future for Bidirectional<'_, PublicTlsStream, TlsStream> {
    type Output = io::Result<()>;

    #[inline(never)]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        poll_both_directions(self.get_mut(), cx)
    }
}

/// Copies a gateway's connection, from a TLS client to a backend without a sidecar.
impl Future for Bidirectional<'_, PublicTlsStream, TcpStream> {
    type Output = io::Result<()>;

    #[inline(never)]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        poll_both_directions(self.get_mut(), cx)
    }
}

/// Copies a gateway's connection, from a client without TLS to a TLS backend.
impl Future for Bidirectional<'_, TcpStream, OriginTlsStream> {
    type Output = io::Result<()>;

    #[inline(never)]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        poll_both_directions(self.get_mut(), cx)
    }
}

/// Copies a gateway's connection, from a TLS client to a TLS backend.
impl Future for Bidirectional<'_, PublicTlsStream, OriginTlsStream> {
    type Output = io::Result<()>;

    #[inline(never)]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        poll_both_directions(self.get_mut(), cx)
    }
}

/// Copies from the local application, or from a gateway's client, to a destination outside the mesh.
impl Future for Bidirectional<'_, TcpStream, TcpStream> {
    type Output = io::Result<()>;

    #[inline(never)]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let copy = self.get_mut();
        let ended = poll_both_directions(copy, cx);
        if ended.is_pending() && copy.is_half_closed_peer_gone() {
            Poll::Ready(Ok(()))
        } else {
            ended
        }
    }
}

impl Bidirectional<'_, TcpStream, TcpStream> {
    /// Returns whether one of the two peers sent a FIN and has since disappeared.
    ///
    /// The kernel of such a peer discards its closed socket after a minute, and then answers
    /// keepalive probes with a reset. No process is left there to receive data. Without a sidecar,
    /// the remaining peer would not see an error either. The copy therefore ends cleanly.
    ///
    /// Such a reset does not wake the copy task, so the task notices it the next time it is polled.
    fn is_half_closed_peer_gone(&self) -> bool {
        let is_gone = |side: &TcpStream| matches!(side.take_error(), Ok(Some(_)));
        (self.there.phase == CopyPhase::Ended && is_gone(self.a))
            || (self.back.phase == CopyPhase::Ended && is_gone(self.b))
    }
}

fn poll_both_directions<A: CopyStream, B: CopyStream>(
    copy: &mut Bidirectional<'_, A, B>,
    cx: &mut Context<'_>,
) -> Poll<io::Result<()>> {
    // Poll both directions before reporting an error, so that data sent before an abort is still
    // delivered.
    let sent = copy.there.poll(cx, copy.a, copy.b, &copy.bytes.sent, copy.group);
    if copy.lost_peer.record_sent(copy.b.tcp(), copy.bytes.sent.load(Relaxed)) {
        copy.b.mark_options_changed();
    }
    if let Poll::Ready(Err(error)) = &sent {
        // The kernel reports a connection reset only once. If this write received that error, the
        // next read on the same socket will look like a clean end of stream. Mark the reverse
        // direction as aborted, so that it does not forward a clean end.
        //
        // EPIPE is the exception, because it means that the peer sent a FIN before the reset.
        copy.back.is_aborted = !B::HAS_EXPLICIT_END && error.kind() != io::ErrorKind::BrokenPipe;
    }
    let received = copy.back.poll(cx, copy.b, copy.a, &copy.bytes.received, copy.group);
    let broken = match (sent?, received?) {
        (Poll::Ready(()), Poll::Ready(())) => return Poll::Ready(Ok(())),
        (Poll::Ready(()), Poll::Pending) => {
            copy.bytes.has_sent_all.store(true, Relaxed);
            copy.a.poll_failure_after_half_close(cx)
        }
        (Poll::Pending, Poll::Ready(())) => copy.b.poll_failure_after_half_close(cx),
        (Poll::Pending, Poll::Pending) => Poll::Pending,
    };
    match broken {
        Poll::Ready(error) => Poll::Ready(Err(error)),
        Poll::Pending => copy.lost_peer.poll_lost(cx, copy.b.tcp()).map(Err),
    }
}

/// One direction of a copy.
#[derive(Debug, Default)]
struct CopyDirection {
    phase: CopyPhase,
    /// Bytes that were read but that the destination did not accept immediately. The `written`
    /// field counts how many of them have been sent since.
    kept: Vec<u8>,
    written: usize,
    unflushed: bool,
    share: MemoryBudgetShare,
    /// A read error, deferred until the bytes read before it are written.
    broken: Option<io::Error>,
    /// Whether a write to the source socket failed. If so, an end of stream from the source may
    /// hide a reset and must not be forwarded.
    is_aborted: bool,
    /// Whether the last data was at least [`MIN_BULK_BYTES`].
    is_bulk: bool,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum CopyPhase {
    #[default]
    Open,
    /// The source has reached its end of stream. The remaining buffered bytes must be written, and
    /// then the destination is shut down.
    Ending,
    Ended,
}

thread_local! {
    static THREAD_COPY_BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

impl CopyDirection {
    /// Copies data from `from` to `to`. Each call copies at most one buffer, so that the opposite
    /// direction is not starved. Returns `Ready` once `from` has ended and `to` has been shut down.
    fn poll<R: CopyStream, W: CopyStream>(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut R,
        to: &mut W,
        total: &AtomicU64,
        group: Group,
    ) -> Poll<io::Result<()>> {
        if self.phase == CopyPhase::Ended {
            return Poll::Ready(Ok(()));
        }
        if self.poll_flush_all(cx, to)?.is_pending() {
            self.share.check_eviction()?;
            return Poll::Pending;
        }
        if self.phase == CopyPhase::Open {
            let (read, pending) = self.transfer(cx, from, to, total)?;
            let is_stalled = self.poll_flush_all(cx, to)?.is_pending();
            self.share.update(from, to, total.load(Relaxed), if is_stalled { read } else { 0 });
            if self.share.is_stalled() {
                self.share.register_stall(group, cx.waker());
            }
            if is_stalled || pending {
                return Poll::Pending;
            }
            // If the source is still open, yield so that other tasks can run. If the source has
            // ended, shut down the destination without yielding, because rescheduling the task
            // would needlessly wake another thread.
            if self.phase == CopyPhase::Open {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
        }
        ready!(Pin::new(&mut *to).poll_shutdown(cx))?;
        self.phase = CopyPhase::Ended;
        Poll::Ready(Ok(()))
    }

    /// Reads at most one buffer, and writes it or keeps it. Returns the number of bytes read, and
    /// whether the next read would block.
    fn transfer<R: CopyStream, W: CopyStream>(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut R,
        to: &mut W,
        total: &AtomicU64,
    ) -> io::Result<(usize, bool)> {
        // Only this task updates the counter, so no atomic read-modify-write is needed.
        let count = |read: usize| total.store(total.load(Relaxed) + read as u64, Relaxed);
        let is_memory_low = budget::is_memory_low();
        if R::IS_PLAIN && W::IS_PLAIN && self.is_bulk && !is_memory_low && self.broken.is_none() {
            let read = pipe::transfer(from.tcp(), to.tcp(), &mut self.kept)?;
            if read > 0 {
                count(read);
                self.is_bulk = read >= MIN_BULK_BYTES;
                return Ok((read, false));
            }
        }
        THREAD_COPY_BUFFER.with_borrow_mut(|scratch| {
            scratch.resize(COPY_BUFFER_BYTES, 0);
            let end = if is_memory_low { LOW_MEMORY_READ_BYTES } else { COPY_BUFFER_BYTES };
            let (read, pending) = self.poll_read_into_buffer(cx, from, &mut scratch[..end])?;
            count(read);
            if read > 0 {
                self.is_bulk = read >= MIN_BULK_BYTES;
            }
            let is_last = self.phase == CopyPhase::Ending;
            let written = to.write_without_blocking(cx, &mut scratch[..read], is_last)?;
            self.unflushed |= written > 0;
            if written < read {
                self.kept = scratch[written..read].to_vec();
            }
            Ok((read, pending))
        })
    }

    /// Writes and flushes all buffered bytes.
    fn poll_flush_all<W: CopyStream>(
        &mut self,
        cx: &mut Context<'_>,
        to: &mut W,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_write_buffered(cx, to))?;
        if self.unflushed {
            ready!(Pin::new(&mut *to).poll_flush(cx))?;
            self.unflushed = false;
        }
        self.share.record_flush();
        Poll::Ready(Ok(()))
    }

    /// Reads until `scratch` is nearly full, the source ends, or the read would block. Returns the
    /// number of bytes read, and whether the read would block.
    fn poll_read_into_buffer<R: AsyncRead + Unpin>(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut R,
        scratch: &mut [u8],
    ) -> io::Result<(usize, bool)> {
        if let Some(error) = self.broken.take() {
            return Err(error);
        }
        let mut buffer = ReadBuf::new(scratch);
        while buffer.remaining() >= MAX_RECORD_BYTES {
            let before = buffer.filled().len();
            match Pin::new(&mut *from).poll_read(cx, &mut buffer) {
                Poll::Pending => return Ok((before, true)),
                Poll::Ready(Err(error)) if before == 0 => return Err(error),
                Poll::Ready(Err(error)) => {
                    self.broken = Some(error);
                    break;
                }
                Poll::Ready(Ok(())) if buffer.filled().len() == before => {
                    if self.is_aborted {
                        return Ok((before, true));
                    }
                    self.phase = CopyPhase::Ending;
                    break;
                }
                Poll::Ready(Ok(())) => {}
            }
        }
        Ok((buffer.filled().len(), false))
    }

    fn poll_write_buffered<W: AsyncWrite + Unpin>(
        &mut self,
        cx: &mut Context<'_>,
        to: &mut W,
    ) -> Poll<io::Result<()>> {
        while self.written < self.kept.len() {
            let count = ready!(Pin::new(&mut *to).poll_write(cx, &self.kept[self.written..]))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.written += count;
            self.unflushed = true;
        }
        if !self.kept.is_empty() {
            (self.kept, self.written) = (Vec::new(), 0);
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _, Interest},
        net::TcpListener,
        time::timeout,
    };

    use super::*;

    pub(crate) async fn tcp_pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (client, accepted) = tokio::join!(TcpStream::connect(address), listener.accept());
        (client.unwrap(), accepted.unwrap().0)
    }

    #[tokio::test]
    async fn reset_during_write_is_not_forwarded_as_eof() {
        let (mut client, mut near) = tcp_pair().await;
        let (mut far, mut server) = tcp_pair().await;
        client.write_all(b"upload").await.unwrap();
        near.readable().await.unwrap();
        server.write_all(b"half of an answer").await.unwrap();
        server.set_zero_linger().unwrap();
        drop(server);
        timeout(Duration::from_secs(20), far.ready(Interest::ERROR)).await.unwrap().unwrap();

        let error = bidirectional(&mut near, &mut far, &Bytes::default(), Group::unique())
            .await
            .unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
        near.set_zero_linger().unwrap();
        drop(near);
        let mut answer = Vec::new();
        client
            .read_to_end(&mut answer)
            .await
            .expect_err("a truncated response must not end cleanly");
        assert_eq!(answer, b"half of an answer");
    }

    #[tokio::test]
    async fn passthrough_ends_when_half_closed_peer_disappears() {
        let (mut client, mut near) = tcp_pair().await;
        let (mut far, mut server) = tcp_pair().await;
        let bytes = Bytes::default();
        let mut copy = bidirectional(&mut near, &mut far, &bytes, Group::unique());
        let goes = async {
            client.shutdown().await.unwrap();
            assert_eq!(server.read(&mut [0; 1]).await.unwrap(), 0);
            client.set_zero_linger().unwrap();
            drop(client);
        };
        tokio::select! {
            ended = &mut copy => panic!("the copy ended early with {ended:?}"),
            () = goes => {}
        }
        let ended = async {
            loop {
                if let Ok(ended) = timeout(Duration::from_millis(10), &mut copy).await {
                    return ended;
                }
            }
        };
        timeout(Duration::from_secs(20), ended).await.expect("an end in time").unwrap();
    }
}
