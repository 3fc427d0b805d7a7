//! The ACL records that datacenters share: policies, roles and global tokens.

use std::sync::Arc;

use lictor_api::types::acl::{ANONYMOUS_ACCESSOR, Policy, Role};
use serde::{Deserialize, Serialize};

use super::{Acl, StoredToken};
use crate::state::changed_keys;

/// The ID of a shared record. A record sorts after those that it can link to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RecordId {
    Policy(Arc<str>),
    Role(Arc<str>),
    Token(Arc<str>),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Record {
    Policy(Arc<Policy>),
    Role(Arc<Role>),
    Token(Arc<StoredToken>),
}

impl RecordId {
    pub fn anonymous() -> Self {
        Self::Token(ANONYMOUS_ACCESSOR.into())
    }
}

impl Record {
    pub fn id(&self) -> RecordId {
        match self {
            Self::Policy(policy) => RecordId::Policy(policy.id.as_str().into()),
            Self::Role(role) => RecordId::Role(role.id.as_str().into()),
            Self::Token(stored) => RecordId::Token(stored.token.accessor_id.as_str().into()),
        }
    }
}

impl Acl {
    /// Returns `None` for a local token.
    pub fn shared_record(&self, id: &RecordId) -> Option<Record> {
        match id {
            RecordId::Policy(id) => self.policy(id).map(Record::Policy),
            RecordId::Role(id) => self.role(id).cloned().map(Record::Role),
            RecordId::Token(id) => self.token(id).filter(|it| !it.token.local).map(Record::Token),
        }
    }

    /// Returns the IDs of the shared records, without the built-in ones.
    pub fn shared_ids(&self, with_tokens: bool) -> Vec<RecordId> {
        let (mut ids, anonymous) =
            (self.shared_changes(&Self::default(), with_tokens), RecordId::anonymous());
        ids.retain(|id| *id != anonymous);
        ids
    }

    /// Returns the IDs of the shared records that differ from the earlier version `before`.
    pub fn shared_changes(&self, before: &Self, with_tokens: bool) -> Vec<RecordId> {
        let mut ids =
            Vec::from_iter(changed_keys(&before.policies, &self.policies).map(RecordId::Policy));
        ids.extend(changed_keys(&before.roles, &self.roles).map(RecordId::Role));
        if with_tokens {
            ids.extend(changed_keys(&before.tokens, &self.tokens).map(RecordId::Token));
        }
        ids.retain(|id| self.shared_record(id).is_some() || before.shared_record(id).is_some());
        ids
    }

    /// Returns these tables with the shared records of `copy`. A global token replaces a local one
    /// with the same accessor ID or secret.
    pub(crate) fn with_shared_records(&self, copy: &Self, with_tokens: bool) -> Self {
        let mut tokens = Vec::from_iter(self.tokens.values().cloned());
        let mut bootstrap_index = self.bootstrap_index;
        if with_tokens {
            tokens.retain(|own| {
                own.token.local
                    && copy.token(&own.token.accessor_id).is_none_or(|it| it.token.local)
                    && copy.token_by_secret(&own.secret_hash).is_none_or(|it| it.token.local)
            });
            tokens.extend(copy.tokens.values().filter(|it| !it.token.local).cloned());
            bootstrap_index = bootstrap_index.max(copy.bootstrap_index);
        }
        let policies = copy.policies.values().cloned().collect();
        Self {
            auth_methods: self.auth_methods.clone(),
            binding_rules: self.binding_rules.clone(),
            join_tokens: self.join_tokens.clone(),
            initial_secrets: self.initial_secrets.clone(),
            index: self.index.max(copy.index),
            bootstrap_index,
            ..Self::from_records(tokens, policies, copy.roles().cloned().collect())
        }
    }
}
