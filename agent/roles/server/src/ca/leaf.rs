//! Caches the leaf certificates and private keys served by `GET /v1/agent/connect/ca/leaf`.
//!
//! Each token has its own leaf for a service. A request that reads or waits for the leaf renews it
//! at about 70% of its lifetime, after its revocation, or when the active root changes. If renewal
//! fails, the old leaf is served until it expires or is revoked.
//!
//! INVARIANT: a service's index only increases, so a blocking query never misses a renewal.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use lictor_api::{holder::HolderId, types::connect::LeafCert};
use lictor_core::state::{State, Topic, WatchSet, acl::StoredToken};
use parking_lot::Mutex;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls_pki_types::CertificateDer;
use tokio::time::{Instant, sleep_until};

use super::{
    CaError, MeshCa, holders,
    limiter::Priority,
    renewal::CertificateRenewalSchedule,
    roots,
    sign::{self, ServiceGrant},
};

/// When the cache holds this many leaf certificates, it evicts the certificates that no request is
/// using.
const MAX_CACHED_CERTIFICATES: usize = 4096;
/// Delay before retrying a failed leaf certificate renewal.
const RENEWAL_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The service, the token, and the proxy if it has its own key.
type CacheKey = (String, Option<HolderId>, Option<String>);

#[derive(Default)]
pub(super) struct LeafCache(Mutex<HashMap<CacheKey, Arc<LeafCacheSlot>>>);

/// The cache entry for one service's leaf certificate. The lock is held during a renewal, so
/// concurrent requests share the renewed certificate.
#[derive(Default)]
struct LeafCacheSlot(tokio::sync::Mutex<Option<CachedLeaf>>);

#[derive(Clone)]
struct CachedLeaf {
    leaf: Arc<LeafCert>,
    root_id: String,
    /// The IDs of the token, and of all certificates in the chain.
    ids: Arc<[HolderId]>,
    not_after: u64,
    renewal: CertificateRenewalSchedule,
    /// When to retry a failed renewal.
    retry_at: Option<Instant>,
}

impl CachedLeaf {
    fn is_revoked(&self, state: &State) -> bool {
        self.ids.iter().any(|id| state.holders.is_revoked(*id))
    }
}

impl MeshCa {
    /// Like [`Self::service_leaf_certificate`]. Each `proxy` has its own key.
    pub async fn proxy_leaf_certificate(
        &self,
        service: &str,
        token: Option<&StoredToken>,
        proxy: &str,
        index: u64,
        wait: Duration,
    ) -> Result<LeafCert, CaError> {
        let grant = ServiceGrant { service, token, ..ServiceGrant::default() };
        self.leaf_cache.get_or_wait_for_newer(self, grant, Some(proxy), index, wait).await
    }
}

impl LeafCache {
    /// Returns the cached leaf certificate of a service, or waits for a newer one. See
    /// [`MeshCa::service_leaf_certificate`] for details.
    pub(super) async fn get_or_wait_for_newer(
        &self,
        authority: &MeshCa,
        grant: ServiceGrant<'_>,
        proxy: Option<&str>,
        index: u64,
        wait: Duration,
    ) -> Result<LeafCert, CaError> {
        sign::check_service_name(grant.service)?;
        let slot = self.cache_entry(grant, proxy);
        let deadline = Instant::now() + wait;
        loop {
            let cached = slot.get_or_renew(authority, grant).await?;
            if index == 0 || cached.leaf.modify_index != index || Instant::now() >= deadline {
                if let Some(token) = grant.token {
                    Box::pin(authority.record_token(token, grant.service, cached.not_after))
                        .await?;
                }
                return Ok((*cached.leaf).clone());
            }
            let store = authority.server.store();
            let other_root = store.wait_for(|state: &State, topics: &mut WatchSet| {
                topics.add(Topic::Roots);
                let active = state.ca.as_ref()?.active_root()?;
                (active.id != cached.root_id).then_some(())
            });
            let revoked = store.wait_for(|state: &State, topics: &mut WatchSet| {
                topics.add(Topic::RevokedHolders);
                cached.is_revoked(state).then_some(())
            });
            let due = async {
                match cached.retry_at {
                    Some(at) => sleep_until(at).await,
                    None => cached.renewal.wait_until_due().await,
                }
            };
            tokio::select! {
                () = sleep_until(deadline) => {}
                () = due => {}
                () = revoked => {}
                // After a failed renewal, wait for `retry_at` even if the root has changed.
                () = other_root, if cached.retry_at.is_none() => {}
            }
        }
    }

