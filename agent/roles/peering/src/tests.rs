//! Tests of the parts without I/O: tokens, and the way from one state to another.

use std::collections::BTreeSet;

use lictor_api::{types::health::CheckStatus, wire::from_value};
use lictor_core::{fsm, state::WatchSet};
use prost::Message as _;
use serde_json::{Value, json};

use super::*;
use crate::{
    export::{Exporter, Round},
    wire::{ResourceKind, Update},
};

fn apply(state: &mut State, command: Command) {
    let response = fsm::apply(state, state.index + 1, command, &mut <_>::default());
    assert!(!matches!(response, fsm::Response::Rejected(_)), "{response:?}");
}

fn register(state: &mut State, name: &str, id: &str, status: &str) {
    let request = json!({
        "Node": "n", "Address": "192.0.2.1", "NodeMeta": {"consul-server-names": "private"},
        "Service": {"ID": id, "Service": name, "Port": 80, "Tags": ["v1"]},
        "Check": {"CheckID": id, "ServiceID": id, "Status": status, "Output": "private"},
    });
    apply(state, Command::Register(from_value(request).unwrap()));
}

fn export(state: &mut State, services: &Value) {
    let entry = json!({"Kind": "exported-services", "Name": "default", "Services": services});
    let entry = lictor_api::types::config_entry::ConfigEntry::read(entry).unwrap();
    apply(
        state,
        Command::ConfigEntry(Box::new(fsm::ConfigEntryCommand::Upsert { entry, expected: None })),
    );
}

fn to(peer: &str, name: &str) -> Value {
    json!({"Name": name, "Consumers": [{"Peer": peer}]})
}

fn updates(exporter: &mut Exporter, state: &State) -> Vec<Update> {
    let subscribed = BTreeSet::from([ResourceKind::Names, ResourceKind::Service]);
    let round = Round {
        state,
        datacenter: "dc1",
        peer: "west",
        subscribed: &subscribed,
        server_addresses: vec![],
    };
    exporter.updates(round, &mut WatchSet::default())
}

fn importer() -> State {
    let (mut state, name) = (State::default(), "east".to_owned());
    let (id, secret) = (name.clone(), "secret".into());
    apply(&mut state, command(PeeringCommand::Invite { id, name, meta: <_>::default(), secret }));
    state
}

/// Returns the number of changes, and the reason of a rejection.
fn receive(state: &mut State, update: &Update) -> (usize, Option<String>) {
    let kind = ResourceKind::from_url(&update.url).unwrap();
    let imported = import::import(state, state.peerings.get("east").unwrap(), kind, update);
    let count = imported.changes.len();
    for (change, _) in imported.changes {
        let base = state.peerings.imports("east").map_or(0, |it| it.index);
        apply(
            state,
            command(PeeringCommand::Import { id: "east".into(), base, changes: vec![change] }),
        );
    }
    (count, imported.error)
}

fn imported(state: &State) -> Vec<(String, CheckStatus)> {
    let state = state.of_peer("east");
    state.catalog.instances().map(|it| (it.service.id.to_string(), it.status)).collect()
}

fn row(id: &str, edit: impl FnOnce(&mut wire::Instance)) -> wire::Instance {
    let mut row = wire::Instance {
        node: Some(wire::Node { name: "n".into(), ..<_>::default() }),
        service: Some(wire::Service { id: id.into(), name: "web".into(), ..<_>::default() }),
        checks: Vec::new(),
    };
    edit(&mut row);
    row
}

fn service_update(rows: impl IntoIterator<Item = wire::Instance>) -> Update {
    let rows = rows.into_iter().map(|it| it.encode_to_vec().into()).collect();
    Update::new(ResourceKind::Service, "web", wire::Instances { rows }.encode_to_vec())
}

#[test]
fn peer_receives_only_its_exports_and_only_their_changes() {
    use CheckStatus::{Critical, Passing};
    let (east, west, exporter) = (&mut State::default(), &mut importer(), &mut Exporter::default());
    for name in ["api", "db", "hidden"] {
        register(east, name, name, "passing");
    }
    export(east, &json!([to("west", "api"), to("west", "db"), to("north", "*")]));
    let mut sync = |east: &State| {
        let mut updates = updates(exporter, east);
        // The services are outside the mesh, so they have no mesh endpoints.
        updates.retain(|it| !it.id.ends_with("-sidecar-proxy") || receive(west, it) != (0, None));
        for update in &updates {
            let bytes = String::from_utf8_lossy(update.value().unwrap());
            assert!(!bytes.contains("private") && !bytes.contains("hidden"), "{bytes}");
            assert_eq!(receive(west, update), (1, None));
            assert_eq!(receive(west, update), (0, None), "a repeated resource writes nothing");
        }
        (Vec::from_iter(updates.into_iter().map(|it| it.id)).join(" "), imported(west))
    };
    let both = |db| vec![("api".to_owned(), Passing), ("db".to_owned(), db)];
    assert_eq!(sync(east), ("exported-service-list api db".into(), both(Passing)));
    register(east, "hidden", "hidden", "critical");
    register(east, "db", "db", "critical");
    assert_eq!(sync(east), ("db".into(), both(Critical)));
    export(east, &json!([to("west", "api")]));
    assert_eq!(sync(east), ("exported-service-list".into(), vec![("api".into(), Passing)]));
    export(east, &json!([to("west", "api"), to("west", "db")]));
    assert_eq!(sync(east), ("exported-service-list db".into(), both(Critical)));
}

