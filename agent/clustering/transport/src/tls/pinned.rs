//! Connects a new agent to a server that it knows only from the pin in a join token.
//!
//! INVARIANT: the handshake fails unless the pinned CA has certified the peer under the pinned name,
//! so the token's secret reaches no other party.

use std::{io, net::SocketAddr, sync::Arc};

use lictor_api::{
    join_credential::{Digest, pin},
    tls::{Purpose, Roots, provider},
    verify_signatures,
};
use lictor_runtime::Tasks;
use rustls::{
    CertificateError, ClientConfig,
    client::danger::{ServerCertVerified, ServerCertVerifier},
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::io::AsyncBufReadExt;
use tokio_rustls::TlsConnector;

use super::role;
use crate::{
    connections::{Connection, handshake},
    network,
};

#[derive(Debug, thiserror::Error)]
pub enum PinnedConnectError {
    #[error("its CA does not match the join token, which is from another cluster or datacenter")]
    OtherCa,
    #[error(transparent)]
    Io(#[from] io::Error),
}

pub struct PinnedConnection {
    pub connection: Connection,
    /// The server's certificate, followed by its CAs.
    pub chain: Vec<CertificateDer<'static>>,
}

/// Opens a connection without a client certificate. The caller must set a timeout.
pub async fn connect(
    address: SocketAddr,
    pin: Digest,
) -> Result<PinnedConnection, PinnedConnectError> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(PinVerifier(pin)))
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let stream = network::connect(address).await?;
    let connected = TlsConnector::from(Arc::new(config)).connect(address.ip().into(), stream).await;
    let mut stream = connected.map_err(|error| {
        match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
                PinnedConnectError::OtherCa
            }
            _ => error.into(),
        }
    })?;
    // With TLS 1.3, a server rejects a missing certificate only after the handshake.
    stream.fill_buf().await?;
    let authority = address.to_string().parse().map_err(io::Error::other)?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
    Ok(PinnedConnection { connection: handshake(&Tasks::new(), stream, authority).await?, chain })
}

#[derive(Debug)]
struct PinVerifier(Digest);

impl ServerCertVerifier for PinVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let issuer = role::only_dns_name(end_entity)
            .and_then(|name| intermediates.first().filter(|ca| pin(ca, &name) == self.0));
        let mut pinned = Roots::empty();
        pinned.add(issuer.ok_or(CertificateError::UnknownIssuer)?.clone())?;
        pinned.verify(Purpose::Server, end_entity, &[], now)?;
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!(tls13);
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::tls::{own::OwnCertificate, server_ca::ServerCa};

    #[test]
    fn peer_needs_the_pinned_name_from_the_pinned_ca() {
        let [ours, other] = [(); 2].map(|()| ServerCa::generate_root().unwrap().0);
        let verifier = PinVerifier(pin(&ours.chain[0], "server.dc1.consul"));
        for (signer, presented, name, is_accepted) in [
            (&ours, &ours, "server.dc1.consul", true),
            (&ours, &ours, "client.dc1.consul", false),
            (&ours, &ours, "server.dc2.consul", false),
            (&other, &other, "server.dc1.consul", false),
            (&other, &ours, "server.dc1.consul", false),
        ] {
            let own = OwnCertificate::new(signer.clone(), name.to_owned()).unwrap();
            let leaf = own.sign(SystemTime::now()).unwrap().chain.remove(0);
            let host = ServerName::try_from("localhost").unwrap();
            let result =
                verifier.verify_server_cert(&leaf, &presented.chain, &host, &[], UnixTime::now());
            assert_eq!(result.is_ok(), is_accepted, "{name}");
        }
    }
}
