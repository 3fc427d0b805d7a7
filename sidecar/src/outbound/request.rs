//! Applies the routes of an upstream to one request, from an application or from a gateway's client.

use std::{
    net::{IpAddr, SocketAddr},
    pin::pin,
    sync::Arc,
    time::Instant,
};

use http::{HeaderName, HeaderValue, Response, Version, header, request::Parts};
use lictor_api::mesh::v1::service_port::Role;
use lictor_l7::{
    headers::VOUCHED_CALLER, limits::RequestLimits, pool::UpstreamBody, session::Session,
};
use lictor_rules::{Variables, gateway};
use lictor_sidecar_base::{
    drain::Drain,
    outcome::{Class, Outcome},
};
use rand::RngExt as _;

use super::{
    Outbound,
    destination::Destination,
    forward::Forwarding,
    router::{HttpCluster, Router},
};
use crate::{
    l7::{Exchange, ResponseBody, TrackedRequest},
    routes::{Route, Split},
    upstream::cluster::{CallKind, Reply, Selection},
};

/// Default for the number of requests that may wait for a connection. Envoy uses the same value.
const MAX_PENDING_REQUESTS: usize = 1024;

/// COMPAT: Envoy sends the target of a rewritten request in this header.
const ORIGINAL_PATH: HeaderName = HeaderName::from_static("x-envoy-original-path");

/// What a router needs to know about the origin of a request.
pub(crate) struct RequestContext<'a> {
    pub(crate) variables: Variables,
    pub(crate) drain: &'a Drain,
    pub(crate) gateway: Option<GatewayRoute<'a>>,
    /// The SPIFFE ID of a mesh gateway's client.
    pub(crate) vouched_caller: Option<&'a HeaderValue>,
}

impl<'a> RequestContext<'a> {
    /// Returns the context of a request that has come from the address `client`.
    pub(crate) fn new(
        client: SocketAddr,
        head: &Parts,
        session: &Session,
        drain: &'a Drain,
    ) -> Self {
        let variables = Variables {
            remote: client,
            direct_remote: None,
            local: session.local_address,
            version: head.version,
            start_time: std::time::UNIX_EPOCH.elapsed().unwrap_or_default(),
        };
        Self { variables, drain, gateway: None, vouched_caller: None }
    }
}

/// The route of a gateway or of a Kubernetes Service that has led to the upstream.
#[derive(Clone, Copy)]
pub(crate) struct GatewayRoute<'a> {
    /// Its timeouts and retries replace those of the upstream's route.
    pub(crate) split: &'a gateway::Split,
    /// Whether the request keeps the metrics of this route.
    pub(crate) has_name: bool,
    /// Whether an HTTP/2 request stays HTTP/2. Without the route, the application would get it
    /// unchanged, and gRPC needs that.
    pub(crate) keeps_http2: bool,
}

/// Tells the application the target of a request that is about to be rewritten.
pub(crate) fn record_original_path(head: &mut Parts) {
    let original = head.uri.path_and_query().map(|target| target.as_str().as_bytes());
    if let Some(Ok(original)) = original.map(HeaderValue::from_bytes) {
        head.headers.insert(ORIGINAL_PATH, original);
    }
}

impl Outbound {
    /// Answers a request whose route leads to a backend without a router.
    pub(crate) fn reject_as_backend(
        backend: Option<&Arc<Self>>,
        mut exchange: Box<Exchange>,
    ) -> Response<ResponseBody> {
        exchange.record.telemetry.set_peer(backend.and_then(|it| it.cluster.peer(None)));
        let outcome = match backend.and_then(|it| it.cluster.target()) {
            Some(target) if target.port_role() == Some(Role::DeniedBackend) => {
                let reason =
                    format_args!("no intention allows calls to the backend {}", target.service);
                Outcome::because(Class::Denied, reason)
            }
            target => Outcome {
                reason: target.and_then(|it| it.unsupported.clone()),
                ..Outcome::new(Class::NoEndpoints)
            },
        };
        exchange.reject(outcome, None)
    }
}

