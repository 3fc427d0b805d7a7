//! Unit tests of the replication plan. Tests with two datacenters are in
//! `agent/app/src/tests/http_api/forward/replication.rs`.

use lictor_api::types::acl::Link;
use lictor_core::{
    fsm::{self, AclCommand},
    state::{State, acl::Acl, watch::ChangedTopics},
};

use super::*;

fn state_with_acl_commands(commands: Vec<AclCommand>) -> State {
    let mut state = State::default();
    apply_acl_commands(&mut state, commands);
    state
}

fn apply_acl_commands(state: &mut State, commands: Vec<AclCommand>) {
    for command in commands {
        let index = state.index + 1;
        let response =
            fsm::apply(state, index, Command::Acl(command), &mut ChangedTopics::default());
        assert!(!matches!(response, fsm::Response::Rejected(_)), "{response:?}");
    }
}

fn set_policy_command(id: &str, name: &str, rules: &str) -> AclCommand {
    let (id, name, rules) = (id.to_owned(), name.to_owned(), rules.to_owned());
    let hash = format!("{name} {rules}");
    AclCommand::SetPolicy {
        policy: Policy { id, name, rules, hash, ..Policy::default() },
        replaces: false,
    }
}

fn set_role_command(id: &str, name: &str) -> AclCommand {
    let role = Role { id: id.into(), name: name.into(), hash: name.into(), ..Role::default() };
    AclCommand::SetRole { role, replaces: false }
}

fn set_token_command(accessor: &str, secret: &str, local: bool) -> AclCommand {
    let link = Link { id: "p1".to_owned(), name: String::new() };
    let token = Token {
        accessor_id: accessor.to_owned(),
        secret_id: secret.into(),
        policies: vec![link],
        hash: secret.to_owned(),
        local,
        ..Token::default()
    };
    let stored = StoredToken { token, secret_hash: acl::hash(secret), expires: None };
    AclCommand::SetToken { token: Box::new(stored), replaces: false }
}

/// Returns the data that a primary datacenter with this ACL state would list.
fn primary_acl_data(acl: &Acl) -> PrimaryAclData {
    let tokens = acl.tokens().into_iter().filter(|stored| !stored.token.local);
    PrimaryAclData {
        policies: acl.policies().iter().map(|row| Policy::clone(row)).collect(),
        roles: acl.roles().map(|row| Role::clone(row)).collect(),
        tokens: Some(tokens.map(|stored| StoredToken::clone(&stored)).collect()),
    }
}

/// Returns the IDs and hashes that must match in both datacenters.
fn replicated_ids_and_hashes(acl: &Acl) -> Vec<(String, String)> {
    let tables = primary_acl_data(acl);
    let policies = tables.policies.into_iter().map(|row| (row.id, row.hash));
    let roles = tables.roles.into_iter().map(|row| (row.id, row.hash));
    let tokens = tables.tokens.unwrap().into_iter();
    let tokens = tokens.map(|row| (row.token.accessor_id, row.token.hash));
    policies.chain(roles).chain(tokens).collect()
}

#[test]
fn one_sync_copies_primary_data_and_keeps_local_tokens() {
    let primary = state_with_acl_commands(vec![
        set_policy_command("p1", "b", "changed"),
        set_policy_command("p2", "a", "exchanged its name with p1"),
        set_policy_command("p3", "new", ""),
        set_role_command("r2", "reader"),
        set_token_command("t1", "one", false),
        set_token_command("t3", "the secret of a token that is gone", false),
        set_token_command("elsewhere", "local to the primary", true),
    ]);
    let mut secondary = state_with_acl_commands(vec![
        set_policy_command("p1", "a", ""),
        set_policy_command("p2", "b", ""),
        set_policy_command("p0", "gone", ""),
        set_role_command("r1", "reader"),
        set_token_command("t2", "the secret of a token that is gone", false),
        set_token_command("here", "local to the secondary", true),
    ]);
    let changes = plan_acl_changes(&secondary.acl, primary_acl_data(&primary.acl), 0);
    apply_acl_commands(&mut secondary, changes);
    assert_eq!(replicated_ids_and_hashes(&secondary.acl), replicated_ids_and_hashes(&primary.acl));
    assert!(secondary.acl.token("here").is_some() && secondary.acl.token("elsewhere").is_none());
    assert!(
        plan_acl_changes(&secondary.acl, primary_acl_data(&primary.acl), 0).is_empty(),
        "nothing is left to do"
    );

    let without_tokens = PrimaryAclData { tokens: None, ..primary_acl_data(&State::default().acl) };
    let changes = plan_acl_changes(&secondary.acl, without_tokens, 0);
    apply_acl_commands(&mut secondary, changes);
    assert!(secondary.acl.policy("p1").is_none());
    assert!(secondary.acl.token("t1").is_some(), "tokens are not replicated");
}

#[test]
fn deletes_expired_token() {
    let mut primary =
        primary_acl_data(&state_with_acl_commands(vec![set_token_command("t1", "one", false)]).acl);
    let tokens = primary.tokens.as_mut().unwrap();
    tokens.iter_mut().for_each(|stored| stored.expires = Some(100));
    let secondary = state_with_acl_commands(vec![set_token_command("t1", "one", false)]);
    let changes = plan_acl_changes(&secondary.acl, primary, 100);
    assert_eq!(changes, [AclCommand::DeleteTokens(vec!["t1".to_owned()])]);
}
