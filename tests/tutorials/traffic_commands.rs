//! Tests of `top`, `intention suggest`, `intention plan` and files with several config entries, in
//! a mesh without traffic.

use std::fs;

use harness::Agent;
use serde_json::json;

/// Returns the exit code, stdout and stderr.
fn run(agent: &Agent, arguments: &[&str]) -> (Option<i32>, String, String) {
    let output = agent.cli(arguments);
    let [stdout, stderr] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
    (output.status.code(), stdout, stderr)
}

#[test]
fn empty_results_are_explained_outside_the_data() {
    let agent = Agent::dev(json!({"service": {"name": "billing"}}));
    for (line, data, note) in [
        ("top -once biling -format json", "[]\n", "No traffic of biling"),
        ("intention suggest", "", "No intentions to add"),
        ("intention suggest -format crd", "", "No calls were observed"),
        ("intention suggest -format json", "[]\n", "No intentions to add"),
    ] {
        let (code, stdout, stderr) = run(&agent, &Vec::from_iter(line.split(' ')));
        assert_eq!((code, stdout.as_str()), (Some(0), data), "{line}: {stderr}");
        assert!(stderr.contains(note), "{line}: {stderr}");
    }
    let plan = agent.cli_stdout(&["intention", "plan", "-default-deny"]);
    assert!(plan.contains("Without observed calls"), "{plan}");
    let gate = agent.cli(&["intention", "plan", "-default-deny", "-detailed-exitcode"]);
    assert_eq!(gate.status.code(), Some(2));
}

#[test]
fn config_write_checks_all_entries_first_and_reports_a_partial_write() {
    let agent = Agent::dev(json!({}));
    let path = agent.dir().join("entries.json");
    let file = path.to_str().unwrap();
    let [first, last] = ["a", "c"].map(|name| json!({"Kind": "service-defaults", "Name": name}));
    let list = || agent.cli_stdout(&["config", "list", "-kind", "service-defaults"]);

    fs::write(file, json!([first, {"Kind": "mesh", "Typo": 1}]).to_string()).unwrap();
    let (code, _, stderr) = run(&agent, &["config", "write", file]);
    assert!(code == Some(1) && stderr.contains("entry 2 of 2"), "{stderr}");
    assert_eq!(list().trim(), "");

    // Only the servers know that `b` is a TCP service, which cannot have a splitter.
    let splitter = json!({"Kind": "service-splitter", "Name": "b", "Splits": [{"Weight": 100}]});
    fs::write(file, json!([first, splitter, last]).to_string()).unwrap();
    let (code, _, stderr) = run(&agent, &["config", "write", "-cas", file]);
    assert!(code == Some(1) && stderr.contains("-cas needs a file with one"), "{stderr}");
    let (code, _, stderr) = run(&agent, &["config", "write", file]);
    let summary = "Written: service-defaults/a\n  Not attempted: service-defaults/c\n";
    assert!(code == Some(1) && stderr.contains(summary), "{stderr}");
    assert_eq!(list().trim(), "a");
}