    /// Returns the cache entry of `grant`, creating an empty entry if there is none.
    fn cache_entry(&self, grant: ServiceGrant<'_>, proxy: Option<&str>) -> Arc<LeafCacheSlot> {
        let mut slots = self.0.lock();
        let key = (
            grant.service.to_owned(),
            grant.token.map(StoredToken::holder_id),
            proxy.map(str::to_owned),
        );
        if let Some(slot) = slots.get(&key) {
            return slot.clone();
        }
        if slots.len() >= MAX_CACHED_CERTIFICATES {
            slots.retain(|_, slot| Arc::strong_count(slot) > 1);
        }
        slots.entry(key).or_default().clone()
    }
}

impl LeafCacheSlot {
    /// Returns the cached leaf certificate of `grant`, after renewing the certificate if
    /// necessary.
    async fn get_or_renew(
        &self,
        authority: &MeshCa,
        grant: ServiceGrant<'_>,
    ) -> Result<CachedLeaf, CaError> {
        let mut slot = self.0.lock().await;
        let now = SystemTime::now();
        let is_usable = |it: &CachedLeaf| !it.is_revoked(&authority.server.store().snapshot());
        if let Some(cached) = slot.as_ref().filter(|it| is_usable(it)) {
            let active = authority
                .server
                .store()
                .snapshot()
                .ca
                .as_ref()
                .and_then(|ca| ca.active_root().map(|root| root.id.clone()));
            let is_due = match cached.retry_at {
                Some(at) => at <= Instant::now(),
                None => cached.renewal.is_due(now),
            };
            if !is_due && active.is_none_or(|id| id == cached.root_id) {
                return Ok(cached.clone());
            }
        }
        let previous = slot.as_ref().map_or(0, |cached| cached.leaf.modify_index);
        match issue_leaf(authority, grant, previous).await {
            Ok(cached) => Ok(slot.insert(cached).clone()),
            Err(error) => match &mut *slot {
                Some(cached) if !cached.renewal.has_expired(now) && is_usable(cached) => {
                    tracing::warn!(service = grant.service, %error, "failed to renew leaf certificate, retrying");
                    cached.retry_at = Some(Instant::now() + RENEWAL_RETRY_INTERVAL);
                    Ok(cached.clone())
                }
                _ => Err(error),
            },
        }
    }
}

async fn issue_leaf(
    authority: &MeshCa,
    grant: ServiceGrant<'_>,
    previous: u64,
) -> Result<CachedLeaf, CaError> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
        .map_err(CaError::wrap_certificate_error("generating a leaf's key"))?;
    let request = rcgen::CertificateParams::default()
        .serialize_request(&key)
        .map_err(CaError::wrap_certificate_error("making a certificate request"))?;
    let signed = authority.sign_grant(request.der(), grant, Priority::Urgent).await?;
    let issued = signed.issued;
    let index = authority.server.store().snapshot().index.max(previous + 1);
    let renewal = CertificateRenewalSchedule::for_certificate(&issued, SystemTime::now());
    let ids = issued.chain.iter().filter_map(|it| holders::certificate_id(it));
    Ok(CachedLeaf {
        ids: ids.chain(grant.token.map(StoredToken::holder_id)).collect(),
        not_after: issued.not_after.unsigned_abs(),
        leaf: Arc::new(LeafCert {
            serial_number: roots::format_colon_hex(&issued.serial),
            cert_pem: chain_to_pem(&issued.chain),
            private_key_pem: key.serialize_pem(),
            service: grant.service.to_owned(),
            service_uri: signed.spiffe_id.to_string(),
            valid_after: roots::format_rfc3339(issued.not_before),
            valid_before: roots::format_rfc3339(issued.not_after),
            create_index: index,
            modify_index: index,
        }),
        root_id: issued.root_id,
        renewal,
        retry_at: None,
    })
}

fn chain_to_pem(chain: &[CertificateDer<'_>]) -> String {
    use base64::{Engine, engine::general_purpose::STANDARD};
    let mut pem = String::new();
    for certificate in chain {
        pem.push_str("-----BEGIN CERTIFICATE-----\n");
        let text = STANDARD.encode(certificate);
        for line in text.as_bytes().chunks(64) {
            pem.push_str(&String::from_utf8_lossy(line));
            pem.push('\n');
        }
        pem.push_str("-----END CERTIFICATE-----\n");
    }
    pem
}
