//! Connects to one instance. Takes a connection from the [`super::pool`], or dials TCP and
//! completes mutual TLS with the instance's expected identity.
//!
//! INVARIANT: an instance with an identity is never reached in plaintext.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use lictor_api::SpiffeId;
use lictor_sidecar_base::{drain::Drain, outcome::Class};
use lictor_sidecar_net::{
    dial::{AddressScope, DialError, DnsCache},
    listener::prepare,
    protocol::{
        frame::{Answer, Frame, Stream, TargetPort},
        handshake::{self, FirstFrameReader},
    },
    tls::{
        Alpn,
        certs::Identity,
        chain_cache::Role,
        handshake::{TlsConnection, connect as secure},
        peer::Peer,
    },
};
use rustls::AlertDescription;
use rustls_pki_types::ServerName;
use socket2::SockRef;
use tokio::{io::AsyncWriteExt, net::TcpStream, time::timeout};

use crate::upstream::{cluster::Instance, pool::Connection};

/// `TCP_USER_TIMEOUT`: how long sent data may stay unacknowledged. Keepalive detects a dead peer
/// only while no data is in flight. [`lictor_copy::LostPeerDetector`] enforces it for uploads.
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest time that a refused connection takes, even across a WAN.
const MAX_REFUSAL_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeouts {
    /// Timeout for name resolution and the TCP handshake together.
    pub(crate) connect: Duration,
    /// Timeout for the TLS handshake.
    pub(crate) handshake: Duration,
    /// Timeout for a handshake permit, and for the instance's first response after the handshake.
    pub(crate) response: Duration,
}

impl Timeouts {
    /// Returns the timeout for all attempts together.
    pub(super) fn total(self) -> Duration {
        self.connect + self.response
    }

    /// Returns whether an attempt that has failed after `elapsed` has waited for a timeout. That
    /// includes the timeouts of gateways and routers, which arrive as resets or ICMP errors.
    pub(super) fn is_timeout(self, elapsed: Duration) -> bool {
        elapsed >= MAX_REFUSAL_TIME.min(self.connect).min(self.handshake)
    }
}

/// What a connection is for.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Purpose {
    /// A TCP stream, which may reuse a pooled connection if `use_pool` is set.
    Stream { use_pool: bool },
    /// HTTP requests in this version, for the instance's default port.
    Http(Alpn),
    /// One stream that [`open_stream`] opens: for TLS, or for HTTP requests to another port. Only
    /// the opening frame can name a port.
    InStream,
}

/// An open connection to an instance. The variants are boxed, because an async function reserves
/// space in its future for every place that a value is moved to.
pub(crate) enum Connected {
    Mesh(Box<Connection>),
    /// To a gateway's backend without a sidecar, with the backend's address.
    Plaintext(Box<(TcpStream, SocketAddr)>),
}

/// A failure to connect to one instance.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("failed to connect")]
    Dial(#[from] DialError),
    #[error("handshake: {}", handshake::failure(.0).reason.unwrap_or_default())]
    Handshake(io::Error),
    #[error(
        "closed during the handshake: the gateway may have no route or no healthy instance for \
         {0}; see its log"
    )]
    GatewayClosed(String),
    #[error("closed without a response to the ClientHello")]
    HelloRefused,
    #[error("handshake: no certificate")]
    NoCertificate,
    #[error("no response within {0:?}")]
    TimedOut(Duration),
    #[error("the DNS lookup got no response within {0:?}; check the name servers")]
    LookupTimedOut(Duration),
    #[error("connection denied by an intention, or because this proxy's certificate is revoked")]
    Denied,
    #[error("the destination's application is not accepting connections")]
    NoApplication,
    #[error("the destination has reached its connection or memory limit")]
    Overloaded,
    #[error("failed to start HTTP")]
    Http(#[from] io::Error),
}

impl Error {
    /// Returns the connection result to report in logs and metrics if this error ends the last
    /// attempt.
    pub(crate) fn class(&self) -> Class {
        match self {
            Self::Handshake(error) => handshake::failure(error).class,
            Self::NoCertificate => Class::IdentityRefused,
            Self::Dial(_)
            | Self::GatewayClosed(_)
            | Self::TimedOut(_)
            | Self::LookupTimedOut(_)
            | Self::Http(_) => Class::ConnectFailed,
            Self::HelloRefused => Class::Reset,
            Self::Denied => Class::Denied,
            Self::NoApplication => Class::DialFailed,
            Self::Overloaded => Class::TooMany,
        }
    }

    /// Returns whether the error was caused by this machine and not by the instance.
    pub(crate) fn is_local(&self) -> bool {
        matches!(self, Self::Dial(error) if error.is_local())
    }
}

