//! Tests of emergency denies, and of the condition `Effective` of intentions.

use lictor_api::types::managed_entry::META_EMERGENCY_DENY;

use super::*;

fn web_allows(source: &str) -> Arc<Object> {
    let sources = json!([{"name": source, "action": "allow"}]);
    intentions(json!({"destination": {"name": "web"}, "sources": sources}))
}

impl Fixture {
    /// Reconciles, and returns the reason of the condition `Effective`.
    pub(super) async fn effective_reason(&mut self, object: &Object) -> String {
        self.controller.reconcile().await;
        self.controller.current_conditions(object)[1].reason.clone()
    }

    /// Replaces the sources of `web` with a deny for `api`, as the servers do for the CLI.
    async fn deny_api(&self, is_emergency: bool) {
        let mut entry = self.stored_entry(SERVICE_INTENTIONS, "web");
        let meta = if is_emergency { json!({META_EMERGENCY_DENY: "true"}) } else { json!({}) };
        entry["Sources"] = json!([{"Name": "api", "Action": "deny", "LegacyMeta": meta}]);
        let entry = Entry::Config(entry.try_into().unwrap());
        self.controller.context.servers.put_entry(&entry).await.unwrap();
    }

    pub(super) fn sources(&self) -> Vec<String> {
        let entry = self.stored_entry(SERVICE_INTENTIONS, "web");
        let sources = entry["Sources"].as_array().unwrap().iter();
        let mut sources = Vec::from_iter(
            sources
                .map(|source| format!("{} {}", source["Name"], source["Action"]).replace('"', "")),
        );
        sources.sort();
        sources
    }
}

#[tokio::test]
async fn emergency_deny_outlives_edits_and_its_object_until_it_is_lifted() {
    let object = web_allows("api");
    let mut fixture = fixture(200, &[Arc::clone(&object)]).await;
    assert_eq!(fixture.effective_reason(&object).await, "Effective");
    fixture.deny_api(true).await;
    assert_eq!(fixture.effective_reason(&object).await, "EmergencyDeny");
    assert!(fixture.controller.reconcile().await, "nothing is left to write");
    assert_eq!(fixture.sources(), ["api deny"]);
    fixture.set_objects(&[web_allows("web")]);
    fixture.controller.reconcile().await;
    assert_eq!(fixture.sources(), ["api deny", "web allow"]);
    fixture.delete_objects("ServiceIntentions");
    fixture.controller.reconcile().await;
    assert_eq!(fixture.sources(), ["api deny"]);

    fixture.set_objects(&[Arc::clone(&object)]);
    fixture.deny_api(false).await;
    assert_eq!(fixture.effective_reason(&object).await, "Effective");
    assert_eq!(fixture.sources(), ["api allow"]);
}

#[tokio::test]
async fn only_a_rebuild_restores_the_denies_in_a_status() {
    let mut object = Object::clone(&web_allows("api"));
    object.data.data["status"] = json!({"emergencyDenies": ["api"]});
    let mut fixture = fixture(200, &[Arc::new(object)]).await;
    fixture.controller.reconcile().await;
    assert_eq!(fixture.sources(), ["api allow"]);
    fixture.controller.context.rebuild.start(true);
    fixture.controller.reconcile().await;
    assert_eq!(fixture.sources(), ["api deny"]);
}

#[tokio::test]
async fn intentions_are_effective_only_with_sidecars_and_existing_sources() {
    let object = web_allows("ledger");
    let mut fixture = fixture(200, &[Arc::clone(&object)]).await;
    assert_eq!(fixture.effective_reason(&object).await, "UnknownSource");
    assert_eq!(fixture.take_request_count("/events"), 0);
    fixture.servers().machines.insert("ledger".to_owned());
    assert_eq!(fixture.effective_reason(&object).await, "Effective");
    let unprotected = fixture.controller.context.unprotected_services.clone();
    let web = BTreeSet::from([("shop".to_owned(), "web".to_owned())]);
    for (services, expected) in
        [(Some(web), "NoSidecar"), (None, "NoSidecar"), (Some(BTreeSet::new()), "Effective")]
    {
        unprotected.send_replace(services);
        assert_eq!(fixture.effective_reason(&object).await, expected);
    }
    assert_eq!(fixture.take_request_count("/events"), 1);
}
