//! Routes the HTTP requests of a gateway's client.
//!
//! INVARIANT: a request is normalized, and loses the headers that only proxies may send, before any
//! route, access policy or JWT requirement sees it.

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Instant,
};

use http::{HeaderMap, HeaderValue, Response, StatusCode, Version, header, request::Parts};
use lictor_l7::{saved_head::SavedHead, server::Handler, session::Session};
use lictor_rules::{
    Variables, authorization_headers::CERTIFICATE_HEADERS, gateway::Client, normalize_request,
};
use lictor_sidecar_authorization::{
    Origin, Refusal, client_certificate::public_header_value, normalization_refusal,
};
use lictor_sidecar_base::{
    capacity::Connection,
    outcome::{Class, Outcome, Side},
};
use lictor_sidecar_telemetry::{requests::RequestSource, traffic::SeriesHint};
use rustls_pki_types::CertificateDer;

use super::listener::{Listener, ListenerConfig};
use crate::{
    admin::readiness::Handle,
    l7::{Exchange, PendingResponse, ResponseBody, TrackedRequest, revocation::wait_until_denied},
    outbound::{
        request::{GatewayRoute, RequestContext},
        route_actions::{Reply, Selected},
    },
    routes::virtual_host::{HostChain, MeteredRoute},
};

/// The memory of a request apart from its head, including an HTTP/1 connection to its backend.
const REQUEST_BYTES: usize = 48 << 10;

/// The facts from a connection's TLS handshake.
#[derive(Default)]
pub(super) struct Handshake {
    server_name: Option<Box<str>>,
    /// Describes the client's verified certificate.
    certificate: Option<HeaderValue>,
}

/// The requests of one connection.
pub(super) struct GatewayRequests {
    listener: Arc<Listener>,
    connection: Arc<Connection>,
    session: Arc<Session>,
    source: Arc<RequestSource>,
    /// The client of the connection, which may be an HTTP proxy.
    sender: Client,
    handshake: Handshake,
    /// The sender's IP address, for `x-forwarded-for`.
    sender_address: HeaderValue,
    /// The TCP peer, which may be a load balancer in front of the sender.
    peer: SocketAddr,
}

/// A request with its route.
#[derive(Clone, Copy)]
struct Routed<'a> {
    config: &'a ListenerConfig,
    hosts: HostChain<'a>,
    route: &'a MeteredRoute,
    client: Client,
}

impl Handshake {
    pub(super) fn new(server_name: Option<&str>, verified: Option<&CertificateDer<'_>>) -> Self {
        Self {
            server_name: server_name.map(Box::from),
            certificate: verified.and_then(public_header_value),
        }
    }
}

impl Handler<TrackedRequest> for GatewayRequests {
    fn default_host(&self) -> &str {
        ""
    }

    fn begin_record(&self, head: &mut Parts) -> TrackedRequest {
        let mut record = TrackedRequest::begin(&self.source, head);
        record.telemetry.is_call = false;
        record.telemetry.begin_at_edge(head);
        record
    }

    fn handle(self: Arc<Self>, mut head: Parts, mut exchange: Box<Exchange>) -> PendingResponse {
        Box::pin(async move {
            let (changes, config) = (self.listener.admission_changes(), self.listener.config());
            let mut client = self.sender;
            let routed = match self.find_route(&config, &mut client, &mut head, &mut exchange) {
                Ok(routed) => routed,
                Err(reply) => {
                    return self.finish(&config, client, head.version, reply.send(exchange));
                }
            };
            let (listener, saved) = (Arc::clone(&self.listener), SavedHead::new(&head));
            let address = client.address.ip();
            let denied = wait_until_denied(changes, move || {
                listener.config().recheck_request(address, &saved).err()
            });
            exchange.deadlines.revocation = Some(Box::pin(denied));
            let variables = Variables {
                remote: routed.client.address,
                direct_remote: Some(self.peer),
                local: exchange.session().local_address,
                version: head.version,
                start_time: std::time::UNIX_EPOCH.elapsed().unwrap_or_default(),
            };
            let selected = Selected::draw(routed.route, &head, &mut exchange);
            exchange.record.telemetry.is_call =
                selected.split().is_some_and(|it| !it.backend.is_empty());
            let mut added_headers = None;
            let prepared = routed.check_guards(&mut head, &mut exchange).await.and_then(|added| {
                added_headers = added;
                selected.edit_request(&mut head, &variables, client.is_https)
            });
            let (split, mut response) = match prepared {
                Ok(route @ GatewayRoute { split, .. }) => {
                    let drain = &self.listener.environment.drain;
                    let context = RequestContext {
                        variables,
                        drain,
                        gateway: Some(route),
                        vouched_caller: None,
                    };
                    let find_backend = |id: &str| config.backends.get(id);
                    let response =
                        selected.forward(split, find_backend, &mut head, exchange, &context);
                    (Some(split), response.await)
                }
                Err(reply) => (None, reply.send(exchange)),
            };
            for (name, value) in added_headers.iter().flat_map(|it| it.iter()) {
                response.headers_mut().append(name, value.clone());
            }
            selected.edit_response(split, &mut response, &head, &variables);
            self.finish(&config, client, head.version, response)
        })
    }
}

