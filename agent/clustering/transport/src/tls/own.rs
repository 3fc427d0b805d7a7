//! Certificates that a server issues to itself when `tls.internal_rpc.cert_file` is a CA
//! certificate.
//!
//! Servers created from one template, as in the Helm chart, share their files. If the files hold a
//! CA and its key, each server uses the CA to certify a key that never leaves its memory.
//!
//! INVARIANT: a server's certificate is never stored in a file. By default, it expires within two
//! days.
//!
//! The first handshake after half of a certificate's lifetime replaces it. A timer could fire late
//! after a suspend or a clock change.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use lictor_api::tls::provider;
use parking_lot::Mutex;
use rcgen::{
    CertificateParams, DistinguishedName, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use rustls::{
    SignatureScheme,
    client::ResolvesClientCert,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::certificate::X509Certificate;

use super::material::Identity;

/// A certificate is valid for this long before its issuance, to tolerate clock skew between servers.
const DAY: Duration = Duration::from_secs(86_400);
const DEFAULT_LIFETIME: Duration = Duration::from_secs(2 * 86_400);

/// Issues a server's certificates, and presents the newest on incoming and outgoing RPC
/// connections.
#[derive(Debug)]
pub(super) struct OwnCertificate {
    authority: Issuer<'static, KeyPair>,
    /// The CA certificate, followed by its chain to the root.
    chain: Vec<CertificateDer<'static>>,
    /// The server's name, `server.<datacenter>.<domain>`.
    name: String,
    lifetime: Duration,
    /// The newest certificate and its issue time.
    newest: Mutex<Option<(SystemTime, Arc<CertifiedKey>)>>,
}

impl OwnCertificate {
    /// Creates an issuer of certificates for `name`, signed by `authority`.
    ///
    /// # Errors
    /// Fails if the CA's key does not match its certificate or uses an unsupported algorithm.
    pub(super) fn new(authority: Identity, name: String) -> Result<Self, rustls::Error> {
        let Identity { chain, key } = authority;
        let signing = KeyPair::try_from(&key).map_err(to_rustls_error)?;
        // `from_der` fails unless the key matches the first certificate.
        let authority = CertifiedKey::from_der(chain, key, &provider())?;
        let issuer = Issuer::from_ca_cert_der(authority.end_entity_cert()?, signing);
        let issuer = issuer.map_err(to_rustls_error)?;
        let (chain, lifetime) = (authority.cert, DEFAULT_LIFETIME);
        Ok(Self { authority: issuer, chain, name, lifetime, newest: Mutex::default() })
    }

    pub(super) fn with_lifetime(self, lifetime: Option<Duration>) -> Self {
        Self { lifetime: lifetime.unwrap_or(self.lifetime), ..self }
    }

    /// Issues a certificate for a new key. Its expiry is independent of the CA's, because peers do
    /// not check the expiry of a trust anchor.
    pub(super) fn sign(&self, now: SystemTime) -> Result<Identity, rcgen::Error> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::new(vec![self.name.clone()])?;
        params.not_before = (now - DAY).into();
        params.not_after = (now + self.lifetime).into();
        params.distinguished_name = DistinguishedName::new();
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&key, &self.authority)?;
        let mut chain = vec![certificate.der().clone()];
        chain.extend_from_slice(&self.chain);
        Ok(Identity { chain, key: PrivateKeyDer::Pkcs8(key.serialize_der().into()) })
    }

    /// Returns the certificate to present at `now`. Issues a new certificate if the newest is past
    /// half of its lifetime or was issued in the future.
    fn certificate_for_time(&self, now: SystemTime) -> Result<Arc<CertifiedKey>, rustls::Error> {
        let mut newest = self.newest.lock();
        if let Some((signed, certified)) = &*newest
            && now.duration_since(*signed).is_ok_and(|age| age < self.lifetime / 2)
        {
            return Ok(certified.clone());
        }
        let Identity { chain, key } = self.sign(now).map_err(to_rustls_error)?;
        let certified = Arc::new(CertifiedKey::from_der(chain, key, &provider())?);
        *newest = Some((now, certified.clone()));
        Ok(certified)
    }

    pub(super) fn current(&self) -> Option<Arc<CertifiedKey>> {
        let certified = self.certificate_for_time(SystemTime::now());
        let certified = certified.inspect_err(|error| {
            tracing::error!(%error, "failed to issue this server's certificate");
        });
        certified.ok()
    }
}

impl ResolvesServerCert for OwnCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.current()
    }
}

impl ResolvesClientCert for OwnCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.current()
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Returns whether the first certificate of `identity` is a CA certificate.
pub(super) fn is_ca(identity: &Identity) -> bool {
    parse(identity).is_some_and(|certificate| certificate.is_ca())
}

/// Returns the time from `now` until the certificate expires.
pub(super) fn time_left(identity: &Identity, now: SystemTime) -> Duration {
    let end = parse(identity).map_or(0, |parsed| parsed.validity().not_after.timestamp());
    let end = SystemTime::UNIX_EPOCH + Duration::from_secs(end.max(0).cast_unsigned());
    end.duration_since(now).unwrap_or_default()
}

fn parse(identity: &Identity) -> Option<X509Certificate<'_>> {
    let (_, parsed) = x509_parser::parse_x509_certificate(identity.chain.first()?).ok()?;
    Some(parsed)
}

fn to_rustls_error(error: rcgen::Error) -> rustls::Error {
    rustls::Error::General(error.to_string())
}

#[cfg(test)]
mod tests {
    use rcgen::BasicConstraints;

    use super::*;

    fn server(authority: &Identity) -> OwnCertificate {
        OwnCertificate::new(authority.clone(), "server.dc1.consul".to_owned()).unwrap()
    }

    fn authority() -> Identity {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        let chain = vec![params.self_signed(&key).unwrap().der().clone()];
        Identity { chain, key: PrivateKeyDer::Pkcs8(key.serialize_der().into()) }
    }

    #[test]
    fn each_server_issues_own_certificate_and_rotates_daily() {
        let (authority, now) = (authority(), SystemTime::now());
        let (one, other) = (server(&authority), server(&authority));
        let first = one.certificate_for_time(now).unwrap();
        assert_ne!(first.cert[0], other.certificate_for_time(now).unwrap().cert[0]);
        assert!(Arc::ptr_eq(&first, &one.certificate_for_time(now + DAY / 2).unwrap()));
        let second = one.certificate_for_time(now + DAY).unwrap();
        assert_ne!(first.cert[0], second.cert[0]);
        let set_back = one.certificate_for_time(now).unwrap();
        assert_ne!(second.cert[0], set_back.cert[0], "reissued after the clock moves back");

        let signed = one.sign(now).unwrap();
        assert!(is_ca(&authority) && !is_ca(&signed));
        let left = time_left(&signed, now);
        assert!(left > DAY && left <= 2 * DAY, "{left:?}");
    }

    #[test]
    fn rejects_key_of_another_ca() {
        let mixed = Identity { key: authority().key, ..authority() };
        let error = OwnCertificate::new(mixed, String::new()).unwrap_err();
        assert!(matches!(error, rustls::Error::InconsistentKeys(_)), "{error}");
    }
}
