//! Serves an HTTP connection to a port that has destinations with host names.
//!
//! INVARIANT: each request is routed by its own host. A connection that starts with another host is
//! therefore not copied as bytes, because a later request could bypass the gateway.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Instant,
};

use http::{StatusCode, Uri, Version, header::HOST, request::Parts};
use lictor_api::mesh::v1;
use lictor_l7::server::Handler;
use lictor_sidecar_base::{
    outcome::{Class, Outcome, Side},
    target::{Endpoint, Target},
};
use lictor_sidecar_net::listener::Accepted;
use lictor_sidecar_telemetry::{
    access_log::{Record, plaintext::PlaintextRequests},
    requests::RequestSource,
};

use super::{PASSTHROUGH_SERVICE, Redirected, first_bytes::host_name};
use crate::{
    l7::{Exchange, PendingResponse, TrackedRequest},
    outbound::{Outbound, destination::Destination, request::RequestContext, router::Router},
    routes::Routes,
};

/// The requests of one connection of the application.
struct HostRequests {
    redirected: Arc<Redirected>,
    source: Arc<RequestSource>,
    to: SocketAddr,
    default_host: String,
    is_proxy_client: bool,
    /// Leads to `to`. Its connections are not shared, because a server may tie a login to one.
    passthrough: OnceLock<Arc<Router>>,
    plaintext: PlaintextRequests,
}

enum RequestRoute {
    Destination(Arc<Router>),
    Outside,
    /// The request needs a new connection, for this reason.
    Misdirected(&'static str),
}

impl Redirected {
    /// Serves a connection to `to` as HTTP. The connection counts toward `upstream`.
    pub(super) async fn serve_requests(
        self: Arc<Self>,
        upstream: &Outbound,
        accepted: Accepted,
        to: SocketAddr,
        is_proxy_client: bool,
    ) {
        let Accepted { mut stream, peer, slot } = accepted;
        let mut record = Record::open(Side::Outbound, upstream.cluster.service_label(), peer);
        (record.dst_addr, record.is_pending_call) = (Some(to), false);
        let handler = Arc::new(HostRequests {
            redirected: self,
            source: upstream.request_source(PASSTHROUGH_SERVICE.to_owned(), peer),
            to,
            default_host: to.to_string(),
            is_proxy_client,
            passthrough: OnceLock::new(),
            plaintext: PlaintextRequests::new(to),
        });
        let (state, plaintext) = (&upstream.cluster.state, &handler.plaintext);
        let admitted = upstream.admit_application(&stream, upstream.cluster.limits.max_connections);
        let outcome = match admitted {
            Ok(_counted) => tokio::select! {
                outcome = upstream.proxy_http(&mut stream, &record, Arc::clone(&handler) as _) => outcome,
                never = Box::pin(plaintext.count_while_open(&**state)) => match never {},
                () = upstream.drain.cut.cancelled() => Outcome::new(Class::Drained),
            },
            Err(refused) => refused,
        };
        upstream.close_connection(stream, record, &outcome);
        drop(slot);
        Box::pin(plaintext.count(&**state)).await;
    }
}

impl Handler<TrackedRequest> for HostRequests {
    fn default_host(&self) -> &str {
        &self.default_host
    }

    fn begin_record(&self, head: &mut Parts) -> TrackedRequest {
        let mut request = TrackedRequest::begin(&self.source, head);
        request.telemetry.is_call = false;
        request
    }

    fn handle(self: Arc<Self>, mut head: Parts, mut exchange: Box<Exchange>) -> PendingResponse {
        Box::pin(async move {
            let host = head.headers.get(HOST).and_then(|host| host_name(host.as_bytes()));
            let router = match self.route(host.as_deref()).await {
                Ok(RequestRoute::Destination(router)) => {
                    exchange.record.telemetry.is_call = true;
                    router
                }
                Ok(RequestRoute::Outside) => {
                    if self.is_proxy_client {
                        restore_absolute_uri(&mut head);
                    }
                    let build = || self.passthrough_router(head.version);
                    Arc::clone(self.passthrough.get_or_init(build))
                }
                Ok(RequestRoute::Misdirected(reason)) => {
                    exchange.session().close();
                    let reason = format!("{reason}: send the request on a new connection");
                    let outcome = Outcome::because(Class::Unsupported, reason);
                    return exchange
                        .reject_with_status(outcome, Some(StatusCode::MISDIRECTED_REQUEST));
                }
                Err(outcome) => return exchange.reject(outcome, None),
            };
            let drain = &self.redirected.original.drain;
            let context =
                RequestContext::new(self.source.address, &head, exchange.session(), drain);
            router.respond(&mut head, exchange, &context).await
        })
    }
}

impl HostRequests {
    async fn route(&self, host: Option<&str>) -> Result<RequestRoute, Outcome> {
        let (redirected, to) = (&*self.redirected, self.to);
        if redirected.route(Some(to), Instant::now()).1 != Destination::Outside(to) {
            return Ok(RequestRoute::Misdirected("the dialed address has joined the mesh"));
        }
        let found = match redirected.hosts_on_port(to.port()) {
            Some(hosts) => hosts.find(&redirected.original.cluster.state.dns, host, to).await?,
            None => None,
        };
        match found.map(|upstream| upstream.router()) {
            Some(Some(router)) => Ok(RequestRoute::Destination(router)),
            Some(None) => Ok(RequestRoute::Misdirected("the host is a TCP destination")),
            None => {
                let original = &redirected.original;
                let checked = original
                    .check_fallback(to)
                    .and_then(|()| original.check_pass_through(to, host));
                self.plaintext.add(checked.as_ref().map_or_else(|it| it.class, |()| Class::Ok));
                checked.map(|()| RequestRoute::Outside)
            }
        }
    }

    /// Returns a router that sends all requests to the dialed address, without TLS or timeouts.
    fn passthrough_router(&self, version: Version) -> Arc<Router> {
        let (host, port) = (self.to.ip().to_string(), self.to.port());
        let endpoint =
            Endpoint { host, port, spiffe_id: None, weight: 1, pod: None, gateway: None };
        let mut target = Target::new(PASSTHROUGH_SERVICE.to_owned(), None, vec![endpoint]);
        (target.ejection.max_percent, target.server_error_ejection.max_percent) = (0, Some(0));
        let cluster = self.redirected.original.cluster.sibling(PASSTHROUGH_SERVICE);
        cluster.update(Some(&Arc::new(target)));
        let protocol =
            if version == Version::HTTP_2 { v1::Protocol::Http2 } else { v1::Protocol::Http };
        let split = v1::Split {
            target: PASSTHROUGH_SERVICE.to_owned(),
            weight: 1,
            protocol: protocol.into(),
            ..v1::Split::default()
        };
        let name = "default".to_owned();
        let route = v1::Route { name, splits: vec![split], ..v1::Route::default() };
        let routes = Routes::compile(PASSTHROUGH_SERVICE, &[route])
            .expect("a route with one split and no rules is valid");
        Router::build(&Arc::new(routes), None, &Arc::new(cluster), &BTreeMap::new())
    }
}

/// The HTTP server reduces each URI to its path, but a forward proxy needs the absolute form.
fn restore_absolute_uri(head: &mut Parts) {
    let Some((host, path)) = head.headers.get(HOST).zip(head.uri.path_and_query()) else { return };
    let uri = Uri::builder().scheme("http").authority(host.as_bytes()).path_and_query(path.clone());
    if let Ok(uri) = uri.build() {
        head.uri = uri;
    }
}
