//! Proxies connections from the mesh to the application. Verifies the client certificate, checks
//! intentions, and connects to the port of the application that the client asked for.
//!
//! INVARIANT: the sidecar connects to the application only after TLS has authenticated the client
//! and the intentions allow it. Open connections are authorized again after every change. A
//! connection is reset immediately if it is no longer allowed, or if the client's root CA is no
//! longer trusted.
//!
//! INVARIANT: this sidecar confirms a connection to the client's sidecar before it forwards any
//! data to the application. A client that has been rejected can therefore safely try another
//! instance.
//!
//! A client's sidecar can reuse one TLS connection for several application connections in sequence,
//! called streams. Each stream is authorized and logged separately, and gets its own connection to
//! the application.
//!
//! The HTTP ports of an HTTP service are served request by request instead (see [`http`]). On a
//! lenient port of a TCP service, the client's first bytes decide between the two.
//!
//! At a terminating gateway or a mesh gateway, a connection's [`Backend`] takes the place of the
//! application.

mod accept;
mod application;
pub(crate) mod backend;
mod circuit_breaker;
pub(crate) mod expose;
mod http;
pub(crate) mod plaintext;
mod requests;
mod routed_export;
mod stream;

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use lictor_api::{SpiffeId, mesh::v1};
use lictor_copy::{Group, TlsStream, Work};
use lictor_l7::{detect::starts_request, limits::RequestLimiter};
use lictor_runtime::accept::{ConnectionLimiter, Slot, WhenFull};
use lictor_sidecar_authorization::{
    Authorizer, Caller, Connector,
    policy::{Denied, Policy, Source},
};
use lictor_sidecar_base::{
    count::{ConnectionCounter, ConnectionGuard},
    drain::Drain,
    outcome::{Class, Outcome, Side},
};
use lictor_sidecar_net::{
    listener::{Accepted, reset},
    protocol::frame::{Answer, Frame, Stream},
    tls::{Alpn, certs::Identity, peer::Peer, spiffe::other_datacenter},
};
use lictor_sidecar_telemetry::{
    access_log::Record, metrics::SeriesLease, requests::RouteMetrics, traffic::Labels,
};
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::{io::AsyncWriteExt as _, net::TcpStream, sync::watch, time::sleep};

use self::{
    application::Application,
    backend::{Backend, BackendLoad},
    stream::ApplicationStream,
};
use crate::{
    config::Limits,
    control::state::{State, wait_until_set},
};

/// Maximum number of idle, reusable connections from one IP address. This is enough for the
/// connection pools of eight sidecars on one host.
const MAX_IDLE_PER_SOURCE: usize = 32;

/// On a lenient port, a connection that is silent for this long counts as TCP.
const MAX_SILENCE: Duration = Duration::from_secs(10);

/// How a client's stream is served.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Handling {
    Tcp {
        has_authorizer: bool,
    },
    Http,
    /// As HTTP if it starts with a request, and otherwise as TCP.
    ByFirstBytes,
}

/// The proxy that forwards inbound mesh connections to the local application.
#[derive(Debug)]
pub(crate) struct Inbound {
    pub(crate) state: Arc<State>,
    pub(crate) limits: Limits,
    pub(crate) drain: Drain,
    /// Limits the number of inbound connections that are in use. Idle, reusable connections do not
    /// count.
    pub(crate) slots: Arc<ConnectionLimiter>,
    /// Limits concurrent TLS handshakes. This separate, lower limit keeps unauthenticated peers
    /// from using up the connection limit.
    handshakes: Arc<ConnectionLimiter>,
    /// Limits the number of idle, reusable connections to an eighth of the connection limit.
    idle: Arc<ConnectionLimiter>,
    /// Counts the open connections to the local application.
    open: ConnectionCounter,
    group: Group,
    application: Application,
    pub(crate) authorizer: Arc<Authorizer<State>>,
    requests: Arc<RequestLimiter>,
    /// The metrics of the inbound requests, and the service name in their labels.
    request_metrics: Mutex<Option<(String, Arc<RouteMetrics>)>>,
    series: SeriesLease,
}

