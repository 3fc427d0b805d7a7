//! Golden tests for every kind of config entry. They cover the Raft log entry, the bytes in a
//! snapshot and the API response.

use lictor_api::types::config_entry::{
    ConfigEntry,
    kinds::{self, Field, Kind, Type},
};
use serde_json::{Map, Value, json};

use super::{
    decode_hex, encode_hex, is_golden_file_update_enabled, read_golden_file, write_golden_file,
};
use crate::{
    fsm::{self, Command, ConfigEntryCommand},
    state::{State, watch::ChangedTopics},
};

const GOLDEN_FILE: &str = "config-entries.txt";
/// The Raft index at which each sample is applied.
const SAMPLE_RAFT_INDEX: u64 = 7;

/// Returns a non-empty sample value for a config entry field, in its stored form. `name` is the
/// field's name, and `of` is its type in the schema.
fn sample_value(name: &str, of: &Type) -> Value {
    match of {
        Type::Text(_) if name == "Action" => "allow".into(),
        Type::Text(_) | Type::Host => name.into(),
        Type::Lower(_) => name.to_lowercase().into(),
        Type::Upper => name.to_uppercase().into(),
        Type::OneOf(allowed, _) => allowed[0].into(),
        Type::Bool => true.into(),
        Type::Integer(_) | Type::Range(..) => name.len().into(),
        Type::Percentage => 33.33.into(),
        Type::Duration => "1m30.5s".into(),
        Type::Nanoseconds => 90_500_000_000_u64.into(),
        Type::List(item) => json!([sample_value(name, item)]),
        // The keys are deliberately unsorted, to check that storage preserves their order.
        Type::Map(value) => json!({"z": sample_value(name, value), "a": sample_value(name, value)}),
        Type::Object(fields) => sample_fields(fields).into(),
        Type::Optional(inner) => sample_value(name, inner),
        Type::Json => json!({"z": [1, -2, 0.5, null], "a": {"Mixed_Case": ""}}),
        Type::Status => json!({"Conditions": null}),
        Type::Dropped | Type::Refused(_) => Value::Null,
    }
}

fn sample_fields(fields: &[Field]) -> Map<String, Value> {
    let values = fields.iter().map(|field| (field, sample_value(field.name, &field.of)));
    let stored = values.filter(|(field, value)| field.is_always_there || !value.is_null());
    stored.map(|(field, value)| (field.name.to_owned(), value)).collect()
}

/// Returns a config entry with every field set. The entry is not validated, because some fields are
/// mutually exclusive.
fn fully_populated_entry(kind: &Kind) -> Value {
    let mut entry = Map::from_iter([("Kind".to_owned(), kind.name.into())]);
    if kind.name != "mesh" {
        entry.insert("Name".to_owned(), "web".into());
    }
    entry.extend(sample_fields(kind.fields));
    entry.insert("Meta".to_owned(), json!({"z": "1", "a": ""}));
    entry.into()
}

/// Returns the smallest valid request body for a config entry of this kind.
fn minimal_entry(kind: &str) -> Value {
    let mut entry = match kind {
        "api-gateway" => json!({"Listeners": [{"Name": "a", "Port": 1, "Protocol": "tcp"}]}),
        "inline-certificate" => {
            json!({"Certificate": "-----BEGIN CERTIFICATE-----", "PrivateKey": "PRIVATE KEY-----"})
        }
        "jwt-provider" => json!({"JSONWebKeySet": {"Local": {"Filename": "keys"}}}),
        "service-intentions" => json!({"Sources": [{"Name": "api", "Action": "deny"}]}),
        "service-splitter" => json!({"Splits": [{"Weight": 100}]}),
        _ => json!({}),
    };
    entry["Kind"] = kind.into();
    entry["Name"] = match kind {
        "exported-services" => "default".into(),
        "mesh" | "proxy-defaults" => "".into(),
        _ => "web".into(),
    };
    entry
}

