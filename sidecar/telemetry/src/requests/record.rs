//! Follows one request from its headers to the end of its response.

use std::{net::SocketAddr, sync::Arc, time::Instant};

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, request::Parts};
use lictor_sidecar_base::{
    outcome::{Class, FailureCause, Outcome, Side},
    target::{GatewayHop, ServiceSubset},
};
use rand::RngExt as _;
use uuid::fmt::Hyphenated;

use super::{
    details::{EdgeDetails, InlineText, NO_ROUTE, RequestDetails},
    request_log::log_request,
    settings::RequestSource,
    span::{Span, SpanStart},
};
use crate::{
    access_log::failures::FailedPeer,
    metrics::requests::{MAX_GRPC_STATUS, RequestSample, RouteMetrics},
    traffic::{Call, FailureReason, Labels, ResponseProgress, SeriesHint, Wait},
};

static REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
static REASON: HeaderName = HeaderName::from_static(lictor_api::mesh::REASON_HEADER);
static GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// The gRPC status that stands for every undefined status.
const GRPC_UNKNOWN: u8 = 2;
/// The gRPC statuses that correspond to an HTTP server error.
const GRPC_SERVER_ERRORS: [u8; 6] = [2, 4, 12, 13, 14, 15];
/// The results that the destination's sidecar can report. Any other reason is ignored, so that a
/// peer cannot create label values.
const REPORTED_RESULTS: [Class; 18] = [
    Class::Denied,
    Class::JwtRefused,
    Class::ExternalDenied,
    Class::Revoked,
    Class::IdentityRefused,
    Class::HandshakeFailed,
    Class::NoEndpoints,
    Class::ConnectFailed,
    Class::DialFailed,
    Class::UpstreamReset,
    Class::TooMany,
    Class::TooManyRequests,
    Class::NotReady,
    Class::MemoryPressure,
    Class::RequestTimeout,
    Class::RateLimited,
    Class::BadRequest,
    Class::Unsupported,
];

/// A request in progress. Dropping the record updates the metrics and the traffic counters, writes
/// the log line, stores a failure and queues the span.
///
/// Without a call of [`Self::complete`] or [`Self::fail`], the client went away, and the result is
/// [`Class::Reset`].
#[derive(Debug)]
pub struct RequestRecord {
    source: Arc<RequestSource>,
    started: Instant,
    details: RequestDetails,
    span: Option<Box<SpanStart>>,
    retries: u32,
    status: Option<StatusCode>,
    grpc_status: Option<u8>,
    /// The failure that this sidecar has detected.
    failure: Option<Outcome>,
    /// The failure that the destination's sidecar has reported in its response.
    reported_failure: Option<Class>,
    response: ResponseProgress,
    is_complete: bool,
    /// The destination of an outbound request, after redirects and failover.
    peer: Option<Arc<ServiceSubset>>,
    is_unmatched: bool,
    /// False while a request has no destination in the mesh. Live traffic leaves it out.
    pub is_call: bool,
}

impl RequestRecord {
    /// Starts the record. Adds `x-request-id` to the request if it is absent, and updates the trace
    /// headers.
    pub fn begin(source: &Arc<RequestSource>, request: &mut Parts) -> Self {
        let request_id = request.headers.entry(&REQUEST_ID).or_insert_with(new_request_id);
        let details = RequestDetails {
            request_id: InlineText::new(request_id.as_bytes()),
            method: InlineText::new(request.method.as_str().as_bytes()),
            path: InlineText::new(request.uri.path().as_bytes()),
            route: None,
            destination: None,
            gateway: None,
            peer_datacenter: source.datacenter.clone(),
            edge: None,
        };
        Self {
            source: Arc::clone(source),
            started: Instant::now(),
            details,
            span: source.telemetry.start_span(&mut request.headers),
            retries: 0,
            status: None,
            grpc_status: None,
            failure: None,
            reported_failure: None,
            response: ResponseProgress::default(),
            is_complete: false,
            peer: None,
            is_unmatched: false,
            is_call: true,
        }
    }

    pub fn source(&self) -> &Arc<RequestSource> {
        &self.source
    }

    /// Adds the fields of a gateway's access log, if that is enabled.
    #[inline]
    pub fn begin_at_edge(&mut self, request: &Parts) {
        let RequestSource { telemetry, address, .. } = &*self.source;
        self.details.edge =
            telemetry.logs_every_request().then(|| EdgeDetails::new(address.ip(), request));
    }

    #[inline]
    pub fn edge(&mut self) -> Option<&mut EdgeDetails> {
        self.details.edge.as_deref_mut()
    }

    /// Selects the request's metrics. A request without a route needs a slower lookup by labels.
    #[inline]
    pub fn set_route(&mut self, route: &Arc<RouteMetrics>) {
        self.details.route = Some(Arc::clone(route));
    }