/// An inbound connection whose client has been authenticated. It is always boxed, because an async
/// function reserves space in its future for every place that the value is moved to.
struct AuthenticatedClient {
    stream: TlsStream,
    id: SpiffeId,
    peer: Peer,
    /// The local certificate and roots that the handshake used.
    identity: Arc<Identity>,
    /// Whether the client asked for a single-use or a reusable connection. `None` if the client
    /// does not speak the sidecar protocol `mesh/1`.
    opened: Option<Stream>,
    /// The application port of the current stream. `None` is the default port.
    port: Option<u16>,
    /// The destination of all streams, at a terminating gateway.
    backend: Option<Arc<Backend>>,
    alpn: Option<Alpn>,
    /// Whether the client has offered `mesh/1`, which identifies it as a lictor sidecar.
    offers_mesh: bool,
    slot: Option<Slot>,
}

impl AuthenticatedClient {
    /// A backend ignores the port. Another port would also bypass the service's HTTP checks. An
    /// export covers only the default port.
    fn request_port(&mut self, port: Option<u16>) {
        self.port = port.filter(|_| self.backend.is_none() && self.is_local_service());
    }

    fn is_local_service(&self) -> bool {
        self.peer.peered_cluster().is_none() && self.id.service_name().is_some()
    }

    /// Describes the client for authorization.
    fn describe(&self, record: &Record) -> Caller {
        Caller {
            id: self.id.clone(),
            is_peered: self.peer.peered_cluster().is_some(),
            holder: self.peer.holder(),
            address: record.src_addr,
            local_address: self.stream.tcp().local_addr().unwrap_or(record.src_addr),
            local_id: self.identity.leaf().spiffe_id.clone(),
            port: self.port,
            was_admitted: false,
        }
    }
}

impl Inbound {
    pub(crate) fn new(
        state: Arc<State>,
        limits: Limits,
        drain: Drain,
        local_app: Option<SocketAddr>,
    ) -> Self {
        let slots = ConnectionLimiter::new(limits.max_connections, WhenFull::Refuse);
        let handshakes = ConnectionLimiter::with_connection_limits(
            limits.max_handshakes,
            limits.max_handshakes_per_source,
        );
        let idle = ConnectionLimiter::with_connection_limits(
            limits.max_connections.div_ceil(8),
            MAX_IDLE_PER_SOURCE,
        );
        Self {
            application: Application::new(Arc::clone(&state), local_app),
            authorizer: Arc::new(Authorizer::new(
                Arc::clone(&state),
                Connector::new(drain.clone(), Arc::clone(&state.key_health)),
            )),
            requests: RequestLimiter::new(),
            request_metrics: Mutex::default(),
            series: SeriesLease::default(),
            open: ConnectionCounter::new(),
            group: Group::unique(),
            state,
            limits,
            drain,
            slots,
            handshakes,
            idle,
        }
    }

    pub(crate) fn with_hidden_callers(mut self, are_hidden: bool) -> Self {
        self.application.hides_callers = are_hidden;
        self
    }

    /// Returns the proxy of a linked service, which shares the connection limits of this proxy.
    pub(crate) fn for_linked_service(&self, state: Arc<State>) -> Self {
        Self {
            slots: Arc::clone(&self.slots),
            handshakes: Arc::clone(&self.handshakes),
            idle: Arc::clone(&self.idle),
            ..Self::new(state, self.limits.clone(), self.drain.clone(), None)
        }
    }

    fn proxy_settings(&self) -> Arc<v1::Proxy> {
        self.state.snapshot.borrow().proxy.clone().unwrap_or_default()
    }

