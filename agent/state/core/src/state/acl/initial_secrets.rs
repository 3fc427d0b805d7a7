//! The secrets of past and present initial management tokens.
//!
//! `acl.tokens.initial_management` stays in the servers' configuration after its token is deleted.
//! This list tells such a secret from a new one, which an administrator sets to regain access.
//!
//! INVARIANT: the list is empty below [`INITIAL_TOKEN_LEVEL`].

use std::sync::Arc;

use super::{Acl, SecretHash};
use crate::feature_level::INITIAL_TOKEN_LEVEL;

/// Maximum number of remembered secrets. A further secret replaces the oldest.
const MAX_INITIAL_SECRETS: usize = 256;

impl Acl {
    /// Returns whether the secret has belonged to an initial management token.
    pub fn knows_initial_secret(&self, hash: &SecretHash) -> bool {
        self.initial_secrets.contains(hash)
    }

    /// Returns the remembered secrets whose tokens no longer exist.
    pub fn deleted_initial_secrets(&self) -> impl Iterator<Item = &SecretHash> {
        self.initial_secrets.iter().filter(|hash| self.token_by_secret(hash).is_none())
    }

    pub(crate) fn remember_initial_secret(&mut self, hash: SecretHash) {
        if !self.knows_initial_secret(&hash) {
            let evicted = (self.initial_secrets.len() + 1).saturating_sub(MAX_INITIAL_SECRETS);
            let kept = self.initial_secrets.iter().skip(evicted).copied();
            self.initial_secrets = kept.chain([hash]).collect();
        }
    }

    /// Prepares the tables of a snapshot for a restore into a cluster that has the tables `current`
    /// and the feature level `level`.
    ///
    /// Only deletions carry over. A configured secret that works before the restore is created
    /// again if the snapshot does not know it, so that the administrator keeps access.
    pub(crate) fn restore_initial_secrets(&mut self, current: &Self, level: u32) {
        if level < INITIAL_TOKEN_LEVEL {
            self.initial_secrets = Arc::default();
        }
        for hash in current.deleted_initial_secrets() {
            self.remember_initial_secret(*hash);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(number: usize) -> SecretHash {
        let mut hash = [1; 32];
        hash[..8].copy_from_slice(&(number as u64).to_be_bytes());
        hash
    }

    #[test]
    fn forgets_only_the_oldest_secret_when_full() {
        let mut acl = Acl::default();
        for number in 0..=MAX_INITIAL_SECRETS {
            acl.remember_initial_secret(hash(number));
            acl.remember_initial_secret(hash(number));
        }
        assert!(!acl.knows_initial_secret(&hash(0)));
        assert!((1..=MAX_INITIAL_SECRETS).all(|number| acl.knows_initial_secret(&hash(number))));
    }
}
