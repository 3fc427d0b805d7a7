//! Applies a new CA configuration, and rotates the root if the configuration requires it.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use lictor_api::types::connect::BuiltinCaConfig;
use lictor_core::{fsm::CaCommand, state::CertificateAuthority};

use super::{
    CaError, MeshCa, prune,
    roots::{self, NewRoot},
    sign,
    usability::check_ca_chain,
};

/// Limits the chain, because `x-forwarded-client-cert` repeats it in every request.
const MAX_INTERMEDIATES: usize = 3;

impl MeshCa {
    /// Updates the CA configuration. A new private key, another provider or another root in Vault
    /// rotates the root. The old signing key cross-signs the new root unless `force` is set.
    ///
    /// An invalid setting fails with [`CaError::Config`] and changes nothing.
    pub async fn update_ca_config(
        &self,
        config: BuiltinCaConfig,
        key_pem: Option<&str>,
        root_pem: Option<&str>,
        force: bool,
    ) -> Result<(), CaError> {
        check_ca_config(&config)?;
        let current = self.current_ca().await?;
        let replaces_root = config.vault.is_some() || key_pem.or(root_pem).is_some();
        if replaces_root || sets_ca_lifetime(&config, &current.config) {
            self.require_own_roots(&current)?;
        }
        if let Some(vault) = &config.vault {
            if key_pem.or(root_pem).is_some() {
                let problem = "PrivateKey and RootCert apply only to the built-in provider";
                return Err(CaError::Config(problem.to_owned()));
            }
            return Box::pin(self.configure_vault(&config, vault, force)).await;
        }
        let stored = self.current_ca().await?;
        let old = self.decrypt_signing_key(&stored);
        let signs = |pem: &str| old.as_ref().is_ok_and(|old| pem == old.signing_key.expose());
        let key_pem = key_pem.filter(|pem| !signs(pem));
        if key_pem.is_none() && stored.config.vault.is_none() {
            self.propose(CaCommand::Configure { config }).await?;
            return Ok(());
        }
        let cluster_id = &stored.cluster_id;
        let new = match (root_pem, key_pem) {
            (Some(root), Some(key)) => roots::adopt_external_root(cluster_id, root, key)?,
            (Some(_), None) => return Err(CaError::Config("RootCert needs PrivateKey".to_owned())),
            (None, key) => roots::create_root(cluster_id, &config, key, SystemTime::now())?,
        };
        check_ca_chain(&stored.trust_domain(), &new.root.root_cert, &[])
            .map_err(CaError::Config)?;
        self.activate_root(&stored, config, new, force).await
    }

    /// Makes `new` the active root. The old signing key cross-signs it unless `force` is set.
    pub(super) async fn activate_root(
        &self,
        stored: &Arc<CertificateAuthority>,
        config: BuiltinCaConfig,
        mut new: NewRoot,
        force: bool,
    ) -> Result<(), CaError> {
        let now = SystemTime::now();
        if !force {
            add_cross_signed_chain(&*self.decrypt_signing_key(stored)?, &mut new, now)?;
        }
        let id = new.root.id.clone();
        let (root, signing_key) = (new.root, self.encrypt_signing_key(new.key)?);
        let now = prune::unix_seconds(now);
        self.propose(CaCommand::Rotate { config, root, signing_key, now }).await?;
        tracing::info!(root = %id, "root certificate rotated");
        Ok(())
    }
}

/// Adds the intermediates that let peers which trust only a recent root accept leaves of `new`.
///
/// If Vault holds the old root, the old intermediate cross-signs. This needs no Vault permission,
/// and works while Vault is unreachable.
fn add_cross_signed_chain(
    old: &CertificateAuthority,
    new: &mut NewRoot,
    now: SystemTime,
) -> Result<(), CaError> {
    let impossible = |problem: &dyn std::fmt::Display| {
        CaError::Config(format!(
            "the current intermediate cannot cross-sign the new root ({problem}); set \
             ForceWithoutCrossSigning to rotate without cross-signing"
        ))
    };
    let active = old.active_root().ok_or(CaError::NotInitialized)?;
    let old_root = &active.root_cert;
    let (signer, _) = roots::signing_certificate(old).map_err(|error| impossible(&error))?;
    let cross_signed = roots::cross_sign(old, new, now)?;
    new.root.intermediate_certs.push(cross_signed);
    if signer != old_root.as_str() {
        new.root.intermediate_certs.push(signer.to_owned());
        sign::verify_test_leaf(old, new, old_root).map_err(|error| impossible(&error))?;
    }
    // A proxy without updates can miss several rotations.
    let is_valid = |pem: &String| sign::pem_expiry(pem).is_ok_and(|end| end > now);
    let earlier = active.intermediate_certs.iter().filter(|pem| *pem != signer && is_valid(pem));
    new.root.intermediate_certs.extend(earlier.cloned());
    new.root.intermediate_certs.truncate(MAX_INTERMEDIATES);
    Ok(())
}

/// Returns whether `config` has a lifetime of roots or intermediates that is neither the default nor
/// that of `old`. An omitted setting has its default, and clients write back what they have read.
pub(super) fn sets_ca_lifetime(config: &BuiltinCaConfig, old: &BuiltinCaConfig) -> bool {
    let default = BuiltinCaConfig::default();
    ![old.root_cert_ttl, default.root_cert_ttl].contains(&config.root_cert_ttl)
        || ![old.intermediate_cert_ttl, default.intermediate_cert_ttl]
            .contains(&config.intermediate_cert_ttl)
}

pub(super) fn check_ca_config(config: &BuiltinCaConfig) -> Result<(), CaError> {
    const HOUR: Duration = Duration::from_secs(3600);
    let (leaf, root) = (config.leaf_cert_ttl.0, config.root_cert_ttl.0);
    if leaf < HOUR {
        return Err(CaError::Config("leaf cert TTL must be greater or equal than 1h0m0s".into()));
    }
    if leaf > HOUR * 8760 {
        return Err(CaError::Config("leaf cert TTL must be less than 8760h0m0s".into()));
    }
    if root <= leaf {
        return Err(CaError::Config("root cert TTL must be greater than the leaf cert TTL".into()));
    }
    let Some(vault) = &config.vault else { return Ok(()) };
    vault.validate(leaf, config.intermediate_cert_ttl.0).map_err(CaError::Config)
}
