//! Turns one request of a connection into its response.

use std::{io, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{
    Method, Version,
    header::{CONTENT_TYPE, HeaderName},
};
use http_body_util::{Either, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use lictor_cluster::message::{self, headers};
use lictor_config::runtime::Network;
use lictor_server::ServerError;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use super::{Server, receive::will_send_body};
use crate::{
    HttpError, Peer, Request, Response, body,
    connection::Body,
    dispatch::{find, handle_request},
    origin::{self, OriginHeaders, RequestInfo},
    routes::{Route, RouteMatch},
};

/// Time for a blocking query to read the current data before an upgrade.
const LAST_READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Start time, method and path of a request. `None` unless debug logging is enabled.
pub(super) type RequestLogInfo = Option<Box<(Instant, Method, String)>>;

/// How to handle a request, decided from its headers.
pub(super) enum RequestPlan {
    /// Respond with an error. Boxed to keep the future of a blocking request small.
    Rejected(Box<Response>),
    /// Pass the request to a gRPC service.
    Grpc(Routes, Box<http::Request<Incoming>>, Peer),
    /// Receive the body, then run the handler.
    WithBody(Box<http::Request<Incoming>>, RouteMatch, Peer),
    /// Run the handler without a body.
    WithoutBody(Request, RouteMatch),
}

impl Server {
    /// Handles one request. The futures for uncommon cases are boxed, because the returned future
    /// is allocated for every request.
    ///
    /// The headers must be parsed before the future is created, so that hyper's read buffer is no
    /// longer referenced. Otherwise hyper allocates a second read buffer when it checks for a
    /// closed connection, which happens before it first polls the future.
    pub(super) fn respond(
        self: Arc<Self>,
        plan: Result<RequestPlan, HttpError>,
        logged: RequestLogInfo,
    ) -> impl Future<Output = http::Response<Body>> {
        let plan =
            plan.unwrap_or_else(|error| RequestPlan::Rejected(Box::new(error.into_response())));
        async move {
            let mut response = match plan {
                RequestPlan::Rejected(response) => *response,
                RequestPlan::Grpc(services, request, peer) => {
                    return Box::pin(self.call_grpc(services, *request, peer)).await;
                }
                RequestPlan::WithBody(request, found, peer) => {
                    Box::pin(self.handle_with_body(*request, found, peer)).await
                }
                RequestPlan::WithoutBody(request, found) => self.handle(found, request).await,
            };
            if let Some((started, method, path)) = logged.map(|logged| *logged) {
                let latency_us = started.elapsed().as_micros() as u64;
                tracing::debug!(%method, path, status = response.status.as_u16(), latency_us, "http request");
            }
            let config = self.agent.config.load();
            for (name, value) in &config.http.response_headers {
                // The headers were validated when the configuration was loaded.
                if let (Ok(name), Ok(value)) = (name.parse::<HeaderName>(), value.parse()) {
                    response.headers.insert(name, value);
                }
            }
            let mut out = http::Response::new(match (response.parts, response.live) {
                (None, None) => Either::Left(Full::new(response.body)),
                (Some(parts), _) => Either::Right(streamed_body(parts)),
                (None, Some(live)) => {
                    Either::Right(body_until_shutdown(self.shutdown.clone(), live))
                }
            });
            *out.status_mut() = response.status;
            *out.headers_mut() = response.headers.into_map();
            out
        }
    }

    /// Routes a request and applies the checks that need only its headers.
    pub(super) fn plan_request(
        &self,
        mut request: http::Request<Incoming>,
        peer: Peer,
        channel: super::Channel,
    ) -> Result<RequestPlan, HttpError> {
        let is_tls = channel == super::Channel::Tls;
        peer.mark_if_plaintext(channel != super::Channel::Plaintext, request.headers_mut());
        let kind = headers::get(request.headers(), &CONTENT_TYPE);
        let is_grpc = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        // gRPC requires HTTP/2, which browsers only use over TLS. The origin checks below therefore
        // only need to cover the HTTP API.
        let is_grpc = is_grpc && request.version() == Version::HTTP_2;
        if is_grpc && let Some(grpc) = &self.grpc {
            return Ok(RequestPlan::Grpc(grpc.clone(), Box::new(request), peer));
        }
        let found = find(&self.agent, self.routes, request.uri().path());
        let admitted = self.check_http_restrictions(&request, found.route(), peer, is_tls);
        if admitted.is_ok() && body::handler_needs_body(request.method(), found.route()) {
            return Ok(RequestPlan::WithBody(Box::new(request), found, peer));
        }
        let will_send_body = will_send_body(&request);
        let (head, incoming) = request.into_parts();
        if will_send_body {
            self.discard(incoming);
        }
        if let Err(error) = admitted {
            let response = error.into_response();
            let path = found.route().map_or("", |it| it.path);
            crate::audit::record_rejection(&self.agent, path, head, peer, &response);
            return Ok(RequestPlan::Rejected(Box::new(response)));
        }
        Ok(RequestPlan::WithoutBody(Request::new(head, Bytes::new(), peer)?, found))
    }

    /// Rejects blocked endpoints, writes from disallowed addresses and cross-site requests.
    fn check_http_restrictions(
        &self,
        request: &http::Request<Incoming>,
        route: Option<&Route>,
        peer: Peer,
        is_tls: bool,
    ) -> Result<(), HttpError> {
        let config = self.agent.config.load();
        let rules = &config.http;
        if rules.block_endpoints.iter().any(|path| request.uri().path().starts_with(path)) {
            return Err(HttpError::Blocked);
        }
        let Peer::Tcp(address) = peer else { return Ok(()) };
        let reads = [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method());
        let may_write = |network: &Network| network.contains(address.ip());
        if !reads && !rules.allow_write_from.is_empty() {
            let allowed = rules.allow_write_from.iter().any(may_write);
            allowed.then_some(()).ok_or(HttpError::RestrictedWrite)?;
        }
        let is_secret = route.is_some_and(|route| route.has_secrets);
        let info = RequestInfo { method: request.method(), is_secret, is_tls };
        let sender = OriginHeaders::of(request.uri(), request.headers());
        origin::check_origin(sender, info, &config)
    }

    /// Dispatches a request. Blocking queries are aborted at shutdown.
    pub(super) async fn handle(&self, found: RouteMatch, request: Request) -> Response {
        let blocks = request.has("index") || request.has("hash");
        let copy = (blocks && request.method() == Method::GET).then(|| request.clone());
        // Pinned in place, because `select!` would otherwise store the future twice.
        let handling = pin!(handle_request(&self.agent, found, request));
        tokio::select! {
            // Prefer a ready response over the shutdown error.
            biased;
            response = handling => return response,
            () = self.shutdown.cancelled(), if blocks => {}
        }
        // Inside `select!`, this would enlarge the future by the size of a response.
        let current = Box::pin(self.read_before_upgrade(copy)).await;
        current.unwrap_or_else(|| HttpError::Server(ServerError::ShuttingDown).into_response())
    }

    /// Ends a blocking query as its timeout would. Many clients give up a lock after one error.
    async fn read_before_upgrade(&self, request: Option<Request>) -> Option<Response> {
        let mut request = request.filter(|_| self.agent.upgrading.is_cancelled())?;
        request.unblock();
        let found = find(&self.agent, self.routes, request.path());
        timeout(LAST_READ_TIMEOUT, handle_request(&self.agent, found, request)).await.ok()
    }
}

/// Captures the request details for the debug log.
pub(super) fn capture_log_info(request: &http::Request<Incoming>) -> RequestLogInfo {
    // Do not use `tracing::enabled!` here. After that macro runs, log outputs that have their own
    // filter skip the next event of this thread.
    let is_logged = tracing::Level::DEBUG <= tracing::level_filters::LevelFilter::current();
    is_logged.then(|| {
        Box::new((Instant::now(), request.method().clone(), request.uri().path().to_owned()))
    })
}

/// Returns a streamed body. An error aborts the transfer, so that the client does not mistake a
/// partial body for a complete one.
fn streamed_body(parts: message::Parts) -> tonic::body::Body {
    let frames = stream::try_unfold(parts, |mut parts| async move {
        let part = parts.next().await?;
        Ok::<_, io::Error>(part.map(|part| (Frame::data(part), parts)))
    });
    tonic::body::Body::new(StreamBody::new(frames))
}

/// Returns a streamed body that continues until shutdown or until the connection closes.
fn body_until_shutdown(shutdown: CancellationToken, live: message::Live) -> tonic::body::Body {
    let parts = live.0.take_until(shutdown.cancelled_owned());
    let frames = parts.map(|part| Ok::<_, !>(Frame::data(part)));
    tonic::body::Body::new(StreamBody::new(frames))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each blocking query holds this future. The allocator's next size class is 25% larger.
    #[test]
    fn response_future_fits_in_one_kibibyte() {
        fn result_size<A, B, C, F>(_: fn(A, B, C) -> F) -> usize {
            size_of::<F>()
        }
        let bytes = result_size(Server::respond);
        assert!(bytes <= 1024, "{bytes}");
    }
}
