//! Tests of several ServiceIntentions objects with one destination.

use super::*;

/// Returns an object for the destination `web`.
fn rules(resource: &str, sources: Value) -> Arc<Object> {
    object(
        "ServiceIntentions",
        resource,
        json!({"destination": {"name": "web"}, "sources": sources}),
    )
}

fn with_action(resource: &str, source: &str, action: &str) -> Arc<Object> {
    rules(resource, json!([{"name": source, "action": action}]))
}

impl Fixture {
    /// Replaces the objects, reconciles, and returns the stored sources of `web`.
    async fn sources_with(&mut self, objects: &[&Arc<Object>]) -> Vec<String> {
        self.set_objects(&Vec::from_iter(objects.iter().copied().cloned()));
        self.controller.reconcile().await;
        self.sources()
    }
}

#[tokio::test]
async fn objects_share_an_entry_and_a_deny_wins() {
    let (first, second) =
        (with_action("shop/a", "api", "allow"), with_action("shop/b", "web", "allow"));
    let mut fixture = fixture(200, &[]).await;
    assert_eq!(fixture.sources_with(&[&first, &second]).await, ["api allow", "web allow"]);
    assert!(fixture.controller.reconcile().await, "nothing is left to write");
    assert_eq!(fixture.effective_reason(&second).await, "Effective");

    let denying = with_action("lictor/c", "api", "deny");
    assert_eq!(fixture.sources_with(&[&first, &second, &denying]).await, ["api deny", "web allow"]);
    for (object, reason) in [(&first, "Conflict"), (&second, "Effective"), (&denying, "Conflict")] {
        assert_eq!(fixture.effective_reason(object).await, reason);
        assert_eq!(fixture.controller.current_conditions(object)[0].status, "True");
    }
    assert_eq!(fixture.sources_with(&[&second]).await, ["web allow"]);
}

#[tokio::test]
async fn object_of_another_namespace_adds_nothing() {
    let (own, foreign) =
        (with_action("shop/a", "api", "allow"), with_action("bank/a", "*", "allow"));
    let mut fixture = fixture(200, &[]).await;
    assert_eq!(fixture.sources_with(&[&own, &foreign]).await, ["api allow"]);
    assert_eq!(fixture.controller.current_conditions(&foreign)[0].reason, "DestinationNotOwned");
}

#[tokio::test]
async fn invalid_object_keeps_its_sources_and_holds_up_no_other() {
    for (broken, other) in [("shop/a", "shop/b"), ("shop/b", "shop/a")] {
        let mut fixture = fixture(200, &[]).await;
        let allowing = with_action(other, "web", "allow");
        fixture.sources_with(&[&with_action(broken, "api", "deny"), &allowing]).await;
        let (invalid, edited) =
            (with_action(broken, "api", "maybe"), with_action(other, "*", "allow"));
        assert_eq!(fixture.sources_with(&[&invalid, &edited]).await, ["* allow", "api deny"]);
        assert_eq!(fixture.controller.current_conditions(&invalid)[0].reason, "Invalid");
        assert_eq!(fixture.sources_with(&[&invalid]).await, ["api deny"], "{broken}");
        let writes = fixture.servers().writes.len();
        fixture.controller.reconcile().await;
        assert_eq!(fixture.servers().writes.len(), writes, "the entry has settled");
    }
}

#[tokio::test]
async fn rejected_permissions_hold_up_no_deny_of_another_object() {
    let mut fixture = fixture(200, &[]).await;
    fixture.servers().broken.insert("tcp".to_owned());
    fixture.sources_with(&[&with_action("shop/a", "api", "allow")]).await;
    let permissions = json!([{"action": "allow", "http": {"pathPrefix": "/"}}]);
    let rejected = rules("shop/b", json!([{"name": "web", "permissions": permissions}]));
    let denying = with_action("shop/a", "api", "deny");
    assert_eq!(fixture.sources_with(&[&denying, &rejected]).await, ["api deny", "web deny"]);
    assert_eq!(fixture.controller.current_conditions(&rejected)[0].reason, "ConsulAgentError");
    assert_eq!(fixture.sources_with(&[&rejected]).await, ["web deny"], "a deletion applies too");
}
