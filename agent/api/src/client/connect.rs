//! Opens TCP and Unix socket connections, optionally with TLS. Host names are resolved by
//! [`crate::resolve`].

use std::{
    error::Error,
    fs,
    future::Future,
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    pin::Pin,
    sync::{Arc, LazyLock},
    task::{Context, Poll, Waker},
    time::Duration,
};

use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::connect::{Connected, Connection},
    rt::TokioIo,
};
use rustls::{
    ClientConfig,
    client::danger::{ServerCertVerified, ServerCertVerifier},
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject};
use tokio::{
    io::ReadBuf,
    net::{TcpStream, UnixStream},
    time::timeout,
};
use tower_service::Service;

use super::{Config, ConfigError};
use crate::{
    error::{NO_TLS, as_go, plain},
    resolve::{LookupError, connect_any, lookup_with_port},
    text_file,
    tls::{AnyServer, ControlPlaneVerifier, Roots, ServerVerifier, certified_key, provider},
};

/// Timeout for one connection attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) type Connector = HttpsConnector<Dialer>;

/// Returns the connector and the base URL for requests.
pub(super) fn connector(config: &Config) -> Result<(Connector, String), ConfigError> {
    let (scheme, target) = target(config)?;
    let (socket, base) = match target {
        Target::Unix(path) => (Some(path), format!("{scheme}://localhost")),
        Target::Authority(authority) => (None, format!("{scheme}://{authority}")),
    };
    let uri: Uri = base.parse().map_err(|_| ConfigError::Address(config.address.clone()))?;
    if uri.host().is_none_or(str::is_empty) {
        return Err(ConfigError::Address(config.address.clone()));
    }
    let tls_config = tls(config, scheme == "https")?;
    let builder = HttpsConnectorBuilder::new().with_tls_config(tls_config).https_or_http();
    let dial = Dialer { socket };
    let connector = match &config.tls_server_name {
        None => builder.enable_http1().wrap_connector(dial),
        Some(name) => {
            let name = ServerName::try_from(name.clone())
                .map_err(|_| ConfigError::Tls(format!("{name:?} is not a server name")))?;
            builder
                .with_server_name_resolver(hyper_rustls::FixedServerNameResolver::new(name))
                .enable_http1()
                .wrap_connector(dial)
        }
    };
    Ok((connector, base))
}

/// The agent's address: the path of a Unix socket, or `host:port`.
enum Target {
    Unix(PathBuf),
    Authority(String),
}

/// Parses the configured agent address into a URL scheme and the address to connect to.
fn target(config: &Config) -> Result<(&'static str, Target), ConfigError> {
    let address = if config.address.is_empty() { "127.0.0.1:8500" } else { &config.address };
    let plain = if config.tls { "https" } else { "http" };
    if let Some(path) = address.strip_prefix("unix://") {
        return Ok((plain, Target::Unix(PathBuf::from(path))));
    }
    let (scheme, authority) = match address.split_once("://") {
        None => (plain, address),
        Some(("http", authority)) => (plain, authority),
        Some(("https", authority)) => ("https", authority),
        Some(_) => return Err(ConfigError::Address(config.address.clone())),
    };
    Ok((scheme, Target::Authority(authority.trim_end_matches('/').to_owned())))
}

/// Error message for an HTTPS request to a plain HTTP port. It replaces [`NO_TLS`], and consists of
/// Go's message followed by a hint.
const HTTP_ONLY: &str =
    "http: server gave HTTP response to HTTPS client; write http:// in front of its address";

