//! The shared TLS crypto provider and certificate verifiers. rustls checks the signatures, and each
//! verifier decides which identities to accept.
//!
//! INVARIANT: no verifier skips the handshake signature. Even a verifier that accepts any
//! certificate requires the peer to hold that certificate's private key.

mod chain;
mod leaf;
mod p521;
pub mod pem;
mod roots;
#[cfg(test)]
mod testing;
mod validity;

use std::{
    borrow::Borrow,
    fmt::Debug,
    sync::{Arc, LazyLock},
};

use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, InconsistentKeys, OtherError,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::{
        CryptoProvider, WebPkiSupportedAlgorithms,
        aws_lc_rs::{self, kx_group},
    },
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime},
    server::{
        ParsedCertificate,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::{CertifiedKey, SingleCertAndKey},
};
use webpki::EndEntityCert;
use x509_parser::{parse_x509_certificate, public_key::PublicKey};

use crate::SpiffeId;

pub use chain::{permits_uri, verify_chain};
pub use roots::{Purpose, Roots};
pub use validity::{intermediate_validity, root_validity};

/// The smallest RSA key that the crypto provider accepts.
const MIN_RSA_BITS: usize = 2048;

static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    Arc::new(CryptoProvider {
        kx_groups: vec![
            kx_group::X25519MLKEM768,
            kx_group::X25519,
            kx_group::SECP256R1,
            kx_group::SECP384R1,
            &p521::Secp521r1,
        ],
        ..aws_lc_rs::default_provider()
    })
});

/// Returns the crypto provider for agents and their clients. Sidecars use a separate provider.
///
/// Key exchange groups are listed in order of preference. The first two share an X25519 key, so a
/// client generates only one. With rustls's default order, it would also generate a P-384 key.
pub fn provider() -> Arc<CryptoProvider> {
    Arc::clone(&PROVIDER)
}

/// Returns the accepted signature algorithms.
pub fn algorithms() -> WebPkiSupportedAlgorithms {
    PROVIDER.signature_verification_algorithms
}

/// Reasons for rejecting a certificate that other TLS libraries may accept. [`crate::error::plain`]
/// adds the fix to the message.
#[derive(Debug, thiserror::Error)]
enum Unsupported {
    #[error("the RSA key is too short")]
    ShortRsaKey,
    #[error("the signature algorithm is not supported")]
    SignatureAlgorithm,
    #[error("the certificate belongs to a service")]
    ServiceCertificate,
}

impl From<Unsupported> for CertificateError {
    fn from(reason: Unsupported) -> Self {
        Self::Other(OtherError(Arc::new(reason)))
    }
}

fn has_short_rsa_key(certificate: &[u8]) -> bool {
    parse_x509_certificate(certificate).is_ok_and(|(_, parsed)| {
        let key = parsed.public_key().parsed();
        matches!(key, Ok(PublicKey::RSA(key)) if key.key_size() < MIN_RSA_BITS)
    })
}

/// Combines this process's own certificate chain and private key for use in a TLS configuration.
/// Unlike rustls's builders, this accepts X.509 version 1 certificates.
///
/// # Errors
/// Fails if the key is unsupported or does not match the first certificate.
pub fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<Arc<SingleCertAndKey>, rustls::Error> {
    key_pair(chain, key).map(|pair| Arc::new(pair.into()))
}

