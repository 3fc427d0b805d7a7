//! Serves an HTTP connection of the application to an upstream.

use std::{future::pending, net::SocketAddr, sync::Arc, time::Duration};

use http::request::Parts;
use lictor_l7::{
    detect::starts_request,
    server::{ClientStream, Handler, HttpServer},
    session::Session,
};
use lictor_sidecar_base::{
    drain::Drain,
    outcome::{Class, Outcome, Side},
    wake_filter::poll_when_woken,
};
use lictor_sidecar_telemetry::{access_log::Record, requests::RequestSource, traffic::SeriesHint};
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};

use super::{Outbound, attached::AttachedRoutes, request::RequestContext, router::Router};
use crate::l7::{Exchange, PendingResponse, TrackedRequest};

/// Returns the router that applies to a connection now, or `None` if its destination is no longer
/// an HTTP upstream.
pub(crate) type FindRouter = Box<dyn Fn() -> Option<HttpRoutes> + Send + Sync>;

/// How long a connection stays open after its upstream has lost its attached routes. A busy
/// connection ends with its next response in this time. An idle one would later send a request to
/// backends that may be gone.
const DETACHED_LIFETIME: Duration = Duration::from_secs(2);

/// On a lenient port, a connection that is silent for this long may wait for the server's greeting.
const FIRST_REQUEST_WAIT: Duration = Duration::from_millis(200);
/// Enough for a usual request line.
const PEEKED_BYTES: usize = 256;

#[derive(Debug, Clone)]
pub(crate) enum HttpRoutes {
    /// The routes of the upstream's discovery chain.
    Chain(Arc<Router>),
    Attached(Arc<AttachedRoutes>),
}

impl HttpRoutes {
    pub(super) fn are_lenient(&self) -> bool {
        matches!(self, Self::Chain(router) if router.routes.are_lenient())
    }
}

/// Returns whether the application starts its connection with an ordinary HTTP request.
pub(super) async fn starts_with_request(application: &TcpStream) -> bool {
    let mut bytes = [0; PEEKED_BYTES];
    let peeked = timeout(FIRST_REQUEST_WAIT, application.peek(&mut bytes)).await;
    matches!(peeked, Ok(Ok(count)) if starts_request(&bytes[..count]))
}

/// The requests of one connection of the application.
struct OutboundRequests {
    source: Arc<RequestSource>,
    find_router: FindRouter,
    /// The latest result of `find_router`. It serves the last request if there is no router.
    last_router: Mutex<HttpRoutes>,
    drain: Drain,
}

impl Outbound {
    /// Returns the handler of a connection whose requests all go to one upstream.
    pub(super) fn upstream_handler(
        &self,
        record: &Record,
        first_router: HttpRoutes,
        find_router: FindRouter,
    ) -> Arc<dyn Handler<TrackedRequest>> {
        Arc::new(OutboundRequests {
            source: self.request_source(record.service.clone(), record.src_addr),
            find_router,
            last_router: Mutex::new(first_router),
            drain: self.drain.clone(),
        })
    }

    pub(super) fn request_source(&self, service: String, client: SocketAddr) -> Arc<RequestSource> {
        let state = &self.cluster.state;
        Arc::new(RequestSource {
            side: Side::Outbound,
            service,
            address: client,
            identity: None,
            datacenter: None,
            telemetry: Arc::clone(&state.telemetry),
            failures: Arc::clone(&state.failures),
            traffic: Arc::clone(&state.traffic),
            series_hint: SeriesHint::default(),
        })
    }

    /// Serves a connection of the application as HTTP.
    pub(super) async fn proxy_http(
        &self,
        application: &mut TcpStream,
        record: &Record,
        handler: Arc<dyn Handler<TrackedRequest>>,
    ) -> Outcome {
        let state = &self.cluster.state;
        // A Unix socket has no IP address.
        let local_address = application.local_addr().unwrap_or(record.src_addr);
        let is_lenient = self.routes.borrow().as_ref().is_some_and(HttpRoutes::are_lenient);
        let session = Session::with_leniency(Side::Outbound, is_lenient, local_address, self.group);
        let server = HttpServer {
            session: &session,
            handler,
            record,
            drain: &self.drain,
            // During an ordinary shutdown, the application may still need its connections.
            closes_on: &state.replaced,
            max_header_bytes: state.max_header_bytes(),
            // The destination's sidecar enforces the idle timeout of a silent request.
            idle_timeout: Duration::MAX,
        };
        let served = tokio::select! {
            biased;
            served = server.serve(ClientStream::Application(&mut *application)) => served,
            never = poll_when_woken(self.close_when_detached(&session)) => match never {},
        };
        if let Err(failed) = served {
            return failed;
        }
        drop(SockRef::from(&*application).set_linger(None));
        Outcome::new(Class::Ok)
    }

    async fn close_when_detached(&self, session: &Session) -> ! {
        // Other connections do not pay for a timer and a subscription.
        if matches!(*self.routes.borrow(), Some(HttpRoutes::Attached(_))) {
            let mut routes = self.routes.subscribe();
            Box::pin(async {
                while routes.wait_for(Option::is_none).await.is_ok() {
                    sleep(DETACHED_LIFETIME).await;
                    if routes.borrow().is_none() {
                        return session.close();
                    }
                }
            })
            .await;
        }
        pending().await
    }
}

impl Handler<TrackedRequest> for OutboundRequests {
    fn default_host(&self) -> &str {
        &self.source.service
    }

    fn begin_record(&self, head: &mut Parts) -> TrackedRequest {
        TrackedRequest::begin(&self.source, head)
    }

    fn handle(self: Arc<Self>, mut head: Parts, exchange: Box<Exchange>) -> PendingResponse {
        Box::pin(async move {
            let router = self.current_router(exchange.session());
            let context =
                RequestContext::new(self.source.address, &head, exchange.session(), &self.drain);
            match router {
                HttpRoutes::Chain(router) => router.respond(&mut head, exchange, &context).await,
                HttpRoutes::Attached(routes) => routes.respond(&mut head, exchange, context).await,
            }
        })
    }
}

impl OutboundRequests {
    /// Returns the router for a new request. Closes the connection if its destination has none.
    fn current_router(&self, session: &Session) -> HttpRoutes {
        let mut last = self.last_router.lock();
        match (self.find_router)() {
            Some(router) => *last = router,
            None => session.close(),
        }
        last.clone()
    }
}