    fn route_metrics(&self, proxy: &v1::Proxy) -> Arc<RouteMetrics> {
        let mut known = self.request_metrics.lock();
        known.take_if(|(service, _)| *service != proxy.service);
        let (_, metrics) = known.get_or_insert_with(|| {
            let service = &proxy.service;
            (service.clone(), RouteMetrics::new(Side::Inbound, service, "default", service))
        });
        Arc::clone(metrics)
    }

    /// Serves one accepted TLS connection to the local application.
    pub(crate) fn serve(self: Arc<Self>, accepted: Accepted) -> impl Future<Output = ()> {
        self.serve_with_backend(accepted, None)
    }

    /// Serves one accepted TLS connection. Each application connection that it carries gets its own
    /// access log entry.
    pub(crate) async fn serve_with_backend(
        self: Arc<Self>,
        accepted: Accepted,
        backend: Option<Arc<Backend>>,
    ) {
        let from = accepted.peer;
        let mut record = self.open_log_record(from);
        // The block ends the life of the result, which would otherwise stay in the future.
        let mut client = {
            let accepted = tokio::select! {
                accepted = Box::pin(self.handshake(accepted, backend, &mut record)) => accepted,
                () = self.drain.cut.cancelled() => Err(Outcome::new(Class::Drained)),
            };
            match accepted {
                Ok(client) => client,
                Err(refused) => return record.close(&refused, &self.state.failures),
            }
        };
        loop {
            let outcome = tokio::select! {
                outcome = self.proxy(&mut client, &mut record) => outcome,
                () = self.drain.cut.cancelled() => Outcome::new(Class::Drained),
            };
            if outcome.class != Class::Ok {
                reset(client.stream.into_tcp());
                record.close(&outcome, &self.state.failures);
                return;
            }
            record.close(&outcome, &self.state.failures);
            let Some(next) = Box::pin(self.wait_for_next_stream(client, from.ip())).await else {
                return;
            };
            client = next;
            record = self.open_log_record(from);
            record_client(&mut record, &client.id, &client.peer, &client.identity);
        }
    }

    fn open_log_record(&self, from: SocketAddr) -> Record {
        let snapshot = self.state.snapshot.borrow();
        let service = snapshot.proxy.as_ref().map_or("", |proxy| proxy.service.as_str());
        self.series.hold(service);
        Record::open(Side::Inbound, service, from)
    }

    /// Proxies a client's stream as HTTP or as TCP. Tells a calling sidecar why it is rejected.
    async fn proxy(
        self: &Arc<Self>,
        client: &mut AuthenticatedClient,
        record: &mut Record,
    ) -> Outcome {
        let proxied = async {
            if client.slot.is_none() {
                return Err(Outcome::new(Class::TooMany));
            }
            if wait_until_set(&self.state.policy, self.limits.handshake_timeout).await.is_none() {
                return Err(Outcome::because(Class::NotReady, "no intentions known yet"));
            }
            let proxy = self.proxy_settings();
            if !proxy.service.is_empty() {
                record.service.clone_from(&proxy.service);
            }
            if proxy.pod.as_ref().is_some_and(|pod| pod.transparent && pod.permissive)
                && client.is_local_service()
            {
                let source = Source::local(client.id.service_name().unwrap_or_default(), None);
                Box::pin(self.wait_for_new_intention(source.at_port(client.port))).await;
            }
            let handling = self.choose_handling(&proxy, client);
            drop(proxy);
            let connected = match handling {
                Handling::Http => None,
                _ => match self.proxy_tcp(client, record, handling).await? {
                    Some(connected) => Some(connected),
                    None => return Ok(()),
                },
            };
            Box::pin(self.proxy_http(client, record, connected)).await
        };
        let Err(failed) = proxied.await else { return Outcome::new(Class::Ok) };
        self.count_connection(record, &client.id, failed.class);
        let refusal = match failed.class {
            Class::Denied | Class::ExternalDenied | Class::ExternalFailed => Some(Answer::Denied),
            Class::DialFailed | Class::NotReady => Some(Answer::NoApplication),
            Class::TooMany | Class::MemoryPressure => Some(Answer::Overloaded),
            _ => None,
        };
        if let Some(refusal) = refusal.filter(|_| client.opened.is_some()) {
            // Ignore a write error, which only means that the client has disconnected.
            drop(send_response_frame(&mut client.stream, refusal).await);
        }
        failed
    }