/// Returns the title and JSON of each sample config entry. If the title starts with `request`, the
/// JSON is parsed like an API request. If the title starts with `stored`, the JSON is deserialized
/// directly.
fn sample_config_entries() -> Vec<(String, Value)> {
    let mut samples = Vec::new();
    for kind in kinds::all() {
        // Clients cannot write a `bound-api-gateway`, so its sample bypasses request parsing.
        let source = if kind.name == "bound-api-gateway" { "stored" } else { "request" };
        samples.push((format!("{source} minimal {}", kind.name), minimal_entry(kind.name)));
        samples.push((format!("stored full {}", kind.name), fully_populated_entry(kind)));
    }
    let intentions = |permissions: Value| {
        let sources = json!([{"Name": "api", "Permissions": permissions}]);
        json!({"Kind": "service-intentions", "Name": "web", "Sources": sources})
    };
    let permissions = json!([
        {"http": {"methods": "get", "header": {"name": "a", "present": 1}}, "action": "allow"},
        {"action": "deny", "jwt": {}},
    ]);
    samples.push(("request permissions".to_owned(), intentions(permissions)));
    // The first release stored the L7 permissions of intentions without validating them, so
    // malformed permissions must still load.
    let permissions = json!([
        {"http": {"path_exact": "/"}, "action": "allow"},
        {"HTTP": {"PathExact": "/", "PathPrefix": ""}, "Action": "allow", "Unknown": 1.0},
        {}, null, "text", 7, [],
    ]);
    samples.push(("stored unchecked permissions".to_owned(), intentions(permissions)));
    let splits = json!([{"Weight": "NaN", "Service": "a"}, {"Weight": 1e7, "Service": "b"},
        {"Weight": -9_999_900.004, "Service": "c"}]);
    let splitter = json!({"Kind": "service-splitter", "Name": "web", "Splits": splits});
    samples.push(("request unusual weights".to_owned(), splitter));
    // A recorded sample never changes, so fields from later feature levels get their own samples.
    for name in ["proxy-defaults", "service-defaults", "service-intentions", "service-resolver"] {
        let entry = fully_populated_entry(kinds::find(name).unwrap());
        samples.push((format!("stored full {name} at feature level 9"), entry));
    }
    for name in ["api-gateway", "http-route", "ingress-gateway"] {
        let entry = fully_populated_entry(kinds::find(name).unwrap());
        samples.push((format!("stored full {name} at feature level 13"), entry));
    }
    samples
}

/// Applies a log entry that writes a config entry. Returns the config entry as API JSON and as
/// snapshot bytes.
fn apply(log_entry: &[u8]) -> (String, Vec<u8>) {
    let mut state = State::default();
    fsm::apply(
        &mut state,
        SAMPLE_RAFT_INDEX,
        Command::decode(log_entry).unwrap(),
        &mut ChangedTopics::default(),
    );
    let entry = state.config_entries.all().next().unwrap();
    (serde_json::to_string(entry).unwrap(), rmp_serde::to_vec_named(entry).unwrap())
}

fn render_golden_section(title: &str, input: &Value) -> String {
    let entry = if title.starts_with("request") {
        ConfigEntry::read(input.clone()).unwrap()
    } else {
        serde_json::from_value(input.clone()).unwrap()
    };
    let command = ConfigEntryCommand::Upsert { entry, expected: None };
    let log_entry = Command::ConfigEntry(Box::new(command)).encode().unwrap();
    let (response, stored) = apply(&log_entry);
    let (log_entry, stored) = (encode_hex(&log_entry), encode_hex(&stored));
    format!("{title}\n{input}\n-- log\n{log_entry}-- stored\n{stored}-- response\n{response}\n\n")
}

#[test]
fn config_entries_keep_their_bytes_and_responses() {
    let mut text = read_golden_file(GOLDEN_FILE);
    for (title, input) in sample_config_entries() {
        if !text.contains(&format!("== {title}\n")) {
            assert!(
                is_golden_file_update_enabled(),
                "{title} has no golden; UPDATE_GOLDEN=1 adds it"
            );
            text += &format!("== {}", render_golden_section(&title, &input));
            write_golden_file(GOLDEN_FILE, &text);
        }
    }
    for golden in text.split("== ").skip(1) {
        let sections: Vec<&str> = golden.split("\n-- ").collect();
        let (title, input) = sections[0].split_once('\n').unwrap();
        assert_eq!(render_golden_section(title, &serde_json::from_str(input).unwrap()), golden);

        let log_entry = decode_hex(sections[1].strip_prefix("log").unwrap());
        assert_eq!(Command::decode(&log_entry).unwrap().encode().unwrap(), log_entry, "{title}");
        let stored = decode_hex(sections[2].strip_prefix("stored").unwrap());
        let entry: ConfigEntry = rmp_serde::from_slice(&stored).unwrap();
        assert!(!matches!(entry, ConfigEntry::Document(_)), "{title} does not fit its struct");
        assert_eq!(rmp_serde::to_vec_named(&entry).unwrap(), stored, "{title}");
    }
}
