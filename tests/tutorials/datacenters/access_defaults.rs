//! No single agent's file, outage or restore weakens the cluster's ACLs.

use harness::{Agent, within};
use serde_json::{Value, json};

use super::{
    acl::{TestToken, primary_with_acls, with_acls},
    member::{LIMIT, MANAGEMENT, Member, assert_response},
};
use crate::text;

const REGISTER: &str = "PUT /v1/agent/service/register";
const SERVICE_RULES: &str = r#"service_prefix "" { policy = "write" }"#;

fn registration_status(member: &Member, token: &str) -> u16 {
    member.send_as(token, REGISTER, &json!({"Name": "web"})).status.as_u16()
}

#[test]
fn secondary_with_weaker_settings_follows_the_primarys_deny() {
    let primary = primary_with_acls();
    let tokens = json!({"replication": MANAGEMENT});
    for (datacenter, is_enabled) in [("dc2", true), ("dc3", false)] {
        let config = json!({"acl": {"enabled": is_enabled, "tokens": tokens}});
        let mut secondary = primary.secondary(datacenter, &config);
        let leaf = "GET /v1/agent/connect/ca/leaf/web";
        let assert_denies = |secondary: &Member| {
            let anonymous = secondary.send_as("", leaf, &Value::Null);
            assert_response(&anonymous, 403, &["Permission denied"]);
            assert_response(&secondary.send(leaf, &Value::Null), 200, &["CertPEM"]);
            assert!(!secondary.allows("db"));
        };
        assert_denies(&secondary);
        secondary.restart();
        assert_eq!(secondary.send_as("", leaf, &Value::Null).status, 403);
        // Only the primary can resolve the management token.
        secondary.wait_for_route_to("dc1");
        assert_denies(&secondary);
        let findings = text(&secondary.run("doctor -security"));
        assert!(findings.contains("stricter ACL settings override"), "{findings}");
    }
}

#[test]
fn client_with_weaker_settings_follows_the_servers_until_they_change() {
    for is_enabled in [true, false] {
        let mut server = primary_with_acls();
        let client = server
            .client(&json!({"acl": {"enabled": is_enabled, "tokens": {"agent": MANAGEMENT}}}));
        within(LIMIT, "the servers' deny", || {
            (registration_status(&client, "") == 403).then_some(())
        });
        assert_eq!(registration_status(&client, MANAGEMENT), 200);
        server.kill();
        assert_eq!(registration_status(&client, ""), 403);
        server.restart_with(&json!({"acl": {"default_policy": "allow"}}));
        within(LIMIT, "the servers' allow", || {
            (registration_status(&client, "") == 200).then_some(())
        });
    }
}

#[test]
fn outage_extends_no_token_that_was_deleted_or_narrowed_before() {
    let mut server = primary_with_acls();
    // With these TTLs, no request refreshes a token.
    let acl = json!({"token_ttl": "1h", "policy_ttl": "1h", "role_ttl": "1h",
        "tokens": {"agent": MANAGEMENT}});
    let client = server.client(&with_acls(&acl));
    let tokens =
        ["deleted", "narrowed", "kept"].map(|name| TestToken::global(&server, name, SERVICE_RULES));
    let statuses = || tokens.each_ref().map(|token| registration_status(&client, &token.secret));
    assert_eq!(statuses(), [200; 3]);
    server.delete(&tokens[0].path);
    tokens[1].set_rules(&server, r#"key_prefix "" { policy = "read" }"#);
    within(LIMIT, "the changes on the client", || (statuses() == [403, 403, 200]).then_some(()));
    server.kill();
    assert_eq!(statuses(), [403, 403, 200]);
}

#[test]
fn restore_into_weaker_servers_needs_the_flag() {
    let source = primary_with_acls();
    source.must("PUT /v1/kv/password", &json!("secret"));
    source.must_run("snapshot save closed.snap");
    let file = source.agent.dir().join("closed.snap");
    let tokens = json!({"initial_management": MANAGEMENT});
    let deny = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
    for (config, setting) in [
        (json!({}), "acl.enabled = true"),
        (json!({"acl": {"enabled": true, "tokens": tokens}}), "acl.default_policy"),
        (json!({"acl": deny, "default_intention_policy": "allow"}), "default_intention_policy"),
    ] {
        let target = Member::primary(&config);
        target.wait_for_status("/v1/kv/password", 404);
        let refused = target.run(&format!("snapshot restore {}", file.display()));
        assert!(
            !refused.status.success() && text(&refused).contains(setting),
            "{}",
            text(&refused)
        );
        assert_eq!(target.status("/v1/kv/password"), 404);
        target.must_run(&format!("snapshot restore -accept-weaker-security {}", file.display()));
        assert_eq!(target.status("/v1/kv/password"), 200);
        let is_open = text(&target.run("doctor -security")).contains("ACLs do not deny by default");
        assert_eq!(is_open, setting.starts_with("acl."), "{setting}");
    }
}

#[test]
fn management_token_of_a_follower_bootstraps_a_new_cluster() {
    let autopilot = json!({"server_stabilization_time": "1s"});
    let leader = Member::primary(&json!({"acl": {"enabled": true}, "autopilot": autopilot}));
    let mut follower = Agent::client(&leader.agent);
    follower.process.kill();
    let agent_token = "22222222-2222-4222-8222-222222222222";
    let acl = json!({"enabled": true, "tokens": {"initial_management": MANAGEMENT},
        "initial_tokens": [{"SecretID": agent_token}]});
    let config = json!({"server": true, "primary_datacenter": "dc1", "acl": acl});
    follower.write_config("02-server.json", &config);
    follower.restart();
    leader.wait_for_status("/v1/acl/tokens", 200);
    assert_eq!(leader.send_as(agent_token, "GET /v1/acl/token/self", &Value::Null).status, 200);
}
