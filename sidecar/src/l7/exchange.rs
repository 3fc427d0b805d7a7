//! The state of one request, from its head to the last byte of its response.
//!
//! INVARIANT: a response body that breaks off ends with an error, so that hyper aborts it.

use std::{
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::{Method, Response, StatusCode, Version, request::Parts};
use hyper::body::{Body, Frame, Incoming};

use super::{
    deadlines::Deadlines,
    eviction::Evictable,
    headers::{is_websocket, mark_websocket, remove_hop_by_hop_headers},
    limits::RequestPermit,
    pool::UpstreamBody,
    reply,
    request_body::{BrokenBody, ClientBody},
    session::{RunningRequest, Session},
    telemetry::RequestRecord,
};
use crate::{
    outcome::{Class, Outcome},
    upstream::cluster::Attempt,
};

/// One request and its response.
pub(crate) struct Exchange {
    pub(crate) record: RequestRecord,
    pub(crate) upload: ClientBody,
    pub(crate) deadlines: Deadlines,
    /// Counts the request toward the limits of its destination.
    pub(crate) permit: Option<RequestPermit>,
    /// Counts the request toward the load of its instance.
    pub(crate) attempt: Option<Attempt>,
    running: RunningRequest,
    is_grpc: bool,
    is_head: bool,
    is_websocket: bool,
}

/// The body of a response to the client.
pub(crate) struct ResponseBody {
    content: Content,
    exchange: Box<Exchange>,
}

enum Content {
    /// The unsent text of a response that this sidecar has made.
    Local(Bytes),
    Upstream(Evictable<UpstreamBody>),
    Broken,
}

impl Exchange {
    pub(super) fn begin(running: RunningRequest, head: &mut Parts, body: Incoming) -> Box<Self> {
        Box::new(Self {
            record: RequestRecord::begin(&running.session.source, head),
            upload: ClientBody::new(body, running.session.group),
            deadlines: Deadlines::default(),
            permit: None,
            attempt: None,
            is_grpc: reply::is_grpc(&head.headers),
            is_head: head.method == Method::HEAD,
            is_websocket: is_websocket(&head.headers),
            running,
        })
    }

    pub(crate) fn session(&self) -> &Arc<Session> {
        &self.running.session
    }

    pub(crate) fn is_first_on_connection(&self) -> bool {
        self.running.number == 0
    }

    /// Returns whether the request asks for a WebSocket, which always uses HTTP/1.1.
    pub(crate) fn is_websocket(&self) -> bool {
        self.is_websocket
    }

    /// Answers the request in this sidecar, with `response` or else with the standard response.
    pub(crate) fn reject(
        mut self: Box<Self>,
        outcome: Outcome,
        response: Option<Response<Bytes>>,
    ) -> Response<ResponseBody> {
        let side = self.session().source.side;
        let mut response = response.unwrap_or_else(|| reply::standard_response(&outcome, side));
        reply::finish_response(&mut response, outcome.class, self.is_grpc);
        self.record.set_response(response.status(), response.headers());
        self.record.fail(outcome);
        (self.permit, self.attempt) = (None, None);
        self.upload.abort();
        response.map(|text| {
            let text = if self.is_head { Bytes::new() } else { text };
            ResponseBody { content: Content::Local(text), exchange: self }
        })
    }

    /// Answers the request with the standard response. `status` replaces its status.
    pub(super) fn reject_with_status(
        self: Box<Self>,
        outcome: Outcome,
        status: Option<StatusCode>,
    ) -> Response<ResponseBody> {
        let mut response = reply::standard_response(&outcome, self.session().source.side);
        *response.status_mut() = status.unwrap_or(response.status());
        self.reject(outcome, Some(response))
    }

    /// Answers the request with the response of its destination.
    pub(crate) fn respond(
        mut self: Box<Self>,
        response: Response<UpstreamBody>,
    ) -> Response<ResponseBody> {
        let (mut head, body) = response.into_parts();
        let switches_to_websocket = self.is_websocket && is_websocket(&head.headers);
        remove_hop_by_hop_headers(&mut head.headers);
        // An HTTP/1.0 application must not downgrade the client's connection.
        head.version = Version::HTTP_11;
        self.upload.stop_copying();
        self.deadlines.note_response_data();
        let content = if head.status == StatusCode::SWITCHING_PROTOCOLS {
            let Some(tunnel) = body.into_upgraded().filter(|_| switches_to_websocket) else {
                let reason = "the destination switched to a protocol that was not requested";
                return self.reject(Outcome::because(Class::UpstreamReset, reason), None);
            };
            mark_websocket(&mut head.headers);
            self.session().replace_tunnel(Some(tunnel));
            Content::Local(Bytes::new())
        } else {
            Content::Upstream(Evictable::new(body, self.session().group))
        };
        self.record.set_response(head.status, &head.headers);
        let mut body = ResponseBody { content, exchange: self };
        // hyper never polls an empty body. It also ignores the body of these responses.
        if body.is_end_stream() || body.exchange.is_head || is_bodiless(head.status) {
            body.exchange.complete();
        }
        Response::from_parts(head, body)
    }

    fn complete(&mut self) {
        self.record.complete();
        self.upload.detach();
    }
}

fn is_bodiless(status: StatusCode) -> bool {
    matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BrokenBody;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BrokenBody>>> {
        let Self { content, exchange } = self.get_mut();
        let body = match content {
            Content::Local(text) if text.is_empty() => return Poll::Ready(None),
            Content::Local(text) => return Poll::Ready(Some(Ok(Frame::data(mem::take(text))))),
            Content::Broken => return Poll::Ready(Some(Err(BrokenBody))),
            Content::Upstream(body) => body,
        };
        let frame = match exchange.deadlines.poll_expired(cx, &exchange.upload) {
            Poll::Ready(expired) => Some(Err(expired)),
            Poll::Pending => ready!(body.poll_frame(cx, Class::UpstreamReset)),
        };
        let frame = match frame.transpose() {
            Ok(frame) => frame,
            Err(failure) => {
                exchange.record.fail(exchange.upload.take_failure().unwrap_or(failure));
                *content = Content::Broken;
                // Report the error at the next poll, so that hyper first sends what it has.
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
        };
        exchange.deadlines.note_response_data();
        if let Some(trailers) = frame.as_ref().and_then(Frame::trailers_ref) {
            exchange.record.set_trailers(trailers);
        }
        if body.has_ended() {
            exchange.deadlines = Deadlines::default();
            exchange.complete();
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            Content::Local(text) => text.is_empty(),
            Content::Upstream(body) => body.has_ended(),
            Content::Broken => false,
        }
    }
}
