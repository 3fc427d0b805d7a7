//! Collects the certificates and private keys of a gateway.
//!
//! INVARIANT: a gateway receives only the keys of the listeners that it serves.

use std::collections::BTreeSet;

use lictor_api::{
    mesh::v1::{self, gateway_certificate::Source},
    types::config_entry::ConfigEntry,
};
use lictor_core::state::ConfigEntries;

use crate::gateway::MESH_CERTIFICATE;

/// Returns the certificates of `listeners`, sorted by ID. Compiling the listeners has already added
/// their entries to the watch set.
pub(super) fn referenced_by(
    entries: &ConfigEntries,
    listeners: &[v1::GatewayListener],
) -> Vec<v1::GatewayCertificate> {
    let references = listeners.iter().flat_map(|it| &it.tls).flat_map(|tls| &tls.certificates);
    let ids = BTreeSet::from_iter(references.map(|reference| reference.id.as_str()));
    let certificate = |id: &str| {
        Some(v1::GatewayCertificate { id: id.to_owned(), source: Some(find_source(entries, id)?) })
    };
    ids.into_iter().filter_map(certificate).collect()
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
