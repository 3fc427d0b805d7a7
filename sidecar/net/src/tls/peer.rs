//! Keeps a peer's certificate chain while its connection is open.
//!
//! When a root CA is removed, connections whose chain depended on it must close. Each chain is
//! therefore verified again, using the time of its handshake, so that expiry alone does not close a
//! connection. A connection with an expired certificate cannot be reused, however.

use std::sync::Arc;

use lictor_api::holder::HolderId;
use rustls_pki_types::{CertificateDer, UnixTime};
use tokio::sync::watch;

use super::{
    certs::Identity,
    chain_cache::{Chain, Role},
    material::Roots,
    revocations::{SharedRevocations, ids},
    verify::verify_chain,
};

/// A peer's certificate chain, and the roots that it was last checked against.
#[derive(Debug)]
pub struct Peer {
    chain: Arc<Chain>,
    role: Role,
    since: UnixTime,
    roots: Arc<Roots>,
    revoked: SharedRevocations,
}

impl Peer {
    /// Returns the peer that has just presented `chain`, or `None` if the chain is empty.
    pub fn new(
        chain: Vec<CertificateDer<'static>>,
        role: Role,
        identity: &Identity,
    ) -> Option<Self> {
        let roots = Arc::clone(identity.roots());
        (!chain.is_empty()).then(|| Self {
            chain: roots.verified_chains().share(role, chain),
            role,
            since: UnixTime::now(),
            roots,
            revoked: identity.revoked.clone(),
        })
    }

    /// Returns the pod or token that the certificate was issued for.
    #[inline]
    pub fn holder(&self) -> Option<HolderId> {
        ids(self.chain.first()?)?.1
    }

    /// Returns whether the peer's certificate chain is valid at the current time. A TLS connection
    /// may be reused only if it is.
    #[inline]
    pub fn is_valid(&mut self) -> bool {
        self.since = UnixTime::now();
        self.has_valid_chain(&self.roots) && !self.is_revoked()
    }

    /// Returns whether the peer's certificate chain is no longer valid. Unlike [`Self::is_valid`],
    /// this leaves the open connection trusted.
    #[inline]
    pub fn has_expired(&mut self) -> bool {
        let since = self.since;
        let is_valid = self.is_valid();
        self.since = since;
        !is_valid
    }

    #[inline]
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.chain
    }

    /// Waits until the peer's chain is revoked, or not trusted by the current roots in `identities`.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn wait_until_distrusted(
        &mut self,
        mut identities: watch::Receiver<Option<Arc<Identity>>>,
    ) {
        loop {
            let roots = identities.borrow_and_update().as_ref().map(|now| Arc::clone(now.roots()));
            if let Some(roots) = roots
                && !self.is_trusted_by(roots)
            {
                return;
            }
            if identities.changed().await.is_err() {
                // The sidecar is shutting down, which closes its connections anyway.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns whether the peer's certificate chain is trusted under the new set of `roots`. The
    /// chain is verified again only if a root was removed.
    #[inline]
    pub fn is_trusted_by(&mut self, roots: Arc<Roots>) -> bool {
        let trusted = roots.contains_all_roots(&self.roots) || self.has_valid_chain(&roots);
        self.roots = roots;
        trusted && !self.is_revoked()
    }

    fn is_revoked(&self) -> bool {
        self.chain
            .split_first()
            .is_some_and(|(leaf, rest)| self.revoked.check(leaf, rest, self.role).is_err())
    }

    fn has_valid_chain(&self, roots: &Roots) -> bool {
        let Some((leaf, intermediates)) = self.chain.split_first() else { return false };
        verify_chain(roots, leaf, intermediates, self.since, self.role).is_ok()
    }
}

#[cfg(test)]
mod tests;