impl GatewayRequests {
    pub(super) fn new(
        listener: &Arc<Listener>,
        connection: &Arc<Connection>,
        session: &Arc<Session>,
        (sender, handshake): (Client, Handshake),
        peer: SocketAddr,
        gateway_name: &str,
    ) -> Self {
        let state = &listener.environment.state;
        let source = RequestSource {
            side: Side::Outbound,
            service: gateway_name.to_owned(),
            address: sender.address,
            identity: None,
            datacenter: None,
            telemetry: Arc::clone(&state.telemetry),
            failures: Arc::clone(&state.failures),
            traffic: Arc::clone(&state.traffic),
            series_hint: SeriesHint::default(),
        };
        let sender_address = HeaderValue::try_from(sender.address.ip().to_string());
        Self {
            listener: Arc::clone(listener),
            connection: Arc::clone(connection),
            session: Arc::clone(session),
            source: Arc::new(source),
            sender,
            handshake,
            sender_address: sender_address.expect("an IP address is a valid header value"),
            peer,
        }
    }

    /// Adds the listener's headers. During a shutdown, also tells the client to use a new connection.
    /// Only a response can say so without a race against the next request.
    fn finish(
        &self,
        config: &ListenerConfig,
        client: Client,
        version: Version,
        mut response: Response<ResponseBody>,
    ) -> Response<ResponseBody> {
        if let Some(hsts) = config.settings.hsts.as_ref().filter(|_| client.is_https) {
            response.headers_mut().insert(header::STRICT_TRANSPORT_SECURITY, hsts.clone());
        }
        if !self.listener.environment.state.is_shutting_down.load(Relaxed) {
            return response;
        }
        if version == Version::HTTP_2 {
            self.session.close();
        } else if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            // hyper would add `keep-alive` to an HTTP/1.1 response for an HTTP/1.0 client.
            *response.version_mut() = version;
        }
        response
    }

    /// Admits and normalizes a request, and returns its route. Updates `resolved` behind a proxy.
    fn find_route<'a>(
        &self,
        config: &'a ListenerConfig,
        resolved: &mut Client,
        head: &mut Parts,
        exchange: &mut Exchange,
    ) -> Result<Routed<'a>, Reply> {
        let ListenerConfig { settings, policies, .. } = config;
        if settings.is_for_health {
            return Err(self.answer_health_check(head));
        }
        let charge = self.connection.charge(REQUEST_BYTES + 2 * head_bytes(head), Instant::now);
        let too_many = |refused| Outcome { class: Class::TooManyRequests, ..refused };
        exchange.record.charge = Some(charge.map_err(too_many)?);
        let hops = settings.trust.hops_for(self.peer.ip());
        let client = self
            .sender
            .resolve(&mut head.headers, hops, &self.sender_address)
            .map_err(Reply::bad_request)?;
        *resolved = client;
        if settings.adds_forwarded_headers {
            client.add_forwarded_headers(&mut head.headers);
        }
        if let Some(certificate) = &self.handshake.certificate {
            head.headers.extend(CERTIFICATE_HEADERS.map(|name| (name, certificate.clone())));
        }
        if let Some(edge) = exchange.record.telemetry.edge() {
            edge.client = client.address.ip();
        }
        policies.jwt_providers.remove_payload_headers(&mut head.headers);
        normalize_request(head, &policies.normalization)
            .map_err(|error| Reply::Failure(normalization_refusal(error)))?;
        // `resolve` has checked that the header is a host, so the messages can quote it.
        let name =
            head.headers.get(header::HOST).and_then(|it| it.to_str().ok()).unwrap_or_default();
        if settings.sections.is_misdirected(self.handshake.server_name.as_deref(), name) {
            let reason =
                format_args!("the host {name:?} needs a connection with its own server name");
            return Err(Outcome::because(Class::Misdirected, reason).into());
        }
        let hosts = config.find_hosts(name);
        if let Some(redirect) = settings.https_redirect.as_ref().filter(|_| !client.is_https)
            && !hosts.and_then(|it| it.find(head)).is_some_and(|it| it.actions.is_acme)
        {
            return Err(Reply::redirect(redirect, head, client.is_https));
        }
        let Some(hosts) = hosts else {
            let reason = format_args!("the listener has no routes for the host {name:?}");
            return Err(Outcome::because(Class::NoRoute, reason).into());
        };
        if let Some(reply) = Reply::to_preflight(head, |head| hosts.find(head)) {
            return Err(reply);
        }
        let no_route =
            || Outcome::because(Class::NoRoute, "no route of the host matches the request");
        Ok(Routed { config, hosts, route: hosts.find(head).ok_or_else(no_route)?, client })
    }

    /// The response names no reason, because the port may be public.
    fn answer_health_check(&self, head: &Parts) -> Reply {
        if head.uri.path() != "/ready" {
            return Outcome::because(Class::NoRoute, "the health port serves only /ready").into();
        }
        match Handle(Arc::clone(&self.listener.environment.state)).check_for_traffic() {
            Ok(()) => Reply::Success(Reply::with_status(StatusCode::OK)),
            Err(reason) => Outcome::because(Class::NotReady, reason).into(),
        }
    }
}

