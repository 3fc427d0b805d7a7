//! Tests of JWT providers and of the intentions that require them.

use lictor_api::types::config_entry::{list, text};

use super::*;

fn provider(resource: &str) -> Arc<Object> {
    object("JWTProvider", resource, json!({"jsonWebKeySet": {"local": {"filename": "/keys"}}}))
}

fn requirement(providers: &[&str]) -> Value {
    let providers: Vec<Value> = providers.iter().map(|name| json!({"name": name})).collect();
    json!({"providers": providers})
}

/// Returns intentions that allow `api`, subject to the requirement `jwt` unless it is null.
fn allow_api(jwt: &Value) -> Arc<Object> {
    let sources = json!([{"name": "api", "action": "allow"}]);
    let mut spec = json!({"destination": {"name": "web"}, "sources": sources});
    if !jwt.is_null() {
        spec["jwt"] = jwt.clone();
    }
    intentions(spec)
}

/// Returns intentions in which only the source `api` needs a token.
fn mixed_sources() -> Arc<Object> {
    let sources = json!([
        {"name": "api", "permissions": [{"action": "allow", "jwt": requirement(&["login"])}]},
        {"name": "cart", "permissions": [{"action": "allow", "http": {"pathPrefix": "/cart"}}]},
        {"name": "db", "action": "allow"},
    ]);
    intentions(json!({"destination": {"name": "web"}, "sources": sources}))
}

/// Returns the stored action of each source of `web`. It is empty for a source with permissions.
fn stored_actions(fixture: &Fixture) -> Value {
    let entry = fixture.stored_entry("service-intentions", "web");
    let sources = list(&entry, "Sources").iter();
    let actions = sources.map(|it| (text(it, "Name").to_owned(), Value::from(text(it, "Action"))));
    Value::Object(actions.collect())
}

fn stored_requirement(fixture: &Fixture) -> Value {
    fixture.stored_entry("service-intentions", "web")["JWT"].clone()
}

#[tokio::test]
async fn intentions_deny_their_sources_until_the_provider_exists() {
    let mut fixture = fixture(200, &[allow_api(&Value::Null)]).await;
    fixture.controller.reconcile().await;
    let with_jwt = allow_api(&requirement(&["login"]));
    fixture.set_objects(&[Arc::clone(&with_jwt), provider("shop/login")]);
    assert!(!fixture.controller.reconcile().await);
    assert_eq!(fixture.entries(), ["service-intentions/web"], "shop may not define providers");
    assert_eq!(stored_actions(&fixture), json!({"api": "deny"}));
    assert_eq!(fixture.controller.current_conditions(&with_jwt)[0].reason, "MissingJWTProvider");

    let writes = fixture.servers().writes.len();
    assert!(!fixture.controller.reconcile().await, "the object is retried");
    assert_eq!(fixture.servers().writes.len(), writes, "the substitute is written once");

    fixture.set_objects(&[provider("lictor/login")]);
    fixture.controller.reconcile().await;
    assert_eq!(stored_actions(&fixture), json!({"api": "allow"}));
    assert_eq!(stored_requirement(&fixture), json!({"Providers": [{"Name": "login"}]}));
    assert!(fixture.controller.reconcile().await);
}

#[tokio::test]
async fn a_missing_provider_denies_only_the_sources_that_need_it() {
    let mut fixture = fixture(200, &[mixed_sources()]).await;
    fixture.controller.reconcile().await;
    assert_eq!(stored_actions(&fixture), json!({"api": "deny", "cart": "", "db": "allow"}));
}

#[tokio::test]
async fn rejected_intentions_with_a_jwt_deny_their_l7_sources() {
    let object = mixed_sources();
    let mut fixture = fixture(200, &[Arc::clone(&object), provider("lictor/login")]).await;
    fixture.servers().broken.insert("tcp".to_owned());
    fixture.controller.reconcile().await;
    assert_eq!(stored_actions(&fixture), json!({"api": "deny", "cart": "deny", "db": "allow"}));
    let message = fixture.controller.current_conditions(&object).remove(0).message;
    assert!(message.starts_with("the protocol is tcp; sources that need a JWT"), "{message}");

    fixture.servers().broken.clear();
    fixture.controller.reconcile().await;
    assert_eq!(stored_actions(&fixture), json!({"api": "", "cart": "", "db": "allow"}));
}

#[tokio::test]
async fn deleting_a_provider_that_is_in_use_ends_the_trust_in_it() {
    let rules = allow_api(&requirement(&["old", "new"]));
    let mut fixture = fixture(200, &[rules, provider("lictor/old"), provider("lictor/new")]).await;
    fixture.controller.reconcile().await;
    assert!(fixture.controller.reconcile().await);

    fixture.set_objects(&[provider("lictor/new")]);
    fixture.controller.reconcile().await;
    assert_eq!(fixture.entries(), ["jwt-provider/new", "service-intentions/web"]);
    assert_eq!(stored_requirement(&fixture), json!({"Providers": [{"Name": "new"}]}));

    fixture.delete_objects("JWTProvider");
    fixture.controller.reconcile().await;
    assert_eq!(fixture.entries(), ["service-intentions/web"]);
    assert_eq!(stored_actions(&fixture), json!({"api": "deny"}));
}

#[tokio::test]
async fn a_provider_from_another_client_satisfies_intentions() {
    let mut fixture = fixture(200, &[allow_api(&requirement(&["login"]))]).await;
    let foreign = Entry::from_json(json!({"Kind": "jwt-provider", "Name": "login"}));
    fixture.controller.context.servers.put_entry(&foreign).await.unwrap();
    fixture.controller.reconcile().await;
    assert_eq!(stored_actions(&fixture), json!({"api": "allow"}));
}

#[tokio::test]
async fn an_uninstall_removes_a_provider_with_the_intentions_that_use_it() {
    let objects = [allow_api(&requirement(&["login"])), provider("lictor/login")];
    let mut fixture = fixture(200, &objects).await;
    fixture.controller.reconcile().await;
    assert_eq!(fixture.entries().len(), 2);
    remove_all(&fixture.controller.context.servers, &Config::for_tests()).await.unwrap();
    assert_eq!(fixture.entries(), [""; 0]);
}