#[test]
fn invalid_service_is_rejected_and_loses_its_instances() {
    let service = |edit: fn(&mut wire::Service)| {
        service_update([row("a", |it| edit(it.service.as_mut().unwrap()))])
    };
    for (update, expected) in [
        (service(|it| it.name = "db".into()), "belongs to the service \"db\""),
        (service(|it| it.id.clear()), "not a valid service ID"),
        (service(|it| it.port = 65536), "65536 is not a port"),
        (service(|it| it.address = "a\nb".into()), "is not an address"),
        (service(|it| it.tags = vec!["t".repeat(200_000)]), "an instance exceeds"),
        (service_update([row("a", |it| it.node = None)]), "lacks its node"),
        (service_update(vec![wire::Instance::default(); 20_001]), "more than 20000 items"),
        (Update { operation: 2, ..service_update([]) }, "has no resource"),
        (Update::new(ResourceKind::Service, "web", vec![0xff]), "failed to decode"),
    ] {
        let state = &mut importer();
        assert_eq!(receive(state, &service_update([row("a", |_| ())])), (1, None));
        let error = receive(state, &update).1.unwrap();
        assert!(error.contains(expected), "{error}");
        assert_eq!((imported(state), state.peerings.imports("east").unwrap().size()), (vec![], 0));
    }
}

#[test]
fn maintenance_and_unknown_statuses_are_critical() {
    for status in ["maintenance", ""] {
        let check = |status: &str| wire::Check { status: status.into(), ..<_>::default() };
        let state = &mut importer();
        receive(
            state,
            &service_update([row("a", |it| it.checks = vec![check(status), check("passing")])]),
        );
        assert_eq!(imported(state), [("a".to_owned(), CheckStatus::Critical)]);
    }
}

#[test]
fn large_service_is_split_into_bounded_changes() {
    let (state, rows) = (&mut importer(), (0..2000).map(|it| row(&it.to_string(), |_| ())));
    assert_eq!(receive(state, &service_update(rows)), (4, None));
    assert_eq!(imported(state).len(), 2000);
}

#[test]
fn service_above_the_message_size_is_exported_without_instances() {
    let (east, exporter) = (&mut State::default(), &mut Exporter::default());
    export(east, &json!([to("west", "api")]));
    for number in 0..90 {
        let service =
            json!({"ID": number.to_string(), "Service": "api", "Tags": ["t".repeat(100_000)]});
        let request = json!({"Node": "n", "Address": "192.0.2.1", "Service": service});
        apply(east, Command::Register(from_value(request).unwrap()));
    }
    assert_eq!(updates(exporter, east)[1].value().unwrap().len(), 0);
    assert_eq!(exporter.oversized, BTreeSet::from(["api".to_owned()]));
}

#[test]
fn token_survives_an_editor_and_errors_name_the_invalid_field() {
    let root = rcgen::generate_simple_self_signed(Vec::new()).unwrap().cert.pem();
    let token = Token {
        ca: vec![root],
        server_addresses: vec!["[fd00::1]:8503".into(), "mesh.example.com:443".into()],
        server_name: "server.dc1.peering.AB.consul".into(),
        peer_id: "id".into(),
        establishment_secret: "hidden".into(),
        ..Token::default()
    };
    let encoded = token.encode();
    let (start, end) = encoded.expose().split_at(76);
    let (decoded, roots) = Token::decode(&format!("\u{feff}{start}\r\n{end}\r\n")).unwrap();
    assert_eq!((&decoded, roots.trust_domain.as_str()), (&token, "ab.consul"));
    let edited = |edit: fn(&mut Token)| {
        let mut token = token.clone();
        edit(&mut token);
        token.encode().expose().to_owned()
    };
    for (text, expected) in [
        (String::new(), "is empty"),
        (start.to_owned(), "does not contain a token"),
        (format!("{start}!"), "is not Base64"),
        (edited(|it| it.ca = vec!["root".into()]), "not in PEM format"),
        (edited(|it| it.ca.clear()), "needs 1 to 64 roots"),
        (edited(|it| it.peer_id.clear()), "PeerID"),
        (edited(|it| it.server_addresses.clear()), "no server address"),
        (edited(|it| it.server_addresses[0] = "fd00::1".into()), "\"fd00::1\" is not HOST:PORT"),
        (edited(|it| it.server_name = "web.example.com".into()), "ServerName"),
    ] {
        let error = Token::decode(&text).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hidden"), "{error}");
    }
}

#[test]
fn working_stream_is_replaced_only_with_a_new_secret() {
    let streams = Arc::new(Streams::default());
    let row = StoredPeering { id: "id".to_owned(), ..<_>::default() };
    let first = streams.open("id", &"old".into()).unwrap();
    assert!(streams.open("id", &"old".into()).is_none());
    let second = streams.open("id", &"new".into()).unwrap();
    drop(first);
    assert!(streams.status(&row).0);
    drop(second);
    assert!(!streams.status(&row).0);
}
