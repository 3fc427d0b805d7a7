//! A test CA, its server certificates, and TLS clients that trust it.

use std::{
    io,
    net::TcpStream,
    sync::{Arc, LazyLock},
};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion,
    client::Resumption,
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, ServerName},
    version,
};

use super::http1::Transport;

pub(crate) type TlsConfig = Arc<ClientConfig>;
pub(crate) type TlsStream = StreamOwned<ClientConnection, TcpStream>;

static CA: LazyLock<CertifiedIssuer<'static, KeyPair>> = LazyLock::new(|| {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, "Test CA");
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap()
});

pub(crate) static TLS_12: LazyLock<TlsConfig> =
    LazyLock::new(|| Arc::new(client_config(CA.der().clone(), &version::TLS12)));
pub(crate) static TLS_13: LazyLock<TlsConfig> =
    LazyLock::new(|| Arc::new(client_config(CA.der().clone(), &version::TLS13)));

pub(crate) fn ca_pem() -> String {
    CA.pem()
}

/// A server certificate from the test CA.
pub(crate) struct Certificate {
    pub(crate) der: CertificateDer<'static>,
    pub(crate) pem: String,
    pub(crate) key_pem: String,
}

impl Certificate {
    pub(crate) fn issue(names: &[&str]) -> Self {
        Self::issue_until(names, 4096)
    }

    /// Returns a certificate that expires at the start of `year`.
    pub(crate) fn issue_until(names: &[&str], year: i32) -> Self {
        let key = KeyPair::generate().unwrap();
        let alternative_names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
        let mut parameters = CertificateParams::new(alternative_names).unwrap();
        parameters.distinguished_name.push(DnType::CommonName, names[0]);
        parameters.not_after = rcgen::date_time_ymd(year, 1, 1);
        let signed = parameters.signed_by(&key, &CA).unwrap();
        Self { der: signed.der().clone(), pem: signed.pem(), key_pem: key.serialize_pem() }
    }
}

/// Resumption is off, because a resumed session reports the certificate of an earlier handshake.
pub(crate) fn client_config(
    root: CertificateDer<'_>,
    version: &'static SupportedProtocolVersion,
) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add(root).unwrap();
    let mut config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(&[version])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.resumption = Resumption::disabled();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    config
}

pub(crate) fn server_name(host: &str) -> ServerName<'static> {
    ServerName::try_from(host.to_owned()).unwrap()
}

pub(crate) fn handshake(
    mut socket: TcpStream,
    config: &TlsConfig,
    host: &str,
) -> io::Result<TlsStream> {
    let mut session = ClientConnection::new(Arc::clone(config), server_name(host)).unwrap();
    while session.is_handshaking() {
        session.complete_io(&mut socket)?;
    }
    Ok(StreamOwned::new(session, socket))
}

pub(crate) fn peer_certificate(stream: &TlsStream) -> CertificateDer<'static> {
    stream.conn.peer_certificates().unwrap()[0].clone()
}

impl Transport for TlsStream {
    fn socket(&self) -> &TcpStream {
        &self.sock
    }
}
