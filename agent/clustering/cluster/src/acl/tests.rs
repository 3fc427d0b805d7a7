//! Tests for token resolution against a local store.

use futures_util::FutureExt;
use lictor_api::types::acl::{Link, NodeIdentity, Policy, Role, Token};
use lictor_core::{
    acl::Access,
    fsm::{self, AclCommand, Command, RestoreCommand},
    state::watch::ChangedTopics,
};

use super::*;

/// Returns the caller for a pod without a token.
fn anonymous_pod_caller() -> Caller {
    Caller::new(
        Principal::Anonymous,
        Arc::new(Permissions::new([&*POD_RULES], DefaultPolicy::Deny)),
    )
}

/// Returns a server configuration with this `acl` block.
fn config(acl: &str) -> RuntimeConfig {
    let source: lictor_config::Source = serde_json::from_str(&format!(
        r#"{{"server":true,"node_name":"n","data_dir":"/nowhere","bind_addr":"127.0.0.1","acl":{acl}}}"#
    ))
    .unwrap();
    lictor_config::build(source, false, Vec::new()).unwrap()
}

struct Cluster {
    store: Arc<Store>,
    index: u64,
    acl: Acl,
}

impl Cluster {
    fn new(acl: &str) -> Self {
        let store = Arc::new(Store::default());
        let acl = Acl::new(&config(acl), Source::State(store.clone()));
        Self { store, index: 0, acl }
    }

    fn apply(&mut self, command: AclCommand) {
        self.apply_any(Command::Acl(command));
    }

    fn apply_any(&mut self, command: Command) {
        self.index += 1;
        let (mut state, mut touched) = ((*self.store.snapshot()).clone(), ChangedTopics::default());
        fsm::apply(&mut state, self.index, command, &mut touched);
        self.store.publish(state, &touched);
    }

    /// Restores a snapshot of another cluster.
    fn restore(&mut self, other: &Self) {
        let data = other.store.snapshot().to_snapshot().unwrap();
        let (length, checksum) = (data.len() as u64, crc32fast::hash(&data));
        let id = || "restore".to_owned();
        for step in [
            RestoreCommand::Begin { id: id() },
            RestoreCommand::Part { id: id(), number: 0, data: data.into() },
            RestoreCommand::Commit { id: id(), length, checksum, kept: Vec::new() },
        ] {
            self.apply_any(Command::Restore(step));
        }
    }

    fn policy(&mut self, name: &str, rules: &str) {
        let policy = Policy {
            id: name.to_owned(),
            name: name.to_owned(),
            rules: rules.to_owned(),
            ..Policy::default()
        };
        let replaces = self.store.snapshot().acl.policy(name).is_some();
        self.apply(AclCommand::SetPolicy { policy, replaces });
    }

    fn token(&mut self, secret: &str, policies: &[&str]) {
        let link = |id: &&str| Link { id: (*id).to_owned(), name: String::new() };
        let token = Token {
            accessor_id: format!("of-{secret}"),
            secret_id: secret.into(),
            policies: policies.iter().map(link).collect(),
            ..Token::default()
        };
        self.store_token(token, None);
    }

    fn store_token(&mut self, token: Token, expires: Option<u64>) {
        let secret_hash = hash(token.secret_id.expose());
        let token = Box::new(StoredToken { token, secret_hash, expires });
        self.apply(AclCommand::SetToken { token, replaces: false });
    }

    fn may(&self, secret: Option<&str>, access: &Access<'_>) -> bool {
        self.caller(secret).unwrap().1.may(access)
    }

    /// Resolves a secret synchronously, which always works on a server.
    fn caller(&self, secret: Option<&str>) -> Result<(Credential, Caller), AclError> {
        self.acl.caller(secret).now_or_never().expect("servers resolve tokens without waiting")
    }
}

fn write_key_access(key: &str) -> Access<'_> {
    Access::Key { key, write: true }
}

const DEFAULT_DENY_CONFIG: &str = r#"{"enabled":true,"default_policy":"deny"}"#;

