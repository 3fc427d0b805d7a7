//! Serves an HTTP/1 connection with hyper.
//!
//! hyper never shrinks its buffers. An idle connection therefore drops its hyper state, and the next
//! request creates a new one.

use std::{
    pin::{Pin, pin},
    sync::atomic::Ordering::SeqCst,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, Version, header};
use hyper::{
    body::{Body, Frame, Incoming},
    server::conn::http1::Builder,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use lictor_api::{error::chain, mesh::REASON_HEADER};
use lictor_sidecar_base::outcome::{Class, Outcome, Side};
use tokio::{
    io::AsyncWriteExt as _,
    time::{Instant, Sleep, sleep, timeout},
};

use super::{Command, HttpServer, LINGER, requests::Dispatcher, socket::ClientSocket};
use crate::{
    broken_body::BrokenBody,
    exchange::ResponseBody,
    headers::{encode_last_chunk, expects_continue},
    http2::send::StallingBody as _,
    record::{ConnectionRecord, RequestRecord},
    reply::describe_failure,
    request_body::UploadProgress,
    session::Session,
    splice::Splice,
};

/// A connection frees its buffers after one or two such periods without a request. It frees large
/// buffers at once.
const IDLE_PERIOD: Duration = Duration::from_millis(100);
/// hyper stops polling a response once it has buffered this much. [`Http1Body`] stops far earlier,
/// so that it is still polled while the client does not read.
const MAX_HYPER_BUFFER_BYTES: usize = 512 << 10;
/// After an early response, a request body of up to this size is discarded to keep the connection.
const MAX_DISCARDED_BYTES: u64 = 1 << 20;
const CONTINUE: Bytes = Bytes::from_static(b"HTTP/1.1 100 Continue\r\n\r\n");
const LAST_CHUNK: Bytes = Bytes::from_static(b"0\r\n\r\n");

pub(super) enum Http1Ending {
    /// The connection waits for another request.
    Idle,
    /// HTTP has ended. These bytes follow the last request.
    Closed(Bytes),
}

impl<C: ConnectionRecord, R: RequestRecord> HttpServer<'_, C, R> {
    pub(super) async fn serve_http1(
        &self,
        socket: &mut ClientSocket<'_>,
    ) -> Result<Http1Ending, Outcome> {
        let dispatcher = self.dispatcher();
        let mut builder = Builder::new();
        builder
            .max_header_size(dispatcher.max_header_bytes)
            .max_buf_size(dispatcher.max_header_bytes.max(MAX_HYPER_BUFFER_BYTES));
        // hyper's default equals the outbound limit, and needs no allocation.
        if self.session.side == Side::Inbound || self.session.is_lenient {
            builder.max_headers(dispatcher.max_headers);
        }
        let service = service_fn(move |request| respond(&dispatcher, request));
        let mut connection = builder.serve_connection(TokioIo::new(&mut *socket), service);
        let timer = pin!(sleep(IDLE_PERIOD));
        let mut idle = IdleTimer { timer, requests: None };
        let ended = self.drive(|command, cx| {
            if command == Command::CloseGracefully {
                Pin::new(&mut connection).graceful_shutdown();
            }
            if let Poll::Ready(ended) = Pin::new(&mut connection).poll(cx) {
                return Poll::Ready(Some(ended));
            }
            discard_abandoned_body(cx, self.session, command == Command::CloseGracefully);
            // A new hyper connection would start the wait for the last request again.
            if command != Command::Poll || self.session.is_closing() {
                return Poll::Pending;
            }
            idle.poll_idle(cx, self.session).map(|()| None)
        });
        let ended = ended.await?;
        let unread = connection.into_parts().read_buf;
        let ended = match ended {
            None if unread.trim_ascii().is_empty() => return Ok(Http1Ending::Idle),
            // The rest of an abandoned body must not be read as a request.
            None => Ok(()),
            Some(ended) => ended,
        };
        socket.leave_http1();
        if let Err(error) = ended {
            self.handle_error(socket, &error).await?;
        }
        Ok(Http1Ending::Closed(unread))
    }

    /// Fails if the connection must be reset after `error`.
    async fn handle_error(
        &self,
        socket: &mut ClientSocket<'_>,
        error: &hyper::Error,
    ) -> Result<(), Outcome> {
        self.session.replace_tunnel(None);
        if let Some(status) = socket.held_rejection {
            return self.reject_malformed_request(socket, status, error).await;
        }
        let state = self.session.http1();
        // Only a reset frees the data that waits for a stalled client.
        let is_visibly_truncated =
            error.is_user() && state.has_responded && !state.is_http10 && !socket.is_write_blocked;
        if state.is_responding && !is_visibly_truncated {
            return Err(Outcome::because(Class::Reset, chain(error)));
        }
        Ok(())
    }

    async fn reject_malformed_request(
        &self,
        socket: &mut ClientSocket<'_>,
        status: StatusCode,
        error: &hyper::Error,
    ) -> Result<(), Outcome> {
        let Dispatcher { max_headers, max_header_bytes, .. } = self.dispatcher();
        let reason = match status {
            StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE => format!(
                "the request has more than {max_headers} headers, or its target and headers exceed \
                 {max_header_bytes} bytes"
            ),
            _ => error.to_string(),
        };
        let outcome = Outcome::because(Class::BadRequest, reason);
        let (class, text) =
            (outcome.class.as_str(), describe_failure(&outcome, self.session.role()));
        let response = format!(
            "HTTP/1.1 {status}\r\n{REASON_HEADER}: {class}\r\ncontent-type: text/plain\r\n\
             content-length: {}\r\nconnection: close\r\n\r\n{text}",
            text.len()
        );
        let (mut head, ()) = Request::new(()).into_parts();
        let mut record = self.handler.begin_record(&mut head);
        record.set_response(status, &head.headers);
        record.fail(outcome);
        match timeout(LINGER, socket.write_all(response.as_bytes())).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(Outcome::because(Class::Reset, "the client did not read the response")),
        }
    }
}

