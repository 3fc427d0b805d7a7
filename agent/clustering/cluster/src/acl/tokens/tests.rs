//! Tests of which agent token applies after a reload, a restart or an upgrade.

use std::{fs, os::unix::fs::PermissionsExt};

use serde_json::json;
use tempfile::TempDir;

use super::*;

/// Returns a configuration with this `enable_token_persistence` and replication token.
fn config(dir: &TempDir, persistence: Option<bool>, token: Option<&str>) -> RuntimeConfig {
    let acl = json!({"enable_token_persistence": persistence, "tokens": {"replication": token}});
    let text = json!({ "acl": acl }).to_string();
    let source = lictor_config::files::parse(Path::new("test.json"), &text).unwrap();
    let mut config = lictor_config::build(source, true, Vec::new()).unwrap();
    config.data_dir = Some(dir.path().to_owned());
    config
}

fn start(dir: &TempDir, configured: Option<&str>) -> Tokens {
    Tokens::load(&config(dir, None, configured))
}

fn active(tokens: &Tokens) -> String {
    tokens.replication_token().unwrap_or_default().expose().to_owned()
}

#[test]
fn token_survives_a_restart_in_a_private_file_unless_persistence_is_off() {
    let dir = tempfile::tempdir().unwrap();
    let (path, off) = (dir.path().join(file::NAME), config(&dir, Some(false), None));
    Tokens::load(&off).set(Purpose::Replication, "lost".into()).unwrap();
    assert!(!path.exists());

    start(&dir, Some("in-config")).set(Purpose::Replication, "set".into()).unwrap();
    assert_eq!(active(&start(&dir, Some("in-config"))), "set");
    assert_eq!(active(&start(&dir, None)), "set");
    assert_eq!(active(&Tokens::load(&off)), "");
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(!fs::read_to_string(&path).unwrap().contains("in-config"));
}

#[test]
fn changed_configured_token_replaces_the_persisted_one_for_good() {
    for before in [None, Some("old")] {
        for reloads in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let mut tokens = start(&dir, before);
            tokens.set(Purpose::Replication, "set".into()).unwrap();
            tokens.set(Purpose::Default, "other".into()).unwrap();
            tokens.reload(&config(&dir, None, before).acl.tokens);
            assert_eq!(active(&tokens), "set");
            if reloads {
                tokens.reload(&config(&dir, None, Some("new")).acl.tokens);
            } else {
                tokens = start(&dir, Some("new"));
            }
            assert_eq!(active(&tokens), "new");
            let reverted = start(&dir, before);
            assert_eq!(active(&reverted), before.unwrap_or_default());
            assert_eq!(reverted.default_token(), Some("other".into()));
        }
    }
}

#[test]
fn consul_file_is_imported_only_with_the_explicit_key() {
    let dir = tempfile::tempdir().unwrap();
    let text = r#"{"replication":"consuls","default":"d"}"#;
    fs::write(dir.path().join(file::NAME), text).unwrap();
    assert_eq!(active(&start(&dir, None)), "");
    assert_eq!(active(&Tokens::load(&config(&dir, Some(true), Some("old")))), "consuls");
    assert_eq!(active(&start(&dir, Some("old"))), "consuls", "the import is permanent");
    assert_eq!(active(&start(&dir, Some("new"))), "new");
}

#[test]
fn file_without_digests_overrides_the_configuration_only_with_the_explicit_key() {
    let text = concat!(
        r#"{"default":null,"agent":null,"agent_recovery":null,"dns":null,"#,
        r#""config_file_service_registration":null,"replication":"saved"}"#,
    );
    for (persistence, configured, expected) in
        [(Some(true), Some("old"), "saved"), (None, None, "saved"), (None, Some("old"), "old")]
    {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(file::NAME), text).unwrap();
        assert_eq!(active(&Tokens::load(&config(&dir, persistence, configured))), expected);
    }
}

#[test]
fn upgrade_in_place_persists_tokens_unless_the_configuration_replaced_them() {
    let dir = tempfile::tempdir().unwrap();
    let inherited = AgentTokens { replication: Some("set".into()), ..AgentTokens::default() };
    start(&dir, Some("old")).inherit(&inherited);
    assert_eq!(active(&start(&dir, Some("old"))), "set");

    let upgraded = start(&dir, Some("new"));
    upgraded.inherit(&inherited);
    assert_eq!(active(&upgraded), "new");
}
