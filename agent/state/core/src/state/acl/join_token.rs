//! The table of join tokens. It belongs to one datacenter, and is not replicated.

use std::sync::Arc;

use lictor_api::types::join::JoinToken;
use serde::{Deserialize, Serialize};

use super::{Acl, SecretHash};
use crate::state::watch::Change;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredJoinToken {
    pub token: JoinToken,
    /// No request accepts this hash in place of the secret, so it needs no sealing.
    pub secret_hash: SecretHash,
    /// Expiry time in Unix seconds.
    pub expires: u64,
}

impl Acl {
    pub fn join_token(&self, id: &str) -> Option<&Arc<StoredJoinToken>> {
        self.join_tokens.get(id)
    }

    /// Returns the join tokens, including expired ones, sorted by ID.
    pub fn join_tokens(&self) -> impl Iterator<Item = &Arc<StoredJoinToken>> {
        self.join_tokens.values()
    }

    pub fn token_count(&self) -> usize {
        self.tokens.len()
    }

    /// Returns the accessor ID of a token that has the identity of a node.
    pub fn token_of_node(&self, node: &str, datacenter: &str) -> Option<&str> {
        let mut tokens = self.tokens.iter();
        let found = tokens.find(|(_, stored)| stored.has_node_identity(node, datacenter));
        found.map(|(accessor, _)| &**accessor)
    }

    /// Also removes the tokens that have expired at `now`.
    pub(crate) fn insert_join_token(
        &mut self,
        change: &mut Change<'_>,
        token: StoredJoinToken,
        now: u64,
    ) {
        let valid = self.join_tokens().filter(|it| it.expires > now).cloned();
        self.load_join_tokens(valid.chain([Arc::new(token)]).collect());
        self.record_change(change);
    }

    pub(crate) fn delete_join_token(&mut self, change: &mut Change<'_>, id: &str) -> bool {
        let existed = self.join_tokens.remove(id).is_some();
        if existed {
            self.record_change(change);
        }
        existed
    }

    pub(in crate::state) fn load_join_tokens(&mut self, rows: Vec<Arc<StoredJoinToken>>) {
        self.join_tokens =
            rows.into_iter().map(|it| (Arc::<str>::from(&*it.token.id), it)).collect();
    }
}

impl super::StoredToken {
    /// Considers the token's node identities and templates, but not its policies and roles.
    pub fn has_node_identity(&self, node: &str, datacenter: &str) -> bool {
        let identities = self.token.node_identities.iter();
        let mut templates = self.token.templated_policies.iter();
        identities.filter(|it| it.datacenter == datacenter).any(|it| it.node_name == node)
            || templates.any(|it| {
                it.template_name == "builtin/node"
                    && it.template_variables.as_ref().is_some_and(|it| it.name == node)
                    && (it.datacenters.is_empty()
                        || it.datacenters.iter().any(|it| it == datacenter))
            })
    }
}
