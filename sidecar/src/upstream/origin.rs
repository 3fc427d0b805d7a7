//! TLS from a gateway to an application that terminates TLS itself.
//!
//! INVARIANT: sessions are never resumed, because resumption would skip the verification against
//! changed CAs.

use std::{io, net::SocketAddr, sync::Arc};

use lictor_api::{error::chain, tls::provider};
use lictor_copy::{Carrier, OriginTlsStream};
use lictor_sidecar_net::{
    dial::DnsCache,
    protocol::frame::Stream,
    tls::{certs::Identity, peer::Peer},
};
use rustls::{
    AlertDescription, CertificateError, ClientConfig,
    client::{Resumption, danger::ServerCertVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
};
use rustls_pki_types::ServerName;
use tokio::time::timeout;

use super::{
    cluster::Instance,
    connection::{self, Connected, Error, Purpose, Timeouts},
    pool::Connection,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HttpVersion {
    Http1,
    Http2,
}

/// The TLS configurations for one set of CAs and one client certificate.
#[derive(Debug)]
pub(crate) struct OriginClient {
    tcp: Arc<ClientConfig>,
    http1: Arc<ClientConfig>,
    http2: Arc<ClientConfig>,
    fixes: Fixes,
}

/// The advice for each cause of a failed handshake, in the terms of the user's configuration.
#[derive(Debug)]
pub(crate) struct Fixes {
    pub(crate) other_name: &'static str,
    pub(crate) unknown_ca: String,
    pub(crate) no_tls: &'static str,
    pub(crate) other_protocol: &'static str,
    pub(crate) refusal: &'static str,
    pub(crate) client_certificate: &'static str,
}

/// The TLS of a backend of an API gateway. An error is the reason why no connection can be made.
#[derive(Debug)]
pub(crate) struct BackendTls(pub(crate) Result<(OriginClient, ServerName<'static>), String>);

/// A TLS connection to an application, with its address, and with its sidecar if it has one.
pub(crate) type OriginConnection = (Box<OriginTlsStream>, SocketAddr, Option<Peer>);

impl HttpVersion {
    pub(crate) fn new(is_http2: bool) -> Self {
        if is_http2 { Self::Http2 } else { Self::Http1 }
    }
}

impl OriginClient {
    pub(crate) fn new(
        verifier: Arc<dyn ServerCertVerifier>,
        own: Option<Arc<CertifiedKey>>,
        fixes: Fixes,
    ) -> Result<Self, String> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| chain(&error))?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let mut tcp = match own {
            None => builder.with_no_client_auth(),
            Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
        };
        tcp.resumption = Resumption::disabled();
        let [http1, http2] = ["http/1.1", "h2"].map(|protocol| {
            let mut config = tcp.clone();
            config.alpn_protocols = vec![protocol.as_bytes().to_vec()];
            Arc::new(config)
        });
        Ok(Self { tcp: Arc::new(tcp), http1, http2, fixes })
    }

    /// Runs the handshake. `version` is `None` for a TCP stream.
    pub(crate) async fn connect(
        &self,
        carrier: Carrier,
        name: ServerName<'static>,
        version: Option<HttpVersion>,
    ) -> io::Result<Box<OriginTlsStream>> {
        let config = Arc::clone(match version {
            None => &self.tcp,
            Some(HttpVersion::Http1) => &self.http1,
            Some(HttpVersion::Http2) => &self.http2,
        });
        let secured =
            OriginTlsStream::connect(carrier, config, name, self.fixes.client_certificate);
        let stream = secured.await.map_err(|error| io::Error::other(self.explain(&error)))?;
        if version == Some(HttpVersion::Http2) && stream.alpn_protocol().is_none() {
            let fix = self.fixes.other_protocol;
            return Err(io::Error::other(format!(
                "the server does not offer HTTP/2 through ALPN; {fix}"
            )));
        }
        Ok(stream)
    }

    /// Describes a failed handshake and its fix.
    fn explain(&self, error: &io::Error) -> String {
        use CertificateError as Certificate;
        use rustls::Error as Tls;
        let (cause, fixes) = (chain(error), &self.fixes);
        let fix = match error.get_ref().and_then(|inner| inner.downcast_ref::<Tls>()) {
            Some(Tls::InvalidCertificate(
                Certificate::NotValidForName | Certificate::NotValidForNameContext { .. },
            )) => fixes.other_name,
            Some(Tls::InvalidCertificate(
                Certificate::UnknownIssuer | Certificate::BadSignature,
            )) => &fixes.unknown_ca,
            Some(Tls::InvalidMessage(_)) => fixes.no_tls,
            Some(Tls::AlertReceived(AlertDescription::NoApplicationProtocol)) => {
                fixes.other_protocol
            }
            Some(Tls::AlertReceived(AlertDescription::HandshakeFailure)) => fixes.refusal,
            Some(
                Tls::AlertReceived(AlertDescription::ProtocolVersion) | Tls::PeerIncompatible(_),
            ) => "the server must support TLS 1.2 or TLS 1.3",
            _ => return cause,
        };
        format!("{cause}; {fix}")
    }
}

impl BackendTls {
    /// Connects to an instance. If it has a sidecar, TLS runs inside a TCP stream of the mesh.
    pub(crate) async fn dial(
        &self,
        (dns, identity): (&DnsCache, &Arc<Identity>),
        instance: Arc<Instance>,
        timeouts: Timeouts,
        version: Option<HttpVersion>,
    ) -> Result<OriginConnection, Error> {
        let (client, name) = self
            .0
            .as_ref()
            .map_err(|problem| Error::Handshake(io::Error::other(problem.clone())))?;
        let port = instance.other_port();
        let connected = connection::connect(dns, identity, instance, timeouts, Purpose::InStream);
        let (carrier, address, sidecar) = match connected.await? {
            Connected::Plaintext(socket) => (Carrier::Tcp(socket.0), socket.1, None),
            Connected::Mesh(mut connected) => {
                connection::open_stream(&mut connected, Stream::Single, port, timeouts).await?;
                let Connection { stream, address, peer, .. } = *connected;
                (Carrier::Mesh(Box::new(stream)), address, Some(peer))
            }
        };
        let handshake = Box::pin(client.connect(carrier, name.clone(), version));
        let secured = timeout(timeouts.handshake, handshake).await;
        let secured = secured.map_err(|_| Error::TimedOut(timeouts.handshake))?;
        Ok((secured.map_err(Error::Handshake)?, address, sidecar))
    }
}
