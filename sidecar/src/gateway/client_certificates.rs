//! Verifies the certificates of a gateway's clients.
//!
//! INVARIANT: a backend learns only of a verified certificate. Its connection ends when the
//! listener's CAs no longer accept it.

use std::sync::Arc;

use lictor_api::{
    error::chain,
    tls::{ClientVerifier, Purpose, Roots},
    verify_signatures,
};
use lictor_sidecar_base::outcome::{Class, Outcome};
use rustls::{
    DistinguishedName,
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use rustls_pki_types::{CertificateDer, UnixTime};

/// The names of the CAs help a client choose its certificate. Clients reject a much longer list.
const MAX_HINT_BYTES: usize = 16 << 10;

/// The requirement of one listener.
#[derive(Debug)]
pub(super) struct ClientValidation {
    roots: Arc<Roots>,
    hints: Vec<DistinguishedName>,
    is_optional: bool,
    /// The reason why no certificate is accepted.
    pub(super) problem: Option<String>,
}

/// The verified certificate of one connection.
pub(super) struct ClientCertificate {
    /// Leaf first, and never empty.
    chain: Vec<CertificateDer<'static>>,
    verified_by: Arc<Roots>,
}

impl ClientValidation {
    pub(super) fn new(roots: Result<Arc<Roots>, String>, is_optional: bool) -> Self {
        let problem =
            roots.as_ref().err().map(|it| format!("the CAs for clients are unusable: {it}"));
        let roots = roots.unwrap_or_else(|_| Arc::new(Roots::empty()));
        let mut hints = ClientVerifier::new(Arc::clone(&roots)).root_hint_subjects().to_vec();
        if hints.iter().map(|it| it.as_ref().len()).sum::<usize>() > MAX_HINT_BYTES {
            hints.clear();
        }
        Self { roots, hints, is_optional, problem }
    }

    /// Returns the certificate of a client that has passed the handshake, if it is valid.
    pub(super) fn identify(&self, chain: &[CertificateDer<'static>]) -> Option<ClientCertificate> {
        let is_valid = !chain.is_empty() && (!self.is_optional || self.verify(chain).is_ok());
        is_valid.then(|| ClientCertificate {
            chain: chain.to_vec(),
            verified_by: Arc::clone(&self.roots),
        })
    }

    /// Checks a connection that may have been admitted with other settings.
    pub(super) fn recheck(&self, client: Option<&mut ClientCertificate>) -> Result<(), Outcome> {
        let Some(client) = client else {
            let reason = "the listener now requires a client certificate";
            return if self.is_optional {
                Ok(())
            } else {
                Err(Outcome::because(Class::Revoked, reason))
            };
        };
        if !Arc::ptr_eq(&client.verified_by, &self.roots) {
            self.verify(&client.chain).map_err(|error| {
                let reason = format!("the listener's new CAs reject the client: {}", chain(&error));
                Outcome::because(Class::Revoked, reason)
            })?;
            client.verified_by = Arc::clone(&self.roots);
        }
        Ok(())
    }

    fn verify(&self, chain: &[CertificateDer<'_>]) -> Result<(), rustls::Error> {
        let (leaf, issuers) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
        self.roots.verify(Purpose::Client, leaf, issuers, UnixTime::now())
    }
}

impl ClientCertificate {
    pub(super) fn leaf(&self) -> &CertificateDer<'static> {
        &self.chain[0]
    }
}

impl ClientCertVerifier for ClientValidation {
    fn client_auth_mandatory(&self) -> bool {
        !self.is_optional
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        if !self.is_optional {
            self.roots.verify(Purpose::Client, leaf, issuers, now)?;
        }
        Ok(ClientCertVerified::assertion())
    }

    verify_signatures!();
}
