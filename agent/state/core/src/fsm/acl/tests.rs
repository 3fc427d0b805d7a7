//! Tests of the commands for auth methods, binding rules, logins and the initial management token.

use bytes::Bytes;
use lictor_api::types::acl::Token;

use super::*;
use crate::{
    fsm::{self, Command, RestoreCommand},
    state::watch::ChangedTopics,
};

#[derive(Default)]
struct TestStateMachine(State);

impl TestStateMachine {
    fn apply(&mut self, command: AclCommand) -> Response {
        let index = self.0.raft_index() + 1;
        fsm::apply(&mut self.0, index, Command::Acl(command), &mut ChangedTopics::default())
    }

    /// Creates or updates an auth method and returns its `CreateIndex`.
    fn upsert_auth_method(&mut self, name: &str) -> u64 {
        let (name, method_type) = (name.to_owned(), "jwt".to_owned());
        let method = AuthMethod { name: name.clone(), method_type, ..AuthMethod::default() };
        assert_eq!(self.apply(AclCommand::SetAuthMethod(method)), Response::Applied(true));
        self.0.acl.auth_method(&name).unwrap().create_index
    }

    fn login(&mut self, method: &str, method_index: u64, hash: u8) -> Response {
        let token = Token {
            accessor_id: format!("{method}-{hash}"),
            auth_method: method.to_owned(),
            ..Token::default()
        };
        let token = Box::new(StoredToken { token, secret_hash: [hash; 32], expires: None });
        self.apply(AclCommand::Login { token, method_index })
    }

    fn upsert_binding_rule(&mut self, id: &str, method: &str, replaces: bool) -> Response {
        let (id, auth_method) = (id.to_owned(), method.to_owned());
        let rule = BindingRule { id, auth_method, ..BindingRule::default() };
        self.apply(AclCommand::SetBindingRule { rule, replaces })
    }

    fn at_level(level: u32) -> Self {
        let mut cluster = Self::default();
        cluster.0.cluster.feature_level = level;
        cluster
    }

    /// Proposes a configured secret as a new leader does. Returns whether its token then exists.
    fn configure(&mut self, secret: u8) -> bool {
        self.apply(AclCommand::CreateInitialToken { token: management_token(secret) });
        self.0.acl.token_by_secret(&[secret; 32]).is_some()
    }

    fn delete(&mut self, secret: u8) {
        let deletion = AclCommand::DeleteTokens(vec![secret.to_string()]);
        assert_eq!(self.apply(deletion), Response::Applied(true));
    }

    fn restore(&mut self, saved: &Self) {
        let (id, data) = (String::new, Bytes::from(saved.0.to_snapshot().unwrap()));
        let (length, checksum) = (data.len() as u64, crc32fast::hash(&data));
        for command in [
            RestoreCommand::Begin { id: id() },
            RestoreCommand::Part { id: id(), number: 0, data },
            RestoreCommand::Commit { id: id(), length, checksum, kept: Vec::new() },
        ] {
            let (index, command) = (self.0.raft_index() + 1, Command::Restore(command));
            let response = fsm::apply(&mut self.0, index, command, &mut ChangedTopics::default());
            assert_eq!(response, Response::Done);
        }
    }
}

fn management_token(secret: u8) -> Box<StoredToken> {
    let token = Token { accessor_id: secret.to_string(), ..Token::default() };
    Box::new(StoredToken { token, secret_hash: [secret; 32], expires: None })
}

#[test]
fn configured_secret_becomes_a_token_only_once() {
    let mut cluster = TestStateMachine::at_level(INITIAL_TOKEN_LEVEL);
    assert!(cluster.configure(1));
    assert_ne!(cluster.0.acl.bootstrap_index(), 0);
    assert!(cluster.configure(2), "a new secret gives access to a bootstrapped cluster");
    cluster.delete(1);
    cluster.delete(2);
    cluster.0 = State::from_snapshot(&cluster.0.to_snapshot().unwrap()).unwrap();
    assert!(!cluster.configure(1) && !cluster.configure(2));
}

