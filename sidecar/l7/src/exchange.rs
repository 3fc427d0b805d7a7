//! The state of one request, from its head to the last byte of its response.
//!
//! INVARIANT: a response body that breaks off ends with an error, or with a gRPC error status.

use std::{
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use h2::Reason;
use http::{HeaderMap, Method, Response, StatusCode, Version, header, request::Parts};
use hyper::body::{Body, Frame};
use lictor_copy::{Work, is_memory_tight};
use lictor_sidecar_base::outcome::{Class, Outcome};

use crate::{
    broken_body::BrokenBody,
    deadlines::Deadlines,
    grpc,
    headers::{has_other_transfer_coding, is_websocket, mark_upgrade, remove_hop_by_hop_headers},
    http2::send::StallingBody,
    incoming::{IncomingBody, SMALL_BODY_BYTES},
    limits::RequestPermit,
    pool::UpstreamBody,
    record::RequestRecord,
    reply,
    request_body::{ClientBody, MirrorBody},
    session::{Role, RunningRequest, Session, Tunnel},
};

/// The error codes that a destination's reset keeps, because gRPC maps each to a status of its own.
/// `NO_ERROR` and `REFUSED_STREAM` would be wrong, because the response has begun and is incomplete.
const FORWARDED_RESETS: [Reason; 3] =
    [Reason::CANCEL, Reason::ENHANCE_YOUR_CALM, Reason::INADEQUATE_SECURITY];

/// One request and its response.
pub struct Exchange<R> {
    pub record: R,
    pub upload: ClientBody,
    pub deadlines: Deadlines,
    /// Counts the request toward the limits of its destination.
    pub permit: Option<RequestPermit>,
    running: RunningRequest,
    is_http2: bool,
    is_grpc: bool,
    is_head: bool,
    /// The protocol to which the request asks to switch.
    upgrade: Upgrade,
    admission: Admission,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Upgrade {
    None,
    WebSocket,
    /// Only on a lenient port.
    Other,
}

/// When a request can be refused for lack of memory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Admission {
    /// A GET has no effect, so it can be refused once its response turns out to be large.
    Download,
    Upload,
    Small,
}

/// The body of a response to the client.
pub struct ResponseBody<R> {
    content: Content,
    exchange: Box<Exchange<R>>,
}

enum Content {
    /// The unsent text of a response that this proxy has made. It is empty once any body has ended.
    Local(Bytes),
    Upstream(UpstreamBody),
    /// The status that ends a broken gRPC response.
    GrpcFailure(Box<HeaderMap>),
    Broken(BrokenBody),
}

impl<R: RequestRecord> Exchange<R> {
    pub(crate) fn begin(
        running: RunningRequest,
        record: R,
        head: &Parts,
        body: IncomingBody,
    ) -> Box<Self> {
        let admission = match body.has_ended() {
            true if head.method == Method::GET => Admission::Download,
            false if is_memory_tight() && may_be_large(&head.headers) => Admission::Upload,
            _ => Admission::Small,
        };
        let upload = ClientBody::new(body, || running.session.open_upload());
        Self::new(running, record, head, upload, admission)
    }

    /// Starts the copy of a request. `session` must not be that of a client, which would wait for
    /// the copy.
    pub fn for_mirror(
        session: &Arc<Session>,
        record: R,
        head: &Parts,
        body: MirrorBody,
    ) -> Box<Self> {
        let upload = ClientBody::of_mirror(body, || session.open_upload());
        Self::new(session.begin_request(), record, head, upload, Admission::Small)
    }

    fn new(
        running: RunningRequest,
        record: R,
        head: &Parts,
        upload: ClientBody,
        admission: Admission,
    ) -> Box<Self> {
        Box::new(Self {
            record,
            admission,
            upload,
            deadlines: Deadlines::default(),
            permit: None,
            is_http2: head.version == Version::HTTP_2,
            is_grpc: grpc::is_grpc(&head.headers),
            is_head: head.method == Method::HEAD,
            upgrade: match head.headers.contains_key(header::UPGRADE) {
                true if is_websocket(&head.headers) => Upgrade::WebSocket,
                true => Upgrade::Other,
                false => Upgrade::None,
            },
            running,
        })
    }

    pub fn session(&self) -> &Arc<Session> {
        &self.running.session
    }

    /// Fails if slow readers leave no memory for the request.
    pub fn admit(&self) -> Result<(), Outcome> {
        match self.admission {
            Admission::Download if !self.is_upgrade() => Ok(()),
            Admission::Download | Admission::Upload => self.admit_transfer(),
            Admission::Small => Ok(self.session().group.admit(Work::Request)?),
        }
    }

    fn admit_transfer(&self) -> Result<(), Outcome> {
        let is_public = self.session().role() == Role::Gateway;
        Ok(self.session().group.admit(if is_public {
            Work::PublicTransfer
        } else {
            Work::Transfer
        })?)
    }

    pub fn is_first_on_connection(&self) -> bool {
        self.running.number == 0
    }

    /// Returns whether the request asks for another protocol, and so always uses HTTP/1.1.
    pub fn is_upgrade(&self) -> bool {
        self.upgrade != Upgrade::None
    }

    /// Returns whether the request asks for a protocol other than WebSocket. That protocol could
    /// carry further requests, which no rule would see.
    pub fn opens_tunnel(&self) -> bool {
        self.upgrade == Upgrade::Other
    }

    /// Ignores the request's offer to switch protocols (RFC 9110, section 7.8).
    pub fn decline_upgrade(&mut self, head: &mut Parts) {
        head.headers.remove(header::UPGRADE);
        head.headers.remove(header::CONNECTION);
        self.upgrade = Upgrade::None;
    }

    /// Answers the request in this proxy, with `response` or else with the standard response.
    pub fn reject(
        mut self: Box<Self>,
        outcome: Outcome,
        response: Option<Response<Bytes>>,
    ) -> Response<ResponseBody<R>> {
        let role = self.session().role();
        let mut response = response.unwrap_or_else(|| reply::standard_response(&outcome, role));
        reply::finish_response(&mut response, outcome.class, self.is_grpc);
        self.record.set_response(response.status(), response.headers());
        self.fail(outcome);
        response.map(|text| {
            let text = if self.is_head { Bytes::new() } else { text };
            ResponseBody { content: Content::Local(text), exchange: self }
        })
    }

    /// Answers the request in this proxy with a response that is no failure and has no body.
    pub fn answer(mut self: Box<Self>, mut response: Response<()>) -> Response<ResponseBody<R>> {
        if !is_bodiless(response.status()) {
            response.headers_mut().insert(header::CONTENT_LENGTH, 0.into());
        }
        self.record.set_response(response.status(), response.headers());
        self.record.complete();
        self.upload.abort();
        response.map(|()| ResponseBody { content: Content::Local(Bytes::new()), exchange: self })
    }

    /// Answers the request with the standard response. `status` replaces its status.
    pub fn reject_with_status(
        self: Box<Self>,
        outcome: Outcome,
        status: Option<StatusCode>,
    ) -> Response<ResponseBody<R>> {
        let mut response = reply::standard_response(&outcome, self.session().role());
        *response.status_mut() = status.unwrap_or(response.status());
        self.reject(outcome, Some(response))
    }

    /// Answers the request with the response of its destination.
    pub fn respond(
        mut self: Box<Self>,
        response: Response<UpstreamBody>,
    ) -> Response<ResponseBody<R>> {
        let (mut head, body) = response.into_parts();
        if has_other_transfer_coding(&head.headers) && !body.has_ended() {
            let reason = "the response has a Transfer-Encoding other than chunked";
            let outcome = Outcome::because(Class::UpstreamReset, reason);
            return self.reject_with_status(outcome, Some(StatusCode::BAD_GATEWAY));
        }
        if is_memory_tight()
            && self.admission == Admission::Download
            && !body.has_ended()
            && may_be_large(&head.headers)
            && let Err(refusal) = self.admit_transfer()
        {
            return self.reject(refusal, None);
        }
        let protocol = match self.upgrade {
            Upgrade::WebSocket if !is_websocket(&head.headers) => None,
            Upgrade::WebSocket | Upgrade::Other => head.headers.get(header::UPGRADE).cloned(),
            Upgrade::None => None,
        };
        remove_hop_by_hop_headers(&mut head.headers);
        // An HTTP/1.0 application must not downgrade the client's connection.
        head.version = Version::HTTP_11;
        self.is_grpc = self.is_grpc && grpc::is_grpc(&head.headers);
        self.upload.stop_copying();
        self.record_upload();
        self.deadlines.note_response_data();
        let content = if head.status == StatusCode::SWITCHING_PROTOCOLS {
            let Some(((socket, unread), protocol)) = body.into_upgraded().zip(protocol) else {
                let reason = "the destination switched to a protocol that was not requested";
                return self.reject(Outcome::because(Class::UpstreamReset, reason), None);
            };
            mark_upgrade(&mut head.headers, protocol);
            let idle_timeout = self.deadlines.idle_timeout();
            let revocation = self.deadlines.revocation.take();
            let tunnel = Tunnel { socket, unread, idle_timeout, revocation };
            self.session().replace_tunnel(Some(Box::new(tunnel)));
            Content::Local(Bytes::new())
        } else {
            Content::Upstream(body)
        };
        self.record.set_response(head.status, &head.headers);
        let has_no_body = self.is_head || is_bodiless(head.status);
        let mut body = ResponseBody { content, exchange: self };
        if has_no_body || body.is_end_stream() {
            body.complete();
        }
        Response::from_parts(head, body)
    }

    fn fail(&mut self, outcome: Outcome) {
        self.record.fail(outcome);
        self.permit = None;
        self.record_upload();
        self.upload.abort();
    }

    fn record_upload(&mut self) {
        if let Some(bytes) = self.upload.read_bytes() {
            self.record.set_request_bytes(bytes);
        }
    }
}

fn may_be_large(headers: &HeaderMap) -> bool {
    let length = headers.get(header::CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse().ok());
    length.is_none_or(|bytes: u64| bytes > SMALL_BODY_BYTES)
}

fn is_bodiless(status: StatusCode) -> bool {
    matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
}

impl<R: RequestRecord> ResponseBody<R> {
    pub(crate) fn session(&self) -> &Session {
        self.exchange.session()
    }

    /// Releases the connection to the destination, after the response has ended normally.
    fn complete(&mut self) {
        self.exchange.record.complete();
        self.exchange.record_upload();
        self.exchange.upload.detach();
        self.content = Content::Local(Bytes::new());
    }

    /// Drops the destination's response. `reset` is set if the destination has reset its stream.
    fn break_off(&mut self, failure: Outcome, reset: Option<Reason>) {
        let exchange = &mut self.exchange;
        let failure = exchange.upload.take_failure().unwrap_or(failure);
        // A gRPC client reports a lost connection as UNAVAILABLE, but most resets as INTERNAL.
        self.content = if exchange.is_grpc && exchange.is_http2 && reset.is_none() {
            let message = reply::describe_failure(&failure, exchange.session().role());
            let mut trailers = Box::default();
            grpc::set_status(&mut trailers, grpc::Status::Unavailable, message.as_bytes());
            exchange.record.set_trailers(&trailers);
            Content::GrpcFailure(trailers)
        } else {
            let reason = reset.filter(|reason| FORWARDED_RESETS.contains(reason));
            Content::Broken(BrokenBody { reason: reason.unwrap_or(Reason::INTERNAL_ERROR) })
        };
        exchange.fail(failure);
    }
}

impl<R: RequestRecord> Body for ResponseBody<R> {
    type Data = Bytes;
    type Error = BrokenBody;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BrokenBody>>> {
        let response = self.get_mut();
        let Self { content, exchange } = response;
        let body = match content {
            Content::Upstream(body) => body,
            Content::Broken(broken) => return Poll::Ready(Some(Err(*broken))),
            Content::Local(text) if text.is_empty() => return Poll::Ready(None),
            Content::Local(text) => {
                exchange.record.add_response_bytes(text.len());
                return Poll::Ready(Some(Ok(Frame::data(mem::take(text)))));
            }
            Content::GrpcFailure(trailers) => {
                let trailers = Frame::trailers(mem::take(&mut **trailers));
                *content = Content::Local(Bytes::new());
                return Poll::Ready(Some(Ok(trailers)));
            }
        };
        let polled = match exchange.deadlines.poll_expired(cx, &exchange.upload) {
            Poll::Ready(expired) => Err((expired, None)),
            Poll::Pending => match body.poll_frame(cx).map(Option::transpose) {
                Poll::Ready(frame) => frame.map_err(|failure| {
                    (Outcome::because(Class::UpstreamReset, failure.text), failure.reset)
                }),
                Poll::Pending => match exchange.upload.handle().check_stall(cx) {
                    Ok(()) => {
                        exchange.record.await_body();
                        return Poll::Pending;
                    }
                    Err(evicted) => Err((evicted, None)),
                },
            },
        };
        let frame = match polled {
            Ok(frame) => frame,
            Err((failure, reset)) => {
                response.break_off(failure, reset);
                // Report the error at the next poll, so that the connection first sends what it has.
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
        };
        exchange.deadlines.note_response_data();
        exchange
            .record
            .add_response_bytes(frame.as_ref().and_then(Frame::data_ref).map_or(0, Bytes::len));
        if let Some(trailers) = frame.as_ref().and_then(Frame::trailers_ref) {
            exchange.record.set_trailers(trailers);
        }
        if body.has_ended() {
            response.complete();
        } else {
            exchange.record.receive_body();
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            Content::Local(text) => text.is_empty(),
            Content::Upstream(body) => body.has_ended(),
            Content::GrpcFailure(_) | Content::Broken(_) => false,
        }
    }
}

impl<R: RequestRecord> StallingBody for ResponseBody<R> {
    fn poll_stalled(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Self { content, exchange } = self;
        let body = match content {
            Content::Upstream(body) => body,
            Content::Local(_) => return Poll::Pending,
            Content::GrpcFailure(_) | Content::Broken(_) => return Poll::Ready(()),
        };
        let checked = body.check_stall(cx, exchange.session().group);
        let failure = match checked.and_then(|()| exchange.upload.handle().check_stall(cx)) {
            Ok(()) => ready!(exchange.deadlines.poll_expired(cx, &exchange.upload)),
            Err(evicted) => evicted,
        };
        self.break_off(failure, None);
        Poll::Ready(())
    }
}
