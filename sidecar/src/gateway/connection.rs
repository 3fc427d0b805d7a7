//! Serves one connection of a gateway's client: the PROXY protocol, TLS, and then HTTP or TCP.

use std::{
    io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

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
};
use lictor_sidecar_telemetry::access_log::Record;
use rand::RngExt as _;
use socket2::SockRef;
use tokio::{net::TcpStream, time::timeout};

use super::{
    listener::{Environment, Listener, ListenerConfig, ListenerSettings},
    requests::GatewayRequests,
    watchdog::{Watchdog, follow_tunnel},
};
use crate::outbound::Outbound;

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
    if let Some(route) = settings.tcp_route.as_ref().filter(|it| !it.guard.is_empty()) {
        let access = &listener.config().policies.access;
        access.select(&route.guard.policies)?.admit_connection(addresses.client.ip())?;
    }
    let bytes = CONNECTION_BYTES + if settings.tls.is_some() { TLS_BYTES } else { 0 };
    let share = Share {
        is_proxy: settings.trust.hops_for(peer.ip()) > 0,
        max_connections: settings.max_connections_per_client,
    };
    let charge = environment.capacity.admit(addresses.client.ip(), share, bytes, Instant::now())?;
    let Some(config) = &settings.tls else {
        let client = ClientStream::Application(&mut stream);
        until_stopped(listener, &charge, proxy(listener, client, addresses, &charge, record))
            .await?;
        drop(SockRef::from(&stream).set_linger(None));
        return Ok(());
    };
    // A failed handshake ends with an alert, which a reset could destroy.
    drop(SockRef::from(&stream).set_linger(None));
    let handshake = PublicTlsStream::accept(stream, config);
    let mut stream = Box::pin(limit_handshake(listener, &charge, handshake)).await?;
    drop(stream.tcp().set_zero_linger());
    let client = ClientStream::Public(&mut stream);
    until_stopped(listener, &charge, proxy(listener, client, addresses, &charge, record)).await?;
    drop(SockRef::from(stream.tcp()).set_linger(None));
    Ok(())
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

/// Boxes the future of the listener's protocol, so that a connection pays only for that one.
fn proxy<'a>(
    listener: &'a Arc<Listener>,
    client: ClientStream<'a>,
    addresses: Addresses,
    charge: &'a Charge,
    record: &'a mut Record,
) -> BoxFuture<'a, Result<(), Outcome>> {
    match listener.config().settings.tcp_route {
        Some(_) => Box::pin(proxy_tcp(listener, client, charge, record)),
        None => Box::pin(proxy_http(listener, client, addresses, charge, record)),
    }
}

fn draw_tcp_backend(config: &ListenerConfig) -> Result<Arc<Outbound>, Outcome> {
    let drawn = config.settings.tcp_route.as_ref().and_then(|route| {
        Some(&route.splits[route.draw_split(|total| rand::rng().random_range(0..total))?])
    });
    let Some(split) = drawn.filter(|split| split.error_status.is_none()) else {
        let reason = "the route has no valid backend for this connection; see its status";
        return Err(Outcome::because(Class::InvalidRoute, reason));
    };
    let backend = config.backends.get(&split.backend).cloned();
    backend.ok_or_else(|| Outcome::because(Class::NoEndpoints, "the listener has no backend"))
}

async fn proxy_tcp(
    listener: &Listener,
    client: ClientStream<'_>,
    charge: &Charge,
    record: &mut Record,
) -> Result<(), Outcome> {
    let backend = draw_tcp_backend(&listener.config())?;
    let (established, _counted) = Box::pin(backend.connect_for_gateway(record)).await?;
    charge.connection().record_progress(Phase::Waiting, Instant::now());
    let outcome = tokio::select! {
        biased;
        outcome = backend.copy_for_gateway(client, established, record, SILENCE_TIMEOUT) => outcome,
        never = follow_tunnel(charge.connection(), &record.bytes) => match never {},
    };
    if outcome.class == Class::Ok { Ok(()) } else { Err(outcome) }
}

async fn proxy_http(
    listener: &Arc<Listener>,
    stream: ClientStream<'_>,
    addresses: Addresses,
    charge: &Charge,
    record: &Record,
) -> Result<(), Outcome> {
    let Environment { state, drain, .. } = &*listener.environment;
    let client =
        Client { address: addresses.client, is_https: matches!(stream, ClientStream::Public(_)) };
    // One client with many slow transfers is refused before the others.
    let session = Session::public(addresses.local, Group::of(charge.connection().client()));
    let requests = GatewayRequests::new(
        listener,
        charge.connection(),
        &session,
        client,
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
