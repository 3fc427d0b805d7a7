//! Collects the certificates and private keys of a gateway.
//!
//! INVARIANT: a gateway receives only the keys of the listeners that it serves, and its own client
//! key.

use std::collections::BTreeSet;

use lictor_api::{
    mesh::v1::{self, gateway_certificate::Source},
    types::{config_entry::ConfigEntry, gateway_api::PodGateway},
};
use lictor_core::state::{ConfigEntries, State};

use crate::{
    gateway::{MESH_CERTIFICATE, kubernetes::secret_of},
    security::settings::check_key_file,
};

/// Returns the certificates that `gateway` refers to, sorted by ID. Compiling its routes has already
/// added them to the watch set.
pub(super) fn referenced_by(
    state: &State,
    pod_gateway: Option<&PodGateway>,
    gateway: &v1::Gateway,
) -> Vec<v1::GatewayCertificate> {
    let references =
        gateway.listeners.iter().flat_map(|it| &it.tls).flat_map(|tls| &tls.certificates);
    let mut ids = BTreeSet::from_iter(references.map(|reference| reference.id.as_str()));
    ids.extend(Some(gateway.backend_certificate.as_str()).filter(|id| !id.is_empty()));
    let certificate = |id: &str| {
        let source = match pod_gateway {
            Some(gateway) => find_secret(state, &gateway.cluster, id),
            None => find_source(&state.config_entries, id),
        };
        Some(v1::GatewayCertificate { id: id.to_owned(), source: Some(source?) })
    };
    ids.into_iter().filter_map(certificate).collect()
}

/// Replaces the paths outside the gateway's key directories with a refusal.
pub(super) fn restrict_key_files(
    state: &State,
    gateway: &str,
    directories: &[String],
    certificates: &mut [v1::GatewayCertificate],
) {
    for certificate in certificates {
        let Some(Source::Files(files)) = &certificate.source else { continue };
        let violation = check_key_file(state, gateway, &files.private_key_path, directories);
        if let Some(violation) = violation {
            certificate.source = Some(Source::Refusal(violation.to_string()));
        }
    }
}

fn find_secret(state: &State, cluster: &str, id: &str) -> Option<Source> {
    let record = state.gateway_records.certificate(cluster, &secret_of(id)?)?;
    Some(Source::Inline(v1::InlineKeyPair {
        certificate_pem: record.certificate.clone(),
        private_key_pem: record.private_key.expose().to_owned(),
    }))
}

fn find_source(entries: &ConfigEntries, id: &str) -> Option<Source> {
    if id == MESH_CERTIFICATE {
        return Some(Source::Mesh(true));
    }
    let (kind, name) = id.split_once('/')?;
    match &**entries.get(kind, name)? {
        ConfigEntry::InlineCertificate(entry) => Some(Source::Inline(v1::InlineKeyPair {
            certificate_pem: entry.certificate.clone(),
            private_key_pem: entry.private_key.clone(),
        })),
        ConfigEntry::FileSystemCertificate(entry) => Some(Source::Files(v1::KeyPairFiles {
            certificate_path: entry.certificate.clone(),
            private_key_path: entry.private_key.clone(),
        })),
        _ => None,
    }
}
