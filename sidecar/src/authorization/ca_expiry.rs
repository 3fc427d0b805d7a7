//! Tracks the expiry of the CAs that verify the key servers of JWT providers.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use lictor_api::mesh::v1::{ReportedProblem, reported_problem::Code};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use x509_parser::{certificate::Validity, parse_x509_certificate};

use crate::{control::problems::problem, gateway::expiry, metrics};

#[derive(Debug, Default)]
pub(crate) struct TrustedCas(Mutex<Vec<Weak<CaExpiry>>>);

/// Is tracked until it is dropped.
#[derive(Debug)]
pub(super) struct CaExpiry {
    provider: String,
    validity: Mutex<Option<Validity>>,
}

impl TrustedCas {
    pub(super) fn track(&self, provider: &str) -> Arc<CaExpiry> {
        let ca = Arc::new(CaExpiry { provider: provider.to_owned(), validity: Mutex::default() });
        let mut all = lock(&self.0);
        all.retain(|it| it.strong_count() > 0);
        all.push(Arc::downgrade(&ca));
        ca
    }

    /// Updates the gauge. An expired CA is only a warning, because the last key set stays in use.
    pub(crate) fn check(&self, now: i64) -> Vec<ReportedProblem> {
        let (all, mut ends, mut problems) = (lock(&self.0), Vec::new(), Vec::new());
        for ca in all.iter().filter_map(Weak::upgrade) {
            let Some(validity) = &*lock(&ca.validity) else { continue };
            ends.push(validity.not_after.timestamp());
            if now >= expiry::warning_start(validity) {
                let detail = format!(
                    "the TrustedCA of JWT provider {} is valid only until {}",
                    ca.provider, validity.not_after
                );
                problems.push(problem(Code::CertificateExpiring, &detail));
            }
        }
        if !all.is_empty() {
            metrics::jwks_ca_expiry(ends.into_iter().min());
        }
        problems
    }
}

impl CaExpiry {
    /// Takes the CA that expires last, because a bundle may keep replaced CAs.
    pub(super) fn record(&self, pem: &[u8]) {
        let certificates = CertificateDer::pem_slice_iter(pem).map_while(Result::ok);
        let periods = certificates
            .filter_map(|der| Some(parse_x509_certificate(&der).ok()?.1.validity().clone()));
        *lock(&self.validity) = periods.max_by_key(|it| it.not_after);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiring_ca_is_a_problem_while_its_provider_exists() {
        let all = TrustedCas::default();
        let ca = all.track("login");
        ca.record(rcgen::generate_simple_self_signed([]).unwrap().cert.pem().as_bytes());
        let end = rcgen::CertificateParams::default().not_after.unix_timestamp();
        assert_eq!([15, 13].map(|days| all.check(end - days * 86_400).len()), [0, 1]);
        drop(ca);
        assert!(all.check(end).is_empty());
    }
}
