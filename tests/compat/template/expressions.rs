//! Renders one-line templates with both programs, from the fixed inputs in `data.json`.

use std::{collections::BTreeMap, fs, process::Command, time::Duration};

use harness::deadline;
use serde::Deserialize;
use serde_json::Value;

use super::Servers;

/// The exit code of both programs after a failed rendering.
const RENDER_FAILURE: i32 = 14;

#[derive(Deserialize)]
struct Data {
    keys: BTreeMap<String, String>,
    /// Bodies of catalog registrations.
    catalog: Vec<Value>,
    /// Bodies of Vault writes, by path.
    secrets: BTreeMap<String, Value>,
}

fn load_data(servers: &Servers) {
    let data: Data = serde_json::from_str(include_str!("data.json")).unwrap();
    for (key, value) in &data.keys {
        servers.put(&format!("kv/{key}"), value);
    }
    for registration in &data.catalog {
        servers.put("catalog/register", &registration.to_string());
    }
    servers.vault.request("POST", "sys/mounts/kv", r#"{"type": "kv"}"#);
    for (path, body) in &data.secrets {
        servers.vault.request("POST", path, &body.to_string());
    }
}

fn templates(list: &str) -> impl Iterator<Item = &str> {
    list.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// Returns the rendered text or the error message. Panics if the program crashes or hangs.
fn render(mut command: Command, template: &str) -> Result<String, String> {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("source"), template).unwrap();
    command.args(["-once", "-template=source:result"]).current_dir(dir.path());
    let output = deadline::output_within(&mut command, "", Duration::from_secs(30))
        .unwrap_or_else(|error| panic!("{template}: {error}"));
    let log = String::from_utf8_lossy(&output.stderr).into_owned();
    match output.status.code() {
        Some(0) => Ok(fs::read_to_string(dir.path().join("result")).unwrap()),
        Some(RENDER_FAILURE) => Err(log),
        _ => panic!("{template}: {command:?} ended with {}: {log}", output.status),
    }
}

#[test]
#[ignore = "needs go, micromamba and downloads of consul-template and Vault"]
fn expressions_have_equal_results() {
    let servers = Servers::start();
    load_data(&servers);
    let valid = templates(include_str!("expressions.txt")).map(|template| (template, true));
    let invalid = templates(include_str!("errors.txt")).map(|template| (template, false));
    let mut failures = Vec::new();
    for (template, is_valid) in valid.chain(invalid) {
        let [expected, actual] = servers.commands().map(|command| render(command, template));
        if expected.is_ok() != is_valid || expected.as_ref().ok() != actual.as_ref().ok() {
            failures.push(format!(
                "{template}\n  consul-template: {expected:?}\n  lictor:          {actual:?}"
            ));
        }
    }
    assert!(failures.is_empty(), "{} templates failed:\n{}", failures.len(), failures.join("\n"));
}
