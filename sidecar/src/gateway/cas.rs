//! The CAs with which a gateway verifies its clients and its TLS backends.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use aws_lc_rs::digest::{SHA256, digest};
use lictor_api::{mesh::v1, tls::Roots};
use lictor_sidecar_net::tls::{pem_file, system_cas};
use rustls_pki_types::CertificateDer;

/// Equal CAs keep their address across updates, so that their connections need no new check.
#[derive(Default)]
pub(super) struct CaStore {
    settings: Arc<v1::Gateway>,
    /// The SHA-256 of each of the settings' bundles.
    fingerprints: Vec<Vec<u8>>,
    /// Loaded for the first backend that needs them.
    system: Option<Vec<CertificateDer<'static>>>,
    /// By the fingerprints of the bundles, and whether the system's CAs are included.
    known: HashMap<(Vec<u8>, bool), Weak<Roots>>,
}

impl CaStore {
    pub(super) async fn update(&mut self, settings: &Arc<v1::Gateway>) {
        let fingerprint = |pem: &String| digest(&SHA256, pem.as_bytes()).as_ref().to_vec();
        self.fingerprints = settings.ca_bundles.iter().map(fingerprint).collect();
        self.settings = Arc::clone(settings);
        self.known.retain(|_, roots| roots.strong_count() > 0);
        let mut cas = settings.backend_tls.iter().flat_map(|it| &it.cas);
        if self.system.is_none() && cas.any(|it| it.includes_system_cas) {
            self.system = Some(system_cas::load().await);
        }
    }

    /// Returns at least one CA.
    pub(super) fn get(&mut self, wanted: &v1::TrustedCas) -> Result<Arc<Roots>, String> {
        if !wanted.problem.is_empty() {
            return Err(wanted.problem.clone());
        }
        let positions = || wanted.bundles.iter().map(|at| *at as usize);
        let fingerprints = positions().filter_map(|at| self.fingerprints.get(at)).flatten();
        let key = (fingerprints.copied().collect(), wanted.includes_system_cas);
        if let Some(roots) = self.known.get(&key).and_then(Weak::upgrade) {
            return Ok(roots);
        }
        let mut roots = Roots::empty();
        for pem in positions().filter_map(|at| self.settings.ca_bundles.get(at)) {
            roots.add_parsable_certificates(pem_file::parse_certificates(pem)?);
        }
        let system = self.system.iter().flatten().filter(|_| wanted.includes_system_cas);
        roots.add_parsable_certificates(system.cloned());
        if roots.is_empty() {
            return Err("no CA certificate is usable".to_owned());
        }
        let roots = Arc::new(roots);
        self.known.insert(key, Arc::downgrade(&roots));
        Ok(roots)
    }
}
