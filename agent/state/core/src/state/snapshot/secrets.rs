//! Moves the secrets of a snapshot into one sealed field.
//!
//! The tables keep their records without the secrets, so an archive can be inspected without a key.
//! The sealed field is a second snapshot body with the whole form of those tables.

use std::{io, mem::swap, sync::Arc};

use lictor_api::{
    Secret,
    types::{
        acl::{AuthMethodConfig, HIDDEN_SECRET},
        config_entry::{ConfigEntry, INLINE_CERTIFICATE, JWT_PROVIDER},
        gateway_api::Record,
    },
};

use super::SnapshotBody;
use crate::{
    msgpack,
    state::{State, acl::SecretHash, certificate_authority::PrivateKeyPem, holder::HolderKind},
};

/// Seals or opens bytes.
pub type Cipher<'a> = &'a dyn Fn(&[u8]) -> io::Result<Vec<u8>>;

#[derive(Clone, Copy)]
pub enum SealedSecrets<'a> {
    Open(Cipher<'a>),
    /// The state is only for display, and must never be restored.
    Omit,
}

impl SnapshotBody {
    pub(super) fn seal_secrets(&mut self, seal: Cipher<'_>) -> io::Result<()> {
        let (mut secrets, mut encoded) = (State::default().to_snapshot_body(), Vec::new());
        self.swap_tables_with_secrets(&mut secrets);
        secrets.encode(&mut encoded)?;
        self.swap_tables_with_secrets(&mut secrets);
        self.remove_secrets();
        self.config_entries.iter_mut().for_each(hide_keys);
        (self.staging, self.sealed) = (None, Some(seal(&encoded)?.into()));
        Ok(())
    }

    pub(super) fn open_secrets(&mut self, open: Cipher<'_>) -> io::Result<()> {
        let Some(sealed) = self.sealed.take() else { return Ok(()) };
        // A decoding error could quote a secret.
        let mut secrets: Self = msgpack::from_reader(&mut open(&sealed)?.as_slice())
            .map_err(|_| io::Error::other("this version cannot decode them"))?;
        self.swap_tables_with_secrets(&mut secrets);
        Ok(())
    }

    /// INVARIANT: lists each table that loses data when it is sealed. The list is part of the
    /// format: older archives have an empty table in place of an added one.
    fn swap_tables_with_secrets(&mut self, other: &mut Self) {
        swap(&mut self.acl_auth_methods, &mut other.acl_auth_methods);
        swap(&mut self.acl_initial_secrets, &mut other.acl_initial_secrets);
        swap(&mut self.acl_tokens, &mut other.acl_tokens);
        swap(&mut self.ca, &mut other.ca);
        swap(&mut self.config_entries, &mut other.config_entries);
        swap(&mut self.gateway_records, &mut other.gateway_records);
        swap(&mut self.holders, &mut other.holders);
        swap(&mut self.peerings, &mut other.peerings);
        swap(&mut self.prepared_queries, &mut other.prepared_queries);
    }

    /// Leaves the config entries unchanged.
    pub(super) fn remove_secrets(&mut self) {
        for method in &mut self.acl_auth_methods {
            Arc::make_mut(method).config = AuthMethodConfig::default();
        }
        // Agents identify a token by its hash, so the hash is a secret too.
        for stored in self.acl_tokens.iter_mut().map(Arc::make_mut) {
            (stored.token.secret_id, stored.secret_hash) =
                (Secret::default(), SecretHash::default());
        }
        self.acl_initial_secrets.clear();
        if let Some(ca) = self.ca.as_mut().map(Arc::make_mut) {
            ca.signing_key = PrivateKeyPem::default();
            ca.config.vault = ca.config.vault.take().map(|it| it.with_hidden_credentials().into());
        }
        for (_, row) in &mut self.gateway_records {
            if let Record::Certificate(record) = Arc::make_mut(&mut Arc::make_mut(row).record) {
                record.private_key = Secret::default();
            }
        }
        for row in self.holders.iter_mut().map(Arc::make_mut) {
            if let HolderKind::Token { fingerprint, .. } = &mut row.holder.kind {
                *fingerprint = 0;
            }
        }
        for peering in &mut self.peerings {
            Arc::make_mut(peering).secrets = <_>::default();
        }
        for query in &mut self.prepared_queries {
            Arc::make_mut(query).token = Secret::default();
        }
    }
}

/// A local key set can have symmetric keys.
fn hide_keys(entry: &mut Arc<ConfigEntry>) {
    if ![INLINE_CERTIFICATE, JWT_PROVIDER].contains(&entry.kind()) {
        return;
    }
    match Arc::make_mut(entry) {
        ConfigEntry::InlineCertificate(entry) => HIDDEN_SECRET.clone_into(&mut entry.private_key),
        ConfigEntry::JwtProvider(entry) => {
            let local = entry.key_set.as_mut().and_then(|it| it.local.as_mut());
            if let Some(local) = local.filter(|it| !it.jwks.is_empty()) {
                HIDDEN_SECRET.clone_into(&mut local.jwks);
            }
        }
        // Another version stored this entry with other fields.
        ConfigEntry::Document(document) => {
            for path in ["/PrivateKey", "/JSONWebKeySet/Local/JWKS"] {
                if let Some(key) = document.pointer_mut(path) {
                    *key = HIDDEN_SECRET.into();
                }
            }
        }
        _ => {}
    }
}
