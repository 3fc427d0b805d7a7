//! Serves one connection of a gateway's client: the PROXY protocol, TLS, and then HTTP or TCP.

use std::{
    io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use lictor_api::mesh::v1::listener_section::Mode;
use lictor_copy::{CONNECTION_BYTES, Group, PublicTlsStream};
use lictor_l7::{
    server::{ClientStream, HttpServer},
    session::Session,
};
use lictor_rules::gateway::Client;
use lictor_sidecar_base::{
    capacity::{Charge, Phase, Share},
    outcome::{Class, Outcome, Side},
    race::BoxFuture,
    wake_filter::poll_when_woken,
};
use lictor_sidecar_net::{
    listener::{Accepted, prepare_accepted},
    protocol::proxy_protocol,
    tls::hello::peek_server_name,
};
use lictor_sidecar_telemetry::access_log::Record;
use socket2::SockRef;
use tokio::{net::TcpStream, time::timeout};

use super::{
    client_certificates::ClientCertificate,
    listener::{Environment, Listener, ListenerConfig, ListenerSettings},
    requests::{GatewayRequests, Handshake},
    tcp_route::{TcpRouting, no_route},
    watchdog::{Watchdog, follow_tunnel},
};

/// The memory of a TLS session, including one incomplete record.
const TLS_BYTES: usize = 20 << 10;
/// Maximum time without any bytes in a request, a WebSocket or a TCP connection.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3600);

/// The two ends of a connection, as its client sees them.
#[derive(Clone, Copy)]
struct Addresses {
    /// The TCP peer, which may be a load balancer.
    peer: SocketAddr,
    client: SocketAddr,
    local: SocketAddr,
}

/// A connection that is past the limits and the access policies of its listener.
#[derive(Clone, Copy)]
struct Admitted<'a> {
    listener: &'a Arc<Listener>,
    addresses: Addresses,
    charge: &'a Charge,
    /// `None` for HTTP.
    routing: Option<&'a TcpRouting>,
}

/// Serves an accepted connection, and records its outcome.
pub(super) async fn serve(listener: Arc<Listener>, Accepted { stream, peer, .. }: Accepted) {
    let state = &listener.environment.state;
    let peer = canonical(peer);
    let service = state.snapshot.borrow().proxy.as_ref().map(|proxy| proxy.service.clone());
    let mut record = Record::open(Side::Outbound, service.unwrap_or_default(), peer);
    (record.is_public, record.is_pending_call) = (true, false);
    let outcome = serve_stream(&listener, stream, peer, &mut record).await;
    record.close(&outcome.err().unwrap_or(Outcome::new(Class::Ok)), &state.failures);
}

