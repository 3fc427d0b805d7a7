//! Config entries and intentions replicate from the primary, and a secondary forwards its writes.

use std::fs;

use lictor_api::types::replication::{DETACH_PATH, DatacenterRole, FOLLOW_PATH};
use serde_json::{Value, json};

use super::member::{Member, assert_response, intention, merged};

/// Returns an entry of each kind. An entry refers only to earlier ones.
fn entry_of_each_kind() -> Vec<Value> {
    let mut entries: Vec<Value> = serde_json::from_str(include_str!("entries.json")).unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let names = rcgen::CertificateParams::new(vec!["shop.example".to_owned()]).unwrap();
    entries.push(json!({"Kind": "inline-certificate", "Name": "shop",
        "Certificate": names.self_signed(&key).unwrap().pem(), "PrivateKey": key.serialize_pem()}));
    entries
}

fn entry_path(entry: &Value) -> String {
    let name = entry["Name"].as_str().unwrap_or("mesh");
    format!("/v1/config/{}/{name}", entry["Kind"].as_str().unwrap())
}

#[test]
fn all_entry_kinds_replicate_with_updates_and_deletions() {
    let (primary, entries) = (Member::primary(&json!({})), entry_of_each_kind());
    for entry in &entries {
        primary.write(entry);
    }
    let mut secondary = primary.secondary("dc2", &json!({}));
    assert_eq!(secondary.entries().len(), entries.len());
    secondary.wait_for_entries_of(&primary);

    for entry in &entries {
        primary.write(&merged(entry.clone(), &json!({"Meta": {"revision": "2"}})));
    }
    secondary.wait_for_entries_of(&primary);

    for entry in entries.iter().rev() {
        primary.delete(&entry_path(entry));
    }
    secondary.wait_for_entries_of(&primary);
    assert!(secondary.entries().is_empty());

    for entry in &entries {
        primary.write(entry);
    }
    secondary.wait_for_entries_of(&primary);

    // Only a full copy can tell the secondary about a deletion that it missed.
    secondary.kill();
    primary.delete("/v1/config/terminating-gateway/exit");
    primary.write(&intention("db", "deny"));
    secondary.restart();
    secondary.wait_for_entries_of(&primary);
}

/// The stream carries only the changed sources, so the secondary must rebuild their order.
#[test]
fn sources_keep_their_order_and_case() {
    let primary = Member::primary(&json!({}));
    let secondary = primary.secondary("dc2", &json!({}));
    for (destination, names) in [
        ("Store", vec!["zeta", "*", "Alpha", "mid"]),
        ("Store", vec!["mid", "Alpha", "*", "zeta"]),
        ("Store", vec!["mid", "ALPHA", "*", "zeta"]),
        ("Store", vec!["first", "mid", "between", "zeta"]),
        ("store", vec!["first", "mid", "between", "zeta"]),
    ] {
        let sources: Vec<Value> =
            names.iter().map(|name| json!({"Name": name, "Action": "allow"})).collect();
        primary
            .write(&json!({"Kind": "service-intentions", "Name": destination, "Sources": sources}));
        secondary.wait_for_entries_of(&primary);
    }

    let exact =
        |source: &str| format!("/v1/connect/intentions/exact?source={source}&destination=store");
    for source in ["Added", "mid", "BETWEEN"] {
        primary.must(&format!("PUT {}", exact(source)), &json!({"Action": "deny"}));
        secondary.wait_for_entries_of(&primary);
    }
    primary.delete(&exact("first"));
    secondary.wait_for_entries_of(&primary);
    primary.must(&format!("PUT {}", exact("first")), &json!({"Action": "deny"}));
    secondary.wait_for_entries_of(&primary);

    // A full copy must have the same result as the sequence of changes.
    primary.secondary("dc3", &json!({})).wait_for_entries_of(&primary);
}

#[test]
fn writes_through_a_secondary_are_visible_at_once() {
    let primary = Member::primary(&json!({}));
    let server = primary.secondary("dc2", &json!({}));
    let client = server.client(&json!({}));
    // Local writes separate the Raft indexes of the two datacenters.
    for _ in 0..20 {
        server.must("PUT /v1/kv/local", &json!(1));
    }
    for writer in [&server, &client] {
        check_config_writes(writer, &primary);
        check_intention_writes(writer, &primary);
        check_commands(writer, &primary);
        assert!(writer.entries().is_empty() && primary.entries().is_empty());
    }
    assert_eq!(primary.status("/v1/kv/local"), 404, "keys stay in their datacenter");
}

