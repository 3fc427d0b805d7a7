//! Reads a key set from a file or downloads it, within limits on size and time.
//!
//! Errors name only the host of a URL, because the rest of the URL can contain a secret.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Request, StatusCode, header};
use lictor_api::{
    error::chain,
    mesh::v1::{self, remote_key_set::TrustedCa},
    text_file,
    tls::{Roots, ServerVerifier, provider},
};
use lictor_sidecar_net::{fetch::Failure, http_client, tls::system_cas};
use rustls::ClientConfig;
use rustls_pki_types::{CertificateDer, ServerName, pem::PemObject as _};
use tokio::{fs, io::AsyncReadExt as _, net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::either::Either;
use url::{Position, Url};

use crate::{connector::Connector, key_health::ProviderHealth};

const MAX_DOCUMENT_BYTES: usize = 1024 * 1024;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

type KeyServerStream = Either<TcpStream, TlsStream<TcpStream>>;

/// Converts a setting in milliseconds, for which 0 selects the default.
pub(super) fn millis_or(millis: u64, default: Duration) -> Duration {
    if millis == 0 { default } else { Duration::from_millis(millis) }
}

pub(super) async fn read_small_file(path: &str) -> Result<Vec<u8>, Failure> {
    let read = async {
        // Opening a named pipe could block a thread forever.
        if !fs::metadata(path).await?.is_file() {
            return Err(Failure::from("it is not a regular file"));
        }
        let mut content = Vec::new();
        let mut file = fs::File::open(path).await?.take(MAX_DOCUMENT_BYTES as u64 + 1);
        if file.read_to_end(&mut content).await? > MAX_DOCUMENT_BYTES {
            return Err(format!("it is larger than {MAX_DOCUMENT_BYTES} bytes").into());
        }
        Ok(text_file::to_utf8(content)?)
    };
    let content = within(DEFAULT_TIMEOUT, read).await;
    content.map_err(|error| format!("cannot read {path}: {error}").into())
}

/// Downloads the key set once. Redirects are not followed.
pub(super) async fn download_key_set(
    remote: &v1::RemoteKeySet,
    connector: &Connector,
    health: &ProviderHealth,
) -> Result<Vec<u8>, Failure> {
    let url = Url::parse(&remote.url).map_err(|error| format!("the URL is invalid: {error}"))?;
    let download = async {
        let connecting = Box::pin(connect_to_key_server(&url, remote, connector, health));
        let connect_timeout = millis_or(remote.connect_timeout_ms.into(), DEFAULT_TIMEOUT);
        let stream = within(connect_timeout, connecting).await?;
        let request_timeout = millis_or(remote.request_timeout_ms.into(), DEFAULT_TIMEOUT);
        within(request_timeout, Box::pin(request_document(&url, stream))).await
    };
    let server = &url[Position::BeforeHost..Position::AfterPort];
    download.await.map_err(|error| format!("download from {server}: {}", chain(&*error)).into())
}

async fn within<T>(
    limit: Duration,
    operation: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    timeout(limit, operation).await.map_err(|_| format!("timed out after {limit:?}"))?
}

async fn connect_to_key_server(
    url: &Url,
    remote: &v1::RemoteKeySet,
    connector: &Connector,
    health: &ProviderHealth,
) -> Result<KeyServerStream, Failure> {
    let (scheme @ ("http" | "https"), Some(host), Some(port)) =
        (url.scheme(), url.host_str(), url.port_or_known_default())
    else {
        return Err("the URL must start with http:// or https://".into());
    };
    if scheme == "http" {
        return Ok(Either::Left(connector.connect(host, port).await?));
    }
    let roots = load_roots(remote.trusted_ca.as_ref(), health).await?;
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier(roots)))
        .with_no_client_auth();
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
    let stream = connector.connect(host, port).await?;
    Ok(Either::Right(TlsConnector::from(Arc::new(config)).connect(name, stream).await?))
}

async fn load_roots(
    trusted_ca: Option<&TrustedCa>,
    health: &ProviderHealth,
) -> Result<Roots, Failure> {
    let mut roots = Roots::empty();
    let pem = match trusted_ca {
        Some(TrustedCa::CaPem(pem)) => pem.clone().into_bytes(),
        Some(TrustedCa::CaFile(path)) => read_small_file(path).await?,
        Some(TrustedCa::CaEnvironmentVariable(name)) => std::env::var(name)
            .map_err(|_| format!("the environment variable {name} with the CA is not set"))?
            .into_bytes(),
        None => {
            roots.add_parsable_certificates(system_cas::load().await);
            if roots.is_empty() {
                return Err(
                    "this host has no root certificates; set the provider's TrustedCA".into()
                );
            }
            return Ok(roots);
        }
    };
    health.record_ca(&pem);
    for certificate in CertificateDer::pem_slice_iter(&pem) {
        roots.add(certificate.map_err(|_| "the provider's TrustedCA is not valid PEM")?)?;
    }
    if roots.is_empty() {
        return Err("the provider's TrustedCA contains no certificate".into());
    }
    Ok(roots)
}

async fn request_document(url: &Url, stream: KeyServerStream) -> Result<Vec<u8>, Failure> {
    let request = Request::get(&url[Position::BeforePath..Position::AfterQuery])
        .header(header::HOST, &url[Position::BeforeHost..Position::AfterPort])
        .header(header::USER_AGENT, "lictor-sidecar")
        .body(Bytes::new())?;
    let response = http_client::send_once(stream, request, MAX_DOCUMENT_BYTES, None).await?;
    if response.status() != StatusCode::OK {
        return Err(format!("the response has status {}", response.status()).into());
    }
    Ok(response.into_body().into_complete()?.into())
}