async fn serve_stream(
    listener: &Arc<Listener>,
    mut stream: TcpStream,
    peer: SocketAddr,
    record: &mut Record,
) -> Result<(), Outcome> {
    let (environment, settings) = (&*listener.environment, Arc::clone(&listener.config().settings));
    // With zero linger, dropping the socket after an error sends a reset instead of a clean close.
    drop(stream.set_zero_linger());
    prepare_accepted(&stream).map_err(handshake_failure)?;
    let local = canonical(stream.local_addr().map_err(handshake_failure)?);
    let mut addresses = Addresses { peer, client: peer, local };
    if settings.proxy_protocol {
        Box::pin(read_proxy_header(listener, &settings, &mut stream, &mut addresses)).await?;
        record.src_addr = addresses.client;
    }
    let ip = addresses.client.ip();
    let mut routing = settings.tcp_route.as_ref().map(|_| TcpRouting::OfListener);
    routing.iter().try_for_each(|it| it.admit(&listener.config(), ip))?;
    let bytes = CONNECTION_BYTES + if settings.tls.is_some() { TLS_BYTES } else { 0 };
    let share = Share {
        is_proxy: settings.trust.hops_for(peer.ip()) > 0,
        max_connections: settings.max_connections_per_client,
    };
    let charge = environment.capacity.admit(ip, share, bytes, Instant::now())?;
    if settings.is_for_health {
        let skipping = proxy_protocol::skip_if_present(&mut stream);
        Box::pin(limit_handshake(listener, &charge, skipping)).await?;
    }
    if settings.sections.has_tls_routes() {
        let name = Box::pin(limit_handshake(listener, &charge, peek_server_name(&stream))).await?;
        routing = route_by_server_name(&settings, name.unwrap_or_default())?;
        routing.iter().try_for_each(|it| it.admit(&listener.config(), ip))?;
    }
    let connection = Admitted { listener, addresses, charge: &charge, routing: routing.as_ref() };
    let is_plaintext = settings.tls.is_none() && !settings.sections.has_tls_routes();
    if is_plaintext || routing.as_ref().is_some_and(TcpRouting::passes_through) {
        let client = ClientStream::Application(&mut stream);
        until_stopped(listener, &charge, connection.proxy(client, None, record)).await?;
        drop(SockRef::from(&stream).set_linger(None));
        return Ok(());
    }
    let tls = settings.tls.as_ref().ok_or_else(|| {
        Outcome::because(Class::HandshakeFailed, "the listener has no certificate")
    })?;
    let config = tls.for_tls_routes.as_ref().filter(|_| routing.is_some()).unwrap_or(&tls.config);
    // A failed handshake ends with an alert, which a reset could destroy.
    drop(SockRef::from(&stream).set_linger(None));
    let handshake = PublicTlsStream::accept(stream, config);
    let mut stream = Box::pin(limit_handshake(listener, &charge, handshake)).await?;
    drop(stream.tcp().set_zero_linger());
    let certificate = tls.clients.as_ref().and_then(|it| it.identify(stream.client_chain()));
    let client = ClientStream::Public(&mut stream);
    until_stopped(listener, &charge, connection.proxy(client, certificate, record)).await?;
    drop(SockRef::from(stream.tcp()).set_linger(None));
    Ok(())
}

/// Returns `None` for a connection that carries HTTP requests to the gateway.
fn route_by_server_name(
    settings: &ListenerSettings,
    name: String,
) -> Result<Option<TcpRouting>, Outcome> {
    let passes_through = match settings.sections.mode(&name).ok_or_else(|| no_route(&name))? {
        Mode::Https => return Ok(None),
        Mode::Terminate => false,
        Mode::Passthrough => true,
    };
    Ok(Some(TcpRouting::ByServerName { name, passes_through }))
}

/// A dual-stack listener reports an IPv4 address as `::ffff:a.b.c.d`.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

async fn read_proxy_header(
    listener: &Listener,
    settings: &ListenerSettings,
    stream: &mut TcpStream,
    addresses: &mut Addresses,
) -> Result<(), Outcome> {
    let peer = addresses.peer.ip();
    if !settings.trust.trusts(peer) {
        return Err(Outcome::because(Class::Denied, "the peer is not in Clients.TrustedProxies"));
    }
    let share = Share { is_proxy: true, max_connections: None };
    let charge =
        listener.environment.capacity.admit(peer, share, CONNECTION_BYTES, Instant::now())?;
    let header = limit_handshake(listener, &charge, proxy_protocol::read(stream)).await?;
    if let Some((client, local)) = header {
        (addresses.client, addresses.local) = (canonical(client), canonical(local));
    }
    Ok(())
}

async fn limit_handshake<T>(
    listener: &Listener,
    charge: &Charge,
    handshake: impl Future<Output = io::Result<T>>,
) -> Result<T, Outcome> {
    let limit = listener.environment.limits.handshake_timeout;
    let limited = async {
        let expired = |_| {
            Outcome::because(Class::HandshakeFailed, format_args!("no handshake within {limit:?}"))
        };
        timeout(limit, handshake).await.map_err(expired)?.map_err(handshake_failure)
    };
    until_stopped(listener, charge, limited).await
}

fn handshake_failure(error: io::Error) -> Outcome {
    // Health checks and port scanners disconnect without a protocol error.
    let is_invalid = error.kind() == io::ErrorKind::InvalidData;
    Outcome::because(if is_invalid { Class::HandshakeFailed } else { Class::Probe }, error)
}

/// Runs `step` until the connection is evicted, or until its grace period ends.
async fn until_stopped<T>(
    listener: &Listener,
    charge: &Charge,
    step: impl Future<Output = Result<T, Outcome>>,
) -> Result<T, Outcome> {
    let stopped = poll_when_woken(async {
        tokio::select! {
            evicted = charge.connection().wait_until_evicted() => evicted,
            () = listener.wait_for_end_of_grace() => Outcome::new(Class::Drained),
        }
    });
    tokio::select! {
        biased;
        stopped = stopped => Err(stopped),
        result = step => result,
    }
}