    fn choose_handling(&self, proxy: &v1::Proxy, client: &AuthenticatedClient) -> Handling {
        if matches!(client.alpn, Some(Alpn::Http1 | Alpn::Http2)) {
            return Handling::Http;
        }
        if self.application.http_protocol(proxy, client.port).is_none() {
            return Handling::Tcp { has_authorizer: !proxy.external_authorization.is_empty() };
        }
        let source = Source::of_certificate(&client.id, &client.peer).at_port(client.port);
        let has_request_rules = || {
            authorize_client(self.state.policy.borrow().as_deref(), source) == Err(Denied::HttpOnly)
        };
        match proxy.lenient_http.is_none()
            || client.opened == Some(Stream::Http)
            || has_request_rules()
        {
            true => Handling::Http,
            false => Handling::ByFirstBytes,
        }
    }

    fn count_connection(&self, record: &mut Record, caller: &SpiffeId, result: Class) {
        let datacenter = record.peer_datacenter.clone();
        let labels = Labels::inbound(caller.service_name().unwrap_or_default())
            .in_datacenter(datacenter.as_deref());
        record.count_call(&self.state.traffic, &labels, result);
    }

    /// Authorizes a client's stream and copies until both directions have ended. If the stream turns
    /// out to carry HTTP, returns the unused connection to the application instead.
    async fn proxy_tcp(
        &self,
        client: &mut AuthenticatedClient,
        record: &mut Record,
        handling: Handling,
    ) -> Result<Option<Box<TcpStream>>, Outcome> {
        let mut source = Source::of_certificate(&client.id, &client.peer).at_port(client.port);
        let mut policy = self.state.policy.subscribe();
        let admitted = authorize_client(policy.borrow().as_deref(), source);
        admitted.map_err(|denied| Outcome::because(Class::Denied, denied))?;
        let _counted = self.admit_connection(Work::Transfer)?;
        if handling == (Handling::Tcp { has_authorizer: true }) {
            let caller = client.describe(record);
            Box::pin(async move { self.authorizer.authorize_connection(&caller).await }).await?;
        }
        let AuthenticatedClient { stream, peer, opened, port, backend, .. } = client;
        let (mut application, _load) =
            Box::pin(self.connect(backend.as_deref(), *port, record)).await?;
        if opened.is_some() {
            let sent = send_response_frame(stream, Answer::Ok).await;
            sent.map_err(|error| Outcome::because(Class::Reset, error))?;
        }
        source = source.admitted();
        if handling == Handling::ByFirstBytes
            && Box::pin(self.starts_with_request(stream, application.tcp(), source)).await
            && let ApplicationStream::Plain(connected) = application
        {
            return Ok(Some(Box::new(connected)));
        }
        self.count_connection(record, &client.id, Class::Ok);
        tokio::select! {
            // Poll the authorization branches first, so that a client that was denied while the
            // application was being dialed cannot send any data.
            biased;
            reason = wait_until_denied(source, &mut policy, backend.is_some()) => {
                Err(Outcome::because(Class::Revoked, reason))
            }
            () = peer.wait_until_distrusted(self.state.certs.current().subscribe()) => {
                Err(Outcome::because(Class::Revoked, "the peer's certificate or root CA was revoked"))
            }
            copied = application.copy(&mut *stream, &record.bytes, self.group) => {
                copied.map_err(Outcome::copy_failed)
            }
            idle = record.track_until_idle(self.state.idle_timeout()) => Err(idle),
        }?;
        drop(SockRef::from(application.tcp()).set_linger(None));
        Ok(None)
    }

