//! A response body together with the connection that delivers it.

use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use hyper::body::Incoming;
use lictor_copy::Group;
use lictor_sidecar_base::outcome::Outcome;

use super::{http1::Http1Connection, http2::Http2Stream};
use crate::{
    incoming::{IncomingBody, NextFrame, Stall},
    transport::Socket,
};

/// The body of a response from an instance or from the application. Polling it also sends the rest
/// of the request. An HTTP/1.1 connection returns to its pool if the body is dropped after its end,
/// and closes otherwise.
pub struct UpstreamBody {
    body: IncomingBody,
    stall: Stall,
    carrier: Option<Carrier>,
}

enum Carrier {
    Http1(Box<Http1Connection>),
    Http2(Http2Stream),
}

impl UpstreamBody {
    pub(super) fn from_http1(body: Incoming, connection: Box<Http1Connection>) -> Self {
        Self {
            body: body.into(),
            stall: Stall::default(),
            carrier: Some(Carrier::Http1(connection)),
        }
    }

    pub(super) fn from_http2(body: IncomingBody, stream: Http2Stream) -> Self {
        Self { body, stall: Stall::default(), carrier: Some(Carrier::Http2(stream)) }
    }

    /// After a 101 response, returns the socket and the bytes that were already read from it.
    pub(crate) fn into_upgraded(mut self) -> Option<(Socket, Bytes)> {
        match self.carrier.take()? {
            Carrier::Http1(connection) => connection.into_upgraded(),
            Carrier::Http2(_) => None,
        }
    }

    /// Drops the body. First reads a short body that has already arrived, so that its connection
    /// can be reused.
    pub fn discard(mut self) {
        let cx = &mut Context::from_waker(Waker::noop());
        for _ in 0..3 {
            if !matches!(self.poll_frame(cx), Poll::Ready(Some(Ok(_)))) {
                return;
            }
        }
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.body.has_ended()
    }

    pub(crate) fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<NextFrame> {
        self.stall.end();
        match &mut self.carrier {
            Some(Carrier::Http1(connection)) => {
                let mut received = || self.body.poll_frame(&mut Context::from_waker(Waker::noop()));
                let frame = received();
                if frame.is_ready() {
                    return frame;
                }
                connection.drive(cx);
                received()
            }
            Some(Carrier::Http2(stream)) => {
                stream.drive_upload(cx);
                self.body.poll_frame(cx)
            }
            None => self.body.poll_frame(cx),
        }
    }

    /// Continues the upload while the response's reader is stalled. Fails if the response has been
    /// evicted to free memory.
    pub(crate) fn check_stall(
        &mut self,
        cx: &mut Context<'_>,
        group: Group,
    ) -> Result<(), Outcome> {
        match &mut self.carrier {
            Some(Carrier::Http1(connection)) if connection.has_upload() => connection.drive(cx),
            Some(Carrier::Http2(stream)) => stream.drive_upload(cx),
            _ => {}
        }
        let socket = match &self.carrier {
            Some(Carrier::Http1(connection)) => Some(&connection.progress.read_memory),
            _ => None,
        };
        self.stall.check(cx, &mut self.body, socket, group)
    }
}

impl Drop for UpstreamBody {
    fn drop(&mut self) {
        match self.carrier.take().filter(|_| self.body.has_ended()) {
            Some(Carrier::Http1(connection)) => connection.release(),
            Some(Carrier::Http2(stream)) => stream.finish_upload(),
            None => {}
        }
    }
}