#[test]
fn token_permissions_track_policy_changes() {
    let mut cluster = Cluster::new(DEFAULT_DENY_CONFIG);
    cluster.policy("keys", r#"key_prefix "app/" { policy = "write" }"#);
    cluster.token("s1", &["keys"]);
    cluster.token("another", &[]);
    assert!(
        cluster.may(Some("s1"), &write_key_access("app/x"))
            && !cluster.may(Some("s1"), &write_key_access("other"))
    );
    assert!(!cluster.may(None, &write_key_access("app/x")), "anonymous callers have no policies");
    let (credential, known) = cluster.caller(Some("s1")).unwrap();
    cluster.policy("keys", r#"key_prefix "app/" { policy = "read" }"#);
    assert!(
        !cluster.may(Some("s1"), &write_key_access("app/x")),
        "policy changes apply immediately"
    );
    assert!(!cluster.acl.revalidate(&credential, &known).unwrap().may(&write_key_access("app/x")));
    cluster.apply(AclCommand::DeleteTokens(vec!["of-s1".to_owned()]));
    assert_eq!(cluster.caller(Some("s1")).unwrap_err(), AclError::NotFound);
    assert_eq!(cluster.acl.revalidate(&credential, &known).unwrap_err(), AclError::NotFound);
}

#[test]
fn identical_policies_are_compiled_once() {
    let mut cluster = Cluster::new(DEFAULT_DENY_CONFIG);
    for name in ["keys", "copy"] {
        cluster.policy(name, r#"key_prefix "app/" { policy = "write" }"#);
    }
    let mut holders = Vec::new();
    for (number, policy) in ["keys", "copy", "keys"].into_iter().enumerate() {
        let node_name = format!("node-{number}");
        let token = Token {
            accessor_id: node_name.clone(),
            secret_id: node_name.as_str().into(),
            policies: vec![Link { id: policy.to_owned(), name: String::new() }],
            node_identities: vec![NodeIdentity { node_name, datacenter: "dc1".to_owned() }],
            ..Token::default()
        };
        cluster.store_token(token, None);
        holders.push(cluster.caller(Some(&format!("node-{number}"))).unwrap().1);
    }
    assert!(holders.iter().all(|caller| caller.may(&write_key_access("app/x"))));
    let tables = cluster.acl.compiler.policies.tables();
    let references: Vec<_> = tables.iter().map(std::sync::Weak::strong_count).collect();
    assert_eq!(references, [holders.len() + 1], "one table, held by the cache and each caller");
}

#[test]
fn watch_covers_only_linked_roles_and_policies() {
    let mut cluster = Cluster::new(DEFAULT_DENY_CONFIG);
    let links = |id: &str| vec![Link { id: id.to_owned(), name: String::new() }];
    let role = |id: &str, replaces| {
        let (id, name) = (id.to_owned(), id.to_owned());
        let role = Role { id, name, policies: links("of-role"), ..Role::default() };
        AclCommand::SetRole { role, replaces }
    };
    cluster.apply(role("team", false));
    let token = Token {
        accessor_id: "watched".to_owned(),
        secret_id: "s1".into(),
        policies: links("own"),
        roles: links("team"),
        ..Token::default()
    };
    cluster.store_token(token, None);
    let mut wakes = |change: &dyn Fn(&mut Cluster)| {
        let (store, mut topics) = (cluster.store.clone(), WatchSet::default());
        cluster.acl.watch(&store.snapshot(), &hash("s1"), &mut topics);
        let waiter = store.watch(&topics);
        change(&mut cluster);
        waiter.changed().now_or_never().is_some()
    };
    assert!(!wakes(&|it| it.token("s2", &["own"])));
    assert!(!wakes(&|it| it.policy("other", "")));
    assert!(!wakes(&|it| it.apply(role("other", false))));
    assert!(wakes(&|it| it.policy("own", "")));
    assert!(wakes(&|it| it.policy("of-role", "")));
    assert!(wakes(&|it| it.apply(AclCommand::DeletePolicy("of-role".to_owned()))));
    assert!(wakes(&|it| it.apply(role("team", true))));
    assert!(wakes(&|it| it.apply(AclCommand::DeleteRole("team".to_owned()))));
    assert!(wakes(&|it| it.apply(AclCommand::DeleteTokens(vec!["watched".to_owned()]))));
    assert!(wakes(&|it| it.token("s1", &[])), "the secret exists again");
}

#[test]
fn restore_invalidates_cached_tokens() {
    let (mut cluster, mut other) =
        (Cluster::new(DEFAULT_DENY_CONFIG), Cluster::new(DEFAULT_DENY_CONFIG));
    cluster.token("s1", &[]);
    other.token("s2", &[]);
    cluster.caller(Some("s1")).unwrap();
    // The ACL tables of both clusters have the same index, so the index alone cannot reveal the
    // restore.
    cluster.restore(&other);
    cluster.caller(Some("s2")).unwrap();
    assert_eq!(cluster.caller(Some("s1")).unwrap_err(), AclError::NotFound);
}

#[test]
fn rejects_unknown_redacted_and_expired_secrets() {
    let mut cluster = Cluster::new(r#"{"enabled":true}"#);
    cluster.token(HIDDEN_SECRET, &[]);
    let expired = Token { accessor_id: "e".into(), secret_id: "old".into(), ..Token::default() };
    cluster.store_token(expired, Some(1));
    for secret in ["unknown", HIDDEN_SECRET, "old"] {
        assert_eq!(cluster.caller(Some(secret)).unwrap_err(), AclError::NotFound, "{secret}");
    }
    let anonymous = cluster.caller(Some(ANONYMOUS_SECRET)).unwrap().1;
    assert_eq!(anonymous.principal(), &Principal::Anonymous);
}

#[test]
fn rejects_token_with_unparsable_policy() {
    let mut cluster = Cluster::new(r#"{"enabled":true,"default_policy":"allow"}"#);
    cluster.policy("broken", "key_prefix \"\" { policy = ");
    cluster.token("s1", &["broken"]);
    assert!(matches!(cluster.caller(Some("s1")), Err(AclError::UnresolvableToken(_))));
}

#[test]
fn uses_configured_default_and_dns_tokens() {
    let mut cluster = Cluster::new(
        r#"{"enabled":true,"default_policy":"deny","tokens":{"default":"s1","dns":"s2"}}"#,
    );
    cluster.policy("keys", r#"key_prefix "" { policy = "write" }"#);
    cluster.policy("names", r#"service_prefix "" { policy = "read" }"#);
    assert_eq!(cluster.caller(None).unwrap_err(), AclError::NotBootstrapped);
    let name = "web".into();
    assert!(!cluster.acl.dns_caller().unwrap().may(&Access::read_service(&name)));
    cluster.token("s1", &["keys"]);
    cluster.token("s2", &["names"]);
    assert!(
        cluster.may(None, &write_key_access("x"))
            && !cluster.may(None, &Access::read_service(&name))
    );
    assert!(cluster.acl.dns_caller().unwrap().may(&Access::read_service(&name)));
}

#[test]
fn persisted_tokens_override_configuration() {
    use tokens::Purpose;
    let dir = tempfile::tempdir().unwrap();
    let open = |persists: bool| {
        let mut config = config(&format!(
            r#"{{"enabled":true,"enable_token_persistence":{persists},"tokens":{{"agent":"configured"}}}}"#
        ));
        config.data_dir = Some(dir.path().to_owned());
        (Acl::new(&config, Source::State(Arc::default())), config)
    };
    let of_node = |acl: &Acl| acl.tokens().node_token().unwrap().expose().to_owned();
    let (acl, config) = open(false);
    acl.tokens().set(Purpose::Agent, "set".into()).unwrap();
    acl.tokens().set(Purpose::Default, "kept".into()).unwrap();
    assert_eq!(of_node(&acl), "set");
    acl.reload(&config);
    assert_eq!(of_node(&acl), "configured", "without persistence the configuration wins");
    assert_eq!(acl.tokens().default_token(), Some("kept".into()), "unconfigured tokens are kept");
    let file = dir.path().join("acl-tokens.json");
    assert!(!file.exists());

    let (acl, config) = open(true);
    acl.tokens().set(Purpose::Agent, "set".into()).unwrap();
    acl.reload(&config);
    assert_eq!(of_node(&acl), "set");
    assert_eq!(of_node(&open(true).0), "set", "after a restart");
    let written = std::fs::read_to_string(&file).unwrap();
    assert!(written.contains(r#""agent":"set""#), "{written}");
    std::fs::write(&file, r#"{"agent":"consuls","agent_master":"old"}"#).unwrap();
    assert_eq!(of_node(&open(true).0), "consuls");
    acl.tokens().set(Purpose::Agent, "".into()).unwrap();
    assert_eq!(acl.tokens().node_token(), None, "an empty token clears the setting");
    drop(dir);
    acl.tokens().set(Purpose::Agent, "lost".into()).unwrap_err();
    assert_eq!(acl.tokens().node_token(), None, "an unpersisted token is not applied");
}

#[test]
fn service_token_takes_precedence_over_agent_tokens() {
    let acl = |tokens| Acl::new(&config(tokens), Source::State(Arc::default()));
    let of_service = |acl: &Acl, own: &str, is_declared| {
        acl.tokens().service_token(&own.into(), is_declared).map(|token| token.expose().to_owned())
    };
    let all =
        acl(r#"{"tokens":{"default":"d","config_file_service_registration":"f","agent":"a"}}"#);
    for (own, is_declared, expected) in
        [("s", true, "s"), ("s", false, "s"), ("", true, "f"), ("", false, "d")]
    {
        assert_eq!(of_service(&all, own, is_declared).as_deref(), Some(expected));
    }
    assert_eq!(of_service(&acl(r#"{"tokens":{"agent":"a"}}"#), "", true), None);
}

#[test]
fn node_identity_applies_only_in_its_datacenter() {
    let mut cluster = Cluster::new(DEFAULT_DENY_CONFIG);
    let identity = |datacenter: &str| NodeIdentity {
        node_name: "n1".to_owned(),
        datacenter: datacenter.to_owned(),
    };
    for (secret, datacenter) in [("here", "dc1"), ("there", "dc2")] {
        let token = Token {
            accessor_id: secret.to_owned(),
            secret_id: secret.into(),
            node_identities: vec![identity(datacenter)],
            ..Token::default()
        };
        cluster.store_token(token, None);
    }
    let (own, other) = ("n1".into(), "n2".into());
    let write = |name| Access::Node { name, write: true, synthetic: false };
    assert!(cluster.may(Some("here"), &write(&own)) && !cluster.may(Some("here"), &write(&other)));
    assert!(!cluster.may(Some("there"), &write(&own)));
}

#[test]
fn anonymous_pod_can_only_read_catalog() {
    let (node, service) = ("n".into(), "web".into());
    let pod = anonymous_pod_caller();
    assert!(pod.may(&Access::read_node(&node)) && pod.may(&Access::read_service(&service)));
    for access in [
        Access::Node { name: &node, write: true, synthetic: false },
        Access::Service { name: &service, write: true, of_pod: false },
        Access::Leaf { service: "web" },
        Access::Key { key: "k", write: false },
        Access::KeyTree { prefix: "" },
        Access::Session { node: "n", write: true },
        Access::Session { node: "n", write: false },
        Access::Intention { destination: "web", write: true },
        Access::Agent { node: "n", write: false },
        Access::Operator { write: false },
        Access::Mesh { write: false },
        Access::Keyring { write: false },
        Access::Event { name: "e", write: true },
        Access::Acl { write: false },
        Access::Snapshot,
    ] {
        assert!(!pod.may(&access), "{access}");
    }
}

#[test]
fn anonymous_pods_may_only_query_dns() {
    let service = "web".into();
    let read = Access::read_service(&service);
    for is_kubernetes in [false, true] {
        let mut cluster = Cluster::new(DEFAULT_DENY_CONFIG);
        cluster.acl.compiler.is_kubernetes = is_kubernetes;
        assert_eq!(cluster.acl.dns_caller().unwrap().may(&read), is_kubernetes);
        assert!(!cluster.may(None, &read));
    }
}

#[test]
fn server_applies_the_stricter_of_its_own_mode_and_the_clusters() {
    use lictor_core::state::AccessDefaults;

    let service = "web".into();
    let read = Access::read_service(&service);
    for own in ["{}", r#"{"enabled": true}"#, DEFAULT_DENY_CONFIG] {
        let mut cluster = Cluster::new(own);
        for primary in [AclMode::Allow, AclMode::Deny, AclMode::Disabled] {
            let defaults = AccessDefaults { servers: None, primary: Some(primary) };
            cluster.apply_any(Command::SetAccessDefaults(defaults));
            let expected = config(own).acl.mode().max(primary);
            assert_eq!(cluster.acl.mode(), expected);
            assert_eq!(cluster.may(None, &read), expected != AclMode::Deny, "{own} {primary:?}");
            assert_eq!(cluster.acl.dns_caller().is_none(), expected == AclMode::Disabled);
        }
    }
}
