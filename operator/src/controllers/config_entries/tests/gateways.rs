//! Tests of the custom resources for services behind gateways.

use super::*;

fn destination(resource: &str) -> Arc<Object> {
    let destination = json!({"addresses": ["api.example.com"], "port": 443});
    object("ServiceDefaults", resource, json!({"destination": destination, "protocol": "http"}))
}

#[tokio::test]
async fn administrators_declare_link_and_protect_external_services() {
    let services = json!([{"name": "payments"}, {"name": "ledger", "caFile": "/ca.pem"}]);
    let sources = json!([{"name": "web", "namespace": "shop", "action": "allow"}]);
    let allow = json!({"destination": {"name": "payments"}, "sources": sources});
    let ledger = json!({"name": "ledger", "port": 5432});
    let registration = json!({"node": "external", "address": "192.0.2.7", "service": ledger});
    let listeners = json!([{"port": 8080, "services": [{"name": "web", "maxConnections": 7}]}]);
    let objects = [
        destination("lictor/payments"),
        object("Registration", "ledger", registration),
        object("TerminatingGateway", "lictor/out", json!({"services": services})),
        object("ServiceIntentions", "lictor/payments", allow),
        object("IngressGateway", "lictor/in", json!({"listeners": listeners})),
    ];
    let mut fixture = fixture(200, &objects).await;
    fixture.controller.reconcile().await;
    for object in &objects {
        let conditions = fixture.controller.current_conditions(object);
        assert_eq!(conditions[1].reason, "Effective", "{conditions:?}");
    }
    let linked = fixture.stored_entry("terminating-gateway", "out");
    assert_eq!(linked["Services"][1]["CAFile"], "/ca.pem");
    let exposed = fixture.stored_entry("ingress-gateway", "in");
    assert_eq!(exposed["Listeners"][0]["Services"][0]["MaxConnections"], 7);
    assert!(fixture.controller.reconcile().await, "nothing is left to write");
}

#[tokio::test]
async fn owner_of_a_name_can_neither_link_it_nor_give_it_a_destination() {
    let objects = [
        destination("shop/api"),
        object("TerminatingGateway", "shop/web", json!({"services": [{"name": "api"}]})),
        object("IngressGateway", "shop/web", json!({})),
    ];
    let mut fixture = fixture(200, &objects).await;
    fixture.controller.reconcile().await;
    assert_eq!(fixture.entries().len(), 1);
    let stored = fixture.stored_entry("service-defaults", "api");
    assert_eq!((&stored["Protocol"], &stored["Destination"]), (&json!("http"), &Value::Null));
    let effective = &fixture.controller.current_conditions(&objects[0])[1];
    assert!(effective.message.starts_with("destination has no effect"), "{effective:?}");
    for object in &objects[1..] {
        assert_eq!(fixture.controller.current_conditions(object)[0].reason, "DestinationNotOwned");
    }
}