impl Routed<'_> {
    /// Applies the access policies and JWT requirements. Returns the headers that authorization
    /// services add to the response.
    async fn check_guards(
        self,
        head: &mut Parts,
        exchange: &mut Exchange,
    ) -> Result<Option<Box<HeaderMap>>, Reply> {
        let policies = &self.config.policies;
        let guards = self.hosts.guards(head, &policies.normalization);
        if guards.is_empty() {
            return Ok(None);
        }
        let selected = policies.access.select(guards.iter().flat_map(|it| &it.policies))?;
        let admitted =
            selected.admit_request(self.client.address.ip(), &head.headers, &exchange.upload);
        admitted.map_err(|refusal| refuse_client(refusal, exchange))?;
        let requirements = Vec::from_iter(guards.iter().flat_map(|it| &it.jwt));
        if !requirements.is_empty() {
            let refuse = |problems: &str| {
                let reason = format_args!("the route requires a valid JWT: {problems}");
                Outcome::because(Class::JwtRefused, reason)
            };
            let verified = policies.jwt_providers.verify_requirements(&requirements, head, refuse);
            Box::pin(verified).await.map_err(|outcome| {
                refuse_client(Box::new(Refusal { outcome, response: None }), exchange)
            })?;
        }
        if !selected.has_authorizers() {
            return Ok(None);
        }
        let origin = Origin::of_client(self.client.address, exchange.session().local_address);
        let added = Box::pin(selected.authorize(origin, head, &exchange.upload)).await;
        Ok(Some(Box::new(added.map_err(|refusal| refuse_client(refusal, exchange))?)))
    }
}

/// A denial, such as a redirect to a login page, is no failed call to the route's backend.
fn refuse_client(refusal: Box<Refusal>, exchange: &mut Exchange) -> Reply {
    exchange.record.telemetry.is_call &= refusal.outcome.class == Class::ExternalFailed;
    Reply::Failure(refusal)
}

fn head_bytes(head: &Parts) -> usize {
    let target = head.uri.path_and_query().map_or(0, |target| target.as_str().len());
    target
        + head.headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum::<usize>()
}
