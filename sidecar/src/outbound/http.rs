//! Serves an HTTP connection of the application to an upstream.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use http::request::Parts;
use lictor_l7::{
    server::{ClientStream, Handler, HttpServer},
    session::Session,
};
use lictor_rules::Variables;
use tokio::net::TcpStream;

use super::{Outbound, request::RequestContext, router::Router};
use crate::{
    access_log::Record,
    l7::{Exchange, PendingResponse, TrackedRequest},
    net::drain::Drain,
    outcome::{Outcome, Side},
    telemetry::RequestSource,
    traffic::SeriesHint,
};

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
            datacenter: None,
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

    fn handle(self: Arc<Self>, mut head: Parts, exchange: Box<Exchange>) -> PendingResponse {
        Box::pin(async move {
            let router = self.current_router(exchange.session());
            let variables = Variables {
                remote: self.source.address,
                direct_remote: None,
                local: exchange.session().local_address,
                version: head.version,
                request_headers: None,
            };
            let context = RequestContext { variables, drain: &self.drain, gateway: None };
            router.respond(&mut head, exchange, &context).await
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
}
