//! The upgrade of a secondary datacenter whose config entries conflict with the primary's.

use std::fs;

use harness::binary::binary;
use lictor_api::types::replication::DatacenterRole;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::{LEVEL_9_DIR_VARIABLE, old_binary};
use crate::federation::{Datacenter, Entries, Federation, entries, get, put, wait_for};

/// The first feature level at which a secondary can follow the primary.
const REPLICATION_LEVEL: u32 = 12;

#[test]
#[ignore = "needs the binary of an older version: run tests/cluster/upgrade.sh"]
fn keeps_its_entries_until_it_follows() {
    let mut federation = start_with_conflicts();
    let local = leader_entries(&federation.secondary);
    upgrade(&mut federation.primary);
    assert_replicates_acls(&federation, "upgraded-primary");
    upgrade(&mut federation.secondary);
    assert_independent(&federation, &local, "both-upgraded");

    let Federation { primary, secondary, .. } = &federation;
    let (Ok(findings) | Err(findings)) = secondary.cli("doctor -format json");
    assert!(findings.contains("operator replication follow`"), "{findings}");
    assert!(findings.contains("operator replication follow-ca"), "{findings}");

    let (former, wanted) = (leader_entries(secondary), leader_entries(primary));
    secondary.cli("operator replication follow -yes -backup former.json").unwrap();
    assert_eq!(federation.wait_for_equal_entries(), wanted);
    secondary.assert_allowed("shop", "ledger", true);
    secondary.cli("operator replication follow-ca -yes").unwrap();
    secondary.wait_for_report("a following secondary without problems", |report| {
        report.role == DatacenterRole::Following && report.problems.is_empty()
    });

    secondary.cli("operator replication detach -restore former.json").unwrap();
    let restored = leader_entries(secondary);
    assert_eq!(restored.len(), former.len());
    for (key, entry) in &former {
        assert_eq!(restored.get(key).map(without_indexes), Some(without_indexes(entry)));
    }
    secondary.assert_allowed("shop", "ledger", false);
    assert_eq!(leader_entries(primary), wanted);
}

#[test]
#[ignore = "needs the binary of an older version: run tests/cluster/upgrade.sh"]
fn replicates_acls_if_upgraded_before_the_primary() {
    let mut federation = start_with_conflicts();
    let local = leader_entries(&federation.secondary);
    upgrade(&mut federation.secondary);
    assert_independent(&federation, &local, "old-primary");

    let local = leader_entries(&federation.secondary);
    upgrade(&mut federation.primary);
    assert_independent(&federation, &local, "both-upgraded");
}

/// Starts the old version. Merging the entries would lift the secondary's deny for `shop`.
fn start_with_conflicts() -> Federation {
    let federation = Federation::start(&old_binary(LEVEL_9_DIR_VARIABLE));
    let Federation { primary, secondary, .. } = &federation;
    let intentions = |source: &str, action: &str| {
        let sources = json!([{"Name": source, "Action": action}]);
        json!({"Kind": "service-intentions", "Name": "ledger", "Sources": sources})
    };
    write_entry(primary, &intentions("shop", "allow"));
    write_entry(primary, &service_defaults("ledger", "tcp"));
    write_entry(primary, &service_defaults("shop", "grpc"));
    write_entry(secondary, &intentions("*", "deny"));
    write_entry(secondary, &service_defaults("ledger", "http"));
    // The router is valid only with the local protocol, so the backup must restore that first.
    let routes = json!([{"Destination": {"RetryOnConnectFailure": true}}]);
    write_entry(secondary, &json!({"Kind": "service-router", "Name": "ledger", "Routes": routes}));
    federation
}

/// Upgrades one server at a time, and waits for the new feature level.
fn upgrade(datacenter: &mut Datacenter) {
    for position in 0..datacenter.servers.len() {
        let server = &mut datacenter.servers[position];
        server.end(Signal::SIGTERM);
        server.install(&binary("lictor"));
        server.relaunch();
        datacenter.wait_until_ready();
    }
    for server in &datacenter.servers {
        wait_for("the new feature level", || {
            let text = fs::read_to_string(server.data().join("raft/feature-level"));
            let text = text.map_err(|error| error.to_string())?;
            let is_raised = text.trim().parse::<u32>().is_ok_and(|it| it >= REPLICATION_LEVEL);
            if is_raised { Ok(()) } else { Err(text) }
        });
    }
}

/// Asserts that the secondary has exactly the entries `local`, and that new entries stay in their
/// datacenter. The names of the new entries start with `step`.
fn assert_independent(federation: &Federation, local: &Entries, step: &str) {
    let Federation { primary, secondary, .. } = federation;
    write_entry(primary, &service_defaults(&format!("{step}-primary"), "tcp"));
    write_entry(secondary, &service_defaults(&format!("{step}-secondary"), "tcp"));
    // This also gives an unwanted replication of entries time to happen.
    assert_replicates_acls(federation, step);

    let report = secondary.wait_for_report("no errors", |report| {
        report.acls.is_some() && !report.problems.iter().any(|problem| problem.is_error)
    });
    assert_eq!(report.role, DatacenterRole::Independent);
    let written = format!("service-defaults/{step}-secondary");
    let mut stored = leader_entries(secondary);
    assert!(stored.remove(&written).is_some(), "the secondary lacks {written}");
    assert_eq!(&stored, local);
    assert_eq!(leader_entries(primary).get(&written), None);
    secondary.assert_allowed("shop", "ledger", false);
    primary.assert_allowed("shop", "ledger", true);
}

/// Creates a policy in the primary and a global token through the secondary. Every server must
/// store both.
fn assert_replicates_acls(federation: &Federation, name: &str) {
    let Federation { primary, secondary, .. } = federation;
    primary.create_policy(name, "");
    let token = json!({"Description": name, "Policies": [{"Name": name}]});
    wait_for("a new global token", || put(&secondary.servers[0], "/v1/acl/token", &token));
    for server in federation.servers() {
        for (list, field) in [("policies", "Name"), ("tokens", "Description")] {
            wait_for(&format!("{name} in the {list} of {}", server.name()), || {
                let listed = get(server, &format!("/v1/acl/{list}?stale"))?;
                let is_listed = listed.as_array().unwrap().iter().any(|it| it[field] == name);
                if is_listed { Ok(()) } else { Err(listed.to_string()) }
            });
        }
    }
}

/// A follower may still lack an acknowledged write.
fn leader_entries(datacenter: &Datacenter) -> Entries {
    wait_for("the leader's entries", || entries(&datacenter.servers[datacenter.leader()]))
}

fn write_entry(datacenter: &Datacenter, entry: &Value) {
    wait_for("the write of an entry", || put(&datacenter.servers[0], "/v1/config", entry));
}

fn service_defaults(name: &str, protocol: &str) -> Value {
    json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol})
}

fn without_indexes(entry: &Value) -> Value {
    let mut fields = entry.as_object().unwrap().clone();
    fields.retain(|name, _| name != "CreateIndex" && name != "ModifyIndex");
    Value::Object(fields)
}
