//! Routes the HTTP requests that the application sends to an upstream.

use std::{
    net::IpAddr,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use http::{HeaderName, HeaderValue, Response, header, request::Parts};
use lictor_l7::{
    deadlines::Deadlines,
    limits::RequestLimits,
    pool::UpstreamBody,
    server::{ClientStream, Handler, HttpServer},
    session::Session,
};
use lictor_rules::Variables;
use rand::RngExt as _;
use tokio::net::TcpStream;

use super::{
    Destination, Outbound,
    forward::Forwarding,
    router::{HttpCluster, Router},
};
use crate::{
    access_log::Record,
    l7::{Exchange, PendingResponse, ResponseBody, TrackedRequest},
    net::drain::Drain,
    outcome::{Class, Outcome, Side},
    routes::{Route, Split},
    telemetry::RequestSource,
    traffic::SeriesHint,
    upstream::cluster::Selection,
};

/// Default for the number of requests that may wait for a connection. Envoy uses the same value.
const MAX_PENDING_REQUESTS: usize = 1024;
/// COMPAT: Envoy sends the target of a rewritten request in this header.
const ORIGINAL_PATH: HeaderName = HeaderName::from_static("x-envoy-original-path");

/// Returns the router that applies to a connection now, or `None` if its destination is no longer
/// an HTTP upstream.
pub(crate) type FindRouter = Box<dyn Fn() -> Option<Arc<Router>> + Send + Sync>;

/// The requests of one connection of the application.
struct OutboundRequests {
    source: Arc<RequestSource>,
    find_router: FindRouter,
    /// The latest result of `find_router`. It serves the last request if there is no router.
    last_router: Mutex<Arc<Router>>,
    drain: Drain,
}

impl Outbound {
    /// Serves a connection of the application as HTTP.
    pub(super) async fn proxy_http(
        &self,
        application: &mut TcpStream,
        record: &Record,
        first_router: Arc<Router>,
        find_router: FindRouter,
    ) -> Result<(), Outcome> {
        let state = &self.cluster.state;
        let source = RequestSource {
            side: Side::Outbound,
            service: record.service.clone(),
            address: record.src_addr,
            identity: None,
            telemetry: Arc::clone(&state.telemetry),
            failures: Arc::clone(&state.failures),
            traffic: Arc::clone(&state.traffic),
            series_hint: SeriesHint::default(),
        };
        // A Unix socket has no IP address.
        let local_address = application.local_addr().unwrap_or(record.src_addr);
        let server = HttpServer {
            session: &Session::new(Side::Outbound, local_address, self.group),
            handler: Arc::new(OutboundRequests {
                source: Arc::new(source),
                find_router,
                last_router: Mutex::new(first_router),
                drain: self.drain.clone(),
            }),
            record,
            drain: &self.drain,
            // During an ordinary shutdown, the application may still need its connections.
            closes_on: &state.replaced,
            max_header_bytes: state.max_header_bytes(),
            // The destination's sidecar enforces the idle timeout of a silent request.
            idle_timeout: Duration::MAX,
        };
        server.serve(ClientStream::Application(application)).await.map(drop)
    }
}

impl Handler<TrackedRequest> for OutboundRequests {
    fn default_host(&self) -> &str {
        &self.source.service
    }

    fn begin_record(&self, head: &mut Parts) -> TrackedRequest {
        TrackedRequest::begin(&self.source, head)
    }

    fn handle(self: Arc<Self>, mut head: Parts, mut exchange: Box<Exchange>) -> PendingResponse {
        Box::pin(async move {
            let router = self.current_router(exchange.session());
            let Some(route) = router.routes.find(&head) else {
                let outcome = Outcome::because(Class::NoEndpoints, "no route matches the request");
                return exchange.reject(outcome, None);
            };
            let split = route.draw_split(&mut rand::rng());
            exchange.record.telemetry.set_route(&split.metrics);
            let cluster = &router.clusters[split.cluster];
            exchange.record.telemetry.set_peer(cluster.handle.peer(None));
            let (remote, local) = (self.source.address, exchange.session().local_address);
            let variables =
                Variables { remote, local, version: head.version, request_headers: None };
            split.request_headers.apply(&mut head.headers, &variables);
            route.request_headers.apply(&mut head.headers, &variables);
            let hash = split.hasher.hash(&head, remote.ip(), || rand::rng().random());
            let forwarded =
                self.forward(&mut head, &mut exchange, (route, split), cluster, hash.value);
            let mut response: Response<ResponseBody> = match forwarded.await {
                Ok(response) => exchange.respond(response),
                Err(outcome) => exchange.reject(outcome, None),
            };
            let variables = Variables { request_headers: Some(&head.headers), ..variables };
            split.response_headers.apply(response.headers_mut(), &variables);
            route.response_headers.apply(response.headers_mut(), &variables);
            for cookie in hash.set_cookies {
                response.headers_mut().append(header::SET_COOKIE, cookie);
            }
            response
        })
    }
}

impl OutboundRequests {
    /// Returns the router for a new request. Closes the connection if its destination has none.
    fn current_router(&self, session: &Session) -> Arc<Router> {
        let mut last = self.last_router.lock().unwrap_or_else(PoisonError::into_inner);
        match (self.find_router)() {
            Some(router) => *last = router,
            None => session.close(),
        }
        Arc::clone(&last)
    }

    /// Forwards a request within the limits and timeouts of its route.
    async fn forward(
        &self,
        head: &mut Parts,
        exchange: &mut Exchange,
        (route, split): (&Route, &Split),
        cluster: &HttpCluster,
        hash: Option<u64>,
    ) -> Result<Response<UpstreamBody>, Outcome> {
        if let Some(rewrite) = &route.rewrite {
            let original = head.uri.path_and_query().map(|target| target.as_str().as_bytes());
            if let Some(Ok(original)) = original.map(HeaderValue::from_bytes) {
                head.headers.insert(ORIGINAL_PATH, original);
            }
            rewrite.apply(head).map_err(|error| Outcome::because(Class::BadRequest, error))?;
        }
        let group = exchange.session().group;
        group.admit().map_err(|error| Outcome::because(Class::MemoryPressure, error))?;
        let is_http2 = split.is_http2 && !exchange.is_websocket();
        let (limits, only) = cluster.admission(is_http2);
        let Exchange { record, upload, deadlines, permit, .. } = exchange;
        let TrackedRequest { telemetry: record, attempt } = record;
        *deadlines = Deadlines::start(route.timeouts);
        let selection = Selection { only, hash, is_request: true };
        let drain = &self.drain;
        let mut forwarding =
            Forwarding { head, upload, record, attempt, cluster, selection, is_http2, drain };
        let forwarded = deadlines.limit(upload, async {
            *permit = Some(cluster.limiter.admit(limits).await?);
            forwarding.send_with_retries(route.retry.as_ref()).await
        });
        let forwarded = forwarded.await;
        // An attempt that is still running has timed out.
        if let (Err(_), Some(attempt)) = (&forwarded, &attempt) {
            cluster.handle.record_response(attempt, true);
        }
        forwarded
    }
}

impl HttpCluster {
    /// Returns the limits for a new request, and the instance that session affinity requires.
    fn admission(&self, is_http2: bool) -> (RequestLimits, Option<IpAddr>) {
        let (target, most) = (self.handle.target(), self.handle.limits.max_connections);
        let target = target.as_deref();
        let limits = RequestLimits {
            requests: target
                .and_then(|it| it.max_concurrent_requests)
                .map_or(most, |it| it.min(most)),
            connections: target
                .and_then(|it| it.max_connections.filter(|_| !is_http2))
                .unwrap_or(most),
            pending: target.and_then(|it| it.max_pending_requests).unwrap_or(MAX_PENDING_REQUESTS),
        };
        let sticky =
            target.filter(|it| it.service_port.as_ref().is_some_and(|it| it.affinity.is_some()));
        match sticky.map(|it| self.chooser.choose(it, Instant::now(), &mut rand::rng())) {
            Some(Destination::Instance(address)) => (limits, Some(address)),
            _ => (limits, None),
        }
    }
}
