//! The gRPC client for the agent or the servers. It connects over TCP or a Unix socket, with or
//! without TLS.
//!
//! [`Dialer`] replaces tonic's connector for two reasons. Static binaries have no NSS, so names go
//! through lictor's own resolver. And only the configured roots are trusted, which are reloaded for
//! every connection.
//!
//! HTTP/2 pings detect a dead peer within [`PING_INTERVAL`] plus [`PING_TIMEOUT`].

use std::{
    io,
    net::IpAddr,
    path::{Path, PathBuf},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use http::Uri;
use hyper_util::rt::TokioIo;
use lictor_api::{
    mesh::{ACL_TOKEN, AUTHORIZATION, v1::mesh_client::MeshClient},
    resolve::{connect_any, lookup_with_port},
    text_file,
    tls::{ControlPlaneVerifier, Roots, ServerVerifier},
};
use lictor_sidecar_net::tls::{self, unnamed::UnnamedAgent};
use rand::seq::SliceRandom as _;
use rustls::{ClientConfig, client::danger::ServerCertVerifier};
use rustls_pki_types::{CertificateDer, ServerName, pem::PemObject as _};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, UnixStream},
};
use tokio_rustls::TlsConnector;
use tonic::{
    Request,
    metadata::{Ascii, MetadataValue},
    transport::{Channel, Endpoint},
};

use crate::config::{Credential, ServerAddress, ServerTls, Servers, TrustedCas};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const PING_INTERVAL: Duration = Duration::from_secs(15);
const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a received message. It fits a configuration with about 500,000 instances.
pub(super) const MAX_MESSAGE_BYTES: usize = 64 * 1024 * 1024;

/// A failure to send a request to any server.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("failed to connect to {server}")]
    Connect { server: String, source: tonic::transport::Error },
    #[error("no server to connect to")]
    NoServer,
    #[error("failed to read the token file {path:?}")]
    TokenFile { path: PathBuf, source: io::Error },
    #[error("the token contains characters that are not valid in a header")]
    Token,
}