    /// Counts the request as waiting until its response. Its route must be final.
    pub fn begin_wait(&mut self) {
        let source = &*self.source;
        let wait = series_hint(source, &self.details).wait.get_or_init(|| {
            let dialed = self.details.service_name(&source.service);
            let labels = match source.side {
                Side::Inbound => Labels::inbound(source.identity.as_ref()?.service_name()?),
                Side::Outbound => Labels::outbound(dialed, dialed, ""),
            };
            source.traffic.wait_of(&labels.with_http_route(""), self.started)
        });
        if let Some(wait) = wait {
            self.response.begin(wait, self.started);
        }
    }

    #[inline]
    pub fn set_destination(&mut self, address: SocketAddr) {
        self.details.destination = Some(address);
    }

    #[inline]
    pub fn set_gateway(&mut self, gateway: Option<Arc<GatewayHop>>) {
        self.details.gateway = gateway;
    }

    #[inline]
    pub fn set_peer(&mut self, peer: Option<Arc<ServiceSubset>>) {
        self.details.peer_datacenter = peer.as_ref().and_then(|peer| peer.datacenter.clone());
        self.peer = peer;
    }

    /// Records that the request was allowed although no permission of its intention matched.
    #[inline]
    pub fn mark_unmatched(&mut self) {
        self.is_unmatched = true;
    }

    #[inline]
    pub fn count_retry(&mut self) {
        self.retries = self.retries.saturating_add(1);
    }

    /// Records the response headers. Replaces those of an earlier attempt.
    pub fn set_response(&mut self, status: StatusCode, headers: &HeaderMap) {
        self.status = Some(status);
        if let Some(edge) = &mut self.details.edge {
            edge.time_to_headers = Some(self.started.elapsed());
        }
        self.grpc_status = parse_grpc_status(headers);
        let is_success = status.is_success() && self.grpc_status.is_none();
        let is_answer = match is_success {
            true => !self.response.expect_body(headers),
            // This proxy also makes a response for a client that has gone.
            false => headers.get(&REASON).is_none_or(|reason| reason != Class::Reset.as_str()),
        };
        if is_answer {
            self.response.answer(wait(&self.source, &self.details), self.started);
        }
        // An inbound response comes from the application, and not from a sidecar.
        if self.source.side == Side::Outbound {
            self.reported_failure = headers.get(&REASON).and_then(|reason| {
                let is_reason = |class: &Class| class.as_str().as_bytes() == reason.as_bytes();
                REPORTED_RESULTS.into_iter().find(is_reason)
            });
        }
    }

    pub fn receive_body(&mut self) {
        if self.response.awaits_body() {
            match wait(&self.source, &self.details) {
                Some(wait) => self.response.receive_part(wait, self.started, Instant::now()),
                None => self.response.answer(None, self.started),
            }
        }
    }

    #[inline]
    pub fn await_body(&mut self) {
        if let Some(wait) = wait(&self.source, &self.details) {
            self.response.pause(wait, Instant::now);
        }
    }

    #[inline]
    pub fn set_trailers(&mut self, trailers: &HeaderMap) {
        self.grpc_status = parse_grpc_status(trailers).or(self.grpc_status);
    }

    /// Records that this sidecar made the response or broke it off. The first failure is kept,
    /// because later ones are its consequences.
    #[inline]
    pub fn fail(&mut self, outcome: Outcome) {
        self.failure.get_or_insert(outcome);
    }

    /// Records that the response has ended normally.
    #[inline]
    pub fn complete(&mut self) {
        if self.response.awaits_body() {
            self.response.complete(wait(&self.source, &self.details), self.started);
        }
        self.is_complete = true;
    }

    fn take_outcome(&mut self) -> Outcome {
        match (self.failure.take(), self.reported_failure) {
            (Some(outcome), _) => outcome,
            (None, Some(class)) => {
                let reason = match &self.details.gateway {
                    // A mesh gateway only passes the response through.
                    Some(gateway) => format!(
                        "reported by the destination's proxy at or behind gateway {:?}; see its log",
                        gateway.name
                    ),
                    None => "reported by the destination's sidecar; see its log".to_owned(),
                };
                Outcome::because(class, reason).with_cause(FailureCause::Relayed)
            }
            (None, None) => Outcome::new(if self.is_complete { Class::Ok } else { Class::Reset }),
        }
    }

