//! Serves the HTTP/1.0, HTTP/1.1 or HTTP/2 connection of a client.
//!
//! INVARIANT: a malformed or ambiguous request never reaches the [`Handler`].
//!
//! INVARIANT: an HTTP/1 connection closes cleanly only if every request that reached the handler
//! has got at least the head of its response. The calling sidecar relies on this when it retries.

mod socket;
mod tunnel;

use std::{
    convert::Infallible,
    future::poll_fn,
    pin::{Pin, pin},
    sync::{Arc, atomic::Ordering::SeqCst},
    task::{Context, Poll, ready},
    time::Duration,
};

use http::{HeaderValue, Request, Response, StatusCode, Version, header, request::Parts};
use hyper::{
    body::Incoming,
    server::conn::{http1, http2},
    service::Service,
};
use hyper_util::rt::TokioIo;
use lictor_api::{error::chain, mesh::REASON_HEADER};
use tokio::{
    io::AsyncWriteExt as _,
    time::{sleep, timeout},
};

use self::socket::ClientSocket;
use tokio_util::sync::CancellationToken;

pub(crate) use self::socket::ClientStream;
pub(crate) use super::session::Session;
use super::{
    coalesce::Coalescing,
    exchange::{Exchange, ResponseBody},
    headers::prepare_request,
    limits::{MAX_STREAMS, SEND_BUFFER_BYTES, STREAM_WINDOW_BYTES, connection_window_bytes},
    telemetry::RequestRecord,
};
use crate::{
    access_log::Record,
    net::{
        drain::{ConnectionTaskExecutor, Drain},
        race::{BoxFuture, poll_when_woken},
    },
    outcome::{Class, Outcome, Side},
};

/// Default limit for the headers of a request. Envoy has the same limits.
const DEFAULT_MAX_HEADER_BYTES: usize = 60 << 10;
const MAX_HEADERS: usize = 100;
/// Allowance for the headers that the calling sidecar and its routes add to a request.
const ADDED_HEADER_BYTES: usize = 4 << 10;
const ADDED_HEADERS: usize = 28;
/// Before an idle connection is closed, it gets this long to send one more request. The response
/// then announces the close, so a busy client never sends a request into a closing connection.
const LAST_REQUEST_WAIT: Duration = Duration::from_millis(250);
/// How long a closed connection waits for the client's end.
const LINGER: Duration = Duration::from_secs(5);
/// The same wait during a graceful shutdown, which it would otherwise delay.
const SHUTDOWN_LINGER: Duration = Duration::from_millis(250);

/// The response that a [`Handler`] produces. Errors are responses too.
pub(crate) type PendingResponse = BoxFuture<'static, Result<Response<ResponseBody>, Infallible>>;

/// Forwards the requests of one connection.
pub(crate) trait Handler: Send + Sync {
    /// Handles a request in the common form (see [`super::headers`]).
    fn handle(self: Arc<Self>, head: Parts, exchange: Box<Exchange>) -> PendingResponse;
}

/// The server side of one client connection.
pub(crate) struct HttpServer<'a> {
    pub(crate) session: &'a Arc<Session>,
    pub(crate) handler: Arc<dyn Handler>,
    pub(crate) record: &'a Record,
    pub(crate) drain: &'a Drain,
    /// Closes the connection gracefully when it is canceled.
    pub(crate) closes_on: &'a CancellationToken,
    /// The configured limit for a request's headers, or 0 for the default.
    pub(crate) max_header_bytes: u32,
    /// Maximum time without any bytes. [`Duration::MAX`] disables it.
    pub(crate) idle_timeout: Duration,
}

/// How a connection has ended, unless it must be reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// Both sides have ended cleanly.
    Complete,
    /// The client has not ended its side, or not cleanly.
    OneSided,
}

struct RequestService {
    session: Arc<Session>,
    handler: Arc<dyn Handler>,
}

/// A step in running a connection.
enum Command {
    Poll,
    CloseGracefully,
}

