//! The security rule `alias-checks`.

use lictor_api::types::security::{Profile, SecuritySettings};
use lictor_config::RuntimeConfig;
use lictor_http::{Peer, Request};
use serde_json::{Value, json};

use super::{
    super::{
        acl::ROOT_TOKEN,
        api,
        forward::{ServerClientPair, send},
    },
    fixture::SharedMesh,
};

const RULES: &str = r#"
    service_prefix "web" { policy = "write" }
    service "cache" { policy = "read" }"#;

#[tokio::test]
async fn local_alias_needs_read_access_under_strict() {
    let register = |kind: &str, body: Value| (format!("PUT /v1/agent/{kind}/register"), body);
    for (profile, refusal) in [(Profile::Consul, None), (Profile::Strict, Some("alias-checks"))] {
        let mesh = SharedMesh::start(profile, &[]).await;
        let token = mesh.agent.create_token_with_rules("web", RULES).await;
        for (name, id) in [("db", "web-db"), ("cache", "c1")] {
            mesh.expect(ROOT_TOKEN, &register("service", json!({"Name": name, "ID": id})), None)
                .await;
        }
        for (id, rule) in [("own", None), ("c1", None), ("web-db", refusal), ("missing", refusal)] {
            let connect = json!({"SidecarService": {"Checks": [{"AliasService": id}]}});
            let service = json!({"Name": "web", "ID": "own", "Port": 1, "Connect": connect});
            mesh.expect(&token, &register("service", service), rule).await;
            let check = json!({"Name": "alias", "ServiceID": "own", "AliasService": id});
            mesh.expect(&token, &register("check", check), rule).await;
        }
        mesh.agent.stop().await;
    }
}

#[tokio::test]
async fn client_agent_applies_the_rules_of_its_servers() {
    let deny = |it: &mut RuntimeConfig| (it.acl.enabled, it.acl.default_allow) = (true, false);
    let strict = |it: &mut RuntimeConfig| {
        deny(it);
        it.security = Some(SecuritySettings { profile: Profile::Strict, ..<_>::default() });
    };
    let pair = ServerClientPair::start_with(strict, deny).await;
    pair.until(async || pair.server.agent().store.snapshot().cluster.security.is_strict()).await;
    let secret = "a11a5111-2222-4333-8444-555566667777";
    for (request, body) in [
        ("PUT /v1/acl/policy", json!({"Name": "web", "Rules": RULES})),
        ("PUT /v1/acl/token", json!({"SecretID": secret, "Policies": [{"Name": "web"}]})),
    ] {
        assert_eq!(send(&pair.server, request, &[], &body.to_string()).await.status, 200);
    }
    pair.until(async || {
        let head =
            http::Request::put("/v1/agent/service/register").header("x-consul-token", secret);
        let (head, ()) = head.body(()).unwrap().into_parts();
        let body = r#"{"Name": "web", "Check": {"AliasService": "db"}}"#;
        let request = Request::new(head, body.into(), Peer::Tcp(([127, 0, 0, 1], 1).into()));
        let response = api(&pair.client).handle(request.unwrap()).await;
        String::from_utf8_lossy(&response.body).contains("alias-checks")
    })
    .await;
    let registration = r#"{"Name": "web"}"#;
    assert_eq!(
        send(&pair.client, "PUT /v1/agent/service/register", &[], registration).await.status,
        200
    );
    let rules = send(&pair.client, "GET /v1/agent/service/web?envoy-bootstrap", &[], "").await;
    let rules: serde_json::Value = serde_json::from_slice(&rules.body).unwrap();
    assert_eq!(rules, json!({"IsBootstrapRestricted": true, "NeedsTicket": true}));
    pair.stop().await;
}
