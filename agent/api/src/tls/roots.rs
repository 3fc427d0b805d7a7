//! Trusted certificates, and the verification of a peer's chain against them.

use std::{sync::Arc, time::Duration};

use aws_lc_rs::digest::{SHA256, digest};
use rustls::{
    CertificateError, DistinguishedName, OtherError, RootCertStore,
    pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime},
};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::{parse_x509_certificate, time::ASN1Time};

use super::{
    Unsupported, algorithms,
    chain::verify_chain,
    leaf::{self, Original},
};

/// The side of a connection that a certificate is used for (extended key usage).
#[derive(Debug, Clone, Copy)]
pub enum Purpose {
    /// `serverAuth`.
    Server,
    /// `clientAuth`.
    Client,
}

/// Trusted certificates: CAs, or the leaf certificates of peers.
#[derive(Debug, Clone)]
pub struct Roots {
    store: RootCertStore,
    /// SHA-256 of each certificate. The store keeps only subjects, keys and name constraints.
    fingerprints: Vec<Vec<u8>>,
}

impl Roots {
    /// Returns a set with no trusted certificates.
    pub fn empty() -> Self {
        Self { store: RootCertStore::empty(), fingerprints: Vec::new() }
    }

    /// Adds a trusted certificate. Fails if it cannot be parsed.
    pub fn add(&mut self, certificate: CertificateDer<'_>) -> Result<(), rustls::Error> {
        let fingerprint = fingerprint(&certificate);
        self.store.add(certificate)?;
        self.fingerprints.push(fingerprint);
        Ok(())
    }

    /// Trusts the certificates that can be parsed, and skips the others.
    pub fn add_parsable_certificates<'a>(
        &mut self,
        certificates: impl IntoIterator<Item = CertificateDer<'a>>,
    ) {
        for certificate in certificates {
            self.add(certificate).ok();
        }
    }

    pub fn is_empty(&self) -> bool {
        self.store.is_empty()
    }

    pub(super) fn subjects(&self) -> Vec<DistinguishedName> {
        self.store.subjects()
    }

    /// Verifies that a peer's certificate is valid at `now` for `purpose`, and that it is trusted
    /// directly or chains to a trusted certificate. The caller must check the certificate's names.
    pub fn verify(
        &self,
        purpose: Purpose,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let rewritten = leaf::rewritten(leaf);
        let readable = rewritten.as_ref().unwrap_or(leaf);
        let parsed = EndEntityCert::try_from(readable).map_err(rejection)?;
        if self.fingerprints.contains(&fingerprint(leaf)) {
            return Ok(check_dates_and_purpose(leaf, purpose, now)?);
        }
        let signed_part = |der| leaf::signed_part(der).ok_or(CertificateError::BadEncoding);
        let rewrites = [(signed_part(readable)?, signed_part(leaf)?)];
        let all = algorithms().all.iter();
        let all: Vec<_> =
            all.map(|&algorithm| Original { algorithm, rewrites: &rewrites }).collect();
        let all: Vec<_> = all.iter().map(|it| it as &dyn SignatureVerificationAlgorithm).collect();
        let usage = match purpose {
            Purpose::Server => KeyUsage::server_auth(),
            Purpose::Client => KeyUsage::client_auth(),
        };
        verify_chain(&parsed, intermediates, &self.store.roots, &all, usage, now)
            .map_err(rejection)?;
        Ok(())
    }
}

fn fingerprint(certificate: &[u8]) -> Vec<u8> {
    digest(&SHA256, certificate).as_ref().to_vec()
}

/// Checks the validity period and extended key usage of a leaf certificate that is itself in the
/// trusted set. Its issuer and signature do not matter.
fn check_dates_and_purpose(
    leaf: &[u8],
    purpose: Purpose,
    time: UnixTime,
) -> Result<(), CertificateError> {
    let (_, parsed) = parse_x509_certificate(leaf).map_err(|_| CertificateError::BadEncoding)?;
    let unix = |date: ASN1Time| {
        UnixTime::since_unix_epoch(Duration::from_secs(date.timestamp().max(0).cast_unsigned()))
    };
    let (not_before, not_after) =
        (unix(parsed.validity.not_before), unix(parsed.validity.not_after));
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before });
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after });
    }
    let usage = parsed.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
    let is_allowed = usage.is_none_or(|usage| match purpose {
        Purpose::Server => usage.value.server_auth,
        Purpose::Client => usage.value.client_auth,
    });
    if is_allowed { Ok(()) } else { Err(CertificateError::InvalidPurpose) }
}

/// Converts a webpki error. The variant determines which TLS alert the peer receives.
fn rejection(error: webpki::Error) -> CertificateError {
    use webpki::Error;
    match error {
        Error::BadDer | Error::BadDerTime | Error::TrailingData(_) => CertificateError::BadEncoding,
        Error::CertExpired { time, not_after } => {
            CertificateError::ExpiredContext { time, not_after }
        }
        Error::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        Error::UnknownIssuer => CertificateError::UnknownIssuer,
        Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        Error::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        Error::UnsupportedSignatureAlgorithmContext(_)
        | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            Unsupported::SignatureAlgorithm.into()
        }
        other => CertificateError::Other(OtherError(Arc::new(other))),
    }
}

#[cfg(test)]
mod tests;