impl HttpServer<'_> {
    /// Serves requests until the connection ends. After an error, the caller must reset it.
    pub(crate) async fn serve(&self, stream: ClientStream<'_>) -> Result<Ending, Outcome> {
        let mut socket = ClientSocket::new(stream, &self.record.bytes, self.session);
        let is_http2 = tokio::select! {
            biased;
            detected = socket.detect_http2() => detected.ok(),
            () = async {
                self.wait_until_closing().await;
                sleep(LAST_REQUEST_WAIT).await;
            } => None,
            _ = self.record.track_until_idle(self.idle_timeout) => None,
        };
        match is_http2 {
            Some(true) => Box::pin(self.serve_http2(&mut socket)).await?,
            Some(false) => {
                let unread = Box::pin(self.serve_http1(&mut socket)).await?;
                if let Some(destination) = self.session.replace_tunnel(None) {
                    let (client, group) = ((socket.stream, unread), self.session.group);
                    let (idle, _running) = (self.idle_timeout, self.session.begin_request(false));
                    let copy =
                        tunnel::copy_websocket(client, destination, self.record, group, idle);
                    return Box::pin(copy).await.map(|()| Ending::Complete);
                }
            }
            None => {}
        }
        let linger = if self.drain.begun.is_cancelled() { SHUTDOWN_LINGER } else { LINGER };
        let is_complete = Box::pin(socket.close(linger)).await;
        Ok(if is_complete { Ending::Complete } else { Ending::OneSided })
    }

    /// Serves an HTTP/1 connection, and returns the bytes that follow its last request.
    async fn serve_http1(&self, socket: &mut ClientSocket<'_>) -> Result<bytes::Bytes, Outcome> {
        let mut builder = http1::Builder::new();
        let header_bytes = self.header_byte_limit();
        builder.max_header_size(header_bytes).max_buf_size(header_bytes.max(SEND_BUFFER_BYTES));
        if self.session.source.side == Side::Inbound {
            builder.max_headers(MAX_HEADERS + ADDED_HEADERS);
        }
        let mut connection = builder.serve_connection(TokioIo::new(&mut *socket), self.service());
        let ended = self.drive(|command, cx| {
            if let Command::CloseGracefully = command {
                Pin::new(&mut connection).graceful_shutdown();
            }
            Pin::new(&mut connection).poll(cx)
        });
        let ended = ended.await?;
        let unread = connection.into_parts().read_buf;
        socket.leave_http1();
        let Err(error) = ended else { return Ok(unread) };
        self.session.replace_tunnel(None);
        let is_visibly_truncated = error.is_user() && self.session.can_truncate();
        if let Some(status) = socket.held_rejection {
            self.reject_malformed_request(socket, status, &error).await?;
        } else if !(self.session.is_between_requests() || is_visibly_truncated) {
            return Err(Outcome::because(Class::Reset, chain(&error)));
        }
        Ok(unread)
    }

    async fn reject_malformed_request(
        &self,
        socket: &mut ClientSocket<'_>,
        status: StatusCode,
        error: &hyper::Error,
    ) -> Result<(), Outcome> {
        let outcome = Outcome::because(Class::BadRequest, error);
        let (class, text) = (outcome.class.as_str(), format!("lictor: {error}\n"));
        let response = format!(
            "HTTP/1.1 {status}\r\n{REASON_HEADER}: {class}\r\ncontent-type: text/plain\r\n\
             content-length: {}\r\nconnection: close\r\n\r\n{text}",
            text.len()
        );
        let (mut head, ()) = Request::new(()).into_parts();
        let mut record = RequestRecord::begin(&self.session.source, &mut head);
        record.set_response(status, &head.headers);
        record.fail(outcome);
        match timeout(LINGER, socket.write_all(response.as_bytes())).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(Outcome::because(Class::Reset, "the client did not read the response")),
        }
    }

    async fn serve_http2(&self, socket: &mut ClientSocket<'_>) -> Result<(), Outcome> {
        let mut connection =
            http2::Builder::new(ConnectionTaskExecutor(self.drain.connections.clone()))
                .max_concurrent_streams(MAX_STREAMS)
                .max_pending_accept_reset_streams(MAX_STREAMS as usize)
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .initial_connection_window_size(connection_window_bytes())
                .max_send_buf_size(SEND_BUFFER_BYTES)
                .max_header_list_size(self.header_byte_limit().try_into().unwrap_or(u32::MAX))
                .serve_connection(TokioIo::new(Coalescing::new(socket)), self.service());
        let ended = self.drive(|command, cx| {
            if let Command::CloseGracefully = command {
                Pin::new(&mut connection).graceful_shutdown();
            }
            Pin::new(&mut connection).poll(cx)
        });
        // HTTP/2 reports an error in its own frames, which a reset could destroy.
        if let Err(error) = ended.await? {
            tracing::debug!(error = %chain(&error), "HTTP/2 connection failed");
        }
        Ok(())
    }

    /// Runs a connection until it ends, and closes it gracefully when that is due. `step` polls the
    /// connection. Fails if a request has been silent for the idle timeout.
    async fn drive(
        &self,
        mut step: impl FnMut(Command, &mut Context<'_>) -> Poll<hyper::Result<()>>,
    ) -> Result<hyper::Result<()>, Outcome> {
        let (mut closing, mut is_closing) =
            (pin!(poll_when_woken(self.wait_until_closing())), false);
        let mut idle = pin!(self.record.track_until_idle(self.idle_timeout));
        let mut last_request_wait = None;
        let mut has_closed = false;
        poll_fn(|cx| {
            if let Poll::Ready(ended) = step(Command::Poll, cx) {
                return Poll::Ready(Ok(ended));
            }
            if let Poll::Ready(outcome) = idle.as_mut().poll(cx) {
                if has_closed || self.session.has_running_requests() {
                    return Poll::Ready(Err(outcome));
                }
                idle.set(self.record.track_until_idle(self.idle_timeout.max(LINGER)));
                cx.waker().wake_by_ref();
                is_closing = true;
            }
            is_closing = is_closing || closing.as_mut().poll(cx).is_ready();
            if !is_closing || has_closed {
                return Poll::Pending;
            }
            if !self.session.has_running_requests() {
                let wait =
                    last_request_wait.get_or_insert_with(|| Box::pin(sleep(LAST_REQUEST_WAIT)));
                ready!(wait.as_mut().poll(cx));
            }
            has_closed = true;
            step(Command::CloseGracefully, cx).map(Ok)
        })
        .await
    }

    async fn wait_until_closing(&self) {
        self.closes_on.run_until_cancelled(self.session.close_requested.notified()).await;
        // Keep the request for the next phase of the connection.
        self.session.close();
    }

    fn header_byte_limit(&self) -> usize {
        let configured = match self.max_header_bytes {
            0 => DEFAULT_MAX_HEADER_BYTES,
            bytes => bytes as usize,
        };
        configured + if self.session.source.side == Side::Inbound { ADDED_HEADER_BYTES } else { 0 }
    }

    fn service(&self) -> RequestService {
        RequestService { session: Arc::clone(self.session), handler: Arc::clone(&self.handler) }
    }
}

