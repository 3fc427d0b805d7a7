//! The tables of tokens, policies, roles, auth methods and binding rules.
//!
//! Tokens are looked up by accessor ID or by the SHA-256 of their secret. Hashing prevents lookup
//! timing from leaking the secret. The built-in policies are defined in code and are not stored.
//! If the anonymous token is not stored, lookups return a default version of it.
//!
//! INVARIANT: token secrets, policy names and role names are unique.

mod auth_method;
mod initial_secrets;
pub mod join_token;
pub mod shared;

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use lictor_api::{
    Secret,
    types::acl::{
        ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET, AuthMethod, BindingRule, GLOBAL_MANAGEMENT_ID,
        GLOBAL_READ_ONLY_ID, Policy, Role, Token,
    },
};
use serde::{Deserialize, Serialize};

use super::{Topic, WatchSet, watch::Change};

/// SHA-256 of a secret.
pub type SecretHash = [u8; 32];

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredToken {
    /// The token. Its references to policies and roles contain only IDs, not names.
    pub token: Token,
    pub secret_hash: SecretHash,
    /// Expiry time in Unix seconds.
    #[serde(default)]
    pub expires: Option<u64>,
}

/// All ACL tables.
#[derive(Debug, Clone, Default)]
pub struct Acl {
    pub(super) tokens: OrdMap<Arc<str>, Arc<StoredToken>>,
    secrets: OrdMap<SecretHash, Arc<str>>,
    /// The expiry time and accessor ID of each expiring token.
    expiries: OrdSet<(u64, Arc<str>)>,
    pub(super) policies: OrdMap<Arc<str>, Arc<Policy>>,
    policy_names: OrdMap<Arc<str>, Arc<str>>,
    pub(super) roles: OrdMap<Arc<str>, Arc<Role>>,
    role_names: OrdMap<Arc<str>, Arc<str>>,
    pub(super) auth_methods: OrdMap<Arc<str>, Arc<AuthMethod>>,
    pub(super) binding_rules: OrdMap<Arc<str>, Arc<BindingRule>>,
    join_tokens: OrdMap<Arc<str>, Arc<join_token::StoredJoinToken>>,
    /// The secrets that the configuration cannot turn into a token again, oldest first.
    pub(super) initial_secrets: Arc<[SecretHash]>,
    /// Raft index of the last change to any ACL table.
    pub(super) index: u64,
    /// Raft index at which the ACL system was bootstrapped, or 0 if it has not been bootstrapped.
    pub(super) bootstrap_index: u64,
}

impl Acl {
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Returns the Raft index at which the ACL system was bootstrapped, or 0 if it has not been
    /// bootstrapped.
    pub fn bootstrap_index(&self) -> u64 {
        self.bootstrap_index
    }

    pub fn token(&self, accessor: &str) -> Option<Arc<StoredToken>> {
        let stored = self.tokens.get(accessor).cloned();
        stored.or_else(|| (accessor == ANONYMOUS_ACCESSOR).then(anonymous_token))
    }

    pub fn token_by_secret(&self, hash: &SecretHash) -> Option<&Arc<StoredToken>> {
        self.tokens.get(self.secrets.get(hash)?)
    }

    /// Returns all tokens, including the anonymous token, sorted by accessor ID.
    pub fn tokens(&self) -> Vec<Arc<StoredToken>> {
        let mut tokens: Vec<_> = self.tokens.values().cloned().collect();
        if !self.tokens.contains_key(ANONYMOUS_ACCESSOR) {
            tokens.insert(0, anonymous_token());
        }
        tokens
    }

    pub(crate) fn tokens_missing_from(&self, newer: &Self) -> Vec<Arc<StoredToken>> {
        let missing = super::changed_keys(&self.tokens, &newer.tokens)
            .filter(|it| !newer.tokens.contains_key(it));
        missing.filter_map(|it| self.tokens.get(&it).cloned()).collect()
    }

    /// Returns the accessor IDs of the tokens that have expired at `now`, in Unix seconds.
    pub fn expired(&self, now: u64) -> Vec<String> {
        let expired = self.expiries.iter().take_while(|(end, _)| *end <= now);
        expired.map(|(_, accessor)| accessor.to_string()).collect()
    }

    /// Returns whether any token has an expiry time.
    pub fn has_expiring_tokens(&self) -> bool {
        !self.expiries.is_empty()
    }

    pub fn policy(&self, id: &str) -> Option<Arc<Policy>> {
        self.policies
            .get(id)
            .cloned()
            .or_else(|| builtin_policies().into_iter().find(|policy| policy.id == id).map(Arc::new))
    }