fn respond<R: RequestRecord>(
    dispatcher: &Dispatcher<R>,
    request: Request<Incoming>,
) -> impl Future<Output = Result<Response<Http1Body<R>>, !>> + use<R> {
    let (head, body) = request.into_parts();
    let expects_continue = expects_continue(&head);
    // A client that expects status 100 may never send its body.
    let is_discardable = !expects_continue
        && body.size_hint().upper().is_some_and(|bytes| bytes <= MAX_DISCARDED_BYTES);
    {
        let mut state = dispatcher.session.http1();
        // hyper sends status 100 only for a request with a body, but some clients always wait.
        if expects_continue && !state.is_responding && body.is_end_stream() {
            state.splice = Some(Splice::new(Bytes::new(), CONTINUE));
        }
        (state.is_responding, state.has_responded) = (true, false);
        (state.is_http10, state.is_body_discardable) =
            (head.version == Version::HTTP_10, is_discardable);
    }
    let (response, upload) = dispatcher.dispatch(head, body.into());
    async move {
        let mut response = response.await;
        // An error ends the upload, and hyper then closes the connection without notice.
        let is_unread =
            || !upload.is_empty() && !matches!(upload.progress(), UploadProgress::Ended(_));
        let is_error = response.status().as_u16() >= 400;
        let session = response.body().session();
        let is_last = session.is_retired.load(SeqCst) && !response.status().is_informational();
        // A rejection can be complete before a graceful close begins.
        if is_last || is_error && (session.is_closing() || !is_discardable && is_unread()) {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response.map(|body| Http1Body { body, last_chunk: None }))
    }
}

/// Reads the rest of a body that its destination did not want. A connection that `is_closing` drops
/// the body instead.
fn discard_abandoned_body(cx: &mut Context<'_>, session: &Session, is_closing: bool) {
    let mut state = session.http1();
    if session.has_open_uploads() {
        state.waker = Some(cx.waker().clone());
    }
    state.is_body_discardable &= !is_closing;
    state.abandoned_body.take_if(|body| {
        loop {
            match Pin::new(&mut *body).poll_frame(cx) {
                Poll::Ready(Some(Ok(_))) => {}
                Poll::Ready(_) => break true,
                Poll::Pending => break is_closing,
            }
        }
    });
}

/// Detects a connection without requests. A busy connection sets the timer once per period.
struct IdleTimer<'a> {
    timer: Pin<&'a mut Sleep>,
    /// While the timer runs, the number of requests at its start.
    requests: Option<u64>,
}

impl IdleTimer<'_> {
    fn poll_idle(&mut self, cx: &mut Context<'_>, session: &Session) -> Poll<()> {
        let (requests, mut state) = (session.started_requests(), session.http1());
        if state.is_responding || state.is_flushing || !state.scanner.has_received_exactly(requests)
        {
            return Poll::Pending;
        }
        let is_reading = session.has_open_uploads() || state.abandoned_body.is_some();
        if !is_reading && std::mem::take(&mut state.has_grown_buffers) {
            return Poll::Ready(());
        }
        if self.requests.is_some() {
            ready!(self.timer.as_mut().poll(cx));
        }
        if self.requests == Some(requests) && !is_reading {
            return Poll::Ready(());
        }
        self.requests = Some(requests);
        self.timer.as_mut().reset(Instant::now() + IDLE_PERIOD);
        if self.timer.as_mut().poll(cx).is_ready() {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

/// A response body that limits hyper's buffer, and sends its own trailers. hyper would drop them
/// unless the client has asked for trailers and the response has announced them.
struct Http1Body<R> {
    body: ResponseBody<R>,
    /// The encoded trailers. They wait until hyper's buffer is empty.
    last_chunk: Option<Bytes>,
}

impl<R: RequestRecord> Body for Http1Body<R> {
    type Data = Bytes;
    type Error = BrokenBody;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BrokenBody>>> {
        if self.last_chunk.is_none() {
            if self.body.session().http1().backlog.is_full() {
                ready!(self.body.poll_stalled(cx));
            }
            let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)?) else {
                return Poll::Ready(None);
            };
            // Trailers count as one byte, because the head may still be in hyper's buffer.
            self.body.session().http1().backlog.add(frame.data_ref().map_or(1, Bytes::len));
            let Some(trailers) = frame.trailers_ref() else { return Poll::Ready(Some(Ok(frame))) };
            self.last_chunk = Some(encode_last_chunk(trailers).into());
        }
        if self.body.session().http1().backlog.is_unflushed() {
            return Poll::Pending;
        }
        let splice = self.last_chunk.take().map(|text| Splice::new(LAST_CHUNK, text));
        self.body.session().http1().splice = splice;
        Poll::Ready(None)
    }

    fn is_end_stream(&self) -> bool {
        self.last_chunk.is_none() && self.body.is_end_stream()
    }
}
