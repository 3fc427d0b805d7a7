//! A response body together with the connection that delivers it.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use super::{http1::Http1Connection, http2::Http2Connection};
use crate::l7::transport::Socket;

/// The body of a response from an instance or from the application. An HTTP/1.1 connection returns
/// to its pool if the body is dropped after its end, and closes otherwise.
pub(crate) struct UpstreamBody {
    body: Incoming,
    http1: Option<Box<Http1Connection>>,
    /// Counts the stream as open.
    _http2: Option<Arc<Http2Connection>>,
    has_ended: bool,
}

impl UpstreamBody {
    pub(super) fn from_http1(body: Incoming, connection: Box<Http1Connection>) -> Self {
        Self { body, http1: Some(connection), _http2: None, has_ended: false }
    }

    pub(super) fn from_http2(body: Incoming, connection: Arc<Http2Connection>) -> Self {
        Self { body, http1: None, _http2: Some(connection), has_ended: false }
    }

    /// After a 101 response, returns the socket and the bytes that were already read from it.
    pub(crate) fn into_upgraded(mut self) -> Option<(Socket, Bytes)> {
        self.http1.take()?.into_upgraded()
    }

    /// Drops the body. First reads a short body that has already arrived, so that its connection
    /// can be reused.
    pub(crate) fn discard(mut self) {
        let cx = &mut Context::from_waker(Waker::noop());
        for _ in 0..3 {
            if !matches!(Pin::new(&mut self).poll_frame(cx), Poll::Ready(Some(Ok(_)))) {
                return;
            }
        }
    }
}

impl Body for UpstreamBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Self { body, http1, has_ended, .. } = self.get_mut();
        let Some(connection) = http1 else { return Pin::new(body).poll_frame(cx) };
        let mut received =
            || Pin::new(&mut *body).poll_frame(&mut Context::from_waker(Waker::noop()));
        let mut frame = received();
        if frame.is_pending() {
            connection.drive(cx);
            frame = received();
        }
        let frame = ready!(frame);
        match &frame {
            None => *has_ended = true,
            Some(Ok(frame)) => *has_ended = frame.is_trailers(),
            Some(Err(_)) => *http1 = None,
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for UpstreamBody {
    fn drop(&mut self) {
        if self.is_end_stream()
            && let Some(connection) = self.http1.take()
        {
            connection.release();
        }
    }
}