impl Router {
    /// Forwards a request along the first matching route, and returns the response.
    pub(crate) async fn respond(
        &self,
        head: &mut Parts,
        mut exchange: Box<Exchange>,
        context: &RequestContext<'_>,
    ) -> Response<ResponseBody> {
        let Some(route) = self.routes.find(head) else {
            let outcome = Outcome::because(Class::NoEndpoints, "no route matches the request");
            return exchange.reject(outcome, None);
        };
        let split = route.draw_split(&mut rand::rng());
        if !context.gateway.is_some_and(|it| it.has_name) {
            exchange.record.telemetry.set_route(&split.metrics);
        }
        let cluster = &self.clusters[split.cluster];
        exchange.record.telemetry.set_peer(cluster.handle.peer(None));
        exchange.record.telemetry.begin_wait();
        let variables = &context.variables;
        split.request_headers.edit_request(head, variables);
        route.request_headers.edit_request(head, variables);
        // This comes last, because the owner of a route must not choose the caller.
        if let Some(caller) = context.vouched_caller {
            head.headers.insert(VOUCHED_CALLER, caller.clone());
        }
        let hash = split.hasher.hash(head, variables.remote.ip(), || rand::rng().random());
        let forwarded = cluster.forward(head, &mut exchange, (route, split), hash.value, context);
        let mut response = match forwarded.await {
            Ok(response) => exchange.respond(response),
            Err(outcome) => exchange.reject(outcome, None),
        };
        split.response_headers.edit_response(response.headers_mut(), head, variables);
        route.response_headers.edit_response(response.headers_mut(), head, variables);
        for cookie in hash.set_cookies {
            response.headers_mut().append(header::SET_COOKIE, cookie);
        }
        response
    }
}

fn rewrite_path(route: &Route, head: &mut Parts, is_public: bool) -> Result<(), Outcome> {
    let Some(rewrite) = &route.rewrite else { return Ok(()) };
    if !(is_public && head.headers.contains_key(ORIGINAL_PATH)) {
        record_original_path(head);
    }
    rewrite.apply(head).map_err(|error| Outcome::because(Class::BadRequest, error))?;
    if is_public && gateway::has_dot_segment(head.uri.path()) {
        return Err(Outcome::because(Class::BadRequest, "the rewritten path has a dot segment"));
    }
    Ok(())
}

impl HttpCluster {
    /// Forwards a request within the limits and timeouts of its route.
    async fn forward(
        &self,
        head: &mut Parts,
        exchange: &mut Exchange,
        (route, split): (&Route, &Split),
        hash: Option<u64>,
        RequestContext { drain, gateway, .. }: &RequestContext<'_>,
    ) -> Result<Response<UpstreamBody>, Outcome> {
        rewrite_path(route, head, gateway.is_some())?;
        exchange.admit()?;
        let keeps_http2 =
            gateway.is_some_and(|it| it.keeps_http2 && head.version == Version::HTTP_2);
        let is_http2 = match route.is_lenient {
            true => head.version == Version::HTTP_2,
            false => (split.is_http2 || keeps_http2) && !exchange.is_upgrade(),
        };
        let (limits, only) = self.admission(is_http2);
        let (mut timeouts, mut retry) = (route.timeouts, route.retry.as_ref());
        if let Some(GatewayRoute { split, .. }) = gateway {
            timeouts.total = split.request_timeout.unwrap_or(timeouts.total);
            timeouts.idle = split.idle_timeout.unwrap_or(timeouts.idle);
            retry = split.retry.as_deref().or(retry);
        }
        let Exchange { record, upload, deadlines, permit, .. } = exchange;
        let TrackedRequest { telemetry: record, attempt, .. } = record;
        deadlines.start(timeouts);
        let (cluster, selection) = (self, Selection { only, hash, kind: CallKind::Request });
        let mut forwarding = Forwarding {
            head,
            upload,
            record,
            attempt,
            cluster,
            selection,
            is_http2,
            drain,
            attempt_deadlines: None,
        };
        let forwarded = {
            let sending = pin!(async {
                *permit = Some(self.limiter.admit(limits).await?);
                forwarding.send_with_retries(retry).await
            });
            deadlines.limit(upload, sending).await
        };
        deadlines.of_attempt = forwarding.attempt_deadlines;
        // An attempt that is still running has timed out.
        if let (Err(_), Some(attempt)) = (&forwarded, attempt) {
            self.handle.record_response(attempt, Reply::ServerError);
        }
        forwarded
    }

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
