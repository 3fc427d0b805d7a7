//! A connection to the local application, or to a backend of a terminating gateway.

use std::io;

use lictor_copy::{Bytes, Group, OriginTlsStream, TlsStream, bidirectional};
use lictor_l7::transport::Socket;
use tokio::net::TcpStream;
use tokio_util::either::Either;

pub(super) enum ApplicationStream {
    Plain(TcpStream),
    Tls(Box<OriginTlsStream>),
}

impl ApplicationStream {
    pub(super) fn tcp(&self) -> &TcpStream {
        match self {
            Self::Plain(tcp) => tcp,
            Self::Tls(tls) => tls.tcp(),
        }
    }

    /// Copies between `client` and this stream. See [`bidirectional`].
    pub(super) fn copy<'a>(
        &'a mut self,
        client: &'a mut TlsStream,
        bytes: &'a Bytes,
        group: Group,
    ) -> impl Future<Output = io::Result<()>> + Send + 'a {
        match self {
            Self::Plain(tcp) => Either::Left(bidirectional(client, tcp, bytes, group)),
            Self::Tls(tls) => Either::Right(bidirectional(client, &mut **tls, bytes, group)),
        }
    }

    pub(super) fn into_socket(self) -> Socket {
        match self {
            Self::Plain(tcp) => Socket::Application(tcp),
            Self::Tls(tls) => Socket::Origin(tls, None),
        }
    }
}
