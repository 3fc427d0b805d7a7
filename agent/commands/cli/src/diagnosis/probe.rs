//! Probes TCP ports and sidecar certificates from this machine.
//!
//! Fetching a sidecar's certificate does not open a connection to its application. The sidecar
//! sends its certificate early in the TLS handshake. If the client then disconnects, the sidecar
//! treats the connection as a health check.

use std::{
    io::ErrorKind,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use http::Uri;
use lictor_api::{
    resolve::{connect_any, lookup_with_port},
    tls::{AnyServer, provider},
    types::connect::CaRoot,
};
use rustls::{ClientConfig, ClientConnection, version::TLS13};
use rustls_pki_types::{CertificateDer, ServerName, pem::PemObject};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use x509_parser::{extensions::GeneralName, parse_x509_certificate};

/// Timeout for connecting, and again for the handshake. It is short because probes run after the
/// requests to the agent, and the whole command must finish within two seconds.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_millis(400);

/// Maximum number of certificates whose signatures are checked.
const MAX_CHAIN_LENGTH: usize = 8;

/// The result of a TCP connection attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortState {
    /// The port accepts connections.
    Open,
    /// The connection was refused: the host is up but nothing is listening.
    Closed,
    /// The attempt timed out or the host is unreachable.
    Unreachable,
}

/// The result of probing a sidecar's mesh port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SidecarProbe {
    /// The sidecar presented this certificate.
    Certificate(Certificate),
    /// The listener does not speak TLS 1.3, so it is not a sidecar.
    NotSidecar,
    /// The connection failed or the handshake timed out.
    NoResponse(PortState),
}

/// Details of a sidecar's certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Certificate {
    /// The SPIFFE ID, or empty if there is none.
    pub identity: String,
    /// Start of the validity period, in Unix seconds.
    pub not_before: i64,
    /// End of the validity period, in Unix seconds.
    pub not_after: i64,
    /// Whether the certificate is signed by one of the mesh's roots.
    pub is_trusted: bool,
}

/// Returns whether the agent at the URL `base` runs on this machine. An agent behind a Unix socket
/// counts as local.
pub fn is_local(base: &str) -> bool {
    let uri: Option<Uri> = base.parse().ok();
    uri.as_ref().and_then(Uri::host).is_some_and(is_loopback)
}

/// Returns whether `host` is `localhost` or a loopback address.
pub fn is_loopback(host: &str) -> bool {
    let ip: Option<IpAddr> = host.trim_matches(['[', ']']).parse().ok();
    host == "localhost" || ip.is_some_and(|ip| ip.is_loopback())
}

/// Attempts a TCP connection and returns the state of the port.
pub async fn probe_port(host: &str, port: u16) -> PortState {
    match connect(host, port).await {
        Ok(_) => PortState::Open,
        Err(port) => port,
    }
}

/// Fetches the certificate of the sidecar at `host:port` and checks its signature against `roots`.
pub async fn probe_sidecar_certificate(host: &str, port: u16, roots: &[CaRoot]) -> SidecarProbe {
    let stream = match connect(host, port).await {
        Ok(stream) => stream,
        Err(port) => return SidecarProbe::NoResponse(port),
    };
    match timeout(PROBE_TIMEOUT, Box::pin(fetch_chain(stream))).await {
        Ok(Some(chain)) => parse_certificate(&chain, roots)
            .map_or(SidecarProbe::NotSidecar, SidecarProbe::Certificate),
        Ok(None) => SidecarProbe::NotSidecar,
        Err(_) => SidecarProbe::NoResponse(PortState::Unreachable),
    }
}

async fn connect(host: &str, port: u16) -> Result<TcpStream, PortState> {
    let connecting = async {
        let addresses: Vec<SocketAddr> = lookup_with_port(host, port).await.ok()?;
        connect_any(&addresses, TcpStream::connect).await
    };
    match timeout(PROBE_TIMEOUT, Box::pin(connecting)).await {
        Ok(Some(Ok(stream))) => Ok(stream),
        Ok(Some(Err(error))) if error.kind() == ErrorKind::ConnectionRefused => {
            Err(PortState::Closed)
        }
        _ => Err(PortState::Unreachable),
    }
}

