//! Sends a WINDOW_UPDATE after the settings that grow the stream windows.
//!
//! Settings alone do not resume a blocked upload in Java's client, and h2 sends no update for a
//! window that is large already. Any update of the connection's window resumes it.
//!
//! INVARIANT: the added bytes were taken from h2's first update, so the client's window never exceeds
//! the one that h2 enforces.

use std::{
    io,
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, ready},
};

use memchr::memmem::find;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{
    coalesce::Coalescing,
    window::{Demand, MAX_WAKEUPS},
};

const UPDATE_HEADER: [u8; 9] = [0, 0, 4, 8, 0, 0, 0, 0, 0];
/// The start of a SETTINGS frame that has only the initial window size.
const WINDOW_SETTINGS: [u8; 11] = [0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 4];

/// The socket of a server connection. It relies on [`Coalescing`] to accept whole writes.
pub(crate) struct WakingSocket<T> {
    socket: Coalescing<T>,
    demand: Arc<Demand>,
    has_reserved: bool,
    is_update_due: bool,
}

impl<T> WakingSocket<T> {
    pub(crate) fn new(socket: Coalescing<T>, demand: &Arc<Demand>) -> Self {
        Self { socket, demand: Arc::clone(demand), has_reserved: false, is_update_due: false }
    }
}

/// Returns `frames` with a smaller update, if they have one. h2 sends it before any response.
fn reserve(frames: &[u8]) -> Option<Vec<u8>> {
    let mut at = 0;
    while !frames.get(at..)?.starts_with(&UPDATE_HEADER) {
        at +=
            UPDATE_HEADER.len() + (u32::from_be_bytes(*frames[at..].first_chunk()?) >> 8) as usize;
    }
    let (before, rest) = frames.split_at(at + UPDATE_HEADER.len());
    let (increment, after) = rest.split_first_chunk()?;
    let increment = u32::from_be_bytes(*increment).saturating_sub(MAX_WAKEUPS).max(1);
    Some([before, &increment.to_be_bytes(), after].concat())
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for WakingSocket<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(cx, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for WakingSocket<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let reduced = if self.has_reserved { None } else { reserve(bytes) };
        let count =
            ready!(Pin::new(&mut self.socket).poll_write(cx, reduced.as_deref().unwrap_or(bytes)))?;
        self.has_reserved |= reduced.is_some();
        if self.demand.needs_wakeup.load(Relaxed) && find(bytes, &WINDOW_SETTINGS).is_some() {
            self.is_update_due = self.demand.needs_wakeup.swap(false, Relaxed);
        }
        Poll::Ready(Ok(count))
    }

    /// h2 flushes only after a whole frame.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_update_due {
            let update = [&UPDATE_HEADER[..], &1_u32.to_be_bytes()].concat();
            ready!(Pin::new(&mut self.socket).poll_write(cx, &update))?;
            self.is_update_due = false;
        }
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, time::Duration};

    use bytes::Bytes;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _, duplex},
        time::timeout,
    };

    use super::*;
    use crate::http2::{connection_window_bytes, server_builder};

    #[tokio::test(start_paused = true)]
    async fn reserved_byte_follows_the_settings() {
        let ((here, mut client), demand) = (duplex(4096), Arc::default());
        client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        for flags in [0, 1] {
            client.write_all(&[0, 0, 0, 4, flags, 0, 0, 0, 0]).await.unwrap();
        }
        let socket = WakingSocket::new(Coalescing::new(here), &demand);
        let mut server = server_builder(1024).handshake::<_, Bytes>(socket).await.unwrap();
        for increment in [connection_window_bytes() - 65_535 - MAX_WAKEUPS, 1] {
            if increment == 1 {
                server.set_initial_window_size(1 << 20).unwrap();
                demand.needs_wakeup.store(true, Relaxed);
            }
            timeout(Duration::from_secs(1), poll_fn(|cx| server.poll_closed(cx)))
                .await
                .unwrap_err();
            let mut sent = Vec::with_capacity(4096);
            client.read_buf(&mut sent).await.unwrap();
            assert!(
                sent.ends_with(&[&UPDATE_HEADER[..], &increment.to_be_bytes()].concat()),
                "{sent:?}"
            );
        }
    }
}
