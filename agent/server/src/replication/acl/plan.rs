//! Computes the commands that make this datacenter's ACL data match the primary's. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use lictor_api::types::acl::{
    ANONYMOUS_ACCESSOR, GLOBAL_MANAGEMENT_ID, GLOBAL_READ_ONLY_ID, Link, Policy, Role, Token,
};
use lictor_core::{
    fsm::AclCommand,
    state::acl::{Acl, StoredToken},
};

/// The ACL data of the primary datacenter.
#[derive(Debug, Default)]
pub(super) struct PrimaryAclData {
    pub(super) policies: Vec<Policy>,
    pub(super) roles: Vec<Role>,
    /// The global tokens, or `None` if tokens are not replicated.
    pub(super) tokens: Option<Vec<StoredToken>>,
}

impl PrimaryAclData {
    /// Returns whether none of the shared records in `own` can have come from this primary.
    pub(super) fn is_unrelated_to(&self, own: &Acl) -> bool {
        let own = shared_ids(own, self.tokens.is_some());
        let policies = self.policies.iter().map(|policy| &policy.id);
        let tokens = self.tokens.iter().flatten().map(|stored| &stored.token.accessor_id);
        let mut ids = policies.chain(self.roles.iter().map(|role| &role.id)).chain(tokens);
        !ids.any(|id| own.contains(id))
    }
}

/// Returns the IDs of the records that replication may delete.
pub(super) fn shared_ids(own: &Acl, with_tokens: bool) -> BTreeSet<String> {
    let mut ids = BTreeSet::from_iter(own.policies().iter().map(|policy| policy.id.clone()));
    ids.extend(own.roles().map(|role| role.id.clone()));
    if with_tokens {
        let global = own.tokens().into_iter().filter(|stored| !stored.token.local);
        ids.extend(global.map(|stored| stored.token.accessor_id.clone()));
    }
    for built_in in [GLOBAL_MANAGEMENT_ID, GLOBAL_READ_ONLY_ID, ANONYMOUS_ACCESSOR] {
        ids.remove(built_in);
    }
    ids
}

/// Returns the commands that make the local ACL data `own` match the data of the primary
/// datacenter. The commands must be applied in order. `now` is in Unix seconds.
///
/// Deletions come first, because a name or secret may have moved to another record. Policies come
/// before the roles and tokens that refer to them.
pub(super) fn plan_acl_changes(own: &Acl, primary: PrimaryAclData, now: u64) -> Vec<AclCommand> {
    let policies = own.policies();
    let policies =
        diff_acl_records(policies.iter().map(|policy| &**policy), primary.policies, |policy| {
            [&policy.id, &policy.name, &policy.hash]
        });
    let roles = diff_acl_records(own.roles().map(|role| &**role), primary.roles, |role| {
        [&role.id, &role.name, &role.hash]
    });
    let (deleted_tokens, tokens) = match primary.tokens {
        Some(tokens) => diff_tokens(own, tokens, now),
        None => (Vec::new(), Vec::new()),
    };
    let mut changes = Vec::new();
    if !deleted_tokens.is_empty() {
        changes.push(AclCommand::DeleteTokens(deleted_tokens));
    }
    changes.extend(roles.deleted.into_iter().map(AclCommand::DeleteRole));
    changes.extend(policies.deleted.into_iter().map(AclCommand::DeletePolicy));
    let policies = policies.new.into_iter();
    changes.extend(policies.map(|(policy, replaces)| AclCommand::SetPolicy { policy, replaces }));
    changes.extend(roles.new.into_iter().map(|(role, replaces)| {
        let role = Role { policies: strip_link_names(role.policies), ..role };
        AclCommand::SetRole { role, replaces }
    }));
    changes.extend(tokens);
    changes
}

/// The changes that make the local policies or roles match those of the primary datacenter.
struct AclRecordChanges<T> {
    /// IDs of the records to delete.
    deleted: Vec<String>,
    /// Records to write, each with a flag that tells whether it replaces an existing record.
    new: Vec<(T, bool)>,
}

/// Compares the local policies or roles with those of the primary datacenter by ID, name and hash.
/// If the primary has given a record's name to another record, the local record is deleted and
/// recreated. This allows two records to swap names.
fn diff_acl_records<'a, T: 'a>(
    own: impl Iterator<Item = &'a T>,
    primary: Vec<T>,
    key: impl Fn(&T) -> [&String; 3],
) -> AclRecordChanges<T> {
    let names =
        BTreeMap::from_iter(primary.iter().map(|row| (key(row)[1].clone(), key(row)[0].clone())));
    let ids = BTreeSet::from_iter(primary.iter().map(|row| key(row)[0]));
    let (mut deleted, mut kept) = (Vec::new(), BTreeMap::new());
    for row in own {
        let [id, name, hash] = key(row);
        let lost_name = names.get(name).is_some_and(|holder| holder != id);
        if lost_name || !ids.contains(id) {
            deleted.push(id.clone());
        } else {
            kept.insert(id.clone(), hash.clone());
        }
    }
    drop(ids);
    let new = primary.into_iter().filter_map(|row| {
        let [id, _, hash] = key(&row);
        let known = kept.get(id);
        let (differs, replaces) = (known != Some(hash), known.is_some());
        differs.then_some((row, replaces))
    });
    AclRecordChanges { new: new.collect(), deleted }
}

/// Returns the accessor IDs of the global tokens to delete, and the commands that write the other
/// changed tokens. Expired tokens are deleted. The anonymous token is never deleted.
fn diff_tokens(own: &Acl, primary: Vec<StoredToken>, now: u64) -> (Vec<String>, Vec<AclCommand>) {
    let primary = primary.into_iter().filter(|stored| stored.expires.is_none_or(|end| end > now));
    let primary =
        BTreeMap::from_iter(primary.map(|stored| (stored.token.accessor_id.clone(), stored)));
    let own_tokens = own.tokens();
    let global = own_tokens.iter().map(|stored| &stored.token).filter(|token| !token.local);
    let deleted = global
        .map(|token| &token.accessor_id)
        .filter(|id| *id != ANONYMOUS_ACCESSOR && !primary.contains_key(*id));
    let changes = primary.values().filter_map(|stored| {
        let known = own.token(&stored.token.accessor_id);
        let is_same =
            |known: &StoredToken| known.token.local || known.token.hash == stored.token.hash;
        if known.as_deref().is_some_and(is_same) {
            return None;
        }
        let token = Token {
            policies: strip_link_names(stored.token.policies.clone()),
            roles: strip_link_names(stored.token.roles.clone()),
            ..stored.token.clone()
        };
        let token = Box::new(StoredToken { token, ..stored.clone() });
        Some(AclCommand::SetToken { token, replaces: known.is_some() })
    });
    (deleted.cloned().collect(), changes.collect())
}

/// Clears the name in each reference to a policy or role, because stored references contain only
/// the ID.
fn strip_link_names(links: Vec<Link>) -> Vec<Link> {
    links.into_iter().map(|link| Link { name: String::new(), ..link }).collect()
}
