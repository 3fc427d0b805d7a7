//! Ends a connection between agents when the peer's certificate expires.
//!
//! Each side enforces the expiry of the other side's certificate, so neither relies on its peer.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll},
    time::{Duration, SystemTime},
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, Fuse, FusedFuture},
};
use rustls_pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Longest sleep between two readings of the system clock. Timers ignore a change of that clock,
/// and stop while the machine is suspended.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Returns the first instant at which a certificate is invalid. `notAfter` names its last valid
/// second.
pub(crate) fn of_certificate(certificate: &CertificateDer<'_>) -> Option<SystemTime> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let last_second = parsed.validity().not_after.timestamp().max(0).cast_unsigned();
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(last_second + 1))
}

/// Returns when the next certificate of a chain expires.
pub(crate) fn next_in_chain(chain: &[CertificateDer<'_>]) -> Option<SystemTime> {
    let now = SystemTime::now();
    chain.iter().filter_map(of_certificate).filter(|end| *end > now).min()
}

/// Returns the earlier of two expiry times. `None` means never.
pub(crate) fn earlier(one: Option<SystemTime>, other: Option<SystemTime>) -> Option<SystemTime> {
    one.into_iter().chain(other).min()
}

/// Waits until the system clock has passed `time`.
pub(crate) async fn sleep_until(time: SystemTime) {
    while let Ok(left) = time.duration_since(SystemTime::now()) {
        tokio::time::sleep(left.min(CLOCK_CHECK_INTERVAL)).await;
    }
}

/// A stream whose reads and writes fail from the expiry of the peer's certificate on. The failure
/// ends the HTTP/2 connection with all of its calls.
pub(crate) struct Expiring<S> {
    stream: S,
    timer: Fuse<BoxFuture<'static, ()>>,
    _closed: Option<DropGuard>,
}

impl<S> Expiring<S> {
    /// With `None`, the stream never expires.
    pub(crate) fn new(stream: S, expires: Option<SystemTime>) -> Self {
        let timer = match expires {
            Some(time) => sleep_until(time).boxed(),
            None => std::future::pending().boxed(),
        };
        Self { stream, timer: timer.fuse(), _closed: None }
    }

    /// Cancels `closed` when the stream is dropped.
    pub(crate) fn reporting_close(self, closed: CancellationToken) -> Self {
        Self { _closed: Some(closed.drop_guard()), ..self }
    }

    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.timer.is_terminated() || self.timer.poll_unpin(cx).is_ready() {
            let message = "the peer's certificate has expired";
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, message));
        }
        Ok(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Expiring<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(cx)?;
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Expiring<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check(cx)?;
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check(cx)?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check(cx)?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check(cx)?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests;
