//! A gateway's listeners that share a TLS port, and the certificates of their clients.

use std::{io, net::SocketAddr};

use lictor_api::mesh::v1::{self, Protocol, listener_section::Mode};
use rustls::version::TLS13;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::client::TlsStream;

use super::fixture::{Gateway, NAME, backend, certificate, first_bundle, plaintext, split};
use crate::support::{
    Ca, HttpApplication, TEST_TIMEOUT, eventually, round_trip, start_echo_server, start_tls_server,
    tls_handshake_for,
};

const OK: &str = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 2\r\n\r\nok";
type KeyPair = (String, String);

/// One port with HTTPS for `*.test` and `admin.test`, TLS termination for `echo.test`, and
/// passthrough for `bank.test`.
struct SharedPort {
    gateway: Gateway,
    application: HttpApplication,
}

impl SharedPort {
    async fn start() -> Self {
        let (application, ca) = (HttpApplication::start(OK).await, Ca::new("edge"));
        let gateway = Gateway::start(Protocol::Http, &[plaintext(application.address)]).await;
        let (echo, bank) =
            (start_echo_server().await, start_tls_server(&ca, "bank.test", &TLS13, None));
        gateway.server.mesh.update_sidecar_config(NAME, |config| {
            let port = config.virtual_hosts[0].port;
            for (host, address) in [("echo.test", echo), ("bank.test", bank)] {
                config.upstreams.push(backend(host, &[plaintext(address)]));
                let routes =
                    vec![v1::GatewayRoute { splits: vec![split(host, 1)], ..<_>::default() }];
                let (id, hosts) = (host.to_owned(), vec![host.to_owned()]);
                config.virtual_hosts.push(v1::VirtualHost {
                    id,
                    port,
                    hosts,
                    routes,
                    ..<_>::default()
                });
            }
            let settings = config.gateway.as_mut().unwrap();
            settings.certificates = vec![certificate("own", ca.server_leaf("*.test"))];
            let certificates =
                vec![v1::ListenerCertificate { id: "own".to_owned(), ..<_>::default() }];
            settings.listeners[0].tls = Some(v1::GatewayTls { certificates, ..<_>::default() });
            let sections = [
                ("*.test", Mode::Https),
                ("admin.test", Mode::Https),
                ("echo.test", Mode::Terminate),
                ("bank.test", Mode::Passthrough),
            ];
            let section = |(host, mode): (&str, Mode)| v1::ListenerSection {
                host: host.to_owned(),
                mode: mode.into(),
            };
            settings.listeners[0].sections = sections.map(section).into();
        });
        let shared = Self { gateway, application };
        eventually("the port serves TLS", || async { shared.get(None).await.ends_with("ok") })
            .await;
        shared
    }

    async fn connect(&self, name: &str, own: Option<KeyPair>) -> io::Result<TlsStream<TcpStream>> {
        tls_handshake_for(name, TcpStream::connect(self.gateway.http).await?, own, &[]).await
    }

    /// Sends a request with forged certificate headers. Returns an empty text after a TLS error.
    async fn request(&self, name: &str, host: &str, own: Option<KeyPair>) -> String {
        let mut page = String::new();
        let exchange = async {
            let mut stream = self.connect(name, own).await?;
            let forged = "x-forwarded-client-cert: forged\r\nx-lictor-client-cert: forged";
            let head =
                format!("GET / HTTP/1.1\r\nhost: {host}\r\n{forged}\r\nconnection: close\r\n\r\n");
            stream.write_all(head.as_bytes()).await?;
            stream.read_to_string(&mut page).await
        };
        drop(timeout(TEST_TIMEOUT, exchange).await.expect("a response in time"));
        page
    }

    async fn get(&self, own: Option<KeyPair>) -> String {
        self.request("www.test", "www.test", own).await
    }

    fn verify_clients(&self, ca: &Ca, is_optional: bool) {
        self.gateway.update_settings(|it| {
            it.ca_bundles = vec![ca.pem()];
            let tls = it.listeners[0].tls.as_mut().unwrap();
            (tls.client_cas, tls.admits_unverified_clients) = (Some(first_bundle()), is_optional);
        });
    }

    /// Returns how often the last request's head names the client and the forged value.
    fn last_certificate_headers(&self) -> [usize; 2] {
        let head = self.application.request_heads().pop().unwrap();
        [";DNS=alice.test", "forged"].map(|text| head.matches(text).count())
    }
}

