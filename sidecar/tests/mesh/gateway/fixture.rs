//! A gateway whose HTTP and TCP listeners lead to one backend.

use std::net::SocketAddr;

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use lictor_api::mesh::v1::{self, Protocol};
use lictor_sidecar::Config;
use tokio::{net::TcpStream, task::JoinHandle, time::timeout};

use crate::support::{
    HOUR, HttpApplication, Running, Server, TEST_TIMEOUT, config, request, start, unused_address,
    wait_until_ready,
};

pub(super) const NAME: &str = "edge";
pub(super) const BACKEND: &str = "backend";

pub(super) struct Gateway {
    pub(super) server: Server,
    pub(super) running: Running,
    pub(super) http: SocketAddr,
    pub(super) tcp: SocketAddr,
}

impl Gateway {
    pub(super) async fn start(protocol: Protocol, endpoints: &[v1::Endpoint]) -> Self {
        Self::start_with(Server::start(HOUR), protocol, endpoints, |_| ()).await
    }

    pub(super) async fn start_with(
        server: Server,
        protocol: Protocol,
        endpoints: &[v1::Endpoint],
        adjust: impl FnOnce(&mut Config),
    ) -> Self {
        let http = unused_address();
        // A gateway has one listener for each port, whatever its address.
        let tcp = std::iter::repeat_with(unused_address).find(|it| it.port() != http.port());
        let tcp = tcp.unwrap();
        let listener = |address: SocketAddr, tcp_backend: &str| v1::GatewayListener {
            port: address.port().into(),
            addresses: vec![address.ip().to_string()],
            tcp_backend: tcp_backend.to_owned(),
            ..<_>::default()
        };
        server.mesh.update_sidecar_config(NAME, |config| {
            let listeners = vec![listener(http, ""), listener(tcp, BACKEND)];
            config.gateway = Some(v1::Gateway { listeners, ..<_>::default() });
            config.upstreams = vec![backend(BACKEND, endpoints)];
            let splits = vec![v1::Split { weight: 1, protocol: protocol.into(), ..<_>::default() }];
            let routes = vec![v1::Route { splits, ..<_>::default() }];
            config.routings = vec![v1::Routing { upstream: BACKEND.to_owned(), routes }];
            config.virtual_hosts = vec![v1::VirtualHost {
                id: "any".to_owned(),
                port: http.port().into(),
                hosts: vec!["*".to_owned()],
                routes: vec![v1::GatewayRoute {
                    splits: vec![split(BACKEND, 1)],
                    ..<_>::default()
                }],
                ..<_>::default()
            }];
        });
        let mut settings = config(server.address, NAME);
        adjust(&mut settings);
        let running = start(settings);
        wait_until_ready(&running).await;
        Self { server, running, http, tcp }
    }

    pub(super) fn update_settings(&self, change: impl FnOnce(&mut v1::Gateway)) {
        self.server.mesh.update_sidecar_config(NAME, |it| change(it.gateway.as_mut().unwrap()));
    }

    pub(super) fn publish_endpoints(&self, endpoints: &[v1::Endpoint]) {
        self.server.mesh.update_sidecar_config(NAME, |config| {
            config.upstreams[0].endpoints = endpoints.to_vec();
        });
    }

    /// Returns the response of the HTTP listener, with its head.
    pub(super) async fn get(&self) -> String {
        request(self.http, "GET /").await.unwrap()
    }

    /// Sends an HTTP request through the TCP listener. Returns an empty text after a reset.
    pub(super) async fn get_over_tcp(&self) -> String {
        request(self.tcp, "GET /").await.unwrap_or_default()
    }
}

pub(super) fn backend(id: &str, endpoints: &[v1::Endpoint]) -> v1::Upstream {
    v1::Upstream {
        id: id.to_owned(),
        service: id.to_owned(),
        endpoints: endpoints.to_vec(),
        is_gateway_backend: true,
        ..<_>::default()
    }
}

pub(super) fn split(id: &str, weight: u32) -> v1::GatewaySplit {
    v1::GatewaySplit { backend: id.to_owned(), service: id.to_owned(), weight, ..<_>::default() }
}

pub(super) fn certificate(id: &str, pair: (String, String)) -> v1::GatewayCertificate {
    let pair = v1::InlineKeyPair { certificate_pem: pair.0, private_key_pem: pair.1 };
    let source = Some(v1::gateway_certificate::Source::Inline(pair));
    v1::GatewayCertificate { id: id.to_owned(), source }
}

pub(super) fn first_bundle() -> v1::TrustedCas {
    v1::TrustedCas { bundles: vec![0], ..<_>::default() }
}

pub(super) fn plaintext(address: SocketAddr) -> v1::Endpoint {
    v1::Endpoint {
        address: address.ip().to_string(),
        port: address.port().into(),
        weight: 1,
        is_plaintext: true,
        ..<_>::default()
    }
}

/// Starts an application whose responses end with `name`.
pub(super) async fn start_named_application(name: &'static str) -> HttpApplication {
    HttpApplication::respond(move |_, _| {
        let length = name.len();
        format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{name}")
    })
    .await
}

pub(super) struct Http2Client {
    sender: h2::client::SendRequest<Bytes>,
    pub(super) connection: JoinHandle<Result<(), h2::Error>>,
}

impl Http2Client {
    pub(super) async fn connect(to: SocketAddr) -> Self {
        let stream = TcpStream::connect(to).await.unwrap();
        let (sender, connection) = h2::client::handshake(stream).await.unwrap();
        Self { sender, connection: tokio::spawn(connection) }
    }

    /// Sends a request without a body. Returns the response and its trailers.
    pub(super) async fn post(&mut self, content_type: &str) -> (Response<Vec<u8>>, HeaderMap) {
        let request = Request::post("http://test/").header("content-type", content_type);
        let exchange = async {
            let (response, _) = self.sender.send_request(request.body(()).unwrap(), true).unwrap();
            let (head, mut body) = response.await.unwrap().into_parts();
            let mut bytes = Vec::new();
            while let Some(data) = body.data().await {
                bytes.extend_from_slice(&data.unwrap());
            }
            let trailers = body.trailers().await.unwrap().unwrap_or_default();
            (Response::from_parts(head, bytes), trailers)
        };
        timeout(TEST_TIMEOUT, exchange).await.expect("a response in time")
    }
}
