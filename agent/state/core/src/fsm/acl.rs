//! Commands that change tokens, policies, roles, auth methods and binding rules.
//!
//! The server that proposes a command validates the contents of each record. The state machine
//! checks uniqueness, existence and the bootstrap status, because these checks must not race with
//! other writes.

use lictor_api::types::acl::{ANONYMOUS_ACCESSOR, AuthMethod, BindingRule, Policy, Role};
use serde::{Deserialize, Serialize};

use super::{Rejection, Response};
use crate::{
    feature_level::INITIAL_TOKEN_LEVEL,
    state::{State, acl::StoredToken, watch::Change},
};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum AclCommand {
    /// Create the first management token. A second bootstrap is rejected, unless `reset` equals the
    /// Raft index of the previous bootstrap.
    Bootstrap {
        token: Box<StoredToken>,
        /// The Raft index that an administrator wrote to the ACL bootstrap reset file to allow
        /// another bootstrap. 0 if the file does not exist.
        reset: u64,
    },
    /// Insert or replace a token, identified by its accessor ID.
    SetToken {
        token: Box<StoredToken>,
        /// True to update an existing token, false to create one.
        replaces: bool,
    },
    /// Remove the tokens with these accessor IDs.
    DeleteTokens(Vec<String>),
    /// Insert or replace a policy, by ID.
    SetPolicy {
        policy: Policy,
        /// True to update an existing policy, false to create one.
        replaces: bool,
    },
    /// Remove a policy, by ID.
    DeletePolicy(String),
    /// Insert or replace a role, by ID.
    SetRole {
        role: Role,
        /// True to update an existing role, false to create one.
        replaces: bool,
    },
    /// Remove a role, by ID.
    DeleteRole(String),
    /// Insert or replace an auth method, by name.
    SetAuthMethod(AuthMethod),
    /// Remove an auth method, by name, with its binding rules and its tokens.
    DeleteAuthMethod(String),
    /// Insert or replace a binding rule, by ID.
    SetBindingRule {
        rule: BindingRule,
        /// True to update an existing rule, false to create one.
        replaces: bool,
    },
    /// Remove a binding rule, by ID.
    DeleteBindingRule(String),
    /// Insert a token issued by an auth method, if that method still exists.
    Login {
        /// The new token. Its `auth_method` field names the method that issued it.
        token: Box<StoredToken>,
        /// The auth method's `CreateIndex` at login, used to detect that the method was since
        /// deleted and recreated.
        method_index: u64,
    },
    /// Remember the secret of the configured management token, and create the token unless that
    /// secret is in use. Has no effect if the secret is remembered already.
    CreateInitialToken { token: Box<StoredToken> },
}

pub(super) fn apply(state: &mut State, change: &mut Change<'_>, command: AclCommand) -> Response {
    match command {
        AclCommand::Bootstrap { token, reset } => bootstrap_acls(state, change, *token, reset),
        AclCommand::SetToken { token, replaces } => set_token(state, change, *token, replaces),
        AclCommand::DeleteTokens(accessors) => {
            let mut deleted = false;
            for accessor in accessors.iter().filter(|accessor| *accessor != ANONYMOUS_ACCESSOR) {
                remember_bootstrap_secret(state, accessor);
                deleted |= state.acl.delete_token(change, accessor);
            }
            Response::Applied(deleted)
        }
        AclCommand::SetPolicy { policy, replaces } => set_policy(state, change, policy, replaces),
        AclCommand::DeletePolicy(id) => Response::Applied(state.acl.delete_policy(change, &id)),
        AclCommand::SetRole { role, replaces } => set_role(state, change, role, replaces),
        AclCommand::DeleteRole(id) => Response::Applied(state.acl.delete_role(change, &id)),
        AclCommand::SetAuthMethod(method) => set_auth_method(state, change, method),
        AclCommand::DeleteAuthMethod(name) => {
            Response::Applied(state.acl.delete_auth_method(change, &name))
        }
        AclCommand::SetBindingRule { rule, replaces } => {
            set_binding_rule(state, change, rule, replaces)
        }
        AclCommand::DeleteBindingRule(id) => {
            Response::Applied(state.acl.delete_binding_rule(change, &id))
        }
        AclCommand::Login { token, method_index } => {
            let method = state.acl.auth_method(&token.token.auth_method);
            match method.is_some_and(|method| method.create_index == method_index) {
                true => set_token(state, change, *token, false),
                false => Response::Applied(false),
            }
        }
        AclCommand::CreateInitialToken { token } => create_initial_token(state, change, *token),
    }
}

