//! Tests the conversion of config entries, intentions and virtual IP addresses.

use lictor_api::types::config_entry::{IntentionAction, MESH};
use lictor_core::{
    fsm::{self, Command},
    state::watch::ChangedTopics,
};

use super::*;

fn source_actions(state: &State, destination: &str) -> Vec<String> {
    let sources = &state.config_entries.intentions_for(destination).unwrap().sources;
    let action = |action: Option<IntentionAction>| action.map_or("L7", IntentionAction::as_str);
    sources.iter().map(|source| format!("{} {}", source.name, action(source.action))).collect()
}

#[test]
fn entries_lose_only_internal_and_unsupported_fields() {
    let defaults = json!({
        "Name": "global", "Config": {"protocol": "http"}, "Protocol": "http", "Hash": u64::MAX,
        "FailoverPolicy": null, "CreateIndex": 5, "ModifyIndex": 80,
    });
    let resolver = json!({
        "Name": "a", "ConnectTimeout": 7_000_000_000u64, "Future": 1,
        "Redirect": {"Service": "z", "Namespace": "default", "SamenessGroup": ""},
    });
    let (state, warnings) = convert(&[
        entry_record(PROXY_DEFAULTS, &defaults),
        entry_record(MESH, &json!({"TransparentProxy": {"MeshDestinationsOnly": true}})),
        entry_record("service-resolver", &resolver),
        entry_record("bound-api-gateway", &json!({"Name": "edge"})),
    ]);
    let stored = |kind, name| state.config_entries.get(kind, name).unwrap().to_value();
    let defaults = stored(PROXY_DEFAULTS, "global");
    assert_eq!(defaults["Config"]["protocol"], "http");
    assert_eq!((defaults["ModifyIndex"].as_u64(), state.index), (Some(80), 80));
    assert_eq!(stored(MESH, MESH)["TransparentProxy"]["MeshDestinationsOnly"], true);
    assert_eq!(stored("service-resolver", "a")["ConnectTimeout"], "7s");
    assert_eq!(warnings.lines().count(), 2, "{warnings}");
    assert!(warnings.contains("service-resolver/a (Future)"), "{warnings}");
    assert!(warnings.contains("bound-api-gateway/edge"), "{warnings}");
}

#[test]
fn intentions_never_become_more_permissive() {
    let path = json!([{"Action": "allow", "HTTP": {"PathPrefix": "/", "Header": null}}]);
    let sources = json!([
        {"Name": "*", "Action": "allow"},
        {"Name": "web", "Action": "deny", "Peer": "", "LegacyCreateTime": go_time(1)},
        {"Name": "job", "Action": "allow", "Peer": "east"},
        {"Name": "api", "Action": "", "Permissions": path},
        {"Name": "new", "Action": "allow", "OnlyOnMondays": true},
    ]);
    let restricted =
        json!({"Name": "b", "Future": 1, "Sources": [{"Name": "web", "Action": "allow"}]});
    let (state, warnings) = convert(&[
        entry_record("service-intentions", &json!({"Name": "a", "Sources": sources})),
        entry_record("service-intentions", &restricted),
    ]);
    assert_eq!(
        source_actions(&state, "a"),
        ["api L7", "new deny", "peer:east/job allow", "web deny", "* allow"]
    );
    assert_eq!(source_actions(&state, "b"), ["web deny"]);
    for expected in ["new => a (the field OnlyOnMondays", "web => b"] {
        assert!(warnings.contains(expected), "{warnings}");
    }
}

#[test]
fn legacy_intentions_keep_their_ids_and_order() {
    let intention = |source: &str, namespace: &str, name: &str, action: &str, precedence: u32| {
        let record = json!({
            "ID": source, "SourceNS": "default", "SourceName": source, "Action": action,
            "DestinationNS": namespace, "DestinationName": name, "Precedence": precedence,
        });
        (LEGACY_INTENTION, record)
    };
    let (state, warnings) = convert(&[
        intention("shadowed", "*", "*", "allow", 3),
        intention("*", "default", "*", "deny", 5),
        intention("web", "default", "db", "allow", 9),
        intention("elsewhere", "other", "db", "allow", 9),
    ]);
    assert_eq!(source_actions(&state, "*"), ["* deny"]);
    assert_eq!(source_actions(&state, "db"), ["web allow"]);
    assert_eq!(state.config_entries.intentions_with_id("web").next(), Some(("web", "db")));
    assert!(warnings.ends_with("elsewhere => db, shadowed => *"), "{warnings}");
}

#[test]
fn virtual_addresses_are_kept_and_not_assigned_twice() {
    let (mut state, _) = convert(&[
        (VIRTUAL_IP, json!({"Service": {"Name": "old"}, "IP": binary(&[0, 0, 0, 3])})),
        (
            VIRTUAL_IP,
            json!({"Service": {"ServiceName": {"Name": "web"}}, "IP": binary(&[0, 0, 0, 7])}),
        ),
    ]);
    for (name, expected) in [("new", 8), ("old", 3), ("web", 7)] {
        let service = json!({"Service": name, "Connect": {"Native": true}});
        let request = json!({"Node": "n", "Address": "192.0.2.1", "Service": service});
        let command = Command::Register(serde_json::from_value(request).unwrap());
        fsm::apply(&mut state, 60, command, &mut ChangedTopics::default());
        assert_eq!(state.catalog.virtual_address(name).unwrap().octets(), [240, 0, 0, expected]);
    }
}
