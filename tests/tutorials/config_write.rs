//! Tests that `lictor config write` reports removed fields and likely mistakes.

use std::fs;

use harness::Agent;
use serde_json::{Value, json};

/// Writes the global `proxy-defaults` entry with this `Meta`, and returns standard error.
fn write_meta(agent: &Agent, meta: &Value) -> String {
    let file = agent.dir().join("entry.json");
    fs::write(&file, json!({"Kind": "proxy-defaults", "Meta": meta}).to_string()).unwrap();
    let output = agent.cli(&["config", "write", file.to_str().unwrap()]);
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{stderr}");
    assert_eq!(output.stdout, b"Config entry written: proxy-defaults/global\n");
    stderr
}

#[test]
fn lists_a_limited_number_of_removed_fields_without_values() {
    let agent = Agent::dev(json!({}));
    let meta: Value = (10..35).map(|number| (format!("key{number}"), "HUSH")).collect();
    assert_eq!(write_meta(&agent, &meta), "");
    assert_eq!(write_meta(&agent, &meta), "");
    let stderr = write_meta(&agent, &json!({"key10": "changed"}));
    let start = "Warning: the write replaced the entry and removed these fields:\n  Meta.key11\n";
    assert!(stderr.starts_with(start), "{stderr}");
    assert!(stderr.ends_with("  Meta.key30\n  and 4 more\n"), "{stderr}");
    assert!(!stderr.contains("HUSH"), "{stderr}");
}

#[test]
fn likely_mistake_is_written_with_a_warning() {
    let agent = Agent::dev(json!({}));
    let defaults = json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"});
    agent.put("/v1/config", &defaults.to_string());
    let permissions = json!([{"Action": "deny", "HTTP": {"PathPrefix": "/admin/*"}}]);
    let entry = json!({"Kind": "service-intentions", "Name": "api",
        "Sources": [{"Name": "web", "Permissions": permissions}]});
    let file = agent.dir().join("entry.json");
    fs::write(&file, entry.to_string()).unwrap();
    let output = agent.cli(&["config", "write", file.to_str().unwrap()]);
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success() && stderr.contains(r#"leaves "/admin/x" open"#), "{stderr}");
}

#[test]
fn write_succeeds_if_reading_the_entry_is_forbidden() {
    let agent = Agent::dev(json!({"http_config": {"block_endpoints": ["/v1/config/"]}}));
    let stderr = write_meta(&agent, &json!({"team": "shop"}));
    assert!(stderr.contains("cannot read the previous entry"), "{stderr}");
}