pub(crate) fn mesh_client(channel: Channel) -> MeshClient<Channel> {
    MeshClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

/// Tries the servers in turn, and returns a connection to the first that accepts.
///
/// # Errors
/// The error of the last server tried, or [`Error::NoServer`] if none is configured.
pub(crate) async fn connect(servers: &Servers) -> Result<Channel, Error> {
    let mut last = Error::NoServer;
    for address in connection_order(&servers.addresses) {
        let dialer = Dialer { target: Arc::new((address.clone(), servers.tls.clone())) };
        let origin = match address {
            ServerAddress::Tcp(uri) => uri.clone(),
            ServerAddress::Unix(_) => Uri::from_static("http://localhost"),
        };
        // Use `http` here so that tonic adds no TLS of its own. The dialer handles TLS.
        let endpoint = Endpoint::from_static("http://server.invalid")
            .origin(origin)
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .buffer_size(8);
        match endpoint.connect_with_connector(dialer).await {
            Ok(channel) => return Ok(channel),
            Err(source) => last = Error::Connect { server: address.to_string(), source },
        }
    }
    Err(last)
}

/// Shuffles the servers, with IP addresses before host names. An IP address works even if name
/// resolution fails.
fn connection_order(addresses: &[ServerAddress]) -> Vec<&ServerAddress> {
    let needs_no_lookup = |address: &ServerAddress| {
        let ServerAddress::Tcp(uri) = address else { return true };
        let host = uri.host().unwrap_or_default();
        host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
    };
    let mut addresses: Vec<&ServerAddress> = addresses.iter().collect();
    addresses.shuffle(&mut rand::rng());
    addresses.sort_by_key(|address| !needs_no_lookup(address));
    addresses
}

/// Returns whether all addresses are on this machine, as that of a client agent is.
pub(crate) fn are_local(addresses: &[ServerAddress]) -> bool {
    addresses.iter().all(|address| {
        let ServerAddress::Tcp(uri) = address else { return true };
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    })
}

/// Wraps `message` in a request with `credential` in its metadata.
///
/// # Errors
/// The token file cannot be read, or the token is not a valid header value.
pub(crate) async fn request<T>(credential: &Credential, message: T) -> Result<Request<T>, Error> {
    let mut request = Request::new(message);
    let (key, value) = match credential {
        Credential::Anonymous => return Ok(request),
        Credential::TokenFile(path) => {
            (AUTHORIZATION, format!("Bearer {}", read_token_file(path).await?))
        }
        Credential::AclToken(token) => (ACL_TOKEN, token.clone()),
        Credential::AclTokenFile(path) => (ACL_TOKEN, read_token_file(path).await?),
    };
    let mut value: MetadataValue<Ascii> = value.parse().map_err(|_| Error::Token)?;
    value.set_sensitive(true);
    request.metadata_mut().insert(key, value);
    Ok(request)
}

pub(super) async fn read_token_file(path: &Path) -> Result<String, Error> {
    let token = tokio::fs::read(path).await.and_then(text_file::decode_token);
    token.map_err(|source| Error::TokenFile { path: path.to_owned(), source })
}

/// Returns whether a status should stop a sidecar that is still starting, because a retry would get
/// the same response.
///
/// This is never true in a pod, where the token file and the pod's registration can still change.
/// The sidecar keeps retrying and reports the reason through its readiness. If it exited,
/// Kubernetes would only restart it with increasing delays.
pub(crate) fn is_fatal_at_startup(config: &Servers, code: tonic::Code) -> bool {
    let is_expected = code == tonic::Code::NotFound && config.registers_later;
    is_final(code) && !config.credential.is_of_pod() && !is_expected
}

pub(crate) fn rejects_token(status: &tonic::Status) -> bool {
    matches!(status.code(), tonic::Code::PermissionDenied | tonic::Code::Unauthenticated)
}

/// Returns whether a status rejects this sidecar, as opposed to reporting a temporary failure.
pub(crate) fn is_final(code: tonic::Code) -> bool {
    use tonic::Code;
    matches!(
        code,
        Code::PermissionDenied
            | Code::Unauthenticated
            | Code::InvalidArgument
            | Code::NotFound
            | Code::FailedPrecondition
            | Code::Unimplemented
    )
}

/// Opens a byte stream to one server for tonic.
#[derive(Debug, Clone)]
struct Dialer {
    target: Arc<(ServerAddress, Option<ServerTls>)>,
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

type DialResult = io::Result<TokioIo<Box<dyn Stream>>>;

impl tower_service::Service<Uri> for Dialer {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = DialResult> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let target = Arc::clone(&self.target);
        Box::pin(async move {
            let (address, server_tls) = &*target;
            let dial = async {
                let (plain, allows_tls): (Box<dyn Stream>, bool) = match address {
                    ServerAddress::Tcp(uri) => {
                        (Box::new(dial_tcp(uri).await?), uri.scheme_str() == Some("https"))
                    }
                    ServerAddress::Unix(path) => (Box::new(UnixStream::connect(path).await?), true),
                };
                let stream: Box<dyn Stream> = match server_tls {
                    Some(settings) if allows_tls => Box::new(dial_tls(plain, settings).await?),
                    _ => plain,
                };
                Ok(TokioIo::new(stream))
            };
            let timed_out = || {
                let reason = format!("no response within {CONNECT_TIMEOUT:?}");
                io::Error::new(io::ErrorKind::TimedOut, reason)
            };
            tokio::time::timeout(CONNECT_TIMEOUT, dial).await.map_err(|_| timed_out())?
        })
    }
}

async fn dial_tcp(uri: &Uri) -> io::Result<TcpStream> {
    let secure = uri.scheme_str() == Some("https");
    let port = uri.port_u16().unwrap_or(if secure { 8503 } else { 8500 });
    let mut addresses =
        lookup_with_port(uri.host().unwrap_or_default(), port).await.map_err(io::Error::other)?;
    addresses.shuffle(&mut rand::rng());
    let connect =
        |address| async move { io::Result::Ok((TcpStream::connect(address).await?, address)) };
    let connected = connect_any(&addresses, connect).await;
    let (tcp, dialed) = connected.ok_or(io::ErrorKind::AddrNotAvailable)??;
    super::socket_balancer::observe(&tcp, dialed);
    tcp.set_nodelay(true)?;
    Ok(tcp)
}

async fn dial_tls(plain: Box<dyn Stream>, settings: &ServerTls) -> io::Result<impl Stream + use<>> {
    let pem = match &settings.roots {
        TrustedCas::Pem(text) => text.clone().into_bytes(),
        TrustedCas::File(path) => {
            tokio::fs::read(path).await.and_then(text_file::to_utf8).map_err(|error| {
                io::Error::new(error.kind(), format!("failed to read {path:?}: {error}"))
            })?
        }
    };
    let mut roots = Roots::empty();
    for certificate in CertificateDer::pem_slice_iter(&pem) {
        roots.add(certificate.map_err(io::Error::other)?).map_err(io::Error::other)?;
    }
    let builder = ClientConfig::builder_with_provider(tls::provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(io::Error::other)?;
    let verifier: Arc<dyn ServerCertVerifier> = match settings.server_name {
        Some(_) => Arc::new(ControlPlaneVerifier(ServerVerifier(roots))),
        None => Arc::new(UnnamedAgent(roots)),
    };
    let mut config =
        builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let name = settings.server_name.clone().unwrap_or_else(|| "localhost".to_owned());
    let name = ServerName::try_from(name).map_err(io::Error::other)?;
    TlsConnector::from(Arc::new(config)).connect(name, plain).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tries_ip_addresses_before_host_names() {
        let uris = ["https://server.mesh.svc:8503", "https://10.96.0.7:8503", "http://[::1]"];
        let uris = uris.map(|uri| uri.parse::<ServerAddress>().unwrap());
        for _ in 0..20 {
            assert_eq!(connection_order(&uris)[2], &uris[0]);
        }
    }

    #[tokio::test]
    async fn rereads_acl_token_file_for_each_request() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let credential = Credential::AclTokenFile(file.path().to_owned());
        for token in ["old", "new"] {
            std::fs::write(file.path(), format!("{token}\n")).unwrap();
            let request = request(&credential, ()).await.unwrap();
            assert_eq!(request.metadata().get(ACL_TOKEN).unwrap().to_str().unwrap(), token);
        }
    }
}
