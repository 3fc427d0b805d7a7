//! The primary's global tokens work in a secondary, and they decide who may write entries there.

use harness::eventually;
use lictor_api::types::replication::{DatacenterRole, FOLLOW_PATH};
use serde_json::{Value, json};

use super::{
    acl::{
        KEY_RULES, REPLICATION_RULES, TestToken, can_write_key, primary_with_acls,
        replicating_with, with_acls,
    },
    member::{MANAGEMENT, Member, assert_response, intention, merged, send_to},
};
use crate::text;

/// The rules for writing every config entry and intention.
const ENTRY_RULES: &str = r#"
mesh = "write"
service_prefix "" { policy = "write" intentions = "write" }
"#;

#[test]
fn management_token_of_the_primary_sets_up_a_new_secondary() {
    let primary = primary_with_acls();
    primary.write(&intention("db", "allow"));
    let replication = TestToken::global(&primary, "replication", REPLICATION_RULES);
    let config = with_acls(&json!({"enable_token_replication": true}));
    let secondary = primary.federate("dc2", "dc1", &config);
    let report = secondary.wait_for_error();
    assert_eq!(report.role, DatacenterRole::Waiting, "the stream needs a token");

    secondary.must_run(&format!("acl set-agent-token replication {}", replication.secret));
    secondary.wait_until_current();
    secondary.wait_for_entries_of(&primary);
    secondary.wait_for_status(&replication.path, 200);
    check_rights_stay_in_the_primary(&primary, &[&secondary]);
}

#[test]
fn acl_writes_through_a_secondary_apply_there_at_once() {
    let primary = primary_with_acls();
    let replication = TestToken::global(&primary, "replication", REPLICATION_RULES);
    let server = primary.secondary("dc2", &replicating_with(&replication.secret));
    let client = server.client(&with_acls(&json!({})));
    for (name, writer) in [("server", &server), ("client", &client)] {
        let policy = writer.must("PUT /v1/acl/policy", &json!({"Name": name, "Rules": KEY_RULES}));
        assert_eq!(writer.get(&format!("/v1/acl/policy/name/{name}"))["ID"], policy["ID"]);
        let role = json!({"Name": name, "Policies": [{"Name": name}]});
        let role = writer.must("PUT /v1/acl/role", &role);
        assert_eq!(writer.get(&format!("/v1/acl/role/name/{name}"))["ID"], role["ID"]);

        let token = writer.must("PUT /v1/acl/token", &json!({"Roles": [{"Name": name}]}));
        let secret = token["SecretID"].as_str().unwrap();
        let path = format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap());
        assert!(can_write_key(writer, secret), "{name}");
        assert_eq!(writer.get(&path)["SecretID"], secret);
        assert!(can_write_key(&primary, secret), "{name}");

        writer.delete(&path);
        assert!(!can_write_key(writer, secret), "{name}");
        assert!(!can_write_key(&primary, secret), "{name}");
    }

    // The first use resolves this token in the primary. That result must not outlive the deletion.
    let token = TestToken::global(&primary, "new", KEY_RULES);
    assert!(can_write_key(&server, &token.secret));
    server.delete(&token.path);
    assert!(!can_write_key(&server, &token.secret));
}

#[test]
fn secondary_without_token_replication_resolves_tokens_in_the_primary() {
    let primary = primary_with_acls();
    let replication = TestToken::global(&primary, "replication", REPLICATION_RULES);
    let config = with_acls(&json!({"token_ttl": "500ms"}));
    let tokens = json!({"acl": {"tokens": {"replication": replication.secret}}});
    let server = primary.secondary("dc2", &merged(config.clone(), &tokens));
    let client = server.client(&config);
    let members = [&server, &client];

    let token = TestToken::global(&primary, "keys", KEY_RULES);
    let accessor = token.path.rsplit('/').next().unwrap();
    for member in members {
        assert!(can_write_key(member, &token.secret));
        let own = member.run_as(&token.secret, "acl token read -self");
        assert!(own.status.success() && text(&own).contains(accessor), "{}", text(&own));
        let write = member.send_as(&token.secret, "PUT /v1/config", &intention("db", "allow"));
        assert_response(&write, 403, &[]);
    }
    check_rights_stay_in_the_primary(&primary, &members);

    primary.delete(&token.path);
    for member in members {
        eventually("the deleted token to be refused", || {
            let own = member.send_as(&token.secret, "GET /v1/acl/token/self", &Value::Null);
            (own.status == 403 && !can_write_key(member, &token.secret)).then_some(())
        });
    }
}

