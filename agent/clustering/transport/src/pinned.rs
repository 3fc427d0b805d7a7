//! Connects a new agent to a server that it knows only from the pin in a join token.

use std::{io, net::SocketAddr, sync::Arc};

use lictor_api::join_credential::Digest;
use lictor_runtime::Tasks;
use rustls::CertificateError;
use rustls_pki_types::CertificateDer;
use tokio::io::AsyncBufReadExt;
use tokio_rustls::TlsConnector;

use crate::{
    connections::{Connection, handshake},
    network,
    tls::pin::client_config,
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
    let config = client_config(pin).map_err(io::Error::other)?;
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