/// Like [`certified_key`], for a server that chooses among several certificates.
///
/// # Errors
/// Fails if the key is unsupported or does not match the first certificate.
pub fn key_pair(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, rustls::Error> {
    let certificate = chain.first().ok_or(rustls::Error::NoCertificatesPresented)?;
    if has_short_rsa_key(certificate) {
        return Err(CertificateError::from(Unsupported::ShortRsaKey).into());
    }
    let key = PROVIDER.key_provider.load_private_key(key)?;
    let readable = leaf::as_version_3(certificate);
    let certified = ParsedCertificate::try_from(&readable)?.subject_public_key_info();
    if key.public_key().is_some_and(|public| public != certified) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(CertifiedKey::new(chain, key))
}

/// Verifies a handshake signature with the rustls function `verify`, adding support for X.509
/// version 1. Used by [`verify_signatures`](crate::verify_signatures).
pub fn verify_handshake(
    verify: impl FnOnce(
        &[u8],
        &CertificateDer<'_>,
        &DigitallySignedStruct,
        &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, rustls::Error>,
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, rustls::Error> {
    match verify(message, &leaf::as_version_3(certificate), signature, &algorithms()) {
        Err(_) if has_short_rsa_key(certificate) => {
            Err(CertificateError::from(Unsupported::ShortRsaKey).into())
        }
        result => result,
    }
}

/// Implements the three signature methods of a `ServerCertVerifier` or `ClientCertVerifier`.
///
/// Pass `tls13` for configurations that offer only TLS 1.3. TLS 1.2 signatures are then rejected.
#[macro_export]
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &::rustls::pki_types::CertificateDer<'_>,
            signature: &::rustls::DigitallySignedStruct,
        ) -> Result<::rustls::client::danger::HandshakeSignatureValid, ::rustls::Error> {
            let verify = ::rustls::crypto::verify_tls12_signature;
            $crate::tls::verify_handshake(verify, message, certificate, signature)
        }

        $crate::verify_signatures!(@tls13);
    };
    (tls13) => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &::rustls::pki_types::CertificateDer<'_>,
            _: &::rustls::DigitallySignedStruct,
        ) -> Result<::rustls::client::danger::HandshakeSignatureValid, ::rustls::Error> {
            Err(::rustls::PeerIncompatible::Tls12NotOfferedOrEnabled.into())
        }

        $crate::verify_signatures!(@tls13);
    };
    (@tls13) => {
        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &::rustls::pki_types::CertificateDer<'_>,
            signature: &::rustls::DigitallySignedStruct,
        ) -> Result<::rustls::client::danger::HandshakeSignatureValid, ::rustls::Error> {
            let verify = ::rustls::crypto::verify_tls13_signature;
            $crate::tls::verify_handshake(verify, message, certificate, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<::rustls::SignatureScheme> {
            $crate::tls::algorithms().supported_schemes()
        }
    };
}

/// Accepts any server certificate. Used when verification is disabled.
#[derive(Debug)]
pub struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
}

/// Accepts a server whose certificate is trusted and valid for the server's name.
#[derive(Debug)]
pub struct ServerVerifier<R = Roots>(pub R);

impl<R: Borrow<Roots> + Debug + Send + Sync> ServerCertVerifier for ServerVerifier<R> {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.0.borrow().verify(Purpose::Server, certificate, intermediates, now)?;
        verify_server_name(&ParsedCertificate::try_from(&leaf::as_version_3(certificate))?, name)?;
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
}

/// Like [`ServerVerifier`], but rejects the mesh certificate of a service. Clients that send tokens
/// use it, because an ingress gateway's certificate has host names and comes from the servers' CA.
#[derive(Debug)]
pub struct ControlPlaneVerifier(pub ServerVerifier);

impl ServerCertVerifier for ControlPlaneVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verified =
            self.0.verify_server_cert(certificate, intermediates, name, ocsp_response, now)?;
        reject_service_certificate(certificate)?;
        Ok(verified)
    }

    verify_signatures!();
}

/// Fails if a verified certificate has the SPIFFE ID of a service.
pub fn reject_service_certificate(leaf: &CertificateDer<'_>) -> Result<(), CertificateError> {
    let is_service = |uri: &str| uri.parse().is_ok_and(|id: SpiffeId| id.service_name().is_some());
    // A verified certificate fails to parse only if it is X.509 version 1, which has no URI names.
    if EndEntityCert::try_from(leaf).is_ok_and(|leaf| leaf.valid_uri_names().any(is_service)) {
        return Err(Unsupported::ServiceCertificate.into());
    }
    Ok(())
}

/// Requires every client to present a trusted certificate.
#[derive(Debug)]
pub struct ClientVerifier {
    roots: Arc<Roots>,
    subjects: Vec<DistinguishedName>,
}

impl ClientVerifier {
    /// Creates a verifier that trusts `roots` and sends their subjects to clients as hints.
    pub fn new(roots: Arc<Roots>) -> Self {
        Self { subjects: roots.subjects(), roots }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.roots.verify(Purpose::Client, certificate, intermediates, now)?;
        Ok(ClientCertVerified::assertion())
    }

    verify_signatures!();
}

#[cfg(test)]
mod tests;
