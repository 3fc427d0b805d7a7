//! A secondary datacenter's side of the shared CA: it stores the primary's roots and its own
//! intermediate. [`crate::replication`] fetches both.
//!
//! INVARIANT: the intermediate's key never leaves this datacenter. The root of the intermediate in
//! use stays trusted until another intermediate has arrived.

use std::time::{Duration, SystemTime};

use lictor_api::{
    server::v1,
    types::connect::{BuiltinCaConfig, CaRoot},
};
use lictor_core::{
    fsm::{CaCommand, certificate_authority::FollowedCa},
    state::{
        CertificateAuthority, certificate_authority::PrivateKeyPem, replication::PrimaryCluster,
    },
};
use lictor_runtime::clock::unix_seconds;
use rcgen::{CertificateParams, DistinguishedName, KeyPair, PKCS_ECDSA_P256_SHA256};

use super::{
    CaError, MeshCa,
    renewal::midpoint,
    roots::{self, NewRoot},
    rotation::sets_ca_lifetime,
    sign,
};

/// The key of an intermediate that the primary has not signed yet.
pub(crate) struct IntermediateKey(KeyPair);

/// The validity of the intermediate with which a secondary signs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Validity {
    pub(crate) start: SystemTime,
    pub(crate) end: SystemTime,
}

/// The data from which a secondary's next CA state is built.
pub(crate) struct PrimaryCa<'a> {
    pub(crate) primary: PrimaryCluster,
    pub(crate) roots: &'a v1::RootsResponse,
    /// `None` keeps the intermediate in use.
    pub(crate) intermediate: Option<(v1::IntermediateResponse, IntermediateKey)>,
}

impl IntermediateKey {
    /// Returns a new key, and its certificate request as PEM.
    pub(crate) fn generate() -> Result<(Self, String), CaError> {
        let generate = || {
            let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
            let mut params = CertificateParams::default();
            params.distinguished_name = DistinguishedName::new();
            let csr = params.serialize_request(&key)?.pem()?;
            Ok((Self(key), csr))
        };
        generate().map_err(CaError::wrap_certificate_error("generating the intermediate's key"))
    }
}

impl Validity {
    /// Returns `None` unless `ca` signs with an intermediate of a primary datacenter.
    pub(crate) fn of(ca: &CertificateAuthority) -> Option<Self> {
        let root = ca.active_root().filter(|_| ca.primary.is_some())?;
        let (start, end) = sign::pem_validity(root.intermediate_certs.first()?).ok()?;
        Some(Self { start, end })
    }

    pub(crate) fn renewal_time(self) -> SystemTime {
        midpoint(self.start, self.end)
    }

    pub(crate) fn lifetime(self) -> Duration {
        self.end.duration_since(self.start).unwrap_or_default()
    }
}

/// Describes the intermediate of `ca` for the primary.
pub(crate) fn in_use(ca: &CertificateAuthority) -> Option<v1::IntermediateInUse> {
    Some(v1::IntermediateInUse {
        not_after: unix_seconds(Validity::of(ca)?.end),
        root_id: ca.active_root()?.id.clone(),
        leaf_lifetime_seconds: ca.max_leaf_lifetime_secs(),
    })
}

/// Lists the roots of a primary datacenter for its secondaries.
pub fn roots_response(ca: &CertificateAuthority, index: u64) -> v1::RootsResponse {
    let roots = ca.roots.iter().map(|root| v1::TrustedRoot {
        id: root.id.clone(),
        name: root.name.clone(),
        pem: root.root_cert.clone(),
    });
    v1::RootsResponse {
        acl_mode: String::new(),
        index,
        trust_domain_id: ca.cluster_id.clone(),
        active_root_id: ca.active_root().map(|root| root.id.clone()).unwrap_or_default(),
        roots: roots.collect(),
    }
}

