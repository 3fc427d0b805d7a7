//! Caches the result of certificate chain verification, and lets the connections of one peer share
//! a copy of its chain.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use parking_lot::Mutex;
use rustls_pki_types::{CertificateDer, UnixTime};

/// A peer's role in the TLS handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Role {
    Client,
    Server,
}

/// Certificates, leaf first.
pub(super) type Chain = [CertificateDer<'static>];

/// A peer's role and the hash of its chain.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct ChainKey(Role, [u8; SHA256_OUTPUT_LEN]);

/// A cache of certificate chains that passed verification. It is effective because the same few
/// peers connect repeatedly.
#[derive(Debug, Default)]
pub(super) struct VerifiedChainCache(Mutex<HashMap<ChainKey, VerifiedChain>>);

#[derive(Debug)]
struct VerifiedChain {
    /// The earliest expiry time in the chain.
    end: UnixTime,
    /// The certificates are freed with the peer's last connection.
    shared: Option<Weak<Chain>>,
}

impl ChainKey {
    pub(super) fn new<'a>(
        role: Role,
        chain: impl IntoIterator<Item = &'a CertificateDer<'a>>,
    ) -> Self {
        let mut digest = Context::new(&SHA256);
        for certificate in chain {
            // Without the lengths, a revoked intermediate that is split in two would hit the cache.
            // The revocation check cannot parse its parts.
            digest.update(&certificate.len().to_le_bytes());
            digest.update(certificate);
        }
        let mut hash = [0; SHA256_OUTPUT_LEN];
        hash.copy_from_slice(digest.finish().as_ref());
        Self(role, hash)
    }
}

impl VerifiedChainCache {
    /// Maximum number of cached chains, chosen above a sidecar's usual number of peers. A full
    /// cache is cleared.
    const MAX_CACHED_CHAINS: usize = 4096;

    pub(super) fn contains_unexpired(&self, key: &ChainKey, now: UnixTime) -> bool {
        self.0.lock().get(key).is_some_and(|verified| now <= verified.end)
    }

    pub(super) fn add(&self, key: ChainKey, end: UnixTime) {
        let mut chains = self.0.lock();
        if chains.len() >= Self::MAX_CACHED_CHAINS {
            chains.clear();
        }
        chains.insert(key, VerifiedChain { end, shared: None });
    }

    /// Returns the copy of `chain` that other connections hold, if there is one.
    pub(super) fn share(&self, role: Role, chain: Vec<CertificateDer<'static>>) -> Arc<Chain> {
        let key = ChainKey::new(role, &chain);
        let mut chains = self.0.lock();
        let Some(VerifiedChain { shared, .. }) = chains.get_mut(&key) else { return chain.into() };
        shared.as_ref().and_then(Weak::upgrade).unwrap_or_else(|| {
            let chain = Arc::from(chain);
            *shared = Some(Arc::downgrade(&chain));
            chain
        })
    }
}