async fn echo(stream: &mut TlsStream<TcpStream>) -> io::Result<u8> {
    stream.write_all(b"x").await?;
    timeout(TEST_TIMEOUT, stream.read_u8()).await.expect("an echo in time")
}

async fn expect_reset(mut stream: impl AsyncRead + Unpin) {
    let read = timeout(TEST_TIMEOUT, stream.read_u8()).await.expect("the connection ends");
    assert_eq!(read.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn server_name_selects_the_listener() {
    let port = SharedPort::start().await;
    assert_eq!(echo(&mut port.connect("echo.test", None).await.unwrap()).await.unwrap(), b'x');
    assert!(port.request("bank.test", "any", None).await.ends_with("alpn=none"));
    for (name, host, status) in [
        ("www.test", "shop.test", 200),
        ("admin.test", "admin.test", 200),
        ("www.test", "admin.test", 421),
        ("www.test", "ADMIN.test:443", 421),
        ("admin.test", "www.test", 421),
        ("www.test", "bank.test", 421),
        ("127.0.0.1", "echo.test", 421),
    ] {
        let page = port.request(name, host, None).await;
        assert!(page.starts_with(&format!("HTTP/1.1 {status} ")), "{name} {host}: {page}");
    }
}

#[tokio::test]
async fn only_verified_clients_are_admitted_and_named_to_the_backend() {
    let (port, ca) = (SharedPort::start().await, Ca::new("clients"));
    let (alice, stranger) =
        (ca.server_leaf("alice.test"), Ca::new("other").server_leaf("alice.test"));
    port.verify_clients(&ca, false);
    eventually("a certificate is required", || async { port.get(None).await.is_empty() }).await;
    assert_eq!(port.get(Some(stranger.clone())).await, "");
    assert!(port.get(Some(alice.clone())).await.ends_with("ok"));
    assert_eq!(port.last_certificate_headers(), [2, 0]);
    assert!(port.request("bank.test", "any", None).await.ends_with("alpn=none"));

    port.verify_clients(&ca, true);
    eventually("a certificate is optional", || async { port.get(None).await.ends_with("ok") })
        .await;
    for (own, expected) in [(None, [0, 0]), (Some(stranger), [0, 0]), (Some(alice.clone()), [2, 0])]
    {
        assert!(port.get(own).await.ends_with("ok"));
        assert_eq!(port.last_certificate_headers(), expected);
    }

    port.verify_clients(&ca, false);
    port.gateway.update_settings(|it| it.ca_bundles = vec!["damaged".to_owned()]);
    eventually("no client is admitted", || async {
        port.get(Some(alice.clone())).await.is_empty()
    })
    .await;
}

#[tokio::test]
async fn new_cas_end_the_connections_that_they_reject() {
    let (port, old, new) = (SharedPort::start().await, Ca::new("old"), Ca::new("new"));
    let mut anonymous = port.connect("echo.test", None).await.unwrap();
    echo(&mut anonymous).await.unwrap();
    port.verify_clients(&old, false);
    expect_reset(anonymous).await;

    let mut tcp = port.connect("echo.test", Some(old.server_leaf("alice.test"))).await.unwrap();
    let http = port.connect("www.test", Some(old.server_leaf("alice.test"))).await.unwrap();
    port.gateway.update_settings(|it| it.ca_bundles[0].push_str(&new.pem()));
    let admits_new = || async { port.get(Some(new.server_leaf("bob.test"))).await.ends_with("ok") };
    eventually("the second CA is trusted", admits_new).await;
    echo(&mut tcp).await.unwrap();
    port.verify_clients(&new, false);
    expect_reset(tcp).await;
    expect_reset(http).await;
}

#[tokio::test]
async fn new_denial_ends_an_open_tcp_connection() {
    let gateway = Gateway::start(Protocol::Http, &[plaintext(start_echo_server().await)]).await;
    let mut stream = TcpStream::connect(gateway.tcp).await.unwrap();
    round_trip(&mut stream, b"before").await;
    let client: SocketAddr = stream.local_addr().unwrap();
    gateway.update_settings(|it| {
        let (id, denied_networks) = ("guard".to_owned(), vec![client.ip().to_string()]);
        it.listeners[1].access_policies = vec![id.clone()];
        it.access_policies = vec![v1::AccessPolicy { id, denied_networks, ..<_>::default() }];
    });
    expect_reset(stream).await;
}