/// Returns a pooled connection if `purpose` allows it and one is available. Otherwise waits for a
/// handshake permit, connects, and completes TLS. An instance without a sidecar gets only TCP.
pub(crate) async fn connect(
    dns: &DnsCache,
    identity: &Arc<Identity>,
    instance: Arc<Instance>,
    timeouts: Timeouts,
    purpose: Purpose,
) -> Result<Connected, Error> {
    let Some(spiffe_id) = &instance.spiffe_id else {
        let dialed = dial_tcp(dns, &instance, AddressScope::Any, timeouts.connect).await?;
        return Ok(Connected::Plaintext(Box::new(dialed)));
    };
    let pool = Arc::downgrade(&instance.pools.current().streams);
    if matches!(purpose, Purpose::Stream { use_pool: true })
        && let Some(connected) = pool.upgrade().and_then(|pool| pool.take(identity))
    {
        return Ok(Connected::Mesh(connected));
    }
    let limit = timeouts.response;
    let permit = timeout(limit, instance.handshakes.wait()).await;
    let _permit = permit.map_err(|_| Error::TimedOut(limit))?;
    let offers: &[Alpn] = match purpose {
        _ if instance.refuses_alpn.load(Relaxed) => &[],
        Purpose::Stream { .. } | Purpose::InStream => &[Alpn::Mesh],
        Purpose::Http(version) => &[version, Alpn::Mesh],
    };
    let dial = |expected, offers| {
        dial_and_handshake(dns, identity, &instance, expected, timeouts, purpose, offers)
    };
    let assign_pool = |mut connected: Box<Connection>| {
        connected.pool = pool;
        Connected::Mesh(connected)
    };
    let former_id = instance.pod.as_ref().and_then(|pod| pod.former_id.as_deref());
    let (expected, offers) = match (dial(spiffe_id, offers).await, former_id) {
        // COMPAT: other proxies may reject a handshake that offers only an unknown ALPN protocol.
        (Err(Error::Handshake(ref error)), _) if !offers.is_empty() && is_alpn_rejection(error) => {
            instance.refuses_alpn.store(true, Relaxed);
            (spiffe_id, &[][..])
        }
        (Err(error), Some(former_id)) if error.class() == Class::IdentityRefused => {
            (former_id, offers)
        }
        (other, _) => return other.map(assign_pool),
    };
    dial(expected, offers).await.map(assign_pool)
}

/// Asks the instance's sidecar for a stream to `port`, or to its default port. Does nothing if the
/// handshake has already selected the protocol.
pub(crate) async fn open_stream(
    Connection { stream, opens, .. }: &mut Connection,
    kind: Stream,
    port: Option<u16>,
    timeouts: Timeouts,
) -> Result<(), Error> {
    if opens.is_none() {
        // The data would reach the default port.
        return port.map_or(Ok(()), |_| Err(Error::NoApplication));
    }
    let open = Frame::Open(kind, port.map_or(TargetPort::Default, TargetPort::Required));
    let opening = async {
        stream.write_all(&open.encode()).await?;
        stream.flush().await?;
        FirstFrameReader::default().receive(stream).await
    };
    let answer = timeout(timeouts.response, opening).await;
    match answer.map_err(|_| Error::TimedOut(timeouts.response))?.map_err(Error::Handshake)? {
        Frame::Answer(Answer::Ok) => Ok(()),
        Frame::Answer(Answer::Denied) => Err(Error::Denied),
        Frame::Answer(Answer::Overloaded) => Err(Error::Overloaded),
        _ => Err(Error::NoApplication),
    }
}

/// Returns a TLS connection to the instance's pool after its application connection has closed
/// cleanly. Drops the connection if it is not reusable.
pub(crate) fn keep(mut connected: Box<Connection>, drain: &Drain) {
    let Some(pool) = connected.pool.upgrade() else { return };
    let stream = &mut connected.stream;
    let is_reusable = connected.opens == Some(Stream::Reusable);
    if is_reusable && (!stream.was_tuned() || configure_socket(stream.tcp()).is_ok()) {
        stream.begin(false);
        pool.keep(connected, drain);
    }
}

pub(crate) async fn dial_tcp(
    dns: &DnsCache,
    instance: &Instance,
    scope: AddressScope,
    limit: Duration,
) -> Result<(TcpStream, SocketAddr), Error> {
    let mut is_resolving = false;
    let dialed =
        timeout(limit, dns.dial_and_track(&instance.host, instance.port, scope, &mut is_resolving))
            .await;
    let tcp = match dialed {
        Ok(connected) => connected?,
        Err(_) if is_resolving => return Err(Error::LookupTimedOut(limit)),
        Err(_) => return Err(Error::TimedOut(limit)),
    };
    let address = configure_socket(&tcp).map_err(DialError::from)?;
    Ok((tcp, address))
}