#[test]
fn deletion_of_the_bootstrap_token_is_remembered_from_its_feature_level() {
    for (level, is_remembered) in [(INITIAL_TOKEN_LEVEL - 1, false), (INITIAL_TOKEN_LEVEL, true)] {
        let mut cluster = TestStateMachine::at_level(level);
        cluster.apply(AclCommand::Bootstrap { token: management_token(1), reset: 0 });
        cluster.apply(AclCommand::SetToken { token: management_token(2), replaces: false });
        cluster.delete(1);
        cluster.delete(2);
        assert_eq!(cluster.0.acl.knows_initial_secret(&[1; 32]), is_remembered);
        assert!(!cluster.0.acl.knows_initial_secret(&[2; 32]));
    }
}

#[test]
fn restore_keeps_configured_secrets_that_work_and_revives_no_others() {
    let mut saved = TestStateMachine::at_level(INITIAL_TOKEN_LEVEL);
    saved.configure(1);
    saved.delete(1);
    let mut cluster = TestStateMachine::at_level(INITIAL_TOKEN_LEVEL);
    assert!([1, 2, 3].into_iter().all(|secret| cluster.configure(secret)));
    cluster.delete(2);
    cluster.restore(&saved);
    assert_eq!([1, 2, 3].map(|secret| cluster.configure(secret)), [false, false, true]);

    let mut older = TestStateMachine::at_level(INITIAL_TOKEN_LEVEL - 1);
    older.restore(&saved);
    assert!(!older.0.acl.knows_initial_secret(&[1; 32]));
}

#[test]
fn deleting_auth_method_deletes_rules_and_tokens() {
    let mut cluster = TestStateMachine::default();
    let (a, b) = (cluster.upsert_auth_method("a"), cluster.upsert_auth_method("b"));
    for (method, index) in [("a", a), ("b", b)] {
        assert_eq!(cluster.upsert_binding_rule(method, method, false), Response::Applied(true));
        let hash = method.as_bytes()[0];
        assert_eq!(cluster.login(method, index, hash), Response::Applied(true));
    }
    let delete = || AclCommand::DeleteAuthMethod("a".to_owned());
    assert_eq!(cluster.apply(delete()), Response::Applied(true));
    assert_eq!(cluster.apply(delete()), Response::Applied(false));
    let acl = &cluster.0.acl;
    assert!(acl.token_by_secret(&[b'a'; 32]).is_none() && acl.binding_rule("a").is_none());
    assert!(acl.token_by_secret(&[b'b'; 32]).is_some() && acl.binding_rule("b").is_some());
}

#[test]
fn login_fails_after_auth_method_is_recreated() {
    let mut cluster = TestStateMachine::default();
    let first = cluster.upsert_auth_method("a");
    assert_eq!(cluster.upsert_auth_method("a"), first, "a change keeps the method");
    cluster.apply(AclCommand::DeleteAuthMethod("a".to_owned()));
    assert_eq!(cluster.login("a", first, 1), Response::Applied(false));
    let second = cluster.upsert_auth_method("a");
    assert_eq!(cluster.login("a", first, 1), Response::Applied(false));
    assert_eq!(cluster.login("a", second, 1), Response::Applied(true));
}

#[test]
fn rejects_changing_auth_method_of_rule_or_type_of_auth_method() {
    let mut cluster = TestStateMachine::default();
    cluster.upsert_auth_method("a");
    cluster.upsert_auth_method("b");
    let missing = Rejection::NoAuthMethod("c".to_owned());
    assert_eq!(cluster.upsert_binding_rule("r", "c", false), Response::Rejected(missing));
    assert_eq!(cluster.upsert_binding_rule("r", "a", false), Response::Applied(true));
    assert_eq!(
        cluster.upsert_binding_rule("r", "b", true),
        Response::Rejected(Rejection::BindingRuleMethod)
    );
    let (name, method_type) = ("a".to_owned(), "kubernetes".to_owned());
    let other = AuthMethod { name, method_type, ..AuthMethod::default() };
    let refused = Rejection::AuthMethodType { from: "jwt".into(), to: "kubernetes".into() };
    assert_eq!(cluster.apply(AclCommand::SetAuthMethod(other)), Response::Rejected(refused));
}
