//! A primary without an operator loses a custom resource of its secondary. The tests make the
//! requests of the secondary's operator.

use std::fs;

use harness::{tools, wait::eventually};
use lictor_api::{
    contract::{META_K8S_CLUSTER, META_SOURCE_DATACENTER, META_SYNTHETIC_NODE},
    types::rebuild::{HEARTBEAT_CHECK, REBUILD_PATH, heartbeat_node, synced_note},
};
use serde_json::{Value, json};

use super::member::{Member, assert_response, intention, merged};

const DECISION: &str = "/v1/connect/intentions/check?source=web&destination=db";

fn resource(action: &str) -> Value {
    let meta = json!({META_SOURCE_DATACENTER: "dc2", META_K8S_CLUSTER: "east"});
    merged(intention("db", action), &json!({"Meta": meta}))
}

fn sync(secondary: &Member, action: &str) {
    secondary.write(&resource(action));
    let note = synced_note(secondary.get(REBUILD_PATH)["Position"]["RestoredAt"].as_u64().unwrap());
    let heartbeat = json!({
        "Node": heartbeat_node("east"), "Address": "127.0.0.1",
        "NodeMeta": {META_SYNTHETIC_NODE: "true", META_K8S_CLUSTER: "east"},
        "Check": {"CheckID": HEARTBEAT_CHECK, "Name": "Operator", "Status": "passing", "Notes": note},
    });
    secondary.must("PUT /v1/catalog/register", &heartbeat);
}

fn start() -> [Member; 2] {
    let primary = Member::primary(&json!({}));
    let secondary = primary.secondary("dc2", &json!({}));
    sync(&secondary, "allow");
    eventually("the record of the operator", || {
        primary.agent.process.log().contains("operator recorded").then_some(())
    });
    [primary, secondary]
}

#[track_caller]
fn assert_waits(primary: &Member) {
    let response = primary.send(&format!("GET {DECISION}"), &Value::Null);
    assert_response(&response, 503, &["lost custom resources of datacenter dc2"]);
}

#[test]
fn older_primary_decides_nothing_until_the_secondary_has_rebuilt() {
    let [mut primary, secondary] = start();
    let (data, older) = (primary.data_dir(), primary.agent.dir().join("older"));
    primary.kill();
    tools::must("cp", &["-a", data.to_str().unwrap(), older.to_str().unwrap()]);
    primary.restart();
    assert!(primary.allows("db"));
    primary.write(&resource("deny"));
    secondary.wait_for_entries_of(&primary);

    primary.kill();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&older, &data).unwrap();
    primary.restart();
    assert_waits(&primary);
    let findings = json!(primary.findings()).to_string();
    assert!(findings.contains("all proxies wait for datacenter dc2"), "{findings}");

    secondary.wait_for_failure("has lost writes");
    secondary.must_run("operator replication follow -yes");
    // A starting server asks the secondary before its first decision.
    primary.restart();
    assert_waits(&primary);
    primary.write(&intention("cache", "deny"));
    primary.wait_for_logged_warning(&["only after the rebuild"]);
    secondary.wait_for_entries_of(&primary);
    sync(&secondary, "deny");
    primary.wait_for_status(DECISION, 200);
    assert!(!primary.allows("db"));
}

#[test]
fn restored_primary_waits_until_it_has_the_resource_or_the_secondary_is_removed() {
    let [mut primary, mut secondary] = start();
    primary.must_run("snapshot save older.snap");
    sync(&secondary, "deny");
    primary.wipe();
    primary.must_run(&format!("join -wan {}", secondary.wan_address()));
    primary.wait_for_status(DECISION, 503);
    primary.must_run("snapshot restore older.snap");
    assert_waits(&primary);

    for (action, status) in [("deny", 200), ("allow", 503)] {
        primary.write(&resource(action));
        primary.wait_for_status(DECISION, status);
    }

    let node = secondary.get("/v1/agent/self")["Config"]["NodeName"].as_str().unwrap().to_owned();
    secondary.kill();
    primary.restart();
    assert_waits(&primary);
    primary.must_run(&format!("force-leave -wan -prune {node}.dc2"));
    primary.wait_for_status(DECISION, 200);
}

#[test]
fn restarted_primary_waits_for_a_silent_secondary() {
    let [mut primary, mut secondary] = start();
    secondary.kill();
    primary.restart();
    primary.wait_for_logged_warning(&["proxies wait for them"]);
    assert_waits(&primary);
    eventually("the finding", || {
        json!(primary.findings()).to_string().contains("dc2: it does not respond").then_some(())
    });
    secondary.restart();
    primary.wait_for_status(DECISION, 200);
}

#[test]
fn snapshot_makes_only_a_new_cluster_wait_for_a_silent_secondary() {
    let [mut primary, mut secondary] = start();
    primary.must_run("snapshot save older.snap");
    secondary.kill();
    primary.must_run("snapshot restore older.snap");
    assert!(primary.allows("db"));

    primary.wipe();
    primary.must_run("snapshot restore older.snap");
    assert_waits(&primary);
    primary.must_run("force-leave -wan -prune unknown.dc2");
    primary.wait_for_status(DECISION, 200);
    primary.restart();
    assert!(primary.allows("db"));
}

#[test]
fn empty_primary_waits_for_a_declared_secondary() {
    let [undeclared, _secondary] = start();
    eventually("the warning", || {
        json!(undeclared.findings()).to_string().contains("to kubernetes_secondaries").then_some(())
    });

    let primary = Member::primary(&json!({"kubernetes_secondaries": ["DC2"]}));
    primary.wait_for_logged_warning(&["proxies wait for them"]);
    assert_waits(&primary);
    let secondary = primary.secondary("dc2", &json!({}));
    primary.wait_for_status(DECISION, 200);
    let wait_for_warning = |expected: bool| {
        let has_warning =
            || json!(primary.findings()).to_string().contains("kubernetes_secondaries");
        eventually("the findings", || (has_warning() == expected).then_some(()));
    };
    wait_for_warning(true);
    sync(&secondary, "deny");
    wait_for_warning(false);
}