async fn dial_and_handshake(
    dns: &DnsCache,
    identity: &Arc<Identity>,
    instance: &Instance,
    expected: &SpiffeId,
    timeouts: Timeouts,
    purpose: Purpose,
    offers: &[Alpn],
) -> Result<Box<Connection>, Error> {
    let Timeouts { connect, handshake, .. } = timeouts;
    let started = Instant::now();
    let (tcp, address) = dial_tcp(dns, instance, AddressScope::Any, connect).await?;
    // The certificate verifier ignores the server name and checks the SPIFFE ID. rustls sends no
    // SNI for an IP address.
    let name = match &instance.gateway {
        Some(gateway) => ServerName::try_from(gateway.server_name.clone())
            .map_err(|error| Error::Handshake(io::Error::other(error)))?,
        None => ServerName::IpAddress(address.ip().into()),
    };
    let config =
        identity.client(expected, instance.gateway.as_ref().map_or(&[], |it| &it.other_ids));
    let secured = timeout(handshake, secure(tcp, config, name, offers)).await;
    let secured = secured.map_err(|_| Error::TimedOut(handshake))?;
    let TlsConnection { mut stream, chain, alpn } =
        secured.map_err(|error| handshake_error(instance, error))?;
    instance.record_connect_time(started.elapsed());
    let is_framed = alpn == Some(Alpn::Mesh);
    if !is_framed {
        // This instance does not speak the sidecar protocol, so it will not confirm the connection.
        // Flush the handshake now, as the last chance to notice a failure and try another instance.
        stream.flush().await.map_err(Error::Handshake)?;
    }
    let peer = Peer::new(chain, Role::Server, identity).ok_or(Error::NoCertificate)?;
    // HTTP reuses the connection within one stream.
    let is_single =
        instance.refuses_reuse.load(Relaxed) || !matches!(purpose, Purpose::Stream { .. });
    let opens = is_framed.then_some(if is_single { Stream::Single } else { Stream::Reusable });
    if opens == Some(Stream::Reusable) {
        stream.begin(false);
    }
    let identity = Arc::clone(identity);
    Ok(Box::new(Connection {
        stream,
        peer,
        address,
        identity,
        opens,
        is_used: false,
        pool: Weak::new(),
    }))
}

/// A gateway that passes TLS through can refuse a connection only by closing it.
fn handshake_error(instance: &Instance, error: io::Error) -> Error {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    match (&instance.gateway, error.kind()) {
        (Some(gateway), BrokenPipe | ConnectionReset | UnexpectedEof)
            if gateway.gateway_name().is_some() =>
        {
            Error::GatewayClosed(gateway.server_name.clone())
        }
        _ => Error::Handshake(error),
    }
}

/// Sets the socket options and returns the peer's address.
fn configure_socket(tcp: &TcpStream) -> io::Result<SocketAddr> {
    prepare(tcp)?;
    SockRef::from(tcp).set_tcp_user_timeout(Some(UNACKNOWLEDGED_TIMEOUT))?;
    tcp.peer_addr()
}

/// Returns whether the peer rejected the handshake because of the offered ALPN protocol.
fn is_alpn_rejection(error: &io::Error) -> bool {
    let error = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    error == Some(&rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol))
}

#[cfg(test)]
mod tests {
    use lictor_api::resolve::LookupError;
    use nix::errno::Errno;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn detects_dead_peer_within_30_seconds() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let tcp = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        configure_socket(&tcp).unwrap();
        let socket = SockRef::from(&tcp);
        let (interval, retries) =
            (socket.tcp_keepalive_interval().unwrap(), socket.tcp_keepalive_retries().unwrap());
        let idle = socket.tcp_keepalive_time().unwrap() + interval * retries;
        let limit = Duration::from_secs(30);
        assert!(socket.keepalive().unwrap() && idle <= limit, "{idle:?} while nothing is sent");
        let in_flight = socket.tcp_user_timeout().unwrap();
        assert!(in_flight.is_some_and(|time| time <= limit), "{in_flight:?} with data in flight");
    }

    #[test]
    fn local_resource_errors_are_not_instance_failures() {
        let failed = |code: Errno| {
            Error::Dial(DialError::Connect(io::Error::from_raw_os_error(code as i32))).is_local()
        };
        assert!(failed(Errno::EMFILE) && failed(Errno::ENFILE) && failed(Errno::EADDRNOTAVAIL));
        assert!(!failed(Errno::ECONNREFUSED) && !failed(Errno::EHOSTUNREACH));
        let host = || "web".to_owned();
        let (unknown, source) = (LookupError::NoSuchHost(host()), io::Error::other("no server"));
        assert!(!Error::Dial(unknown.into()).is_local());
        let failed = LookupError::Failed { host: host(), source: source.into() };
        assert!(Error::Dial(failed.into()).is_local());
    }
}
