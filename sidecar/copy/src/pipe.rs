//! Moves bulk data between two TCP sockets with `splice`, so that it never enters this process.
//!
//! INVARIANT: each worker thread has one pipe, which is empty between calls. Bytes of one connection
//! can therefore never reach another.

use std::{
    cell::Cell,
    fs::File,
    io::{self, Read as _},
    os::fd::{AsFd, OwnedFd},
};

use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};
use tokio::{io::Interest, net::TcpStream};

use crate::COPY_BUFFER_BYTES;

struct Pipe {
    reader: File,
    writer: OwnedFd,
}

thread_local! {
    static THREAD_PIPE: Cell<Option<Pipe>> = const { Cell::new(None) };
}

/// Moves the available bytes of `from` to `to`, and returns their number. Those that `to` does not
/// accept are stored in `kept`, which must be empty.
///
/// Returns 0 if no data is available, at the end of the stream, and if no pipe can be opened. An
/// ordinary read tells these apart.
pub(crate) fn transfer(from: &TcpStream, to: &TcpStream, kept: &mut Vec<u8>) -> io::Result<usize> {
    // An error drops the pipe, together with the bytes in it.
    let Some(mut pipe) = THREAD_PIPE.take().or_else(Pipe::open) else { return Ok(0) };
    let fill = || move_bytes(from, &pipe.writer, COPY_BUFFER_BYTES);
    let read = zero_if_blocked(from.try_io(Interest::READABLE, fill))?;
    let mut left = read;
    while left > 0 {
        let drain = || move_bytes(&pipe.reader, to, left);
        match zero_if_blocked(to.try_io(Interest::WRITABLE, drain))? {
            0 => break,
            written => left -= written,
        }
    }
    kept.resize(left, 0);
    pipe.reader.read_exact(kept)?;
    THREAD_PIPE.set(Some(pipe));
    Ok(read)
}

impl Pipe {
    fn open() -> Option<Self> {
        let (reader, writer) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK).ok()?;
        // The kernel may refuse the size. A smaller pipe only needs more calls.
        fcntl_setpipe_size(&writer, COPY_BUFFER_BYTES).ok();
        Some(Self { reader: reader.into(), writer })
    }
}

fn move_bytes(from: impl AsFd, to: impl AsFd, limit: usize) -> io::Result<usize> {
    Ok(splice(from, None, to, None, limit, SpliceFlags::NONBLOCK)?)
}

/// A seccomp profile may forbid `splice`. That counts as no progress too.
fn zero_if_blocked(moved: io::Result<usize>) -> io::Result<usize> {
    use io::ErrorKind::{Interrupted, PermissionDenied, Unsupported, WouldBlock};
    match moved {
        Err(error)
            if matches!(
                error.kind(),
                WouldBlock | Interrupted | PermissionDenied | Unsupported
            ) =>
        {
            Ok(0)
        }
        moved => moved,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        time::timeout,
    };

    use super::*;
    use crate::{Bytes, Group, bidirectional, tests::tcp_pair};

    /// Copies a stream of numbered words to a reader that pauses, and checks that it arrives whole.
    async fn copy_to_slow_reader(seed: u32) {
        let ((mut client, mut near), (mut far, mut server)) = (tcp_pair().await, tcp_pair().await);
        let sent = Vec::from_iter((0..2_000_000).flat_map(|word: u32| (word ^ seed).to_le_bytes()));
        let (bytes, mut received) = (Bytes::default(), Vec::new());
        let send = async {
            client.write_all(&sent).await.unwrap();
            client.shutdown().await.unwrap();
        };
        let receive = async {
            while (&mut server).take(1 << 20).read_to_end(&mut received).await.unwrap() > 0 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            server.shutdown().await.unwrap();
        };
        let copy = bidirectional(&mut near, &mut far, &bytes, Group::unique());
        tokio::join!(copy, send, receive).0.unwrap();
        assert!(received == sent, "the data differs");
        assert_eq!(bytes.get(), (sent.len() as u64, 0));
    }

    #[tokio::test]
    async fn connections_that_share_the_pipe_keep_their_own_bytes() {
        let both = async { tokio::join!(copy_to_slow_reader(0), copy_to_slow_reader(u32::MAX)) };
        timeout(Duration::from_secs(60), both).await.unwrap();
        assert!(THREAD_PIPE.take().is_some(), "the copy did not use the pipe");
    }

    #[tokio::test]
    async fn failed_write_leaves_no_bytes_for_the_next_connection() {
        let ((mut client, near), (far, server)) = (tcp_pair().await, tcp_pair().await);
        server.set_zero_linger().unwrap();
        drop(server);
        far.ready(Interest::ERROR).await.unwrap();
        client.write_all(b"secret").await.unwrap();
        near.readable().await.unwrap();
        transfer(&near, &far, &mut Vec::new()).unwrap_err();

        let ((mut client, near), (far, mut server)) = (tcp_pair().await, tcp_pair().await);
        client.write_all(b"public").await.unwrap();
        near.readable().await.unwrap();
        far.writable().await.unwrap();
        assert_eq!(transfer(&near, &far, &mut Vec::new()).unwrap(), 6);
        let mut received = [0; 6];
        server.read_exact(&mut received).await.unwrap();
        assert_eq!(&received, b"public");
    }
}
