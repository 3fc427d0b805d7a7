//! ACL management endpoints, and ACL enforcement on other endpoints.

use lictor_config::{runtime::ApiServer, source::Secret};
use lictor_http::{Peer, Request};
use lictor_testing::kubernetes::in_kubernetes;
use serde_json::json;

use super::{TestAgent, TestResponse, api};

/// Secret of the initial management token.
pub(super) const ROOT_TOKEN: &str = "root";

/// Starts an agent with ACLs enabled and a management token.
pub(super) async fn start_acl_agent(default_allow: bool) -> TestAgent {
    let agent = TestAgent::start_with(|config| {
        config.acl.enabled = true;
        config.acl.default_allow = default_allow;
        config.connect.default_allow = default_allow;
        config.acl.initial_management = Some(Secret::new(ROOT_TOKEN.to_owned()));
    })
    .await;
    agent.wait_for_management_token(ROOT_TOKEN).await;
    agent
}

impl TestAgent {
    /// Waits until the leader has created the initial management token in the background.
    pub(super) async fn wait_for_management_token(&self, secret: &str) {
        let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(20);
        while self.as_bearer(secret, "GET /v1/acl/token/self", "").await.status != 200 {
            assert!(tokio::time::Instant::now() < deadline, "no management token");
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    }

    pub(super) async fn as_bearer(
        &self,
        secret: &str,
        request: &str,
        body: impl Into<String>,
    ) -> TestResponse {
        self.send_with(request, &[("x-consul-token", secret)], body.into()).await
    }

    async fn send_as_root(&self, request: &str, body: serde_json::Value) -> TestResponse {
        self.as_bearer(ROOT_TOKEN, request, body.to_string()).await
    }

    /// Creates a token with these rules and returns its secret.
    pub(super) async fn create_token_with_rules(&self, name: &str, rules: &str) -> String {
        let policy = json!({"Name": name, "Rules": rules}).to_string();
        let created = self.as_bearer(ROOT_TOKEN, "PUT /v1/acl/policy", policy).await;
        assert_eq!(created.status, 200, "{}", created.text());
        let token = json!({"Policies": [{"Name": name}]}).to_string();
        let created = self.as_bearer(ROOT_TOKEN, "PUT /v1/acl/token", token).await;
        assert_eq!(created.status, 200, "{}", created.text());
        created.json()["SecretID"].as_str().unwrap().to_owned()
    }
}

#[tokio::test]
async fn acl_endpoints_return_401_when_disabled() {
    let agent = TestAgent::start().await;
    for request in ["PUT /v1/acl/bootstrap", "GET /v1/acl/tokens", "GET /v1/acl/token/self"] {
        let response = agent.send(request, "").await;
        assert_eq!((response.status, response.text()), (401, "ACL support disabled"), "{request}");
    }
    let header = agent.get("/v1/status/leader").await;
    assert_eq!(header.header("x-consul-default-acl-policy"), Some("allow"));
    agent.stop().await;
}

#[tokio::test]
async fn token_error_before_first_election_explains_the_missing_leader() {
    for (expected_servers, hint) in
        [(3, "1 of 3 servers has joined"), (0, "this server has not joined a cluster")]
    {
        let agent = TestAgent::start_with(|config| {
            config.bootstrap_expect = expected_servers;
            config.acl.enabled = true;
            config.acl.initial_management = Some(Secret::new(ROOT_TOKEN.to_owned()));
        })
        .await;
        let expected = format!(
            "ACL system must be bootstrapped before making any requests that require \
             authorization: ACL not found; no leader yet: {hint}"
        );
        // The response must not reveal whether the token is the configured one.
        for secret in [ROOT_TOKEN, "wrong"] {
            let response = agent.as_bearer(secret, "GET /v1/agent/members", "").await;
            assert_eq!((response.status, response.text()), (403, expected.as_str()));
        }
        agent.stop().await;
    }
}

#[tokio::test]
async fn token_error_has_no_leader_hint_after_the_election() {
    let agent = TestAgent::start_with(|config| config.acl.enabled = true).await;
    // A write succeeds only after a leader has been elected.
    agent.check("PUT /v1/kv/a", "1", 200, &[], "true").await;
    let response = agent.as_bearer("wrong", "GET /v1/agent/members", "").await;
    assert_eq!(response.status, 403);
    assert!(response.text().ends_with("authorization: ACL not found"), "{}", response.text());
    agent.stop().await;
}

/// A health probe may present a token that does not exist until a leader is elected, so public
/// endpoints must not reject unknown tokens.
#[tokio::test]
async fn public_endpoints_ignore_unknown_token() {
    let agent = start_acl_agent(false).await;
    for path in [
        "/v1/acl/replication",
        "/v1/agent/connect/ca/roots",
        "/v1/catalog/datacenters",
        "/v1/connect/ca/roots",
        "/v1/coordinate/datacenters",
        "/v1/status/leader",
        "/v1/status/peers",
    ] {
        let response = agent.as_bearer("made-up", &format!("GET {path}"), "").await;
        assert_eq!(response.status, 200, "{path}: {}", response.text());
    }
    let rejected = agent.as_bearer("made-up", "GET /v1/catalog/nodes", "").await;
    assert_eq!((rejected.status, rejected.text()), (403, "ACL not found"));
    agent.stop().await;
}

/// The agent must not reveal its default token, because a client could use the secret on every
/// other agent.
#[tokio::test]
async fn default_token_is_not_revealed_to_clients() {
    let agent = TestAgent::start_with(|config| {
        config.acl.enabled = true;
        config.acl.default_allow = false;
        config.acl.initial_management = Some(Secret::new(ROOT_TOKEN.to_owned()));
        config.acl.tokens.default = Some(Secret::new(ROOT_TOKEN.to_owned()));
    })
    .await;
    agent.wait_for_management_token(ROOT_TOKEN).await;
    assert_eq!(agent.get("/v1/acl/tokens").await.status, 200, "the default token applies");
    for (presented, expected) in [("", "anonymous"), (ROOT_TOKEN, ROOT_TOKEN)] {
        let own = agent.as_bearer(presented, "GET /v1/acl/token/self", "").await;
        assert_eq!(own.json()["SecretID"], expected);
    }
    agent.stop().await;
}

#[tokio::test]
async fn any_caller_can_query_own_permissions() {
    let agent = start_acl_agent(false).await;
    let secret =
        agent.create_token_with_rules("web", r#"service "web" { policy = "write" }"#).await;
    let ask = async |secret: &str, questions: serde_json::Value| {
        let path = "POST /v1/internal/acl/authorize";
        agent.as_bearer(secret, path, questions.to_string()).await
    };
    let question = |name| json!({"Resource": "service", "Segment": name, "Access": "write"});
    let both = json!([question("web"), question("db")]);
    let callers = [(&*secret, [true, false]), (ROOT_TOKEN, [true, true]), ("", [false, false])];
    for (secret, allowed) in callers {
        let responses = ask(secret, both.clone()).await.json();
        let allow = |at: usize| responses[at]["Allow"].as_bool().unwrap();
        assert_eq!([allow(0), allow(1)], allowed, "{responses}");
    }
    let rejected = ask(ROOT_TOKEN, json!([{"Resource": "moon", "Access": "read"}])).await;
    assert_eq!(
        (rejected.status, rejected.text()),
        (400, "Invalid ACL resource requested: \"moon\"")
    );
    agent.stop().await;
}

#[tokio::test]
async fn kubernetes_bootstrap_requires_unix_socket() {
    let agent = TestAgent::start_with(in_kubernetes).await;
    let rejected = agent.send("PUT /v1/acl/bootstrap", "").await;
    assert_eq!(rejected.status, 403);
    let command = "kubectl -n lictor exec agent-one -- /lictor acl bootstrap";
    assert!(rejected.text().ends_with(command), "{}", rejected.text());
    let (head, ()) = http::Request::put("/v1/acl/bootstrap").body(()).unwrap().into_parts();
    let request = Request::new(head, "".into(), Peer::Unix).unwrap();
    let created = api(&agent.running).handle(request).await;
    assert_eq!(created.status, 200);
    let created: serde_json::Value = serde_json::from_slice(&created.body).unwrap();
    let secret = created["SecretID"].as_str().unwrap();
    assert_eq!(agent.as_bearer(secret, "PUT /v1/kv/k", "v").await.status, 200);
    assert_eq!(agent.send("PUT /v1/kv/k", "v").await.status, 403);
    assert_eq!(agent.get("/v1/catalog/services").await.status, 200);
    agent.stop().await;
}

#[tokio::test]
async fn pods_cannot_bootstrap_external_servers() {
    let certificate = rcgen::generate_simple_self_signed(["x".to_owned()]).unwrap();
    let agent = TestAgent::start_with(|config| {
        in_kubernetes(config);
        config.kubernetes.as_mut().unwrap().api_server = Some(ApiServer {
            authority: "127.0.0.1:1".to_owned(),
            ca_cert: certificate.cert.pem(),
            token: "secret".into(),
        });
    })
    .await;
    let rejected = agent.send("PUT /v1/acl/bootstrap", "").await;
    assert_eq!(rejected.status, 403);
    assert!(rejected.text().contains("over a Unix socket only"), "{}", rejected.text());
    agent.stop().await;
}

#[tokio::test]
async fn bootstrap_succeeds_only_once() {
    let agent = TestAgent::start_with(|config| {
        config.acl.enabled = true;
        config.acl.default_allow = false;
    })
    .await;
    let denied = agent.get("/v1/acl/tokens").await;
    assert_eq!(denied.status, 403);
    assert_eq!(denied.header("x-consul-default-acl-policy"), Some("deny"));
    let first = agent.send("PUT /v1/acl/bootstrap", "").await;
    assert_eq!(first.status, 200, "{}", first.text());
    let first = first.json();
    assert_eq!(first["Policies"][0]["Name"], "global-management");
    let secret = first["SecretID"].as_str().unwrap();
    assert_eq!(agent.as_bearer(secret, "GET /v1/acl/tokens", "").await.status, 200);
    let again = agent.send("PUT /v1/acl/bootstrap", "").await;
    let index = first["CreateIndex"].as_u64().unwrap();
    let text = format!("Permission denied: ACL bootstrap no longer allowed (reset index: {index})");
    assert_eq!((again.status, again.text()), (403, &*text));
    agent.stop().await;
}

/// A second ACL bootstrap must be possible, because an operator can delete the initial management
/// token and the agent does not create that token again.
#[tokio::test]
async fn reset_file_allows_second_bootstrap() {
    let dir = tempfile::tempdir().unwrap();
    let agent = TestAgent::start_with(|config| {
        config.acl.enabled = true;
        config.acl.initial_management = Some(Secret::new(ROOT_TOKEN.to_owned()));
        config.data_dir = Some(dir.path().to_owned());
    })
    .await;
    agent.wait_for_management_token(ROOT_TOKEN).await;
    let rejected = agent.send("PUT /v1/acl/bootstrap", "").await;
    let index = rejected.text().split(|c: char| !c.is_ascii_digit()).find(|word| !word.is_empty());
    let (index, file) = (index.unwrap(), dir.path().join("acl-bootstrap-reset"));
    std::fs::write(&file, "1").unwrap();
    assert_eq!(agent.send("PUT /v1/acl/bootstrap", "").await.status, 403, "wrong reset index");
    std::fs::write(&file, format!("{index}\n")).unwrap();
    let created = agent.send("PUT /v1/acl/bootstrap", "").await;
    assert_eq!(created.status, 200, "{}", created.text());
    let secret = created.json()["SecretID"].as_str().unwrap().to_owned();
    assert_eq!(agent.as_bearer(&secret, "GET /v1/acl/tokens", "").await.status, 200);
    assert!(!file.exists(), "the reset file is single-use");
    agent.stop().await;
}

/// After a snapshot restore, the modification indexes of stored objects can be higher than the Raft
/// log index. A write must return the index that is stored with the object.
#[tokio::test]
async fn write_after_restore_returns_stored_index() {
    let old = start_acl_agent(true).await;
    for n in 0..100 {
        old.send(&format!("PUT /v1/kv/{n}"), "x").await;
    }
    let token = [("x-consul-token", ROOT_TOKEN)];
    let saved = old.send_with("GET /v1/snapshot", &token, "").await.body;
    old.stop().await;
    let agent = start_acl_agent(true).await;
    assert_eq!(agent.send_with("PUT /v1/snapshot", &token, saved).await.status, 200);
    let created = agent.send_as_root("PUT /v1/acl/policy", json!({"Name": "p"})).await.json();
    let path = format!("GET /v1/acl/policy/{}", created["ID"].as_str().unwrap());
    assert_eq!(agent.as_bearer(ROOT_TOKEN, &path, "").await.json(), created);
    agent.stop().await;
}

#[tokio::test]
async fn policy_with_ineffective_rule_is_stored_with_a_warning() {
    let agent = start_acl_agent(false).await;
    let rules = r#"node "" { policy = "read" } key_prefix "shop/" { policy = "write" }"#;
    let policy = json!({"Name": "team/shop", "Rules": rules});
    let created = agent.send_as_root("PUT /v1/acl/policy", policy).await;
    let read = agent.as_bearer(ROOT_TOKEN, "GET /v1/acl/policy/name/team/shop", "").await;
    for response in [created, read] {
        let warning = response.header("x-lictor-warning").unwrap();
        assert!(warning.starts_with("1:1: node \"\" matches only the empty name"), "{warning}");
    }
    let token = json!({"Policies": [{"Name": "team/shop"}], "ExpirationTTL": "720h"});
    let token = agent.send_as_root("PUT /v1/acl/token", token).await.json();
    let secret = token["SecretID"].as_str().unwrap();
    assert_eq!(agent.as_bearer(secret, "PUT /v1/kv/shop/a", "").await.status, 200);
    assert_eq!(agent.as_bearer(secret, "PUT /v1/kv/other", "").await.status, 403);
    for (policy, error) in [
        (json!({"Name": "x", "Rules": r#"acl = "read" acl = "write""#}), "acl appears twice"),
        (json!({"Name": "builtin/x"}), "is reserved"),
        (json!({"Name": "a/b/c"}), "invalid Name"),
    ] {
        let rejected = agent.send_as_root("PUT /v1/acl/policy", policy).await;
        assert!(rejected.text().contains(error), "{}", rejected.text());
    }
    agent.stop().await;
}

#[tokio::test]
async fn policy_that_would_drop_a_deny_is_neither_created_nor_updated() {
    let agent = start_acl_agent(false).await;
    let broad = r#"key_prefix "" { policy = "read" }"#;
    let policy = json!({"Name": "keys", "Rules": broad});
    let stored = agent.send_as_root("PUT /v1/acl/policy", policy).await.json();
    let path = format!("/v1/acl/policy/{}", stored["ID"].as_str().unwrap());
    let update = format!("PUT {path}");
    for (rule, error) in [
        (
            r#"keys_prefix "secret/" { policy = "deny" }"#,
            r#"2:25: the restriction in "keys_prefix""#,
        ),
        (r#"namespace "default" { acl = "deny" }"#, "2:23: a deny rule is in a namespace"),
    ] {
        for request in ["PUT /v1/acl/policy", update.as_str()] {
            let policy = json!({"Name": "other", "Rules": format!("{broad}\n{rule}")});
            let rejected = agent.send_as_root(request, policy).await;
            assert!(rejected.text().contains(error), "{}", rejected.text());
        }
    }
    assert_eq!(agent.as_bearer(ROOT_TOKEN, &format!("GET {path}"), "").await.json(), stored);
    agent.stop().await;
}

#[tokio::test]
async fn creates_reads_updates_and_deletes_acl_objects() {
    let agent = start_acl_agent(false).await;
    let policy = agent.send_as_root(
        "PUT /v1/acl/policy",
        json!({"Name": "keys", "Rules": "key_prefix \"\" { policy = \"read\" }"}),
    );
    let policy = policy.await.json();
    let id = policy["ID"].as_str().unwrap();
    let taken =
        agent.send_as_root("PUT /v1/acl/policy", json!({"Name": "keys", "Rules": ""})).await;
    let text = "Invalid Policy: A Policy with Name \"keys\" already exists";
    assert_eq!((taken.status, taken.text()), (500, text));
    let wrong = agent
        .send_as_root("PUT /v1/acl/policy", json!({"Name": "x", "Rules": "key \"a\" {"}))
        .await;
    assert!(wrong.text().contains("failed to parse ACL rules: 1:10"), "{}", wrong.text());
    let role = agent.send_as_root(
        "PUT /v1/acl/role",
        json!({"Name": "readers", "Policies": [{"Name": "keys"}]}),
    );
    let role = role.await.json();
    assert_eq!(role["Policies"], json!([{"ID": id, "Name": "keys"}]));
    let token = agent.send_as_root(
        "PUT /v1/acl/token",
        json!({"Description": "d", "Roles": [{"Name": "readers"}], "ExpirationTTL": "1h"}),
    );
    let token = token.await.json();
    assert_eq!(token["Roles"][0]["Name"], "readers");
    let (accessor, secret) =
        (token["AccessorID"].as_str().unwrap(), token["SecretID"].as_str().unwrap());
    let read =
        agent.send_as_root(&format!("GET /v1/acl/token/{accessor}"), json!(null)).await.json();
    assert_eq!(read, token);
    assert_eq!(agent.as_bearer(secret, "GET /v1/kv/?keys", "").await.status, 200);
    assert_eq!(agent.as_bearer(secret, "PUT /v1/kv/x", "v").await.status, 403);
    // After a policy is renamed, the objects that link to it show the new name. Changed policy
    // rules apply immediately.
    let rules = "key_prefix \"\" { policy = \"write\" }";
    agent
        .send_as_root(
            &format!("PUT /v1/acl/policy/{id}"),
            json!({"Name": "all-keys", "Rules": rules}),
        )
        .await;
    assert_eq!(agent.as_bearer(secret, "PUT /v1/kv/x", "v").await.status, 200);
    let named = agent.send_as_root("GET /v1/acl/role/name/readers", json!(null)).await.json();
    assert_eq!(named["Policies"][0]["Name"], "all-keys");
    let clone =
        agent.send_as_root(&format!("PUT /v1/acl/token/{accessor}/clone"), json!({})).await.json();
    assert_eq!(clone["Roles"], token["Roles"]);
    assert_ne!(clone["SecretID"], token["SecretID"]);
    let own = agent.as_bearer(secret, "GET /v1/acl/token/self", "").await.json();
    assert_eq!(own["SecretID"], token["SecretID"]);
    agent.send_as_root(&format!("DELETE /v1/acl/token/{accessor}"), json!(null)).await;
    let gone = agent.as_bearer(secret, "GET /v1/kv/?keys", "").await;
    assert_eq!((gone.status, gone.text()), (403, "ACL not found"));
    agent.stop().await;
}

#[tokio::test]
async fn rejects_invalid_writes_with_consul_errors() {
    let agent = start_acl_agent(false).await;
    let token = agent.send_as_root("PUT /v1/acl/token", json!({})).await.json();
    let (accessor, secret) =
        (token["AccessorID"].as_str().unwrap(), token["SecretID"].as_str().unwrap());
    let id = "6a1253d2-1785-24fd-91c2-f8e78c745511";
    for (request, body, expected) in [
        (
            format!("PUT /v1/acl/token/{accessor}"),
            json!({"Local": true}),
            "Cannot toggle local mode",
        ),
        (
            format!("PUT /v1/acl/token/{accessor}"),
            json!({"SecretID": id}),
            "SecretID is not permitted",
        ),
        ("PUT /v1/acl/token".into(), json!({"ExpirationTTL": "1s"}), "cannot be less than 1m0s"),
        ("PUT /v1/acl/token".into(), json!({"AccessorID": "x"}), "AccessorID is not a valid UUID"),
        ("PUT /v1/acl/token".into(), json!({"SecretID": secret}), "SecretID is already in use"),
        (
            "PUT /v1/acl/token".into(),
            json!({"Policies": [{"Name": "no"}]}),
            "No such ACL policy with name \"no\"",
        ),
        ("PUT /v1/acl/policy".into(), json!({"Name": "a b"}), "invalid Name"),
        (
            "DELETE /v1/acl/token/00000000-0000-0000-0000-000000000002".into(),
            json!(null),
            "not permitted on the anonymous token",
        ),
        (
            "DELETE /v1/acl/policy/00000000-0000-0000-0000-000000000001".into(),
            json!(null),
            "builtin global-management",
        ),
    ] {
        let response = agent.send_as_root(&request, body).await;
        assert!(
            response.status >= 400 && response.text().contains(expected),
            "{request}: {}",
            response.text()
        );
    }
    for (request, expected) in [
        ("GET /v1/acl/token/nobody", "Requested token does not exist: ACL not found"),
        ("GET /v1/acl/policy/nobody", "Requested policy does not exist: ACL not found"),
        ("DELETE /v1/acl/role/nobody", "Cannot find role to delete"),
    ] {
        let response = agent.send_as_root(request, json!(null)).await;
        assert_eq!((response.status, response.text()), (404, expected), "{request}");
    }
    agent.stop().await;
}

#[tokio::test]
async fn anonymous_token_has_create_time() {
    let agent = start_acl_agent(false).await;
    let path = "GET /v1/acl/token/00000000-0000-0000-0000-000000000002";
    let anonymous = agent.as_bearer(ROOT_TOKEN, path, "").await.json();
    let created: jiff::Timestamp = anonymous["CreateTime"].as_str().unwrap().parse().unwrap();
    assert!(created > jiff::Timestamp::UNIX_EPOCH, "{anonymous}");
    agent.stop().await;
}

#[tokio::test]
async fn hides_secrets_without_acl_write() {
    let agent = start_acl_agent(false).await;
    let reader = agent.create_token_with_rules("reader", "acl = \"read\"").await;
    for request in ["GET /v1/acl/tokens", "GET /v1/acl/token/00000000-0000-0000-0000-000000000002"]
    {
        let response = agent.as_bearer(&reader, request, "").await;
        assert_eq!(response.status, 200);
        assert!(
            !response.text().contains(&reader) && !response.text().contains("\"root\""),
            "{request}"
        );
        assert!(response.text().contains("\\u003chidden\\u003e"), "{request}: {}", response.text());
    }
    let hidden = agent.as_bearer("<hidden>", "GET /v1/acl/token/self", "").await;
    assert_eq!((hidden.status, hidden.text()), (403, "ACL not found"));
    agent.stop().await;
}

#[tokio::test]
async fn filters_lists_and_sets_filtered_header() {
    let agent = start_acl_agent(false).await;
    for (node, service) in [("n1", "web"), ("n2", "db")] {
        let body = json!({"Node": node, "Address": "10.0.0.1", "Service": {"Service": service},
            "Check": {"Name": "c", "ServiceID": service, "Status": "passing"}});
        agent.as_bearer(ROOT_TOKEN, "PUT /v1/catalog/register", body.to_string()).await;
        agent.as_bearer(ROOT_TOKEN, &format!("PUT /v1/kv/{service}/key"), "v").await;
        let session = json!({"Node": node, "NodeChecks": []}).to_string();
        assert_eq!(
            agent.as_bearer(ROOT_TOKEN, "PUT /v1/session/create", session).await.status,
            200
        );
    }
    let rules = r#"node "n1" { policy = "read" } service "web" { policy = "read" }
        key_prefix "web/" { policy = "read" } session "n1" { policy = "read" }"#;
    let secret = agent.create_token_with_rules("web", rules).await;
    for (request, shown, hidden) in [
        ("GET /v1/catalog/nodes", "n1", "n2"),
        ("GET /v1/catalog/services", "web", "db"),
        ("GET /v1/catalog/service/db", "[]", "n2"),
        ("GET /v1/catalog/node/n2", "null", "n2"),
        ("GET /v1/catalog/node-services/n2", "null", "n2"),
        ("GET /v1/health/state/any", "web", "db"),
        ("GET /v1/health/service/db", "[]", "n2"),
        ("GET /v1/health/node/n2", "[]", "db"),
        ("GET /v1/health/checks/db", "[]", "n2"),
        ("GET /v1/kv/?keys", "web/key", "db/key"),
        ("GET /v1/kv/?recurse", "web/key", "db/key"),
        ("GET /v1/session/list", "n1", "n2"),
        ("GET /v1/session/node/n2", "[]", "n2"),
    ] {
        let response = agent.as_bearer(&secret, request, "").await;
        assert_eq!(response.status, 200, "{request}: {}", response.text());
        assert!(response.text().contains(shown), "{request}: {}", response.text());
        assert!(!response.text().contains(hidden), "{request}: {}", response.text());
        let filtered = response.header("x-consul-results-filtered-by-acls");
        assert_eq!(filtered, Some("true"), "{request}");
    }
    let whole = agent.as_bearer(ROOT_TOKEN, "GET /v1/catalog/nodes", "").await;
    assert_eq!(whole.header("x-consul-results-filtered-by-acls"), None);
    agent.stop().await;
}

#[tokio::test]
async fn recursive_delete_needs_write_on_whole_prefix() {
    let agent = start_acl_agent(false).await;
    for key in ["a/1", "a/kept", "b"] {
        agent.as_bearer(ROOT_TOKEN, &format!("PUT /v1/kv/{key}"), "v").await;
    }
    let rules = r#"key_prefix "a/" { policy = "write" } key "a/kept" { policy = "read" }"#;
    let secret = agent.create_token_with_rules("a", rules).await;
    let denied = agent.as_bearer(&secret, "DELETE /v1/kv/a/?recurse", "").await;
    assert_eq!(denied.status, 403);
    let txn = json!([{"KV": {"Verb": "delete-tree", "Key": "a/"}}]).to_string();
    let denied = agent.as_bearer(&secret, "PUT /v1/txn", txn).await;
    assert_eq!(denied.status, 409, "{}", denied.text());
    assert!(
        denied.text().contains("lacks permission 'key:write' on \\\"a/\\\""),
        "{}",
        denied.text()
    );
    let keys = agent.as_bearer(ROOT_TOKEN, "GET /v1/kv/?keys", "").await;
    assert_eq!(keys.json(), json!(["a/1", "a/kept", "b"]));
    assert_eq!(agent.as_bearer(&secret, "DELETE /v1/kv/a/1?recurse", "").await.status, 200);
    agent.stop().await;
}

#[tokio::test]
async fn registration_authorizes_every_affected_service() {
    let agent = start_acl_agent(false).await;
    let rules = r#"service "mine" { policy = "write" } service "mine-sidecar-proxy" { policy = "write" }
        node_prefix "" { policy = "write" }"#;
    let secret = agent.create_token_with_rules("mine", rules).await;
    let register = |body: serde_json::Value| {
        let (agent, secret) = (&agent, &secret);
        async move { agent.as_bearer(secret, "PUT /v1/agent/service/register", body.to_string()).await }
    };
    let sidecar =
        |sidecar| json!({"Name": "mine", "Port": 1, "Connect": {"SidecarService": sidecar}});
    for (body, missing) in [
        // In these cases, the sidecar definition overrides the sidecar's name, kind or metadata.
        (
            sidecar(json!({"Kind": "terminating-gateway", "Name": "payments", "Port": 2})),
            "payments",
        ),
        (sidecar(json!({"Port": 2, "Meta": {"pod-uid": "u"}})), "mine-sidecar-proxy"),
        (sidecar(json!({"Port": 2, "Proxy": {"DestinationServiceName": "payments"}})), "payments"),
        (json!({"Name": "other", "Port": 1}), "other"),
        (json!({"Name": "mine", "Port": 1, "Meta": {"pod-uid": "u"}}), "mine"),
        (
            json!({"Kind": "connect-proxy", "Name": "mine", "Port": 2,
            "Proxy": {"DestinationServiceName": "payments"}}),
            "payments",
        ),
    ] {
        let response = register(body.clone()).await;
        assert_eq!(response.status, 403, "{body}: {}", response.text());
        let expected = format!("lacks permission 'service:write' on \"{missing}\"");
        assert!(response.text().contains(&expected), "{body}: {}", response.text());
    }
    let none = agent.as_bearer(ROOT_TOKEN, "GET /v1/agent/services", "").await;
    assert_eq!(none.json(), json!({}), "no denied service was registered");
    let response = register(sidecar(json!({"Port": 2}))).await;
    assert_eq!(response.status, 200, "{}", response.text());
    // Reusing an ID must not overwrite an instance of another service.
    let theirs = json!({"ID": "x", "Name": "theirs", "Port": 1}).to_string();
    agent.as_bearer(ROOT_TOKEN, "PUT /v1/agent/service/register", theirs).await;
    let taken = register(json!({"ID": "x", "Name": "mine", "Port": 1})).await;
    assert!(taken.text().contains("on \"theirs\""), "{}", taken.text());
    for body in [
        json!({"Node": "n", "Address": "10.0.0.1", "NodeMeta": {"synthetic-node": "true"}}),
        json!({"Node": "n", "Address": "10.0.0.1", "Service": {"Service": "mine", "Meta": {"pod-uid": "u"}}}),
        json!({"Node": "n", "Address": "10.0.0.1", "Service": {"Kind": "connect-proxy",
            "Service": "mine", "Proxy": {"DestinationServiceName": "payments"}}}),
    ] {
        let response = agent.as_bearer(&secret, "PUT /v1/catalog/register", body.to_string()).await;
        assert_eq!(response.status, 403, "{body}");
    }
    agent.stop().await;
}

#[tokio::test]
async fn blocking_query_checks_permissions_again_when_it_wakes() {
    let agent = start_acl_agent(false).await;
    let secret = agent.create_token_with_rules("k", "key_prefix \"\" { policy = \"read\" }").await;
    agent.as_bearer(ROOT_TOKEN, "PUT /v1/kv/k", "before").await;
    let index = agent.as_bearer(&secret, "GET /v1/kv/k", "").await.index();
    let own = agent.as_bearer(&secret, "GET /v1/acl/token/self", "").await.json();
    let request = format!("GET /v1/kv/k?index={index}&wait=60s");
    let before = agent.running.agent().store.waiter_count();
    let waiting = agent.as_bearer(&secret, &request, "");
    let change = async {
        while agent.running.agent().store.waiter_count() <= before {
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        }
        let accessor = own["AccessorID"].as_str().unwrap();
        agent.as_bearer(ROOT_TOKEN, &format!("DELETE /v1/acl/token/{accessor}"), "").await;
        agent.as_bearer(ROOT_TOKEN, "PUT /v1/kv/k", "after").await;
    };
    let (response, ()) = tokio::join!(waiting, change);
    assert_eq!((response.status, response.text()), (403, "ACL not found"));
    agent.stop().await;
}

#[tokio::test]
async fn setting_agent_tokens_requires_agent_write() {
    let agent = start_acl_agent(false).await;
    let keys = agent.create_token_with_rules("keys", r#"key_prefix "" { policy = "read" }"#).await;
    let token = json!({"Token": keys}).to_string();
    for purpose in ["agent", "replication", "dns", "acl_token", "agent_recovery"] {
        let path = format!("PUT /v1/agent/token/{purpose}");
        assert_eq!(agent.as_bearer(&keys, &path, &*token).await.status, 403, "{purpose}");
        let set = agent.as_bearer(ROOT_TOKEN, &path, &*token).await;
        assert_eq!((set.status, set.text()), (200, ""), "{purpose}");
    }
    let master = agent.as_bearer(&keys, "PUT /v1/agent/token/agent_master", &*token).await;
    assert_eq!(master.status, 200, "the token is now the recovery token: {}", master.text());
    let unknown = agent.as_bearer(ROOT_TOKEN, "PUT /v1/agent/token/agnt", &*token).await;
    assert_eq!((unknown.status, unknown.text()), (404, "Token \"agnt\" is unknown"));
    agent.stop().await;
}

#[tokio::test]
async fn listing_wan_member_requires_node_read() {
    let agent = TestAgent::start_with(|config| {
        config.node_name = "one.example".into();
        config.acl.enabled = true;
        config.acl.default_allow = false;
        config.acl.initial_management = Some(Secret::new(ROOT_TOKEN.to_owned()));
    })
    .await;
    agent.wait_for_management_token(ROOT_TOKEN).await;
    for (name, node, shown) in [("its", "one.example", 1), ("another", "one", 0)] {
        let rules = format!(r#"node "{node}" {{ policy = "read" }}"#);
        let secret = agent.create_token_with_rules(name, &rules).await;
        for pool in ["?wan=1", ""] {
            let request = format!("GET /v1/agent/members{pool}");
            let members = agent.as_bearer(&secret, &request, "").await.json();
            assert_eq!(members.as_array().map(Vec::len), Some(shown), "{node}{pool}: {members}");
        }
    }
    agent.stop().await;
}

#[tokio::test]
async fn reusing_check_id_requires_write_access_to_its_current_owner() {
    let agent = start_acl_agent(false).await;
    let own = agent.create_token_with_rules("mine", r#"service "mine" { policy = "write" }"#).await;
    for body in [json!({"Name": "db", "Check": {"TTL": "1h"}}), json!({"Name": "mine"})] {
        let created = agent.send_as_root("PUT /v1/agent/service/register", body).await;
        assert_eq!(created.status, 200, "{}", created.text());
    }
    let node = json!({"CheckID": "disk", "Name": "disk", "TTL": "1h"});
    assert_eq!(agent.send_as_root("PUT /v1/agent/check/register", node).await.status, 200);
    for (id, status) in [("service:db", 403), ("disk", 403), ("serfHealth", 400), ("new", 200)] {
        let check = json!({"CheckID": id, "Name": "c", "ServiceID": "mine", "TTL": "1h"});
        let service = json!({"Name": "mine", "Checks": [check]});
        for (request, body) in
            [("PUT /v1/agent/check/register", &check), ("PUT /v1/agent/service/register", &service)]
        {
            let response = agent.as_bearer(&own, request, body.to_string()).await;
            assert_eq!(response.status, status, "{request} {id}: {}", response.text());
        }
    }
    agent.stop().await;
}

#[tokio::test]
async fn alias_of_another_node_uses_the_registering_token() {
    let agent = start_acl_agent(false).await;
    let db = json!({"Node": "n2", "Address": "127.0.0.1", "Service": {"Service": "db"}});
    assert_eq!(agent.send_as_root("PUT /v1/catalog/register", db).await.status, 200);
    let mut rules = String::new();
    for (name, rule, output) in [
        ("a", r#"service "web" { policy = "write" } "#, "lacks 'node:read' on n2"),
        ("b", r#"node "n2" { policy = "read" } "#, "Service db could not be found"),
        ("c", r#"service "db" { policy = "read" } "#, "No checks found."),
    ] {
        rules.extend([rule, "\n"]);
        let token = agent.create_token_with_rules(name, &rules).await;
        let mut check = json!({"Name": name, "AliasNode": "n2", "AliasService": "db"});
        let service = json!({"Name": "web", "ID": name, "Check": check});
        check["ServiceID"] = json!(name);
        for (kind, body) in [("service", service), ("check", check)] {
            let request = format!("PUT /v1/agent/{kind}/register");
            assert_eq!(agent.as_bearer(&token, &request, body.to_string()).await.status, 200);
        }
        let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(20);
        loop {
            let checks = agent.as_bearer(ROOT_TOKEN, "GET /v1/agent/checks", "").await;
            let text = String::from_utf8_lossy(&checks.body);
            assert!(!text.contains(&token) && tokio::time::Instant::now() < deadline, "{text}");
            if text.matches(output).count() == 2 {
                break;
            }
            tokio::task::yield_now().await;
        }
    }
    agent.stop().await;
}
