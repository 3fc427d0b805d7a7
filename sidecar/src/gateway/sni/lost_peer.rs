//! Detects that the machine behind a mesh gateway is lost while data is in flight.
//!
//! The caller cannot detect this, because the gateway acknowledges its data. Keepalive covers only
//! idle connections, and `TCP_USER_TIMEOUT` would also end an upload whose reader pauses.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    task::{Poll, ready},
    time::Duration,
};

use lictor_copy::{Bytes, Group, bidirectional};
use nix::{getsockopt_impl, libc, sockopt_impl, sys::socket::getsockopt};
use socket2::SockRef;
use tokio::{net::TcpStream, time::sleep};

pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// Number of consecutive checks without an acknowledgment that end the connection.
const MAX_SILENT_CHECKS: u32 = 8;

// The positions of `tcpi_unacked`, `tcpi_last_data_sent` and `tcpi_last_ack_recv`.
const UNACKNOWLEDGED_SEGMENTS: usize = 6;
const MILLIS_SINCE_SEND: usize = 11;
const MILLIS_SINCE_ACKNOWLEDGMENT: usize = 14;

sockopt_impl!(
    /// The start of `struct tcp_info`. Its full size depends on the kernel's version.
    TcpInfo, GetOnly, libc::IPPROTO_TCP, libc::TCP_INFO, [u32; 15]
);

/// Like [`bidirectional`], but also fails once `next` stops acknowledging data.
pub(super) async fn copy_until_lost(
    (client, next): (&mut TcpStream, &mut TcpStream),
    bytes: &Bytes,
    group: Group,
    interval: Duration,
) -> io::Result<()> {
    SockRef::from(&*next).set_tcp_user_timeout(None)?;
    let mut copy = bidirectional(client, next, bytes, group);
    let (mut acknowledged_bytes, mut silent_checks, mut timer) = (0, 0, None);
    poll_fn(|cx| {
        if let Poll::Ready(ended) = Pin::new(&mut copy).poll(cx) {
            return Poll::Ready(ended);
        }
        // An idle connection needs no timer.
        let (sent, _) = bytes.get();
        while sent != acknowledged_bytes {
            ready!(timer.get_or_insert_with(|| Box::pin(sleep(interval))).as_mut().poll(cx));
            timer = None;
            let info = getsockopt(copy.second_socket(), TcpInfo).unwrap_or_default();
            let silence = info[MILLIS_SINCE_ACKNOWLEDGMENT];
            // A paused reader acknowledges each transmission, however rare they become.
            let is_silent =
                u128::from(silence) >= interval.as_millis() && info[MILLIS_SINCE_SEND] < silence;
            silent_checks = if is_silent { silent_checks + 1 } else { 0 };
            if info[UNACKNOWLEDGED_SEGMENTS] == 0 {
                (acknowledged_bytes, silent_checks) = (sent, 0);
            } else if silent_checks == MAX_SILENT_CHECKS {
                let reason = "the next hop has stopped acknowledging data";
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, reason)));
            }
        }
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests {
    use socket2::SockFilter;
    use tokio::{io::AsyncWriteExt as _, net::TcpListener, time::timeout};

    use super::*;

    async fn socket_pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (near, listener.accept().await.unwrap().0)
    }

    /// Uploads to a server that does not read. Returns the error of the copy, if it ends in time.
    async fn upload(is_lost: bool, limit: Duration) -> Option<io::ErrorKind> {
        let ((mut caller, mut client), (mut next, server)) =
            (socket_pair().await, socket_pair().await);
        if is_lost {
            // The program `return 0` drops every packet.
            SockRef::from(&server).attach_filter(&[SockFilter::new(6, 0, 0, 0)]).unwrap();
        }
        let (bytes, interval, data) =
            (Bytes::default(), Duration::from_millis(100), vec![0; 64 << 20]);
        let copy = copy_until_lost((&mut client, &mut next), &bytes, Group::unique(), interval);
        tokio::select! {
            ended = timeout(limit, copy) => Some(ended.ok()?.unwrap_err().kind()),
            written = caller.write_all(&data) => panic!("the upload did not block: {written:?}"),
        }
    }

    #[tokio::test]
    async fn lost_machine_ends_the_copy() {
        assert_eq!(upload(true, Duration::from_secs(30)).await, Some(io::ErrorKind::TimedOut));
    }

    #[tokio::test]
    async fn paused_reader_does_not() {
        assert_eq!(upload(false, Duration::from_secs(3)).await, None);
    }
}
