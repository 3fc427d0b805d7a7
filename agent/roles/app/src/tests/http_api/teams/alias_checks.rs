//! The security rule `alias-checks`.

use serde_json::{Value, json};

use super::{super::acl::ROOT_TOKEN, fixture::SharedMesh};

const RULES: &str = r#"
    service_prefix "web" { policy = "write" }
    service "cache" { policy = "read" }"#;

#[tokio::test]
async fn local_alias_needs_read_access() {
    let register = |kind: &str, body: Value| (format!("PUT /v1/agent/{kind}/register"), body);
    let (mesh, refusal) = (SharedMesh::start().await, Some("alias-checks"));
    let token = mesh.agent.create_token_with_rules("web", RULES).await;
    for (name, id) in [("db", "web-db"), ("cache", "c1")] {
        mesh.expect(ROOT_TOKEN, &register("service", json!({"Name": name, "ID": id})), None).await;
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
