//! A gateway's backends that terminate TLS themselves.

use std::net::SocketAddr;

use lictor_api::mesh::v1::{self, Protocol};
use rustls::version::{TLS12, TLS13};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::fixture::{BACKEND, Gateway, NAME, certificate, first_bundle, plaintext};
use crate::support::{
    Ca, HOUR, Server, destination, eventually, request, round_trip, start_counting_echo,
    start_tls_server, unused_address,
};

const SERVER_NAME: &str = "bank.test";

struct TlsGateway {
    gateway: Gateway,
    admin: SocketAddr,
}

impl TlsGateway {
    /// The endpoint is published with the TLS settings, so it never gets plaintext.
    async fn start(server: Server, protocol: Protocol, ca: &Ca, endpoint: v1::Endpoint) -> Self {
        let admin = unused_address();
        let gateway = Gateway::start_with(server, protocol, &[], |it| it.admin = Some(admin)).await;
        gateway.server.mesh.update_sidecar_config(NAME, |config| {
            config.upstreams[0].endpoints = vec![endpoint];
            let settings = config.gateway.as_mut().unwrap();
            settings.ca_bundles = vec![ca.pem()];
            settings.backend_tls = vec![v1::BackendTls {
                backend: BACKEND.to_owned(),
                cas: Some(first_bundle()),
                server_name: SERVER_NAME.to_owned(),
                ..<_>::default()
            }];
        });
        Self { gateway, admin }
    }

    async fn without_sidecar(ca: &Ca, application: SocketAddr) -> Self {
        Self::start(Server::start(HOUR), Protocol::Http, ca, plaintext(application)).await
    }

    async fn expect_page(&self, text: &str) {
        eventually(text, || async { self.gateway.get().await.contains(text) }).await;
    }

    async fn expect_failure(&self, text: &str) {
        eventually(text, || async {
            self.gateway.get().await.starts_with("HTTP/1.1 503 ")
                && request(self.admin, "GET /failures").await.unwrap().contains(text)
        })
        .await;
    }
}

async fn open_websocket(gateway: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(gateway).await.unwrap();
    let head = "GET / HTTP/1.1\r\nhost: test\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") {
        response.push(stream.read_u8().await.unwrap());
    }
    assert!(response.starts_with(b"HTTP/1.1 101 "), "{}", String::from_utf8_lossy(&response));
    stream
}

#[tokio::test]
async fn every_protocol_reaches_a_backend_with_and_without_a_sidecar() {
    let ca = Ca::new("bank");
    for (has_sidecar, version) in [(false, &TLS12), (false, &TLS13), (true, &TLS12), (true, &TLS13)]
    {
        for (protocol, page) in
            [(Protocol::Http, "alpn=http/1.1"), (Protocol::Http2, "alpn=h2 https://test/")]
        {
            let (server, application) =
                (Server::start(HOUR), start_tls_server(&ca, SERVER_NAME, version, None));
            let sidecar = destination(&server, "api", application).await;
            let endpoint = match has_sidecar {
                true => server.mesh.endpoint("api", sidecar.handle.public_address().unwrap()),
                false => plaintext(application),
            };
            let tls = TlsGateway::start(server, protocol, &ca, endpoint).await;
            tls.expect_page(page).await;
            assert!(tls.gateway.get_over_tcp().await.ends_with("alpn=none"));
            round_trip(&mut open_websocket(tls.gateway.http).await, &vec![7; 50_000]).await;
            if has_sidecar {
                tls.gateway.server.mesh.set_intentions("api", true, &[(NAME, false)]);
                tls.expect_page("HTTP/1.1 403 ").await;
            }
        }
    }
}

#[tokio::test]
async fn changed_settings_apply_to_pooled_connections() {
    let ca = Ca::new("bank");
    let tls =
        TlsGateway::without_sidecar(&ca, start_tls_server(&ca, SERVER_NAME, &TLS13, None)).await;
    tls.expect_page("alpn=").await;
    tls.gateway.update_settings(|it| it.ca_bundles = vec![Ca::new("other").pem()]);
    tls.expect_failure("add the server's CA to caCertificateRefs").await;
    tls.gateway.update_settings(|it| it.ca_bundles[0].push_str(&ca.pem()));
    tls.expect_page("alpn=").await;

    tls.gateway.update_settings(|it| it.backend_tls[0].uris = vec!["spiffe://other".to_owned()]);
    tls.expect_failure("correct hostname or subjectAltNames").await;
    tls.gateway.update_settings(|it| {
        it.backend_tls[0].server_name = "other.example".to_owned();
        it.backend_tls[0].dns_names = vec!["*.test".to_owned()];
    });
    tls.expect_page("alpn=").await;
}

#[tokio::test]
async fn unusable_cas_never_lead_to_plaintext() {
    let application = start_counting_echo().await;
    let tls = TlsGateway::without_sidecar(&Ca::new("bank"), application.address).await;
    tls.gateway.update_settings(|it| it.ca_bundles = vec!["damaged".to_owned()]);
    tls.expect_failure("not in PEM format").await;
    let connections = application.connections_and_bytes().0;
    tls.gateway.update_settings(|it| it.ca_bundles.clear());
    tls.expect_failure("no CA certificate is usable").await;
    tls.gateway.update_settings(|it| {
        it.backend_tls[0].cas.as_mut().unwrap().problem = "too large".to_owned()
    });
    tls.expect_failure("too large").await;
    assert_eq!(tls.gateway.get_over_tcp().await, "");
    assert_eq!(application.connections_and_bytes().0, connections);
}

#[tokio::test]
async fn gateway_presents_its_client_certificate() {
    let (ca, clients) = (Ca::new("bank"), Ca::new("clients"));
    let application = start_tls_server(&ca, SERVER_NAME, &TLS12, Some(&clients));
    let tls = TlsGateway::without_sidecar(&ca, application).await;
    tls.expect_failure("tls.backend.clientCertificateRef").await;
    tls.gateway.update_settings(|it| {
        it.certificates = vec![certificate("own", clients.server_leaf("edge.test"))];
        it.backend_certificate = "own".to_owned();
    });
    tls.expect_page("alpn=").await;
}