impl RequestService {
    /// Applies the checks that hyper lacks, and brings the request into the common form.
    fn check(&self, head: &mut Parts, number: u64) -> Result<(), (Outcome, Option<StatusCode>)> {
        if number >= self.session.first_ambiguous_request.load(SeqCst) {
            let reason = "the request has both Content-Length and Transfer-Encoding";
            return Err((Outcome::because(Class::BadRequest, reason), None));
        }
        let is_inbound = self.session.source.side == Side::Inbound;
        let max_headers = MAX_HEADERS + if is_inbound { ADDED_HEADERS } else { 0 };
        let sent_headers = head.headers.len();
        // HTTP/2 clients send each cookie as a header of its own.
        let cookies = || head.headers.get_all(header::COOKIE).iter().count();
        if sent_headers > max_headers && sent_headers - cookies() > max_headers {
            let reason = format_args!("the request has more than {MAX_HEADERS} headers");
            let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
            return Err((Outcome::because(Class::BadRequest, reason), Some(status)));
        }
        prepare_request(head, &self.session.source.service).map_err(|outcome| (outcome, None))
    }
}

impl Service<Request<Incoming>> for RequestService {
    type Response = Response<ResponseBody>;
    type Error = Infallible;
    type Future = PendingResponse;

    fn call(&self, request: Request<Incoming>) -> PendingResponse {
        let (mut head, body) = request.into_parts();
        let running = self.session.begin_request(head.version == Version::HTTP_10);
        let checked = self.check(&mut head, running.number);
        let exchange = Exchange::begin(running, &mut head, body);
        let Err((outcome, status)) = checked else {
            return Arc::clone(&self.handler).handle(head, exchange);
        };
        let mut response = exchange.reject_with_status(outcome, status);
        if head.version != Version::HTTP_2 {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        Box::pin(std::future::ready(Ok(response)))
    }
}