    pub fn policy_by_name(&self, name: &str) -> Option<Arc<Policy>> {
        match self.policy_names.get(name) {
            Some(id) => self.policies.get(id).cloned(),
            None => builtin_policies().into_iter().find(|policy| policy.name == name).map(Arc::new),
        }
    }

    /// Returns the built-in policies, then the stored policies sorted by ID.
    pub fn policies(&self) -> Vec<Arc<Policy>> {
        let builtin = builtin_policies().into_iter().map(Arc::new);
        builtin.chain(self.policies.values().cloned()).collect()
    }

    pub fn role(&self, id: &str) -> Option<&Arc<Role>> {
        self.roles.get(id)
    }

    pub fn role_by_name(&self, name: &str) -> Option<&Arc<Role>> {
        self.roles.get(self.role_names.get(name)?)
    }

    /// Returns all roles, sorted by ID.
    pub fn roles(&self) -> impl Iterator<Item = &Arc<Role>> {
        self.roles.values()
    }

    /// Makes a blocking query watch every record that determines a token's permissions. Adds the
    /// token, its roles and all of their policies to `topics`.
    pub fn watch_permissions(&self, token: &Token, topics: &mut WatchSet) {
        topics.add(Topic::AclToken(token.accessor_id.as_str().into()));
        for link in &token.roles {
            topics.add(Topic::AclRole(link.id.as_str().into()));
        }
        let roles = token.roles.iter().filter_map(|link| self.role(&link.id));
        for link in token.policies.iter().chain(roles.flat_map(|role| &role.policies)) {
            topics.add(Topic::AclPolicy(link.id.as_str().into()));
        }
    }

    /// Returns a number that changes whenever `token`, one of its roles or one of their policies
    /// does. It is the same on all servers, and in the copy of a client agent.
    pub fn permissions_version(&self, token: &Token) -> u64 {
        let roles = || token.roles.iter().filter_map(|link| self.role(&link.id));
        let links = token.policies.iter().chain(roles().flat_map(|role| &role.policies));
        let policies = links.filter_map(|link| Some(self.policy(&link.id)?.modify_index));
        let indexes = roles().map(|role| role.modify_index).chain(policies);
        // A sum would miss a deletion that another change makes up for.
        indexes.fold(token.modify_index, |version, index| {
            version.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(index)
        })
    }

    /// Returns a copy of the ACL tables with only one token, its roles and their policies. The
    /// token's secret is removed.
    pub(super) fn subset_for_token(&self, stored: &StoredToken) -> Self {
        let mut stored = stored.clone();
        stored.token.secret_id = Secret::default();
        let roles = stored.token.roles.iter().filter_map(|link| self.role(&link.id));
        let roles: Vec<_> = roles.cloned().collect();
        let links = stored.token.policies.iter().chain(roles.iter().flat_map(|r| &r.policies));
        let policies = links.filter_map(|link| self.policy(&link.id)).collect();
        Self { index: self.index, ..Self::from_records(vec![Arc::new(stored)], policies, roles) }
    }

    /// Inserts or replaces a token. The caller must set its `create_index` and `modify_index`.
    pub(crate) fn set_token(&mut self, change: &mut Change<'_>, stored: StoredToken) {
        let accessor: Arc<str> = Arc::from(stored.token.accessor_id.as_str());
        if let Some(old) = self.tokens.get(&accessor) {
            self.secrets.remove(&old.secret_hash);
            self.expiries.remove(&(old.expires.unwrap_or(0), accessor.clone()));
        }
        if let Some(end) = stored.expires {
            self.expiries.insert((end, accessor.clone()));
        }
        self.secrets.insert(stored.secret_hash, accessor.clone());
        change.touch(Topic::AclToken(accessor.clone()));
        self.tokens.insert(accessor, Arc::new(stored));
        self.record_change(change);
    }

    /// Removes a token and returns whether it existed.
    pub(crate) fn delete_token(&mut self, change: &mut Change<'_>, accessor: &str) -> bool {
        let Some(old) = self.tokens.remove(accessor) else { return false };
        self.secrets.remove(&old.secret_hash);
        self.expiries.remove(&(old.expires.unwrap_or(0), Arc::<str>::from(accessor)));
        change.touch(Topic::AclToken(accessor.into()));
        self.record_change(change);
        true
    }

    /// Inserts or replaces a policy. The caller must set its `create_index` and `modify_index`.
    pub(crate) fn set_policy(&mut self, change: &mut Change<'_>, policy: Policy) {
        let id: Arc<str> = Arc::from(policy.id.as_str());
        if let Some(old) = self.policies.get(&id) {
            self.policy_names.remove(old.name.as_str());
        }
        self.policy_names.insert(Arc::from(policy.name.as_str()), id.clone());
        change.touch(Topic::AclPolicy(id.clone()));
        self.policies.insert(id, Arc::new(policy));
        self.record_change(change);
    }