/// Returns the server's certificate chain and disconnects before the handshake completes. Returns
/// `None` if the server does not speak TLS 1.3.
async fn fetch_chain(mut stream: TcpStream) -> Option<Vec<CertificateDer<'static>>> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .ok()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyServer))
        .with_no_client_auth();
    let name = ServerName::IpAddress(stream.peer_addr().ok()?.ip().into());
    let mut session = ClientConnection::new(Arc::new(config), name).ok()?;
    let mut received = vec![0; 4096];
    loop {
        if let Some(chain) = session.peer_certificates() {
            return Some(chain.to_vec());
        }
        let mut hello = Vec::new();
        while session.wants_write() {
            session.write_tls(&mut hello).ok()?;
        }
        stream.write_all(&hello).await.ok()?;
        let count = stream.read(&mut received).await.ok().filter(|count| *count > 0)?;
        let mut rest = &received[..count];
        while !rest.is_empty() {
            // After a `close_notify` alert, rustls consumes no more bytes. Stop in that case, or
            // this loop would never end.
            session.read_tls(&mut rest).ok().filter(|taken| *taken > 0)?;
            session.process_new_packets().ok()?;
        }
    }
}

/// Extracts the SPIFFE ID and validity period of a chain's leaf, and checks whether its signatures
/// lead to one of `roots`.
fn parse_certificate(chain: &[CertificateDer<'_>], roots: &[CaRoot]) -> Option<Certificate> {
    let (_, parsed) = parse_x509_certificate(chain.first()?).ok()?;
    let names = parsed.subject_alternative_name().ok().flatten();
    let mut names = names.iter().flat_map(|names| &names.value.general_names);
    let identity = names.find_map(|name| match name {
        GeneralName::URI(uri) => Some((*uri).to_owned()),
        _ => None,
    });
    Some(Certificate {
        identity: identity.unwrap_or_default(),
        not_before: parsed.validity().not_before.timestamp(),
        not_after: parsed.validity().not_after.timestamp(),
        is_trusted: leads_to_root(chain, roots),
    })
}

/// Checks only signatures, because expiry is a finding of its own.
fn leads_to_root(chain: &[CertificateDer<'_>], roots: &[CaRoot]) -> bool {
    let has_signed = |issuer: &[u8], subject: &[u8]| {
        let parsed = parse_x509_certificate(issuer).ok().zip(parse_x509_certificate(subject).ok());
        parsed.is_some_and(|((_, issuer), (_, subject))| {
            issuer.is_ca() && subject.verify_signature(Some(issuer.public_key())).is_ok()
        })
    };
    let roots = roots.iter().map(|root| CertificateDer::from_pem_slice(root.root_cert.as_bytes()));
    let roots: Vec<_> = roots.flatten().collect();
    let chain = &chain[..chain.len().min(MAX_CHAIN_LENGTH)];
    let links = chain.windows(2).take_while(|pair| has_signed(&pair[1], &pair[0])).count();
    let mut linked = chain.iter().take(links + 1);
    linked.any(|certificate| roots.iter().any(|root| has_signed(root, certificate)))
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    #[test]
    fn leaf_of_an_intermediate_is_trusted_only_with_that_intermediate() {
        use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

        let key = || KeyPair::generate().unwrap();
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let root = CertifiedIssuer::self_signed(ca.clone(), key()).unwrap();
        let [own, other] =
            [(); 2].map(|()| CertifiedIssuer::signed_by(ca.clone(), key(), &root).unwrap());
        let leaf = CertificateParams::default().signed_by(&key(), &own).unwrap().der().clone();
        let roots = [CaRoot { root_cert: root.pem(), ..CaRoot::default() }];
        assert!(leads_to_root(&[leaf.clone(), own.der().clone()], &roots));
        assert!(!leads_to_root(&[leaf.clone(), other.der().clone()], &roots));
        assert!(!leads_to_root(&[leaf], &roots));
    }

    #[tokio::test]
    async fn detects_non_tls_listener_and_closed_port() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let number = listener.local_addr().unwrap().port();
        let greet = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(b"220 mail.example ESMTP\r\n").await.unwrap();
            assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
        };
        let (shown, ()) = tokio::join!(probe_sidecar_certificate("127.0.0.1", number, &[]), greet);
        assert_eq!(shown, SidecarProbe::NotSidecar);
        assert_eq!(probe_port("127.0.0.1", number).await, PortState::Open);
        // A bound socket that is not listening refuses connections and keeps other tests from using
        // the port.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let closed = socket.local_addr().unwrap().port();
        assert_eq!(probe_port("127.0.0.1", closed).await, PortState::Closed);
        let shown = probe_sidecar_certificate("127.0.0.1", closed, &[]).await;
        assert_eq!(shown, SidecarProbe::NoResponse(PortState::Closed));
    }
}
