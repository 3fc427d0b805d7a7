//! Tests for the lists of services. `proxy/tests` covers routes and statuses.

use lictor_api::{types::config_entry::ConfigEntry, wire};
use lictor_core::{
    fsm::{self, Command, ConfigEntryCommand},
    state::watch::ChangedTopics,
};
use serde_json::{Value, json};

use super::*;
use crate::fixtures::{entry, mesh_with_external_db, store};

/// Returns a state with `web` in the mesh, `db` outside of it, and these entries.
fn state_with_entries(entries: &[Value]) -> State {
    let instance = |service: Value| {
        let body = json!({"Node": "n", "Address": "10.0.0.1", "Service": service});
        Command::Register(wire::from_value(body).unwrap())
    };
    let written = |entry: &Value| {
        let entry = ConfigEntry::read(entry.clone()).unwrap();
        Command::ConfigEntry(Box::new(ConfigEntryCommand::Upsert { entry, expected: None }))
    };
    let services = [
        json!({"Service": "db"}),
        json!({"Service": "web", "Connect": {"Native": true}}),
        json!({"Service": "consul"}),
        json!({"Service": "in", "Kind": "ingress-gateway"}),
    ];
    let mut state = State::default();
    for command in services.map(instance).into_iter().chain(entries.iter().map(written)) {
        let index = state.index + 1;
        fsm::apply(&mut state, index, command, &mut ChangedTopics::default());
    }
    state
}

fn service_names_in_order(rows: &[GatewayService]) -> Vec<&str> {
    rows.iter().map(|row| row.service.name.as_str()).collect()
}

#[test]
fn lists_named_and_wildcard_gateway_services() {
    let state = state_with_entries(&[
        json!({"Kind": "terminating-gateway", "Name": "out",
            "Services": [{"Name": "*", "CAFile": "ca.pem", "SNI": "any"},
                {"Name": "api", "CAFile": "ca.pem", "SNI": "api"}]}),
        json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": [
            {"Port": 1, "Services": [{"Name": "web"}]}]}),
    ]);
    let out = services(&state, "OUT");
    assert_eq!(service_names_in_order(&out), ["api", "db"]);
    let out = json!(out);
    assert_eq!((&out[0]["SNI"], &out[0]["FromWildcard"]), (&"api".into(), &Value::Null));
    assert_eq!((&out[1]["SNI"], &out[1]["FromWildcard"]), (&"any".into(), &true.into()));
    let expected = json!([{"Gateway": {"Name": "in"}, "Service": {"Name": "web"},
        "GatewayKind": "ingress-gateway", "Port": 1, "Protocol": "tcp", "CreateIndex": 6,
        "ModifyIndex": 6}]);
    assert_eq!(json!(services(&state, "in")), expected);
    let gateways = |service| ingress(&state, service).map(|one| one.service.service.clone());
    assert_eq!(gateways("Web").collect::<Vec<_>>(), ["in"]);
    assert_eq!(gateways("db").count(), 0);
}

#[test]
fn lists_the_links_of_the_catalog_with_destinations() {
    let mut state = mesh_with_external_db();
    let destination = json!({"Destination": {"Addresses": ["example.com"], "Port": 443}});
    store(&mut state, entry("service-defaults", "site", destination));
    let listed = json!({"Services": [{"Name": "*"}, {"Name": "DB", "CAFile": "ca.pem"}]});
    store(&mut state, entry("terminating-gateway", "egress", listed));
    let rows = services(&state, "egress");
    assert_eq!(service_names_in_order(&rows), ["DB", "site"]);
    let details = rows.iter().map(|row| (&*row.ca_file, row.from_wildcard, row.service_kind));
    assert_eq!(Vec::from_iter(details), [("ca.pem", false, None), ("", true, Some("destination"))]);
}

#[test]
fn lists_exported_services_with_their_peers() {
    let state =
        state_with_entries(&[json!({"Kind": "exported-services", "Name": "default", "Services": [
        {"Name": "*", "Consumers": [{"Peer": "east"}]},
        {"Name": "db", "Consumers": [{"Peer": "west"}, {"Peer": "east"}]}]})]);
    let expected = json!([
        {"Service": "db", "Consumers": {"Peers": ["east", "west"]}},
        {"Service": "web", "Consumers": {"Peers": ["east"]}},
    ]);
    assert_eq!(json!(crate::peering::exported(&state)), expected);
}
