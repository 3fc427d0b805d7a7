//! Tests that a rebuild ends only with all denies in place.

use super::*;

fn rules(resource: &str, action: &str, was_synced: bool) -> Arc<Object> {
    let spec =
        json!({"destination": {"name": "api"}, "sources": [{"name": "web", "action": action}]});
    let mut object = Object::clone(&object("ServiceIntentions", resource, spec));
    if was_synced {
        let conditions = conditions(&object, None, &Config::for_tests());
        object.data.data["status"] = json!({"conditions": conditions, "lastSyncedTime": "earlier"});
    }
    Arc::new(object)
}

#[tokio::test]
async fn rebuild_waits_for_all_kinds_and_for_lost_rules() {
    for (action, was_synced, has_lost_state, expected) in [
        ("deny", true, true, "of pods"),
        ("dney", false, true, "of pods"),
        ("dney", true, false, "of pods"),
        ("dney", true, true, "waits for the rejected ServiceIntentions shop/a"),
    ] {
        let mut fixture = fixture(200, &[rules("shop/a", action, was_synced)]).await;
        let progress = fixture.controller.context.rebuild.clone();
        progress.start(has_lost_state);
        progress.begin_pass(&[Stage::Pods]).complete();
        for expected in ["of custom resources", expected] {
            fixture.controller.reconcile().await;
            assert!(progress.describe().unwrap().contains(expected), "{progress:?}");
            for kind in &KINDS {
                fixture.controller.objects.entry(kind.name).or_default().is_not_installed = true;
            }
        }
    }
}

#[tokio::test]
async fn duplicate_does_not_take_over_a_lost_entry() {
    for [owner, duplicate] in [["shop/a", "shop/b"], ["shop/b", "shop/a"]] {
        let objects = [rules(owner, "deny", true), rules(duplicate, "allow", false)];
        let mut fixture = fixture(200, &objects).await;
        fixture.controller.reconcile().await;
        assert_eq!(fixture.stored_entry(SERVICE_INTENTIONS, "api")["Sources"][0]["Action"], "deny");
    }
}

#[tokio::test]
async fn rejected_write_is_repeated_before_the_stage_ends() {
    let mut fixture = fixture(200, &[]).await;
    KINDS.iter().for_each(|kind| fixture.delete_objects(kind.name));
    fixture.set_objects(&[router()]);
    fixture.servers().needs.insert("service-router/web".to_owned(), <_>::default());
    let progress = fixture.controller.context.rebuild.clone();
    progress.start(true);
    progress.begin_pass(&[Stage::Pods]).complete();
    for expected in ["custom resources", "pods"] {
        fixture.controller.reconcile().await;
        assert!(progress.describe().unwrap().ends_with(expected), "{progress:?}");
    }
}