    /// Ends the wait, and returns why the request counts as an error. A client that leaves a running
    /// response is no error, although the sidecar may then generate a gRPC error status.
    fn end_call(&mut self, result: Class, now: Instant) -> Option<FailureReason> {
        let wait = wait(&self.source, &self.details);
        // The caller has not given up on a quiet stream that a proxy breaks off.
        if let Some(wait) = wait.filter(|_| result.is_failure()) {
            self.response.end_silence(wait);
        }
        let unanswered_since = self.response.end(wait, self.started, now);
        if result.is_failure() {
            return Some(FailureReason::Mesh(result));
        }
        if let Some(since) = unanswered_since.filter(|_| result != Class::Ok) {
            return Some(wait.map_or(FailureReason::Abandoned, |wait| wait.failure(since, now)));
        }
        if let Some(status) = self.status.filter(|status| status.as_u16() >= 500) {
            return Some(FailureReason::HttpStatus(status.as_u16()));
        }
        let is_error = |status: &u8| result == Class::Ok && GRPC_SERVER_ERRORS.contains(status);
        self.grpc_status.filter(is_error).map(FailureReason::GrpcStatus)
    }

    fn count_call(&self, sample: RequestSample, failure: Option<FailureReason>, time: Instant) {
        let source = &*self.source;
        let (labels, route) = match source.side {
            Side::Inbound => {
                let caller = source.identity.as_ref().and_then(|id| id.service_name());
                (Labels::inbound(caller.unwrap_or_default()), None)
            }
            Side::Outbound => {
                let dialed = self.details.service_name(&source.service);
                let labels = match &self.peer {
                    Some(peer) => Labels::outbound(dialed, &peer.service, &peer.subset),
                    None => Labels::outbound(dialed, dialed, ""),
                };
                (labels.through_gateway(self.details.gateway_name()), self.details.route.as_deref())
            }
        };
        let labels = labels.in_datacenter(self.details.peer_datacenter.as_deref());
        let labels = labels.with_http_route(route.map_or("", |route| &*route.route));
        let latency = Some(sample.duration);
        let call = Call { time, failure, latency, is_unmatched: self.is_unmatched };
        source.traffic.count_call(&labels, series_hint(source, &self.details), call);
    }
}

impl Drop for RequestRecord {
    fn drop(&mut self) {
        let (now, outcome, span) = (Instant::now(), self.take_outcome(), self.span.take());
        let failure = self.end_call(outcome.class, now);
        let (source, details) = (&*self.source, &self.details);
        let (side, service) = (source.side, details.service_name(&source.service));
        let sample = RequestSample {
            status: self.status,
            grpc_status: self.grpc_status,
            result: outcome.class,
            retries: self.retries,
            duration: now.duration_since(self.started),
        };
        match &details.route {
            Some(route) => route.record(sample),
            None => RouteMetrics::new(side, service, NO_ROUTE, NO_ROUTE).record(sample),
        }
        // These access rules of a gateway can also deny a call that has begun.
        let is_excluded =
            outcome.cause == FailureCause::BodyTooLarge || outcome.class == Class::AddressDenied;
        if self.is_call && !is_excluded {
            self.count_call(sample, failure, now);
        }
        let address = match side {
            Side::Inbound => Some(source.address),
            Side::Outbound => details.destination,
        };
        let datacenter = details.peer_datacenter.as_deref();
        let peer = FailedPeer {
            address,
            identity: source.identity.as_ref(),
            datacenter,
            server_name: None,
        };
        source.failures.record_failure(side, service, peer, &outcome);
        log_request(source, details, sample, outcome.reason.as_deref(), now);
        if let Some(start) = span {
            let (service, details) = (service.to_owned(), details.clone());
            source.telemetry.spans.push(Span { start: *start, side, service, details, sample });
        }
    }
}

fn series_hint<'a>(source: &'a RequestSource, details: &'a RequestDetails) -> &'a SeriesHint {
    match &details.route {
        Some(route) if source.side == Side::Outbound => &route.series_hint,
        _ => &source.series_hint,
    }
}

fn wait<'a>(source: &'a RequestSource, details: &'a RequestDetails) -> Option<&'a Wait> {
    series_hint(source, details).wait.get()?.as_deref()
}

/// Returns a random UUID. The thread's generator avoids a system call per request.
fn new_request_id() -> HeaderValue {
    let random_bytes = rand::rng().random::<u128>().to_le_bytes();
    let id = uuid::Builder::from_random_bytes(random_bytes).into_uuid();
    let mut text = [0; Hyphenated::LENGTH];
    id.hyphenated().encode_lower(&mut text);
    HeaderValue::from_bytes(&text).expect("a UUID is a valid header value")
}

fn parse_grpc_status(headers: &HeaderMap) -> Option<u8> {
    let status = headers.get(&GRPC_STATUS)?.to_str().ok().and_then(|text| text.parse::<u8>().ok());
    Some(status.filter(|status| *status <= MAX_GRPC_STATUS).unwrap_or(GRPC_UNKNOWN))
}

#[cfg(test)]
mod tests;
