use lictor_api::types::connect::CaRoot;
use serde_json::{Value, json};

use super::*;
use crate::{
    fsm::{self, Command},
    state::{
        Topic, catalog::fold, certificate_authority::CertificateAuthority, watch::ChangedTopics,
    },
};

fn apply(state: &mut State, command: Value) -> (Response, ChangedTopics) {
    let (command, mut touched) = (serde_json::from_value(command).unwrap(), <_>::default());
    let response = fsm::apply(state, state.index + 1, Command::Peering(command), &mut touched);
    (response, touched)
}

fn is_applied(state: &mut State, command: Value) -> bool {
    apply(state, command).0 == Response::Applied(true)
}

fn invite(name: &str, secret: &str) -> Value {
    json!({"Invite": {"id": name, "name": name, "meta": {}, "secret": secret}})
}

fn import(state: &State, peer: &str, changes: &Value) -> Value {
    let base = state.peerings.imports(peer).map_or(0, |it| it.index);
    json!({"Import": {"id": peer, "base": base, "changes": changes}})
}

fn resource(name: &str, id: &str) -> Value {
    let instance = json!({"node": {"Node": "n", "Address": "192.0.2.1"},
        "service": {"ID": id, "Service": name}, "status": "warning"});
    json!({"Resource": {"name": name, "resource": {"size": 10}, "updated": [instance]}})
}

fn with_imports() -> State {
    let mut state = State::default();
    for peer in ["east", "west"] {
        apply(&mut state, invite(peer, "token"));
        let changes =
            json!([resource("Web", "1"), resource("web-sidecar-proxy", "2"), resource("db", "3")]);
        let command = import(&state, peer, &changes);
        assert!(is_applied(&mut state, command));
    }
    state
}

fn names(state: &State, peer: &str) -> Vec<String> {
    state.of_peer(peer).catalog.service_names().map(ToString::to_string).collect()
}

#[test]
fn token_is_used_once_and_the_old_stream_secret_lasts_until_the_new_one_is_used() {
    let state = &mut State::default();
    let exchange = |token, stream| json!({"ExchangeSecret": {"id": "east", "establishment": token, "stream": stream}});
    let accept = |secret| json!({"Accept": {"id": "east", "secret": secret, "remote": {}}});
    for (command, expected) in [
        (invite("east", "t1"), true),
        (accept(""), false),
        (exchange("other", "s0"), false),
        (exchange("t1", "s1"), true),
        (exchange("t1", "s0"), false),
        (exchange("", "s0"), false),
        (accept("s0"), false),
        (accept("s1"), true),
        (invite("east", "t2"), true),
        (exchange("t2", "s2"), true),
        (accept("s1"), true),
        (accept("s2"), true),
        (accept("s1"), false),
        (accept(""), false),
        (accept("s2"), true),
    ] {
        assert_eq!(is_applied(state, command.clone()), expected, "{command}");
    }
}

#[test]
fn restore_keeps_current_secrets_and_never_revives_a_token() {
    let state = &mut with_imports();
    let mut saved = state.peerings.clone();
    let exchange =
        json!({"ExchangeSecret": {"id": "east", "establishment": "token", "stream": "new"}});
    assert!(is_applied(state, exchange) && is_applied(state, json!({"Delete": {"name": "west"}})));
    saved.keep_secrets(&state.peerings);
    assert_eq!(saved.get("east").unwrap().secrets.next_stream.expose(), "new");
    assert_eq!(saved.list().filter(|it| it.secrets.establishment.is_empty()).count(), 2);
}

#[test]
fn imports_stay_in_their_own_catalog_and_wake_only_their_watchers() {
    let state = &mut with_imports();
    assert_eq!(state.catalog.nodes().count(), 0);
    let command = import(state, "east", &json!([{"Names": ["WEB"]}]));
    let (_, touched) = apply(state, command);
    assert_eq!(names(state, "east"), ["Web", "web-sidecar-proxy"]);
    assert_eq!(
        (names(state, "west").len(), state.peerings.imports("east").unwrap().size()),
        (3, 20)
    );
    let topic = |peer, name: &str| Topic::imported(peer, Topic::Service(fold(&name.into())));
    let is_changed = |topic: Topic| {
        (touched.topics().any(|it| *it == topic), state.topic_index(&topic) == state.index)
    };
    assert_eq!(is_changed(topic("east", "db")), (true, true));
    assert_eq!([topic("east", "web"), topic("west", "db")].map(is_changed), [(false, false); 2]);
}

#[test]
fn outdated_import_and_foreign_trust_domain_change_nothing() {
    let state = &mut with_imports();
    let roots = json!({"Roots": {"trust_domain": "a.consul"}});
    let outdated = import(state, "east", &json!([{"Names": []}]));
    let command = import(state, "east", &json!([roots]));
    assert!(is_applied(state, command) && !is_applied(state, outdated));
    let command = import(state, "west", &json!([{"Names": []}, roots]));
    let (response, _) = apply(state, command);
    assert!(matches!(response, Response::Rejected(it) if it.to_string().contains("\"east\"")));
    assert_eq!([names(state, "east").len(), names(state, "west").len()], [3, 3]);
}

#[test]
fn roots_never_get_the_own_trust_domain() {
    let mut state = with_imports();
    let root = CaRoot { root_cert: "own".to_owned(), ..<_>::default() };
    let ca =
        CertificateAuthority { cluster_id: "id".to_owned(), roots: vec![root], ..<_>::default() };
    state.ca = Some(ca.into());
    let admit = |domain: &str, pem: &str| {
        let roots = PeerRoots { trust_domain: domain.to_owned(), pems: vec![pem.to_owned()] };
        admit_roots(&state, "east", roots).ok().map(|it| it.trust_domain)
    };
    assert_eq!(admit("id.consul", "own\n"), None);
    assert_eq!(admit("id.consul", "other").unwrap(), "");
    assert_eq!(admit("other.consul", "other").unwrap(), "other.consul");
}

#[test]
fn termination_and_deletion_remove_the_imports_and_raise_the_index() {
    let state = &mut with_imports();
    let terminate = json!({"SetState": {"id": "east", "state": "TERMINATED"}});
    for (peer, command) in [("east", terminate), ("west", json!({"Delete": {"name": "west"}}))] {
        let (_, touched) = apply(state, command);
        assert!(touched.is_everything_changed() && names(state, peer).is_empty());
        assert_eq!(state.topic_index(&Topic::imported(peer, Topic::Nodes)), state.index);
        let command = import(state, peer, &json!([resource("db", "3")]));
        assert!(!is_applied(state, command));
    }
    assert!(!is_applied(state, json!({"SetState": {"id": "east", "state": "ACTIVE"}})));
}

#[test]
fn snapshot_keeps_imports_and_its_listing_has_no_secret() {
    let state = with_imports();
    let bytes = state.to_snapshot().unwrap();
    let loaded = State::from_snapshot(&bytes).unwrap();
    assert_eq!(loaded.to_snapshot().unwrap(), bytes);
    let row = |state: &State| {
        state.of_peer("east").catalog.instance("n", "3").unwrap().to_check_service_node()
    };
    assert_eq!((row(&loaded), row(&state).checks[0].peer_name.as_str()), (row(&state), "east"));
    assert_eq!(loaded.peerings.imports("east").unwrap().size(), 30);
    assert!(state.records().all(|(_, record)| !record.to_string().contains("token")));
}