/// Asserts that a local token of the primary, and a policy that is limited to the primary, grant
/// nothing in a secondary.
fn check_rights_stay_in_the_primary(primary: &Member, members: &[&Member]) {
    let only_in = |datacenter: &str| {
        let policy = json!({"Name": datacenter, "Rules": KEY_RULES, "Datacenters": [datacenter]});
        TestToken::create(primary, &policy, false)
    };
    let local = TestToken::local(primary, "local", KEY_RULES);
    let (in_primary, in_secondary) = (only_in("dc1"), only_in("dc2"));
    for member in members {
        assert!(can_write_key(member, &in_secondary.secret));
        assert!(!can_write_key(member, &in_primary.secret));
        assert!(!can_write_key(member, &local.secret));
        let own = member.send_as(&local.secret, "GET /v1/acl/token/self", &Value::Null);
        assert_response(&own, 403, &[]);
    }
    assert!(can_write_key(primary, &local.secret) && can_write_key(primary, &in_primary.secret));
}

#[test]
fn forwarded_writes_need_a_global_token_or_the_unix_socket() {
    let primary = primary_with_acls();
    let replication = TestToken::global(&primary, "replication", REPLICATION_RULES);
    let dir = tempfile::tempdir().unwrap();
    let socket = format!("unix://{}/http.sock", dir.path().display());
    let addresses = json!({"addresses": {"http": format!("127.0.0.1 {socket}")}});
    let server =
        primary.secondary("dc2", &merged(replicating_with(&replication.secret), &addresses));
    let client = server.client(&with_acls(&json!({})));

    let write_on_socket = || send_to(&socket, "", "PUT /v1/config", &intention("db", "allow"));
    assert_response(&write_on_socket(), 403, &["replication"]);
    assert!(primary.entries().is_empty());
    replication.set_rules(&primary, &format!("{REPLICATION_RULES}{ENTRY_RULES}"));
    assert_response(&write_on_socket(), 200, &[]);
    assert!(server.allows("db") && primary.allows("db"));

    // The replication token may now write entries. Other callers must not get its rights.
    let local = TestToken::local(&server, "local", ENTRY_RULES);
    let operator = TestToken::global(&primary, "operator", r#"operator = "write""#);
    let global = TestToken::global(&primary, "global", ENTRY_RULES);
    for (destination, writer) in [("cache", &server), ("queue", &client)] {
        let write = |secret: &str| {
            writer.send_as(secret, "PUT /v1/config", &intention(destination, "allow"))
        };
        assert_response(&write(&local.secret), 403, &["global"]);
        assert_response(&write(&operator.secret), 403, &[]);
        assert_response(&write(""), 403, &[]);
        assert!(!primary.allows(destination));
        assert_response(&write(&global.secret), 200, &[]);
        assert!(writer.allows(destination) && primary.allows(destination));
    }

    // The plan contains every entry, so `operator:write` is not enough.
    let plan = server.send_as(&operator.secret, &format!("GET {FOLLOW_PATH}"), &Value::Null);
    assert_response(&plan, 403, &[]);
}

#[test]
fn nobody_can_bootstrap_a_secondary_with_replicated_tokens() {
    let primary = primary_with_acls();
    let replicates = with_acls(&json!({"enable_token_replication": true}));
    let mut secondary = primary.federate("dc2", "dc1", &replicates);
    let bootstrap = |member: &Member| member.send_as("", "PUT /v1/acl/bootstrap", &json!({}));
    assert_response(&bootstrap(&secondary), 403, &["secondary datacenter"]);

    secondary.must_run(&format!("acl set-agent-token replication {MANAGEMENT}"));
    // A forwarded write returns after the first sync has been recorded.
    TestToken::global(&secondary, "first", KEY_RULES);
    secondary.must_run("operator replication detach");
    secondary.restart_with(&json!({"primary_datacenter": "dc2"}));
    assert_response(&bootstrap(&secondary), 403, &["no longer allowed"]);
}
