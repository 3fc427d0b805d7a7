//! A terminating gateway, a caller's sidecar, and TLS servers outside the mesh.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use bytes::Bytes;
use http::Response;
use lictor_api::{
    mesh::v1::{self, Protocol},
    tls::provider,
};
use lictor_sidecar::Config;
use rustls::{ServerConfig, SupportedProtocolVersion, server::WebPkiClientVerifier};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use crate::support::{
    Ca, HOUR, Running, Server, config, eventually, listen, request, start, unused_address,
    wait_until_ready,
};

pub(super) const GATEWAY: &str = "egress";
pub(super) const CALLER: &str = "egress-caller";

pub(super) struct Egress {
    pub(super) server: Server,
    address: SocketAddr,
    admin: SocketAddr,
    caller: Running,
    _gateway: Running,
}

impl Egress {
    pub(super) async fn start() -> Self {
        Self::start_with(Server::start(HOUR)).await
    }

    pub(super) async fn start_with(server: Server) -> Self {
        let (address, admin) = (unused_address(), unused_address());
        server.mesh.update_sidecar_config(GATEWAY, |config| {
            let addresses = vec![address.to_string()];
            let sni_listener = Some(v1::SniListener { addresses, terminates_tls: true });
            config.gateway = Some(v1::Gateway { sni_listener, ..<_>::default() });
        });
        let gateway = start(Config { admin: Some(admin), ..config(server.address, GATEWAY) });
        let caller = start(config(server.address, CALLER));
        wait_until_ready(&gateway).await;
        wait_until_ready(&caller).await;
        Self { server, address, admin, caller, _gateway: gateway }
    }

    /// Links a service that allows all callers. Returns the caller's local address for it.
    pub(super) async fn link(
        &self,
        service: &str,
        protocol: Protocol,
        tls: Option<v1::OriginTls>,
        endpoints: &[v1::Endpoint],
    ) -> SocketAddr {
        let inbound_http = (protocol != Protocol::Tcp)
            .then(|| v1::InboundHttp { protocol: protocol.into(), ..<_>::default() });
        self.server.mesh.update_sidecar_config(GATEWAY, |config| {
            config.linked_services.push(v1::LinkedService {
                service: service.to_owned(),
                problem: String::new(),
                proxy: Some(v1::Proxy { inbound_http, ..<_>::default() }),
                intentions: Some(v1::Intentions { default_allow: true, ..<_>::default() }),
                tls,
                rewrites_host: true,
                refuses_local_addresses: false,
            });
        });
        self.add_backend(service, "all", protocol, endpoints).await
    }

    /// Adds a server name of a linked service. Returns the caller's local address for it.
    pub(super) async fn add_backend(
        &self,
        service: &str,
        subset: &str,
        protocol: Protocol,
        endpoints: &[v1::Endpoint],
    ) -> SocketAddr {
        let (mesh, name) = (&self.server.mesh, format!("{subset}.{service}.test"));
        mesh.update_sidecar_config(GATEWAY, |config| {
            let (server_name, linked_service) = (name.clone(), service.to_owned());
            config.upstreams.push(v1::Upstream {
                id: name.clone(),
                service: service.to_owned(),
                endpoints: endpoints.to_vec(),
                is_gateway_backend: true,
                sni_route: Some(v1::SniRoute { server_name, linked_service }),
                ..<_>::default()
            });
        });
        let (bind, upstream) = (unused_address(), format!("{service}-{subset}"));
        let gateway = v1::Endpoint {
            server_name: name,
            gateway: GATEWAY.to_owned(),
            ..mesh.endpoint(service, self.address)
        };
        mesh.set_upstream(CALLER, &upstream, bind, &[gateway]);
        if protocol != Protocol::Tcp {
            mesh.update_sidecar_config(CALLER, |config| {
                let split = v1::Split { weight: 1, protocol: protocol.into(), ..<_>::default() };
                let routes = vec![v1::Route { splits: vec![split], ..<_>::default() }];
                let upstream = config.upstreams.last().unwrap().id.clone();
                config.routings.push(v1::Routing { upstream, routes });
            });
        }
        let is_listening = || async { self.caller.handle.upstream_address(&upstream).is_some() };
        eventually("the caller listens", is_listening).await;
        bind
    }

    pub(super) fn update(&self, service: &str, change: impl FnOnce(&mut v1::LinkedService)) {
        self.server.mesh.update_sidecar_config(GATEWAY, |config| {
            change(config.linked_services.iter_mut().find(|it| it.service == service).unwrap());
        });
    }

    /// Sends requests to `bind` until the gateway's failures include `text`.
    pub(super) async fn expect_failure(&self, bind: SocketAddr, text: &str) {
        eventually(text, || async {
            drop(request(bind, "GET /").await);
            self.failures().await.contains(text)
        })
        .await;
    }

    pub(super) async fn failures(&self) -> String {
        request(self.admin, "GET /failures").await.unwrap()
    }
}

/// Sends requests until a response includes `text`.
pub(super) async fn expect_page(bind: SocketAddr, line: &str, text: &str) {
    eventually(text, || async { request(bind, line).await.unwrap_or_default().contains(text) })
        .await;
}

pub(super) fn external(address: SocketAddr) -> v1::Endpoint {
    v1::Endpoint {
        address: address.ip().to_string(),
        port: address.port().into(),
        weight: 1,
        is_plaintext: true,
        ..<_>::default()
    }
}

/// Starts a server for `name` whose responses describe the TLS connection. It echoes after an
/// upgrade. With `clients`, it requires a certificate of that CA.
pub(super) fn start_tls_server(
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
