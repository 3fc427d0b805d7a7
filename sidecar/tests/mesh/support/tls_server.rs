//! An application that terminates TLS itself.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use bytes::Bytes;
use http::Response;
use lictor_api::tls::provider;
use rustls::{ServerConfig, SupportedProtocolVersion, server::WebPkiClientVerifier};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use super::{Ca, listen};

/// Starts a server for `name` whose responses describe the TLS connection. It echoes after an
/// upgrade. With `clients`, it requires a certificate of that CA.
pub(crate) fn start_tls_server(
    ca: &Ca,
    name: &str,
    version: &'static SupportedProtocolVersion,
    clients: Option<&Ca>,
) -> SocketAddr {
    let parse = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    let builder =
        ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[version]).unwrap();
    let builder = match clients {
        None => builder.with_no_client_auth(),
        Some(clients) => {
            let mut roots = rustls::RootCertStore::empty();
            roots.add(parse(&clients.pem())).unwrap();
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
            builder.with_client_cert_verifier(verifier.build().unwrap())
        }
    };
    let (certificate, key) = ca.server_leaf(name);
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
    let mut tls = builder.with_single_cert(vec![parse(&certificate)], key).unwrap();
    tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let (acceptor, listener) =
        (TlsAcceptor::from(Arc::new(tls)), listen(Ipv4Addr::LOCALHOST.into()));
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let handshake = acceptor.accept(stream);
            tokio::spawn(async move { serve_tls(handshake.await?).await });
        }
    });
    address
}

async fn serve_tls(mut stream: TlsStream<TcpStream>) -> io::Result<()> {
    let alpn = stream.get_ref().1.alpn_protocol().unwrap_or(b"none");
    let text = format!("alpn={}", String::from_utf8_lossy(alpn));
    if text == "alpn=h2" {
        let mut connection = h2::server::handshake(stream).await.map_err(io::Error::other)?;
        while let Some(Ok((request, mut respond))) = connection.accept().await {
            let mut body = respond.send_response(Response::new(()), false).unwrap();
            let (uri, scheme) = (request.uri(), &request.headers()["x-forwarded-proto"]);
            body.send_data(Bytes::from(format!("{text} {uri} {scheme:?}")), true).unwrap();
        }
        return Ok(());
    }
    loop {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await?);
        }
        if String::from_utf8_lossy(&head).contains("upgrade: websocket") {
            break;
        }
        let page = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{text}", text.len());
        stream.write_all(page.as_bytes()).await?;
        if text == "alpn=none" {
            return stream.shutdown().await;
        }
        stream.flush().await?;
    }
    let switch = "HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
    stream.write_all(switch.as_bytes()).await?;
    stream.flush().await?;
    let (mut read, mut write) = tokio::io::split(stream);
    tokio::io::copy(&mut read, &mut write).await.map(drop)
}