impl<'a> Admitted<'a> {
    /// Boxes the future of the connection's protocol, so that it pays only for that one.
    fn proxy(
        self,
        client: ClientStream<'a>,
        certificate: Option<ClientCertificate>,
        record: &'a mut Record,
    ) -> BoxFuture<'a, Result<(), Outcome>> {
        match (self.routing, &client) {
            (Some(routing), _) => {
                let has_tls = matches!(client, ClientStream::Public(_));
                let served = self.proxy_tcp(routing, client, record);
                Box::pin(self.until_excluded(has_tls, certificate, served))
            }
            (None, ClientStream::Public(tls)) => {
                let leaf = certificate.as_ref().map(ClientCertificate::leaf);
                let served =
                    self.proxy_http(Some(Handshake::new(tls.server_name(), leaf)), client, record);
                Box::pin(self.until_excluded(true, certificate, served))
            }
            (None, _) => Box::pin(self.proxy_http(None, client, record)),
        }
    }

    /// Serves the connection until new CAs or access policies exclude its client.
    fn until_excluded(
        self,
        has_tls: bool,
        mut certificate: Option<ClientCertificate>,
        served: impl Future<Output = Result<(), Outcome>>,
    ) -> impl Future<Output = Result<(), Outcome>> {
        let check = move |config: &ListenerConfig| {
            if let Some(validation) = config.settings.client_validation().filter(|_| has_tls) {
                validation.recheck(certificate.as_mut())?;
            }
            self.routing.map_or(Ok(()), |it| it.recheck(config, self.addresses.client.ip()))
        };
        // An `async fn` would store `served` twice.
        let mut served = Box::pin(served);
        async move {
            tokio::select! {
                biased;
                excluded = poll_when_woken(self.listener.wait_until_excluded(check)) => Err(excluded),
                result = &mut served => result,
            }
        }
    }

    async fn proxy_tcp(
        self,
        routing: &TcpRouting,
        client: ClientStream<'_>,
        record: &mut Record,
    ) -> Result<(), Outcome> {
        let backend = routing.draw_backend(&self.listener.config())?;
        let connecting = backend.connect_for_gateway(record, routing.passes_through());
        let (established, _counted) = Box::pin(connecting).await?;
        self.charge.connection().record_progress(Phase::Waiting, Instant::now());
        let outcome = tokio::select! {
            biased;
            outcome = backend.copy_for_gateway(client, established, record, SILENCE_TIMEOUT) => outcome,
            never = follow_tunnel(self.charge.connection(), &record.bytes) => match never {},
        };
        if outcome.class == Class::Ok { Ok(()) } else { Err(outcome) }
    }

    async fn proxy_http(
        self,
        handshake: Option<Handshake>,
        stream: ClientStream<'_>,
        record: &Record,
    ) -> Result<(), Outcome> {
        let Self { listener, addresses, charge, .. } = self;
        let Environment { state, drain, .. } = &*listener.environment;
        let client = Client { address: addresses.client, is_https: handshake.is_some() };
        // One client with many slow transfers is refused before the others.
        let session = Session::public(addresses.local, Group::of(charge.connection().client()));
        let requests = GatewayRequests::new(
            listener,
            charge.connection(),
            &session,
            (client, handshake.unwrap_or_default()),
            addresses.peer,
            &record.service,
        );
        let server = HttpServer {
            session: &session,
            handler: Arc::new(requests),
            record,
            drain,
            closes_on: &listener.closing,
            max_header_bytes: match listener.config().settings.max_header_bytes {
                0 => state.max_header_bytes(),
                bytes => bytes,
            },
            idle_timeout: SILENCE_TIMEOUT,
        };
        let watchdog = Watchdog::new(charge.connection(), &session, &record.bytes)?;
        tokio::select! {
            // The watchdog reads the counters that the server has just updated.
            biased;
            ended = server.serve(stream) => ended.map(drop),
            expired = watchdog.run() => Err(expired),
        }
    }
}