    /// Removes a policy and returns whether it existed.
    pub(crate) fn delete_policy(&mut self, change: &mut Change<'_>, id: &str) -> bool {
        let Some(old) = self.policies.remove(id) else { return false };
        self.policy_names.remove(old.name.as_str());
        change.touch(Topic::AclPolicy(id.into()));
        self.record_change(change);
        true
    }

    /// Inserts or replaces a role. The caller must set its `create_index` and `modify_index`.
    pub(crate) fn set_role(&mut self, change: &mut Change<'_>, role: Role) {
        let id: Arc<str> = Arc::from(role.id.as_str());
        if let Some(old) = self.roles.get(&id) {
            self.role_names.remove(old.name.as_str());
        }
        self.role_names.insert(Arc::from(role.name.as_str()), id.clone());
        change.touch(Topic::AclRole(id.clone()));
        self.roles.insert(id, Arc::new(role));
        self.record_change(change);
    }

    /// Removes a role and returns whether it existed.
    pub(crate) fn delete_role(&mut self, change: &mut Change<'_>, id: &str) -> bool {
        let Some(old) = self.roles.remove(id) else { return false };
        self.role_names.remove(old.name.as_str());
        change.touch(Topic::AclRole(id.into()));
        self.record_change(change);
        true
    }

    /// Records the index of the ACL bootstrap.
    pub(crate) fn record_bootstrap(&mut self, change: &Change<'_>) {
        self.bootstrap_index = change.index;
    }

    fn record_change(&mut self, change: &mut Change<'_>) {
        self.index = change.index;
        change.touch(Topic::Acl);
    }

    /// Builds the ACL tables from lists of tokens, policies and roles. The fields `index` and
    /// `bootstrap_index` are left at 0.
    pub(super) fn from_records(
        tokens: Vec<Arc<StoredToken>>,
        policies: Vec<Arc<Policy>>,
        roles: Vec<Arc<Role>>,
    ) -> Self {
        let id = |text: &str| Arc::<str>::from(text);
        let accessor = |stored: &Arc<StoredToken>| id(&stored.token.accessor_id);
        Self {
            secrets: tokens.iter().map(|row| (row.secret_hash, accessor(row))).collect(),
            expiries: tokens.iter().filter_map(|row| Some((row.expires?, accessor(row)))).collect(),
            tokens: tokens.into_iter().map(|row| (accessor(&row), row)).collect(),
            policy_names: policies.iter().map(|row| (id(&row.name), id(&row.id))).collect(),
            policies: policies.into_iter().map(|row| (id(&row.id), row)).collect(),
            role_names: roles.iter().map(|row| (id(&row.name), id(&row.id))).collect(),
            roles: roles.into_iter().map(|row| (id(&row.id), row)).collect(),
            ..Self::default()
        }
    }
}

/// Returns the default anonymous token, which has no policies.
fn anonymous_token() -> Arc<StoredToken> {
    Arc::new(StoredToken {
        token: Token {
            accessor_id: ANONYMOUS_ACCESSOR.to_owned(),
            secret_id: ANONYMOUS_SECRET.into(),
            description: "Anonymous Token".to_owned(),
            create_time: "1970-01-01T00:00:00Z".to_owned(),
            ..Token::default()
        },
        // No secret hashes to all zeros, so a lookup by secret never finds this token.
        secret_hash: SecretHash::default(),
        expires: None,
    })
}

fn builtin_policies() -> [Policy; 2] {
    let all = |level: &str| {
        let mut rules = String::new();
        for resource in ["acl", "keyring", "mesh", "operator", "peering"] {
            rules += &format!("{resource} = \"{level}\"\n");
        }
        for resource in ["agent", "event", "key", "node", "query", "session"] {
            rules += &format!("{resource}_prefix \"\" {{\n  policy = \"{level}\"\n}}\n");
        }
        rules
            + &format!(
                "service_prefix \"\" {{\n  policy = \"{level}\"\n  intentions = \"{level}\"\n}}\n"
            )
    };
    let policy = |id: &str, name: &str, description: &str, level| Policy {
        id: id.to_owned(),
        name: name.to_owned(),
        description: description.to_owned(),
        rules: all(level),
        // Clients decode this field as base64, and these hex digits are valid base64.
        hash: id.replace('-', ""),
        ..Policy::default()
    };
    [
        policy(
            GLOBAL_MANAGEMENT_ID,
            "global-management",
            "A policy that grants unlimited access",
            "write",
        ),
        policy(
            GLOBAL_READ_ONLY_ID,
            "builtin/global-read-only",
            "A policy that grants unlimited read-only access",
            "read",
        ),
    ]
}