impl MeshCa {
    /// Replaces `old` with the primary's CA. `initial` are the settings of a datacenter without a
    /// CA. Writes nothing if nothing changes.
    pub(crate) async fn store_primary_ca(
        &self,
        old: Option<&CertificateAuthority>,
        initial: &BuiltinCaConfig,
        fetched: PrimaryCa<'_>,
    ) -> Result<(), CaError> {
        let PrimaryCa { primary, roots, intermediate } = fetched;
        let cluster_id = roots.trust_domain_id.clone();
        let mut listed = convert_roots(roots, old)?;
        let (active, signing_key) = match intermediate {
            Some((response, key)) => {
                let new = verify_intermediate(&cluster_id, &listed, response, &key)?;
                (new.root, Some(self.encrypt_signing_key(new.key)?))
            }
            None => {
                let active = old.and_then(CertificateAuthority::active_root);
                (active.ok_or(CaError::NoIntermediate)?.clone(), None)
            }
        };
        match listed.iter_mut().find(|root| root.id == active.id) {
            Some(root) => *root = active,
            None => listed.push(active),
        }
        let is_followed = |old: &CertificateAuthority| old.primary.is_some();
        if old.is_some_and(|old| old.roots == listed && old.primary.as_ref() == Some(&primary)) {
            return Ok(());
        }
        let config = (!old.is_some_and(is_followed))
            .then(|| without_root_settings(old.map_or(initial, |old| &old.config)));
        let replaces = old.map_or(0, |old| old.roots_index);
        let followed =
            FollowedCa { replaces, primary, cluster_id, config, roots: listed, signing_key };
        let is_stored = self.propose(CaCommand::Follow(followed)).await?;
        is_stored.then_some(()).ok_or(CaError::ConcurrentRotation)
    }
}

/// Returns the primary's roots, all inactive. A known root keeps its indexes.
fn convert_roots(
    response: &v1::RootsResponse,
    old: Option<&CertificateAuthority>,
) -> Result<Vec<CaRoot>, CaError> {
    let convert = |root: &v1::TrustedRoot| {
        let mut known = old.into_iter().flat_map(|old| &old.roots);
        if let Some(known) = known.find(|known| known.id == root.id) {
            return Ok(CaRoot { active: false, ..known.clone() });
        }
        let built = roots::build_ca_root(&response.trust_domain_id, &root.pem)?;
        Ok(CaRoot { id: root.id.clone(), name: root.name.clone(), ..built })
    };
    response.roots.iter().map(convert).collect()
}

/// Returns the active root with its new intermediate, after checking that peers accept its leaves.
fn verify_intermediate(
    cluster_id: &str,
    listed: &[CaRoot],
    response: v1::IntermediateResponse,
    key: &IntermediateKey,
) -> Result<NewRoot, CaError> {
    let root = listed.iter().find(|root| root.id == response.root_id);
    let root = root.ok_or(CaError::ConcurrentRotation)?.clone();
    let new = NewRoot {
        root: CaRoot { active: true, intermediate_certs: response.chain_pem, ..root },
        key: PrivateKeyPem::new(key.0.serialize_pem()),
    };
    let ca = CertificateAuthority { cluster_id: cluster_id.to_owned(), ..Default::default() };
    sign::verify_test_leaf(&ca, &new, &new.root.root_cert).map_err(|problem| {
        CaError::Intermediate(format!(
            "the intermediate that the primary signed is unusable: {problem}; compare the clocks \
             of both datacenters"
        ))
    })?;
    Ok(new)
}

/// Removes the settings that describe a root of this datacenter.
fn without_root_settings(config: &BuiltinCaConfig) -> BuiltinCaConfig {
    if sets_ca_lifetime(config, &BuiltinCaConfig::default()) {
        tracing::warn!(
            "root_cert_ttl and intermediate_cert_ttl in connect.ca_config have no effect in a \
             secondary datacenter; set them in the primary"
        );
    }
    if config.vault.is_none() && config.cluster_id.is_empty() {
        return config.clone();
    }
    tracing::warn!(
        "the Vault settings and the cluster ID in connect.ca_config have no effect, because this \
         datacenter gets an intermediate from the primary; remove them"
    );
    BuiltinCaConfig { cluster_id: String::new(), vault: None, written: None, ..config.clone() }
}

#[cfg(test)]
mod tests;
