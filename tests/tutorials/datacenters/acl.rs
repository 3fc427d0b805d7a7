//! Settings, policies and tokens for federations with ACLs.

use serde_json::{Value, json};

use super::member::{MANAGEMENT, Member, merged};

/// The rules of the documented replication token.
pub(super) const REPLICATION_RULES: &str = r#"acl = "write""#;

/// The rules that [`can_write_key`] needs.
pub(super) const KEY_RULES: &str = r#"key_prefix "" { policy = "write" }"#;

/// A token with its own policy.
pub(super) struct TestToken {
    pub(super) secret: String,
    /// The token's path in the HTTP API.
    pub(super) path: String,
    policy: Value,
}

impl TestToken {
    /// Creates a global token through `member`.
    pub(super) fn global(member: &Member, name: &str, rules: &str) -> Self {
        Self::create(member, &json!({"Name": name, "Rules": rules}), false)
    }

    /// Creates a token that is local to the datacenter of `member`.
    pub(super) fn local(member: &Member, name: &str, rules: &str) -> Self {
        Self::create(member, &json!({"Name": name, "Rules": rules}), true)
    }

    pub(super) fn create(member: &Member, policy: &Value, is_local: bool) -> Self {
        let policy = member.must("PUT /v1/acl/policy", policy);
        let token = json!({"Local": is_local, "Policies": [{"ID": policy["ID"]}]});
        let token = member.must("PUT /v1/acl/token", &token);
        Self {
            secret: token["SecretID"].as_str().unwrap().to_owned(),
            path: format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap()),
            policy,
        }
    }

    pub(super) fn policy_path(&self) -> String {
        format!("/v1/acl/policy/{}", self.policy["ID"].as_str().unwrap())
    }

    pub(super) fn set_rules(&self, member: &Member, rules: &str) {
        let policy = json!({"Name": self.policy["Name"], "Rules": rules});
        member.must(&format!("PUT {}", self.policy_path()), &policy);
    }
}

/// Returns agent settings with a default policy of deny. `acl` has additional keys of that block.
pub(super) fn with_acls(acl: &Value) -> Value {
    json!({"acl": merged(json!({"enabled": true, "default_policy": "deny"}), acl)})
}

/// Returns the settings of a secondary that replicates tokens.
pub(super) fn replicating_with(secret: &str) -> Value {
    with_acls(&json!({"enable_token_replication": true, "tokens": {"replication": secret}}))
}

pub(super) fn primary_with_acls() -> Member {
    let tokens = json!({"tokens": {"initial_management": MANAGEMENT}});
    let primary = Member::primary(&with_acls(&tokens));
    // The leader creates the management token in the background.
    primary.wait_for_status("/v1/acl/token/self", 200);
    primary
}

/// Returns whether `member` accepts a KV write with the token. Any error other than 403 panics.
#[track_caller]
pub(super) fn can_write_key(member: &Member, secret: &str) -> bool {
    let response = member.send_as(secret, "PUT /v1/kv/probe", &json!(1));
    assert!(matches!(response.status.as_u16(), 200 | 403), "{}", response.text());
    response.status == 200
}
