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
    revocations::ids,
    spiffe::spiffe_id,
    verify::{Trust, verify_chain},
};

/// A peer's certificate chain, and the roots that it was last checked against.
#[derive(Debug)]
pub struct Peer {
    chain: Arc<Chain>,
    role: Role,
    since: UnixTime,
    /// Has the roots of the CA that issued the chain.
    trust: Trust,
    /// Set if that CA belongs to a peered cluster.
    location: Option<Arc<str>>,
}

impl Peer {
    /// Returns the peer that has just presented `chain`, or `None` if the chain is empty, or if its
    /// cluster has lost this proxy's trust since the handshake.
    pub fn new(
        chain: Vec<CertificateDer<'static>>,
        role: Role,
        identity: &Identity,
    ) -> Option<Self> {
        let (leaf, intermediates) = chain.split_first()?;
        let (mut trust, mut location, since) = (identity.trust.clone(), None, UnixTime::now());
        let id = spiffe_id(leaf).ok().filter(|id| id.trust_domain() != trust.roots.trust_domain());
        if let Some(id) = id {
            if let Some(ca) = trust.peered.get(role, id.trust_domain()) {
                (trust.roots, location) = (ca.roots, Some(ca.location));
            }
            // The CAs may have changed since the handshake.
            verify_chain(&trust.roots, leaf, intermediates, since, role).ok()?;
        }
        let chain = trust.roots.verified_chains().share(role, chain);
        Some(Self { chain, role, since, trust, location })
    }

    /// Returns the label of the peered cluster that has issued the certificate, if any.
    #[inline]
    pub fn peered_cluster(&self) -> Option<&Arc<str>> {
        self.location.as_ref()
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
        self.current_roots(&self.trust.roots).is_some_and(|it| self.has_valid_chain(&it))
            && !self.is_revoked()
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
        let Some(roots) = self.current_roots(&roots) else { return false };
        let trusted = roots.contains_all_roots(&self.trust.roots) || self.has_valid_chain(&roots);
        self.trust.roots = roots;
        trusted && !self.is_revoked()
    }

    /// Returns the roots of the chain's CA, which are `local` unless it belongs to a peered cluster.
    fn current_roots(&self, local: &Arc<Roots>) -> Option<Arc<Roots>> {
        let Some(location) = &self.location else { return Some(Arc::clone(local)) };
        let ca = self.trust.peered.get(self.role, self.trust.roots.trust_domain())?;
        (ca.location == *location).then_some(ca.roots)
    }

    /// Revocations do not cross a peering.
    fn is_revoked(&self) -> bool {
        let local = self.chain.split_first().filter(|_| self.location.is_none());
        local.is_some_and(|(leaf, rest)| self.trust.revoked.check(leaf, rest, self.role).is_err())
    }

    fn has_valid_chain(&self, roots: &Roots) -> bool {
        let Some((leaf, intermediates)) = self.chain.split_first() else { return false };
        verify_chain(roots, leaf, intermediates, self.since, self.role).is_ok()
    }
}

#[cfg(test)]
mod tests;
