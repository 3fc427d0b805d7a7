//! Detects the settings that a write removes from the stored config entries.

use std::collections::{BTreeMap, BTreeSet};

use harness::Agent;
use serde_json::{Value, json};

/// Fields that the servers change on every write.
const VERSION_FIELDS: [&str; 2] = ["ModifyIndex", "Hash"];

pub(super) struct Entries {
    kinds: BTreeSet<String>,
    /// The last seen content of each entry, by `KIND/NAME`.
    stored: BTreeMap<String, Value>,
}

impl Entries {
    pub(super) fn of_kinds<'a>(kinds: impl Iterator<Item = &'a str>) -> Self {
        Self { kinds: kinds.map(str::to_owned).collect(), stored: BTreeMap::new() }
    }

    /// Reads the entries again, and returns the settings that were removed or changed since the
    /// last call. A deleted entry does not count, because no example deletes one by accident.
    pub(super) fn refresh(&mut self, agent: &Agent) -> Vec<String> {
        let mut current = BTreeMap::new();
        let mut lost = Vec::new();
        for kind in &self.kinds {
            let list = agent.get_json(&format!("/v1/config/{kind}"));
            for entry in list.as_array().unwrap() {
                let key = format!("{kind}/{}", entry["Name"].as_str().unwrap_or_default());
                if let Some(old) = self.stored.get(&key) {
                    lost.extend(lost_settings(&key, old, entry));
                }
                current.insert(key, entry.clone());
            }
        }
        self.stored = current;
        lost
    }
}

/// Returns the settings of `old` that `new` lacks. List elements may move.
fn lost_settings(path: &str, old: &Value, new: &Value) -> Vec<String> {
    match old {
        Value::Object(fields) => fields
            .iter()
            .filter(|(name, _)| !VERSION_FIELDS.contains(&name.as_str()))
            .flat_map(|(name, value)| lost_settings(&format!("{path}.{name}"), value, &new[name]))
            .collect(),
        Value::Array(elements) => {
            let is_kept = |element: &Value| {
                let mut candidates = new.as_array().into_iter().flatten();
                candidates.any(|candidate| lost_settings(path, element, candidate).is_empty())
            };
            let lost = elements.iter().filter(|element| !is_kept(element));
            lost.map(|element| format!("{path}[] = {element}")).collect()
        }
        // The API returns some unset fields as zero values.
        _ if old == new || [json!(null), json!(false), json!(0), json!("")].contains(old) => {
            Vec::new()
        }
        _ => vec![format!("{path} = {old}")],
    }
}

#[test]
fn only_removed_and_changed_settings_are_lost() {
    let old = json!({ "Config": { "a": 1 }, "Routes": [{ "b": 2 }], "Mode": "", "ModifyIndex": 1 });
    let extended = json!({
        "Config": { "a": 1, "c": 3 }, "Routes": [{ "d": 4 }, { "b": 2, "e": 5 }],
        "Mode": "direct", "ModifyIndex": 2,
    });
    assert_eq!(lost_settings("entry", &old, &extended), [""; 0]);
    let replaced = json!({ "Routes": [{ "b": 3 }] });
    let expected = ["entry.Config.a = 1", r#"entry.Routes[] = {"b":2}"#];
    assert_eq!(lost_settings("entry", &old, &replaced), expected);
}