/// Returns the root cause of `error` in Go's wording, which scripts written for Consul's CLI
/// expect.
pub(super) fn reason(error: &(dyn Error + 'static)) -> String {
    let mut deepest = error;
    while let Some(source) = deepest.source() {
        if deepest.downcast_ref::<DialError>().is_some() {
            break;
        }
        deepest = source;
    }
    match plain(&deepest.to_string()) {
        text if text == NO_TLS => HTTP_ONLY.to_owned(),
        text => text.into_owned(),
    }
}

/// Opens connections to the agent. It uses the Unix socket if one is set, and TCP otherwise.
#[derive(Clone)]
pub(super) struct Dialer {
    socket: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("dial tcp {address}: connect: {}", go_text(.source))]
    Tcp { address: SocketAddr, source: io::Error },
    #[error("dial unix {}: connect: {}", path.display(), go_text(.source))]
    Unix { path: PathBuf, source: io::Error },
    #[error("dial tcp: lookup {host}: {}", go_lookup_text(.source))]
    Lookup { host: String, source: LookupError },
}

/// Formats a connection error in Go's wording.
fn go_text(error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::TimedOut { "i/o timeout".to_owned() } else { as_go(error) }
}

fn go_lookup_text(error: &LookupError) -> String {
    match error {
        LookupError::NoSuchHost(_) => "no such host".to_owned(),
        LookupError::Failed { source, .. } => source.to_string(),
    }
}

impl Service<Uri> for Dialer {
    type Response = Stream;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = Pin<Box<dyn Future<Output = Result<Stream, Self::Error>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let socket = self.socket.clone();
        Box::pin(async move {
            let opened = match socket {
                Some(path) => unix(&path).await,
                None => tcp(&uri).await,
            };
            Ok(opened?)
        })
    }
}

async fn unix(path: &Path) -> Result<Stream, DialError> {
    match UnixStream::connect(path).await {
        Ok(stream) => Ok(Stream::new(Socket::Unix(TokioIo::new(stream)))),
        Err(source) => Err(DialError::Unix { path: path.to_owned(), source }),
    }
}

async fn tcp(uri: &Uri) -> Result<Stream, DialError> {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let port = uri.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 });
    let unknown = |source| DialError::Lookup { host: host.to_owned(), source };
    let addresses = lookup_with_port(host, port).await.map_err(unknown)?;
    let connect = |address| async move {
        let failed = |source| DialError::Tcp { address, source };
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        let connected = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let stream = connected.map_err(failed)?;
        stream.set_nodelay(true).map_err(failed)?;
        Ok(Stream::new(Socket::Tcp(TokioIo::new(stream))))
    };
    let connected = connect_any(&addresses, connect).await;
    connected.unwrap_or_else(|| Err(unknown(LookupError::NoSuchHost(host.to_owned()))))
}

/// A TCP or Unix socket connection.
///
/// A server that rejects a connection may respond before it receives a request, and hyper treats
/// such a response as an error. This stream therefore delays reading it until the first write.
pub(super) struct Stream {
    socket: Socket,
    has_written: bool,
    /// The task that is waiting to read an early response.
    reader: Option<Waker>,
}

enum Socket {
    Tcp(TokioIo<TcpStream>),
    Unix(TokioIo<UnixStream>),
}

impl Stream {
    fn new(socket: Socket) -> Self {
        Self { socket, has_written: false, reader: None }
    }

