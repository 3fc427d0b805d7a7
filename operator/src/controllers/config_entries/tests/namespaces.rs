//! Tests of custom resources in namespaces with qualified names.

use super::*;

#[tokio::test]
async fn resources_configure_only_the_names_of_their_own_namespace() {
    let intentions = |resource, destination: Value, source: &str| {
        let sources = json!([{"name": "web", "namespace": source, "action": "allow"}]);
        object(
            "ServiceIntentions",
            resource,
            json!({"destination": destination, "sources": sources}),
        )
    };
    let redirect = json!({"redirect": {"namespace": "prdo"}});
    let cases = [
        (intentions("prod/api", json!({"name": "api"}), ""), "Effective"),
        (intentions("test/api", json!({"name": "api"}), "prdo"), "UnknownNamespace"),
        (intentions("test/all", json!({"name": "*"}), ""), "Effective"),
        (object("ServiceDefaults", "prod/api", json!({})), "Effective"),
        (object("ServiceResolver", "prod/api", redirect), "UnknownNamespace"),
        (object("ServiceDefaults", "shop/db.prod", json!({})), "DestinationNotOwned"),
        (intentions("test/a", json!({"name": "db.prod"}), ""), "DestinationNotOwned"),
        (
            intentions("test/b", json!({"name": "*", "namespace": "prod"}), ""),
            "DestinationNotOwned",
        ),
        (intentions("test/c", json!({"name": "*", "namespace": "*"}), ""), "DestinationNotOwned"),
        (
            intentions("test/d", json!({"name": "*", "namespace": "default"}), ""),
            "DestinationNotOwned",
        ),
        (intentions("test/e", json!({"name": "web.default"}), ""), "DestinationNotOwned"),
    ];
    let mut fixture = fixture(200, &cases.clone().map(|(object, _)| object)).await;
    fixture.controller.context.owners.send_modify(|owners| {
        let records = ["prod", "test"].map(|name| (format!("*.{name}"), name.to_owned()));
        owners.get_or_insert_default().extend(records);
        let sources = ["prod", "test"].map(|name| (format!("web.{name}"), name.to_owned()));
        owners.get_or_insert_default().extend(sources);
    });
    fixture.controller.reconcile().await;
    let intentions =
        ["*.test", "api.prod", "api.test"].map(|it| format!("service-intentions/{it}"));
    assert_eq!(
        fixture.entries(),
        [&["service-defaults/api.prod".to_owned()], &intentions[..]].concat()
    );
    for (object, reason) in cases {
        let conditions = fixture.controller.current_conditions(&object);
        let decisive = conditions.iter().find(|it| it.status == "False").or(conditions.last());
        assert_eq!(decisive.unwrap().reason, reason, "{}", object.resource());
    }
}

#[tokio::test]
async fn entry_lists_the_deny_sources_that_survive_a_conversion() {
    let sources = json!([{"name": "vm", "namespace": "default", "action": "deny"},
        {"name": "short", "action": "deny"}, {"name": "api", "namespace": "shop", "action": "allow"}]);
    let spec = json!({"destination": {"name": "web"}, "sources": sources});
    let mut fixture = fixture(200, &[object("ServiceIntentions", "shop/web", spec)]).await;
    fixture.controller.reconcile().await;
    assert_eq!(
        fixture.stored_entry("service-intentions", "web")["Meta"]["k8s-pinned-sources"],
        "vm"
    );
}
