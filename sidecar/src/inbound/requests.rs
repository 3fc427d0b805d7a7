//! Authorizes inbound HTTP requests, and forwards them to the application.
//!
//! INVARIANT: the application sees only the `x-forwarded-client-cert` header of this sidecar, and
//! the calling sidecar sees only this sidecar's own markers.

use std::{
    io,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use http::{HeaderValue, Response, Version, request::Parts};
use lictor_api::{SpiffeId, mesh::v1, peer_name};
use lictor_l7::{
    deadlines::RequestTimeouts,
    headers::{
        CLIENT_CERTIFICATE, LICTOR_PEER, UNREACHED, VOUCHED_CALLER, build_request,
        remove_sidecar_markers,
    },
    pool::{Lease, MAX_HTTP2_CONNECTIONS, UpstreamBody},
    request_body::ClientBody,
    saved_head::SavedHead,
    server::Handler,
    transport::Socket,
};
use lictor_sidecar_authorization::{
    Admission, Caller, Refusal, client_certificate,
    policy::{Denied, Policy},
};
use lictor_sidecar_base::outcome::{Class, Outcome};
use lictor_sidecar_telemetry::requests::{RequestRecord, RequestSource};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::{Inbound, application::Connected, backend::Backend};
use crate::l7::{
    Exchange, PendingResponse, ResponseBody, TrackedRequest, revocation::wait_until_denied,
};

/// Timeout for getting an HTTP/2 connection to the application, including its first frame.
const HTTP2_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of HTTP/1.1 connections to the application that one request tries.
const MAX_HTTP1_CONNECTIONS: u32 = 3;
pub(super) const MARKER: HeaderValue = HeaderValue::from_static("1");

/// The requests of one inbound connection.
pub(super) struct InboundRequests {
    pub(super) inbound: Arc<Inbound>,
    pub(super) source: Arc<RequestSource>,
    pub(super) caller: Caller,
    /// The application port that the client asked for. `None` is the default port.
    pub(super) port: Option<u16>,
    /// Takes the place of the application at a terminating gateway.
    pub(super) backend: Option<Arc<Backend>>,
    /// The value of `x-forwarded-client-cert`.
    pub(super) client_certificate: Option<HeaderValue>,
    /// Whether the client is a sidecar that understands the markers of the sidecar protocol.
    pub(super) is_lictor_peer: bool,
    /// Whether the client negotiated HTTP/2. Used if the port has stopped being an HTTP port.
    pub(super) was_http2: bool,
    /// Whether the connection exceeds a connection or memory limit.
    pub(super) is_over_limit: bool,
    /// Whether the client's certificate has expired since the handshake.
    pub(super) has_expired: AtomicBool,
    /// The connection to the application that was opened before the client's first request.
    pub(super) unused_connection: Option<Box<Mutex<Option<Connected>>>>,
}

/// A failure to connect to the application.
struct DialFailure(Outcome);

impl From<io::Error> for DialFailure {
    fn from(error: io::Error) -> Self {
        Self(Outcome::because(Class::DialFailed, error))
    }
}

impl Handler<TrackedRequest> for InboundRequests {
    fn default_host(&self) -> &str {
        &self.source.service
    }

    fn begin_record(&self, head: &mut Parts) -> TrackedRequest {
        let vouched = self.of_vouched_caller(head);
        TrackedRequest::begin(&vouched.as_deref().unwrap_or(self).source, head)
    }

    fn handle(self: Arc<Self>, mut head: Parts, exchange: Box<Exchange>) -> PendingResponse {
        Box::pin(async move {
            let is_first = exchange.is_first_on_connection();
            let vouched = self.of_vouched_caller(&head);
            if vouched.is_some() {
                head.headers.remove(VOUCHED_CALLER);
            }
            let mut response = vouched.as_ref().unwrap_or(&self).respond(&mut head, exchange).await;
            if is_first && self.is_lictor_peer {
                response.headers_mut().insert(LICTOR_PEER, MARKER);
            }
            response
        })
    }
}

impl InboundRequests {
    pub(super) fn over_limit() -> Outcome {
        Outcome::because(Class::TooMany, "the service's connection or memory limit is reached")
    }

    /// Returns the context of the caller that a request names, if the client is a mesh gateway. That
    /// caller counts as a peer's, so the local intentions never apply to it.
    fn of_vouched_caller(&self, head: &Parts) -> Option<Arc<Self>> {
        let SpiffeId::MeshGateway { .. } = self.caller.id else { return None };
        let id = head.headers.get(VOUCHED_CALLER)?.to_str().ok()?.parse::<SpiffeId>().ok();
        let id = id.filter(|it| it.service_name().is_some())?;
        let policy = self.inbound.state.policy.borrow().clone()?;
        let roots = policy.peered_cluster(id.trust_domain()).and_then(|it| it.roots.as_ref());
        let location = roots.map(|it| peer_name::location(&it.peer).into());
        let caller = Caller { id, is_peered: true, holder: None, ..self.caller.clone() };
        let source = RequestSource {
            identity: Some(caller.id.clone()),
            datacenter: location,
            ..self.inbound.request_source(self.source.service.clone(), caller.address)
        };
        Some(Arc::new(Self {
            inbound: Arc::clone(&self.inbound),
            source: Arc::new(source),
            client_certificate: client_certificate::vouched_header_value(&caller),
            caller,
            backend: self.backend.clone(),
            has_expired: AtomicBool::new(self.has_expired.load(Relaxed)),
            unused_connection: None,
            ..*self
        }))
    }

    async fn respond(
        self: &Arc<Self>,
        head: &mut Parts,
        mut exchange: Box<Exchange>,
    ) -> Response<ResponseBody> {
        let proxy = self.inbound.proxy_settings();
        exchange.record.telemetry.set_route(&self.inbound.route_metrics(&proxy));
        exchange.record.telemetry.begin_wait();
        if self.protocol(&proxy).is_none() {
            exchange.session().close();
        }
        if let Err(outcome) = self.check_connection() {
            return self.reject(exchange, outcome);
        }
        let changes = self.inbound.state.policy.subscribe();
        let (requests, saved) = (Arc::clone(self), SavedHead::new(head));
        let denied = wait_until_denied(changes, move || {
            requests.inbound.authorizer.find_new_denial(&requests.caller, &saved)
        });
        exchange.deadlines.revocation = Some(Box::pin(denied));
        let authorizer = &self.inbound.authorizer;
        let Admission { response_headers: added, is_unmatched } =
            match authorizer.authorize_request(&self.caller, head, &exchange.upload).await {
                Ok(admission) => admission,
                Err(refusal) => {
                    let Refusal { outcome, response } = *refusal;
                    return exchange.reject(outcome, response);
                }
            };
        if is_unmatched {
            exchange.record.telemetry.mark_unmatched();
        }
        let mut response = match self.forward(head, &mut exchange, &proxy).await {
            Ok(response) => response,
            Err(outcome) => return self.reject(exchange, outcome),
        };
        let headers = response.headers_mut();
        remove_sidecar_markers(headers);
        for (name, value) in added.iter().flat_map(|added| added.iter()) {
            headers.append(name, value.clone());
        }
        exchange.respond(response)
    }

    pub(super) fn check_connection(&self) -> Result<(), Outcome> {
        if self.has_expired.load(Relaxed) {
            return Err(Outcome::because(
                Class::IdentityRefused,
                "the client's certificate has expired",
            ));
        }
        if let Some(backend) = &self.backend {
            backend.check_is_routed()?;
        }
        if self.is_over_limit { Err(Self::over_limit()) } else { Ok(()) }
    }

    /// Rejects a request, and tells a calling sidecar if it can try another instance.
    pub(super) fn reject(
        &self,
        exchange: Box<Exchange>,
        outcome: Outcome,
    ) -> Response<ResponseBody> {
        let is_unreached = matches!(
            outcome.class,
            Class::DialFailed | Class::TooMany | Class::TooManyRequests | Class::MemoryPressure
        );
        let mut response = exchange.reject(outcome, None);
        if is_unreached && self.is_lictor_peer {
            response.headers_mut().insert(UNREACHED, MARKER);
        }
        response
    }

    async fn forward(
        &self,
        head: &mut Parts,
        exchange: &mut Exchange,
        proxy: &Arc<v1::Proxy>,
    ) -> Result<Response<UpstreamBody>, Outcome> {
        let inbound = &self.inbound;
        exchange.admit()?;
        exchange.permit =
            Some(inbound.requests.admit_without_waiting(inbound.limits.max_connections)?);
        let settings = proxy.inbound_http.as_ref().or(proxy.lenient_http.as_ref());
        // COMPAT: Consul adds no certificate header for gRPC.
        let omits_certificate = settings.is_some_and(|it| it.omit_client_certificate)
            || self.protocol(proxy) == Some(v1::Protocol::Grpc);
        match self.client_certificate.as_ref().filter(|_| !omits_certificate) {
            Some(value) => drop(head.headers.insert(CLIENT_CERTIFICATE, value.clone())),
            None => drop(head.headers.remove(CLIENT_CERTIFICATE)),
        }
        let is_http2 = match proxy.lenient_http {
            Some(_) => head.version == Version::HTTP_2,
            None => self.application_speaks_http2(proxy) && !exchange.is_upgrade(),
        };
        exchange.deadlines.start(RequestTimeouts {
            total: Duration::from_millis(settings.map_or(0, |it| it.request_timeout_ms)),
            total_setting: "LocalRequestTimeoutMs",
            ..RequestTimeouts::default()
        });
        if exchange.opens_tunnel() {
            self.restrict_tunnel(head, exchange);
        }
        if let Some(backend) = &self.backend {
            let client = self.caller.address.ip();
            return Box::pin(backend.forward(head, exchange, client, is_http2)).await;
        }
        let Exchange { record, upload, deadlines, .. } = exchange;
        let sending = pin!(self.send(head, upload, &mut record.telemetry, proxy, is_http2));
        deadlines.limit(upload, sending).await
    }

    /// Allows a tunnel only for as long as the caller may open TCP connections.
    fn restrict_tunnel(&self, head: &mut Parts, exchange: &mut Exchange) {
        let (mut policy, caller) = (self.inbound.state.policy.subscribe(), self.caller.clone());
        let is_denied = move |policy: &Option<Arc<Policy>>| {
            policy.as_ref().is_none_or(|policy| policy.admit(caller.source()).is_err())
        };
        if is_denied(&policy.borrow()) {
            return exchange.decline_upgrade(head);
        }
        exchange.deadlines.revocation = Some(Box::pin(async move {
            drop(policy.wait_for(is_denied).await);
            Outcome::because(Class::Revoked, "an intention now denies the connection")
        }));
    }

    /// Returns the connection that was opened before the first request. Its close is then clean.
    fn take_unused_connection(&self) -> Option<Connected> {
        let (stream, address) = self.unused_connection.as_ref()?.lock().take()?;
        drop(socket2::SockRef::from(&stream).set_linger(None));
        Some((stream, address))
    }

    /// Sends a request to the application. Uses another connection if the application had closed
    /// the first one.
    async fn send(
        &self,
        head: &Parts,
        upload: &ClientBody,
        record: &mut RequestRecord,
        proxy: &Arc<v1::Proxy>,
        is_http2: bool,
    ) -> Result<Response<UpstreamBody>, Outcome> {
        let pool = self.inbound.application.http_pool(proxy, self.port, &self.caller);
        let mut reason = String::new();
        for _ in 0..if is_http2 { MAX_HTTP2_CONNECTIONS } else { MAX_HTTP1_CONNECTIONS } {
            let lease = match pool.take(is_http2, proxy) {
                Some(lease) => lease,
                None => Box::pin(self.open_connection(proxy, is_http2)).await?,
            };
            drop(self.take_unused_connection());
            let Some(body) = upload.begin_attempt() else { break };
            record.set_destination(lease.address());
            let error = match lease.send(build_request(head, is_http2, body)?).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            if let Some(failure) = upload.take_failure() {
                return Err(failure);
            }
            reason = format!("the application: {}", error.reason);
            if !error.is_unreached {
                return Err(Outcome::because(Class::UpstreamReset, reason));
            }
            pool.drop_idle_connections();
        }
        Err(upload.take_failure().unwrap_or_else(|| Outcome::because(Class::DialFailed, reason)))
    }

    /// Makes sure that the pool has a connection to the application. A backend has one pool per
    /// instance, and only a request selects the instance.
    pub(super) async fn connect_to_application(&self) -> Result<(), Outcome> {
        if let Some(backend) = &self.backend {
            return backend.check_is_routed();
        }
        let proxy = self.inbound.proxy_settings();
        // Only the request shows the HTTP version, and a sidecar can repeat it elsewhere.
        if proxy.lenient_http.is_some() && self.is_lictor_peer {
            return Ok(());
        }
        self.open_connection(&proxy, self.application_speaks_http2(&proxy))
            .await
            .map(Lease::release)
    }

    async fn open_connection(
        &self,
        proxy: &Arc<v1::Proxy>,
        is_http2: bool,
    ) -> Result<Lease, Outcome> {
        let Inbound { application, drain, .. } = &*self.inbound;
        let caller = self.caller.address.ip();
        let pool = application.http_pool(proxy, self.port, &self.caller);
        let dial = async {
            if let Some((stream, address)) = self.take_unused_connection() {
                return Ok((
                    Socket::Application(stream),
                    address.unwrap_or(self.caller.local_address),
                ));
            }
            let (stream, address) =
                application.connect(self.port, caller).await.map_err(DialFailure)?;
            // HTTP marks the end of each message, so an abort needs no reset.
            drop(socket2::SockRef::from(&stream).set_linger(None));
            Ok((Socket::Application(stream), address.unwrap_or(self.caller.local_address)))
        };
        let opening = pool.take_or_open(is_http2, proxy, drain, HTTP2_CONNECT_TIMEOUT, dial);
        let limit = if is_http2 { 2 * HTTP2_CONNECT_TIMEOUT } else { Duration::MAX };
        let opened = timeout(limit, opening).await;
        let opened =
            opened.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut).into()));
        opened.map_err(|DialFailure(outcome)| outcome)
    }

    fn application_speaks_http2(&self, proxy: &v1::Proxy) -> bool {
        self.protocol(proxy).map_or(self.was_http2, |it| it != v1::Protocol::Http)
    }

    fn protocol(&self, proxy: &v1::Proxy) -> Option<v1::Protocol> {
        self.inbound.application.http_protocol(proxy, self.port)
    }
}

/// Checks that a client may send at least some requests. Without a policy, every client is denied.
pub(super) fn admit_requests(policy: Option<&Policy>, caller: &Caller) -> Result<(), Denied> {
    policy.map_or(Err(Denied::Intention), |policy| policy.admit_requests(caller.source()))
}
