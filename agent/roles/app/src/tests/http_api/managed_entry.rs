//! Tests of changes to the entries that Kubernetes resources manage.

use serde_json::json;

use super::*;

const ENTRY: &str = "/v1/config/service-intentions/api";
const WEB_TO_API: &str = "/v1/connect/intentions/exact?source=web&destination=api";
const RELEASE: &str = "kubernetes-owner=release";
const DENY: &str = r#"{"Action":"deny"}"#;
const ALLOW: &str = r#"{"Action":"allow"}"#;

fn managed_entry() -> String {
    let meta = json!({"k8s-cluster": "east", "k8s-resource": "shop/rules", "team": "a"});
    let sources = json!([{"Name": "web", "Action": "allow"}, {"Name": "*", "Action": "allow"}]);
    json!({"Kind": "service-intentions", "Name": "api", "Sources": sources, "Meta": meta})
        .to_string()
}

async fn start() -> TestAgent {
    let agent = TestAgent::start().await;
    let claims = r#"{"Made":[{"Service":"web","Namespace":"shop"}]}"#;
    agent.check("PUT /v1/internal/claims", claims, 200, &[], "true").await;
    agent.check("PUT /v1/config", &managed_entry(), 200, &[], "true").await;
    agent
}

async fn stored(agent: &TestAgent) -> Value {
    serde_json::from_slice(&agent.get(ENTRY).await.body).unwrap()
}

#[tokio::test]
async fn refusal_names_the_resource_and_the_change() {
    let agent = start().await;
    let before = stored(&agent).await;
    let other = "PUT /v1/connect/intentions/exact?source=vm&destination=api".to_owned();
    for (request, body, advice) in [
        ("PUT /v1/config".to_owned(), &*managed_entry(), "change or delete that resource"),
        ("PUT /v1/config?cas=1".to_owned(), &managed_entry(), "change or delete that resource"),
        (format!("DELETE {ENTRY}"), "", "change or delete that resource"),
        (other, ALLOW, r#"set the source {name: "vm", namespace: "default", action: allow}"#),
        (
            format!("DELETE {WEB_TO_API}"),
            "",
            r#"remove the source {name: "web", namespace: "shop"}"#,
        ),
    ] {
        let response = agent.send(&request, body.to_owned()).await;
        let text = response.text();
        assert_eq!(response.status, 409, "{request}: {text}");
        assert!(
            text.contains(advice) && text.contains("-n shop edit service-intentions rules"),
            "{text}"
        );
    }
    let response = agent.send(&format!("DELETE {ENTRY}?kubernetes-owner=true"), "").await;
    assert_eq!(response.status, 400);
    assert_eq!(stored(&agent).await, before);
    agent.check("PUT /v1/config?kubernetes-owner=keep", &managed_entry(), 200, &[], "true").await;
    agent.stop().await;
}

#[tokio::test]
async fn refusal_names_the_resource_of_the_source() {
    let agent = start().await;
    let mut entry: Value = serde_json::from_str(&managed_entry()).unwrap();
    entry["Sources"][0]["LegacyMeta"] = json!({"k8s-resource": "shop/from-web,shop/other"});
    agent.check("PUT /v1/config?kubernetes-owner=keep", &entry.to_string(), 200, &[], "true").await;
    let refusal = agent.send(&format!("DELETE {WEB_TO_API}"), "").await;
    assert!(refusal.text().contains("edit service-intentions from-web."), "{}", refusal.text());
    agent.stop().await;
}

#[tokio::test]
async fn deny_is_marked_and_stays_a_deny_until_the_operator_replaces_it() {
    let agent = start().await;
    let check = "GET /v1/connect/intentions/check?source=web&destination=api";
    let response = agent.send(&format!("PUT {WEB_TO_API}"), DENY).await;
    let warning = response.header("x-lictor-warning").unwrap_or_default();
    assert!(warning.contains("until you run: lictor intention delete 'web' 'api'"), "{warning}");
    agent.check(check, "", 200, &[], r#"{"Allowed":false}"#).await;
    let marked = stored(&agent).await;
    assert_eq!(marked["Sources"][0]["LegacyMeta"], json!({"lictor-emergency-deny": "true"}));
    assert_eq!(marked["Meta"]["k8s-resource"], "shop/rules");
    let refusal = agent.send(&format!("PUT {WEB_TO_API}"), ALLOW).await;
    assert!(refusal.text().contains("lift the emergency deny"), "{}", refusal.text());

    agent.check(&format!("DELETE {WEB_TO_API}"), "", 200, &[], "true").await;
    assert_eq!(stored(&agent).await["Sources"][0]["LegacyMeta"], Value::Null);
    agent.check(check, "", 200, &[], r#"{"Allowed":false}"#).await;
    agent.stop().await;
}

#[tokio::test]
async fn wildcard_deny_names_the_sources_that_stay_allowed() {
    let agent = start().await;
    let request = "PUT /v1/connect/intentions/exact?source=*&destination=api";
    let response = agent.send(request, DENY).await;
    let warning = response.header("x-lictor-warning").unwrap_or_default();
    assert!(warning.ends_with("stay allowed, so deny each: web"), "{warning}");
    agent.stop().await;
}

#[tokio::test]
async fn release_applies_the_change_and_removes_the_owner() {
    for (request, body, sources) in [
        (format!("PUT /v1/config?{RELEASE}"), &*managed_entry(), 2),
        (format!("PUT {WEB_TO_API}&{RELEASE}"), DENY, 2),
        (format!("DELETE {WEB_TO_API}&{RELEASE}"), "", 1),
    ] {
        let agent = start().await;
        agent.check(&request, body, 200, &[], "true").await;
        let entry = stored(&agent).await;
        assert_eq!(entry["Meta"], json!({"team": "a"}), "{request}");
        assert_eq!(entry["Sources"].as_array().map(Vec::len), Some(sources), "{request}");
        agent.check(&format!("DELETE {ENTRY}"), "", 200, &[], "{}").await;
        agent.stop().await;
    }
}
