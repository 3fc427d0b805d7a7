//! Handshake helpers for inbound and outbound connections. They classify TLS failures and read the
//! peer's first `mesh/1` frame. They are not in the `tls` module, so that it does not depend on the
//! `outcome` module.

use std::io;

use lictor_sidecar_base::outcome::{Class, FailureCause, Outcome};
use rustls::{AlertDescription, CertificateError, PeerIncompatible};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::{
    protocol::frame::{self, Decoded, Frame, MAX_FRAME_BYTES},
    tls::spiffe::VerifyError,
};

/// Error message for a peer that offers only older TLS versions. An Envoy client does this by
/// default.
const TLS_1_3_REQUIRED_MESSAGE: &str = "the peer does not support TLS 1.3, which the mesh requires; \
                            in Envoy, set tls_maximum_protocol_version: TLSv1_3";

/// Converts a TLS handshake error into a connection outcome. The result is `IdentityRefused` if the
/// peer's certificate was rejected, and `HandshakeFailed` otherwise.
pub fn failure(error: &io::Error) -> Outcome {
    use rustls::Error as Tls;
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Tls>()) {
        Some(Tls::InvalidCertificate(CertificateError::Other(other))) => {
            match other.0.downcast_ref::<VerifyError>() {
                Some(refused) => Outcome::because(Class::IdentityRefused, refused),
                None => Outcome::because(Class::IdentityRefused, error),
            }
        }
        Some(Tls::InvalidCertificate(_) | Tls::NoCertificatesPresented) => {
            Outcome::because(Class::IdentityRefused, error)
        }
        Some(
            Tls::AlertReceived(AlertDescription::ProtocolVersion)
            | Tls::PeerIncompatible(
                PeerIncompatible::ServerDoesNotSupportTls12Or13
                | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
                | PeerIncompatible::SupportedVersionsExtensionRequired
                | PeerIncompatible::Tls12NotOffered
                | PeerIncompatible::Tls12NotOfferedOrEnabled,
            ),
        ) => Outcome::because(Class::HandshakeFailed, TLS_1_3_REQUIRED_MESSAGE)
            .with_cause(FailureCause::OldTlsVersion),
        _ => Outcome::because(Class::HandshakeFailed, error),
    }
}

/// Reads the first `mesh/1` frame from the peer, which may arrive in several parts.
#[derive(Debug, Default)]
pub struct FirstFrameReader {
    bytes: [u8; MAX_FRAME_BYTES],
    length: usize,
}

impl FirstFrameReader {
    /// Reads one frame, and no bytes after it.
    ///
    /// # Errors
    /// The connection failed or closed first, or the bytes are not a frame. An alert from the peer,
    /// including close_notify, is wrapped as [`rustls::Error::AlertReceived`].
    ///
    /// # Cancel safety
    /// Cancel safe: partial input is kept.
    pub async fn receive(
        &mut self,
        stream: &mut (dyn AsyncRead + Send + Unpin),
    ) -> io::Result<Frame> {
        loop {
            let end = match frame::decode(&self.bytes[..self.length]) {
                Ok(Decoded::Frame(frame)) => return Ok(frame),
                Ok(Decoded::Missing(count)) => self.length + count,
                Err(invalid) => return Err(io::Error::new(io::ErrorKind::InvalidData, invalid)),
            };
            let read = stream.read(&mut self.bytes[self.length..end]).await?;
            if read == 0 {
                // A read of 0 bytes means close_notify, because the TLS stream reports a bare TCP
                // close as an error.
                let ended = rustls::Error::AlertReceived(AlertDescription::CloseNotify);
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, ended));
            }
            self.length += read;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explains_tls_version_mismatch() {
        for error in [
            rustls::Error::from(PeerIncompatible::SupportedVersionsExtensionRequired),
            rustls::Error::AlertReceived(AlertDescription::ProtocolVersion),
        ] {
            let outcome = failure(&io::Error::new(io::ErrorKind::InvalidData, error));
            assert_eq!(outcome.class, Class::HandshakeFailed);
            assert_eq!(outcome.reason.as_deref(), Some(TLS_1_3_REQUIRED_MESSAGE));
        }
    }
}