    /// Returns whether response data arrived before the first write. EOF does not count, so it is
    /// reported immediately.
    fn has_early_response(&self, cx: &mut Context<'_>) -> bool {
        let Socket::Tcp(stream) = &self.socket else { return false };
        let mut byte = [0];
        !self.has_written
            && matches!(
                stream.inner().poll_peek(cx, &mut ReadBuf::new(&mut byte)),
                Poll::Ready(Ok(1..))
            )
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        if self.has_early_response(cx) {
            self.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        match &mut self.socket {
            Socket::Tcp(stream) => Pin::new(stream).poll_read(cx, buffer),
            Socket::Unix(stream) => Pin::new(stream).poll_read(cx, buffer),
        }
    }
}

impl Write for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = match &mut self.socket {
            Socket::Tcp(stream) => Pin::new(stream).poll_write(cx, bytes),
            Socket::Unix(stream) => Pin::new(stream).poll_write(cx, bytes),
        };
        if written.is_ready() {
            self.has_written = true;
            if let Some(reader) = self.reader.take() {
                reader.wake();
            }
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.socket {
            Socket::Tcp(stream) => Pin::new(stream).poll_flush(cx),
            Socket::Unix(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.socket {
            Socket::Tcp(stream) => Pin::new(stream).poll_shutdown(cx),
            Socket::Unix(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

/// Builds the TLS configuration. The system roots are used if no CA is configured.
fn tls(config: &Config, is_https: bool) -> Result<ClientConfig, ConfigError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| ConfigError::Tls(error.to_string()))?;
    let builder = if config.tls_skip_verify {
        builder.dangerous().with_custom_certificate_verifier(Arc::new(AnyServer))
    } else if config.ca_file.is_none() && config.ca_path.is_none() && config.ca_pem.is_none() {
        builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(SystemVerifier::new(is_https)))
    } else {
        let verifier = ControlPlaneVerifier(ServerVerifier(roots(config)?));
        builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
    };
    let (Some(cert), Some(key)) = (&config.client_cert, &config.client_key) else {
        return Ok(builder.with_no_client_auth());
    };
    let chain = parse_certificates(cert, &read_pem_file(cert)?)?;
    let key = PrivateKeyDer::from_pem_slice(&read_pem_file(key)?)
        .map_err(|error| ConfigError::File { path: key.clone(), problem: error.to_string() })?;
    let own = certified_key(chain, key).map_err(|error| ConfigError::Tls(error.to_string()))?;
    Ok(builder.with_client_cert_resolver(own))
}

/// Verifies servers with the system roots.
#[derive(Debug)]
struct SystemVerifier(LazyLock<ControlPlaneVerifier>);

impl SystemVerifier {
    /// Reading the roots takes as long as all other work of a short command. A client with an HTTP
    /// address therefore reads them only if it follows a redirect to HTTPS.
    fn new(is_https: bool) -> Self {
        let verifier = Self(LazyLock::new(Self::load));
        if is_https {
            LazyLock::force(&verifier.0);
        }
        verifier
    }

    /// Missing system roots are not an error. Each handshake then fails with an unknown issuer.
    fn load() -> ControlPlaneVerifier {
        let mut roots = Roots::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        ControlPlaneVerifier(ServerVerifier(roots))
    }
}

impl ServerCertVerifier for SystemVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.0.verify_server_cert(certificate, intermediates, name, ocsp_response, now)
    }

    crate::verify_signatures!();
}

/// Loads the configured CA certificates.
fn roots(config: &Config) -> Result<Roots, ConfigError> {
    let mut roots = Roots::empty();
    let mut given = Vec::new();
    if let Some(path) = &config.ca_file {
        given.extend(parse_certificates(path, &read_pem_file(path)?)?);
    }
    if let Some(directory) = &config.ca_path {
        for file in files(directory)? {
            given.extend(parse_certificates(&file, &read_pem_file(&file)?)?);
        }
    }
    if let Some(pem) = &config.ca_pem {
        given.extend(parse_certificates(Path::new("roots"), pem.as_bytes())?);
    }
    for certificate in given {
        roots.add(certificate).map_err(|error| ConfigError::Tls(error.to_string()))?;
    }
    Ok(roots)
}

/// Returns the paths of the regular files in `directory`.
fn files(directory: &Path) -> Result<Vec<PathBuf>, ConfigError> {
    let failed = |error: io::Error| {
        let (path, problem) = (directory.to_owned(), error.to_string());
        ConfigError::File { path, problem }
    };
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        if path.is_file() {
            files.push(path);
        }
    }
    Ok(files)
}

fn read_pem_file(path: &Path) -> Result<Vec<u8>, ConfigError> {
    text_file::read_bytes(path)
        .map_err(|error| ConfigError::File { path: path.to_owned(), problem: error.to_string() })
}

fn parse_certificates(
    path: &Path,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
    CertificateDer::pem_slice_iter(pem)
        .collect::<Result<_, _>>()
        .map_err(|error| ConfigError::File { path: path.to_owned(), problem: error.to_string() })
}