fn check_config_writes(writer: &Member, primary: &Member) {
    let path = "/v1/config/service-defaults/api";
    let entry =
        |protocol: &str| json!({"Kind": "service-defaults", "Name": "api", "Protocol": protocol});
    assert_eq!(writer.must("PUT /v1/config?cas=0", &entry("tcp")), true);
    let first = writer.get(path);
    assert_eq!(first, primary.get(path));

    let check_and_set = format!("PUT /v1/config?cas={}", first["ModifyIndex"]);
    assert_eq!(writer.must(&check_and_set, &entry("http")), true);
    assert_eq!(writer.must(&check_and_set, &entry("grpc")), false);
    let second = writer.get(path);
    assert_eq!(second["Protocol"], "http");
    assert_eq!(second, primary.get(path));

    let invalid = json!({"Kind": "service-splitter", "Name": "api", "Splits": [{"Weight": 10}]});
    let rejection = primary.send("PUT /v1/config", &invalid);
    assert!(!rejection.status.is_success());
    let forwarded = writer.send("PUT /v1/config", &invalid);
    assert_response(&forwarded, rejection.status.as_u16(), &[&rejection.text()]);

    let delete = |read: &Value| {
        writer.must(&format!("DELETE {path}?cas={}", read["ModifyIndex"]), &Value::Null)
    };
    assert_eq!(delete(&first), false);
    assert_eq!(delete(&second), true);
    assert_eq!((writer.status(path), primary.status(path)), (404, 404));
}

fn check_intention_writes(writer: &Member, primary: &Member) {
    let expect = |is_allowed: bool| {
        assert_eq!((writer.allows("db"), primary.allows("db")), (is_allowed, is_allowed));
    };
    writer.write(&intention("db", "deny"));
    expect(false);
    writer.delete("/v1/config/service-intentions/db");
    expect(true);

    let exact = "/v1/connect/intentions/exact?source=web&destination=db";
    writer.must(&format!("PUT {exact}"), &json!({"Action": "deny"}));
    expect(false);
    writer.delete(exact);
    expect(true);

    let body =
        |action: &str| json!({"SourceName": "web", "DestinationName": "db", "Action": action});
    let created = writer.must("POST /v1/connect/intentions", &body("deny"));
    expect(false);
    let by_id = format!("/v1/connect/intentions/{}", created["ID"].as_str().unwrap());
    assert_eq!(writer.get(&by_id), primary.get(&by_id));
    writer.must(&format!("PUT {by_id}"), &body("allow"));
    expect(true);
    writer.delete(&by_id);
    assert_eq!((writer.status(&by_id), primary.status(&by_id)), (404, 404));
}

fn check_commands(writer: &Member, primary: &Member) {
    fs::write(writer.agent.dir().join("deny.json"), intention("db", "deny").to_string()).unwrap();
    for (write, delete) in [
        ("config write deny.json", "config delete -kind service-intentions -name db"),
        ("intention create -deny web db", "intention delete web db"),
    ] {
        writer.must_run(write);
        assert!(!writer.allows("db") && !primary.allows("db"), "{write}");
        writer.must_run(delete);
        assert!(writer.allows("db") && primary.allows("db"), "{delete}");
    }
}

#[test]
fn secondary_skips_its_bootstrap_entries() {
    let bootstrap =
        |name: &str| json!({"config_entries": {"bootstrap": [intention(name, "deny")]}});
    let primary = Member::primary(&bootstrap("db"));
    primary.wait_for_status("/v1/config/service-intentions/db", 200);
    let mut secondary = primary.secondary("dc2", &bootstrap("cache"));
    // The first leader starts without a copy, and the second one starts with it.
    for is_restarted in [false, true] {
        if is_restarted {
            secondary.restart();
        }
        harness::eventually("a warning about the bootstrap entries", || {
            let is_warning =
                |line: &str| line.contains("[WARN]") && line.contains("config_entries.bootstrap");
            secondary.agent.process.log().lines().any(is_warning).then_some(())
        });
        secondary.wait_for_entries_of(&primary);
        assert!(!secondary.allows("db") && secondary.allows("cache"));
    }
}

#[test]
fn single_datacenter_is_a_primary_without_problems() {
    let primary = Member::primary(&json!({}));
    assert_eq!(primary.status(FOLLOW_PATH), 409);
    assert_response(&primary.send(&format!("PUT {FOLLOW_PATH}"), &json!({})), 409, &[]);
    assert_eq!(primary.must(&format!("PUT {DETACH_PATH}"), &Value::Null), true);

    let report = primary.report();
    assert_eq!(report.role, DatacenterRole::Primary);
    assert!(report.problems.is_empty() && report.other_datacenters.is_empty(), "{report:?}");
    assert!(report.config_entries.is_none() && report.acls.is_none(), "{report:?}");
    primary.must_run("operator replication status");
}