fn create_initial_token(
    state: &mut State,
    change: &mut Change<'_>,
    token: StoredToken,
) -> Response {
    let hash = token.secret_hash;
    if state.acl.knows_initial_secret(&hash) {
        return Response::Applied(false);
    }
    if state.acl.token_by_secret(&hash).is_none() {
        let reset = state.acl.bootstrap_index();
        let response = bootstrap_acls(state, change, token, reset);
        if response != Response::Applied(true) {
            return response;
        }
    }
    state.acl.remember_initial_secret(hash);
    Response::Applied(true)
}

/// Remembers the secret of a token that is about to be deleted, if that token has bootstrapped the
/// cluster. The secret may be in the configuration of a server that has not led since the cluster
/// reached [`INITIAL_TOKEN_LEVEL`].
fn remember_bootstrap_secret(state: &mut State, accessor: &str) {
    if state.cluster.feature_level >= INITIAL_TOKEN_LEVEL
        && let Some(stored) = state.acl.token(accessor)
        && stored.token.create_index == state.acl.bootstrap_index()
    {
        state.acl.remember_initial_secret(stored.secret_hash);
    }
}

fn bootstrap_acls(
    state: &mut State,
    change: &mut Change<'_>,
    token: StoredToken,
    reset: u64,
) -> Response {
    let known = state.acl.bootstrap_index();
    if known != 0 && known != reset {
        return Response::Rejected(Rejection::Bootstrapped(known));
    }
    match set_token(state, change, token, false) {
        Response::Applied(true) => {
            state.acl.record_bootstrap(change);
            Response::Applied(true)
        }
        other => other,
    }
}

pub(super) fn set_token(
    state: &mut State,
    change: &mut Change<'_>,
    mut stored: StoredToken,
    replaces: bool,
) -> Response {
    let old = state.acl.token(&stored.token.accessor_id);
    if old.is_some() != replaces {
        return Response::Applied(false);
    }
    let taken = state.acl.token_by_secret(&stored.secret_hash);
    if taken.is_some_and(|taken| taken.token.accessor_id != stored.token.accessor_id) {
        return Response::Rejected(Rejection::SecretTaken);
    }
    let created = old.map(|old| old.token.create_index).filter(|index| *index != 0);
    stored.token.create_index = created.unwrap_or(change.index);
    stored.token.modify_index = change.index;
    state.acl.set_token(change, stored);
    Response::Applied(true)
}

fn set_policy(
    state: &mut State,
    change: &mut Change<'_>,
    mut policy: Policy,
    replaces: bool,
) -> Response {
    let old = state.acl.policy(&policy.id);
    if old.is_some() != replaces {
        return Response::Applied(false);
    }
    if state.acl.policy_by_name(&policy.name).is_some_and(|taken| taken.id != policy.id) {
        return Response::Rejected(Rejection::PolicyName(policy.name));
    }
    policy.create_index = old.map_or(change.index, |old| old.create_index);
    policy.modify_index = change.index;
    state.acl.set_policy(change, policy);
    Response::Applied(true)
}

fn set_role(
    state: &mut State,
    change: &mut Change<'_>,
    mut role: Role,
    replaces: bool,
) -> Response {
    let old = state.acl.role(&role.id);
    if old.is_some() != replaces {
        return Response::Applied(false);
    }
    role.create_index = old.map_or(change.index, |old| old.create_index);
    if state.acl.role_by_name(&role.name).is_some_and(|taken| taken.id != role.id) {
        return Response::Rejected(Rejection::RoleName(role.name));
    }
    role.modify_index = change.index;
    state.acl.set_role(change, role);
    Response::Applied(true)
}

fn set_auth_method(state: &mut State, change: &mut Change<'_>, mut method: AuthMethod) -> Response {
    let old = state.acl.auth_method(&method.name);
    if let Some(old) = old.filter(|old| old.method_type != method.method_type) {
        let (from, to) = (old.method_type.clone(), method.method_type);
        return Response::Rejected(Rejection::AuthMethodType { from, to });
    }
    method.create_index = old.map_or(change.index, |old| old.create_index);
    method.modify_index = change.index;
    state.acl.set_auth_method(change, method);
    Response::Applied(true)
}

fn set_binding_rule(
    state: &mut State,
    change: &mut Change<'_>,
    mut rule: BindingRule,
    replaces: bool,
) -> Response {
    let old = state.acl.binding_rule(&rule.id);
    if old.is_some() != replaces {
        return Response::Applied(false);
    }
    if old.is_some_and(|old| old.auth_method != rule.auth_method) {
        return Response::Rejected(Rejection::BindingRuleMethod);
    }
    if state.acl.auth_method(&rule.auth_method).is_none() {
        return Response::Rejected(Rejection::NoAuthMethod(rule.auth_method));
    }
    rule.create_index = old.map_or(change.index, |old| old.create_index);
    rule.modify_index = change.index;
    state.acl.set_binding_rule(change, rule);
    Response::Applied(true)
}

#[cfg(test)]
mod tests;