    /// Waits until either side sends, and returns whether the client starts with an HTTP request.
    /// After any other event, the copy finds the same event and handles it.
    async fn starts_with_request(
        &self,
        client: &mut TlsStream,
        application: &TcpStream,
        source: Source<'_>,
    ) -> bool {
        let (mut policy, mut greeting) = (self.state.policy.subscribe(), [0]);
        tokio::select! {
            biased;
            _ = wait_until_denied(source, &mut policy, false) => false,
            bytes = client.peek() => bytes.is_ok_and(starts_request),
            _ = application.peek(&mut greeting) => false,
            () = sleep(MAX_SILENCE) => false,
        }
    }

    async fn connect(
        &self,
        backend: Option<&Backend>,
        port: Option<u16>,
        record: &mut Record,
    ) -> Result<(ApplicationStream, Option<Box<BackendLoad>>), Outcome> {
        let Some(backend) = backend else {
            let (stream, address) = self.application.connect(port, record.src_addr.ip()).await?;
            record.dst_addr = address;
            return Ok((ApplicationStream::Plain(stream), None));
        };
        let (stream, load) = Box::pin(backend.connect()).await?;
        record.dst_addr = stream.tcp().peer_addr().ok();
        Ok((stream, Some(Box::new(load))))
    }

    /// Counts a connection to the application, unless a connection or memory limit is reached.
    fn admit_connection(&self, work: Work) -> Result<ConnectionGuard<'_>, Outcome> {
        let Some(counted) = self.open.add(self.max_connections()) else {
            let reason = "the service's max_inbound_connections limit is reached";
            return Err(Outcome::because(Class::TooMany, reason));
        };
        self.group.admit(work)?;
        Ok(counted)
    }

    /// Returns the registered `max_inbound_connections`.
    fn max_connections(&self) -> usize {
        let snapshot = self.state.snapshot.borrow();
        match snapshot.proxy.as_ref().map_or(0, |proxy| proxy.max_inbound_connections) {
            0 => usize::MAX,
            max => max as usize,
        }
    }
}

/// Tells the client's sidecar whether its connection was accepted, by sending a `mesh/1` response
/// frame.
async fn send_response_frame(stream: &mut TlsStream, answer: Answer) -> io::Result<()> {
    stream.write_all(&Frame::Answer(answer).encode()).await?;
    stream.flush().await
}

fn record_client(record: &mut Record, client: &SpiffeId, certificate: &Peer, own: &Identity) {
    record.identity = Some(client.clone());
    record.peer_datacenter = certificate
        .peered_cluster()
        .cloned()
        .or_else(|| other_datacenter(client, &own.leaf().spiffe_id));
}

/// Authorizes a client. Without a policy, every client is denied.
fn authorize_client(policy: Option<&Policy>, source: Source<'_>) -> Result<(), Denied> {
    policy.map_or(Err(Denied::Intention), |policy| policy.admit(source))
}

/// Waits until the policy denies the client, and returns the reason.
async fn wait_until_denied(
    source: Source<'_>,
    policy: &mut watch::Receiver<Option<Arc<Policy>>>,
    is_linked: bool,
) -> &'static str {
    let is_denied =
        |policy: &Option<Arc<Policy>>| authorize_client(policy.as_deref(), source).is_err();
    let Ok(policy) = policy.wait_for(is_denied).await else {
        // The sender was dropped, so the policy can no longer change.
        return std::future::pending().await;
    };
    match authorize_client(policy.as_deref(), source) {
        Err(Denied::PodGone) => "the client's pod is gone",
        Err(Denied::TokenRevoked) => "the client's token is revoked",
        Err(Denied::NotExported) => "the export or the peering has ended",
        // A gateway also ends the connections of an unlinked service by denying them.
        _ if is_linked => "the link was removed, or an intention now denies the connection",
        _ => "an intention now denies the connection",
    }
}
