//! The kinds of stream that can be copied.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

use crate::{OriginTlsStream, PublicTlsStream, TlsStream, tls::MAX_RECORD_BYTES};

/// A TCP stream, or a TLS stream over TCP.
///
/// The sidecar gives new sockets a small send queue, because socket buffers count toward its
/// memory.
pub(crate) trait CopyStream: AsyncRead + AsyncWrite + Unpin {
    /// Whether the end of the stream is an explicit message, which cannot be confused with an
    /// abort.
    const HAS_EXPLICIT_END: bool;
    /// Whether the socket carries the stream's bytes unchanged.
    const IS_PLAIN: bool = false;

    fn tcp(&self) -> &TcpStream;

    /// Returns the socket, and records that its options are about to change.
    fn mark_options_changed(&mut self) -> &TcpStream {
        self.tcp()
    }

    /// Returns the socket, and records that `SO_RCVBUF` is about to be set. Setting it permanently
    /// disables the kernel's automatic buffer tuning.
    fn mark_receive_buffer_fixed(&mut self) -> &TcpStream {
        self.tcp()
    }

    /// Returns whether an earlier copy on this connection has set `SO_RCVBUF`.
    fn is_receive_buffer_fixed(&self) -> bool {
        false
    }

    /// Writes as many bytes as possible without blocking, and returns their number. A [`TlsStream`]
    /// encrypts `bytes` in place. If `_is_last` is true, these are the stream's last bytes, and the
    /// end-of-stream marker may be sent in the same write.
    fn write_without_blocking(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &mut [u8],
        _is_last: bool,
    ) -> io::Result<usize> {
        let mut written = 0;
        while written < bytes.len() {
            match Pin::new(&mut *self).poll_write(cx, &bytes[written..])? {
                Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(count) => written += count,
                Poll::Pending => break,
            }
        }
        Ok(written)
    }

    /// Polls for a connection failure after the peer has finished sending. The stream is no longer
    /// read at that point, so no read would report the failure.
    ///
    /// By default there is none, because an application that sent FIN may close its socket.
    fn poll_failure_after_half_close(&self, _: &mut Context<'_>) -> Poll<io::Error> {
        Poll::Pending
    }
}

impl CopyStream for TcpStream {
    const HAS_EXPLICIT_END: bool = false;
    const IS_PLAIN: bool = true;

    fn tcp(&self) -> &TcpStream {
        self
    }
}

impl CopyStream for PublicTlsStream {
    const HAS_EXPLICIT_END: bool = false;

    fn tcp(&self) -> &TcpStream {
        self.tcp()
    }
}

impl CopyStream for OriginTlsStream {
    const HAS_EXPLICIT_END: bool = false;

    fn tcp(&self) -> &TcpStream {
        self.tcp()
    }
}

impl CopyStream for TlsStream {
    const HAS_EXPLICIT_END: bool = true;

    fn tcp(&self) -> &TcpStream {
        self.tcp()
    }

    fn mark_options_changed(&mut self) -> &TcpStream {
        self.mark_options_changed()
    }

    fn mark_receive_buffer_fixed(&mut self) -> &TcpStream {
        self.is_fixed = true;
        self.tcp()
    }

    fn is_receive_buffer_fixed(&self) -> bool {
        self.is_fixed
    }

    fn write_without_blocking(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &mut [u8],
        is_last: bool,
    ) -> io::Result<usize> {
        // Sending the data and the end-of-stream marker in one write requires copying the data. The
        // copy is worthwhile only if the data fits in one TLS record, because several records wake
        // the peer several times anyway.
        if is_last && bytes.len() <= MAX_RECORD_BYTES {
            self.write_and_end_stream(cx, bytes)?;
        } else {
            self.write_in_place(cx, bytes)?;
        }
        Ok(bytes.len())
    }

    fn poll_failure_after_half_close(&self, cx: &mut Context<'_>) -> Poll<io::Error> {
        self.poll_failure_after_half_close(cx)
    }
}
