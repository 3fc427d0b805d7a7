//! TLS peers that are not lictor sidecars: a client that presents any certificate and does not
//! verify the server, and echo servers.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use lictor_api::tls::AnyServer;
use rustls::{ClientConfig, ServerConfig, crypto::CryptoProvider};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_rustls::{TlsAcceptor, TlsConnector, server::TlsStream};

use super::TEST_TIMEOUT;

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

/// Parses a certificate and its private key from PEM.
fn parse_pem_identity(
    (chain, key): (String, String),
) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
    let certificate = CertificateDer::from_pem_slice(chain.as_bytes()).unwrap();
    (vec![certificate], PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap())
}

fn alpn_names(protocols: &[&str]) -> Vec<Vec<u8>> {
    protocols.iter().map(|name| name.as_bytes().to_vec()).collect()
}

/// Sends six bytes over TLS to a sidecar's public listener, and returns how many bytes come back.
pub(crate) async fn tls_echo(
    public: SocketAddr,
    certificate: Option<(String, String)>,
) -> io::Result<usize> {
    tls_echo_with_alpn(public, certificate, &[]).await
}

/// Like [`tls_echo`], but offers these ALPN protocols.
pub(crate) async fn tls_echo_with_alpn(
    public: SocketAddr,
    certificate: Option<(String, String)>,
    protocols: &[&str],
) -> io::Result<usize> {
    let talk = async {
        let mut tls = tls_connect(public, certificate, protocols).await?;
        tls.write_all(b"hello!").await?;
        tls.flush().await?;
        tls.read(&mut [0; 16]).await
    };
    timeout(TEST_TIMEOUT, talk).await.expect("a response in time")
}

pub(crate) async fn tls_connect(
    public: SocketAddr,
    certificate: Option<(String, String)>,
    protocols: &[&str],
) -> io::Result<tokio_rustls::client::TlsStream<TcpStream>> {
    tls_handshake(TcpStream::connect(public).await?, certificate, protocols).await
}

pub(crate) async fn tls_handshake(
    tcp: TcpStream,
    certificate: Option<(String, String)>,
    protocols: &[&str],
) -> io::Result<tokio_rustls::client::TlsStream<TcpStream>> {
    let address = tcp.peer_addr()?.ip().to_string();
    tls_handshake_for(&address, tcp, certificate, protocols).await
}

/// Like [`tls_handshake`], but sends a server name.
pub(crate) async fn tls_handshake_for(
    name: &str,
    tcp: TcpStream,
    certificate: Option<(String, String)>,
    protocols: &[&str],
) -> io::Result<tokio_rustls::client::TlsStream<TcpStream>> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyServer));
    let mut tls = match certificate.map(parse_pem_identity) {
        None => builder.with_no_client_auth(),
        Some((chain, key)) => builder.with_client_auth_cert(chain, key).unwrap(),
    };
    tls.alpn_protocols = alpn_names(protocols);
    let name = ServerName::try_from(name.to_owned()).unwrap();
    TlsConnector::from(Arc::new(tls)).connect(name, tcp).await
}

/// Starts a TLS server that imitates a third-party proxy and supports only the given ALPN
/// protocols. It sends `other:` on each connection and then echoes.
pub(crate) async fn start_third_party_proxy(
    certificate: (String, String),
    protocols: &[&str],
) -> SocketAddr {
    async fn greet_and_echo(mut stream: TlsStream<TcpStream>) -> io::Result<()> {
        stream.write_all(b"other:").await?;
        echo_tls_stream(stream).await
    }
    serve(certificate, protocols, greet_and_echo).await
}

/// Starts an echo server that acts like an older sidecar: it speaks the sidecar protocol `mesh/1`,
/// but supports neither connection reuse nor target ports.
pub(crate) async fn start_sidecar_without_reuse(certificate: (String, String)) -> SocketAddr {
    async fn answer(mut stream: TlsStream<TcpStream>) -> io::Result<()> {
        let mut header = [0; 4];
        stream.read_exact(&mut header).await?;
        let mut body = vec![0; header[3].into()];
        stream.read_exact(&mut body).await?;
        if header[..3] != [1, 1, 0] || body[0] != 0 {
            stream.write_all(&[1, 2, 0, 1, 3]).await?;
            return stream.flush().await;
        }
        stream.write_all(&[1, 2, 0, 1, 0]).await?;
        echo_tls_stream(stream).await
    }
    serve(certificate, &["mesh/1"], answer).await
}

async fn echo_tls_stream(stream: TlsStream<TcpStream>) -> io::Result<()> {
    let (mut read, mut write) = tokio::io::split(stream);
    tokio::io::copy(&mut read, &mut write).await?;
    write.shutdown().await
}

/// Starts a TLS server with these ALPN protocols, and runs `talk` on each connection.
async fn serve<F: Future<Output = io::Result<()>> + Send + 'static>(
    certificate: (String, String),
    protocols: &[&str],
    talk: fn(TlsStream<TcpStream>) -> F,
) -> SocketAddr {
    let (chain, key) = parse_pem_identity(certificate);
    let mut tls = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .unwrap();
    tls.alpn_protocols = alpn_names(protocols);
    let acceptor = TlsAcceptor::from(Arc::new(tls));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let accept = acceptor.accept(stream);
            tokio::spawn(async move { talk(accept.await?).await });
        }
    });
    address
}
