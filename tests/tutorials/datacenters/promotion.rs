//! A secondary replaces a lost primary, and the other datacenters follow it.

use std::fs;

use lictor_api::types::replication::{
    DETACH_COMMAND, DatacenterRole, FOLLOW_COMMAND, FOLLOW_PATH, FollowPlan,
};
use serde_json::{Value, json};

use super::member::{Member, assert_response, intention};
use crate::text;

/// Restarts a server with `dc2` as its primary datacenter.
fn point_at_dc2(member: &mut Member, dc2: &Member) {
    member
        .restart_with(&json!({"primary_datacenter": "dc2", "retry_join_wan": [dc2.wan_address()]}));
    member.wait_for_route_to("dc2");
}

fn follow_plan(member: &Member) -> FollowPlan {
    serde_json::from_value(member.get(FOLLOW_PATH)).unwrap()
}

#[test]
fn promoted_secondary_becomes_the_primary_of_all_datacenters() {
    let mut dc1 = Member::primary(&json!({}));
    for destination in ["stable", "billing", "search"] {
        dc1.write(&intention(destination, "deny"));
    }
    let mut dc2 = dc1.secondary("dc2", &json!({}));
    let mut dc3 = dc1.secondary("dc3", &json!({}));
    let copy = dc1.entries();
    dc1.kill();

    dc2.must_run("operator replication detach");
    assert_eq!(dc2.report().role, DatacenterRole::Independent);
    assert_eq!(dc2.entries(), copy);
    dc2.write(&intention("billing", "allow"));
    dc2.restart_with(&json!({"primary_datacenter": "dc2"}));
    assert_eq!(dc2.report().role, DatacenterRole::Primary);
    dc2.write(&intention("queue", "deny"));
    dc2.delete("/v1/config/service-intentions/search");

    point_at_dc2(&mut dc3, &dc2);
    dc3.wait_for_error();
    assert_eq!(dc3.entries(), copy);
    dc3.must_run("operator replication follow -yes");
    dc3.wait_for_entries_of(&dc2);

    point_at_dc2(&mut dc1, &dc2);
    // Without the backticks, the advice to run `follow-ca` would match too.
    let advice = format!("`{FOLLOW_COMMAND}`");
    dc1.wait_for_report("advice to follow", |report| {
        report.role == DatacenterRole::Independent
            && report.problems.iter().any(|problem| problem.fix.contains(&advice))
    });
    assert_eq!(dc1.entries(), copy);
    let diagnosis = text(&dc1.run("doctor -format json"));
    assert!(diagnosis.contains(&advice), "{diagnosis}");
    check_unconfirmed_follow_changes_nothing(&dc1);
    check_outdated_plan_is_rejected(&dc1, &dc2);

    dc1.write(&json!({"Kind": "service-defaults", "Name": "search", "Protocol": "tcp"}));
    let local = dc1.entries();
    dc1.must_run("operator replication follow -yes -backup old.json");
    let backup = fs::read(dc1.agent.dir().join("old.json")).unwrap();
    let saved: Vec<Value> = serde_json::from_slice(&backup).unwrap();
    assert_eq!(saved.len(), local.len());
    for entry in &local {
        let is_same = |it: &Value| it["Name"] == entry["Name"] && it["Sources"] == entry["Sources"];
        assert!(saved.iter().any(is_same), "{entry} is not in {saved:?}");
    }
    dc1.wait_for_entries_of(&dc2);
    dc1.write(&intention("after", "deny"));
    assert!(!dc1.allows("after") && !dc2.allows("after"));
    dc3.wait_for_entries_of(&dc2);
    check_restore_undoes_follow(&dc1, &dc2, local);
}

/// The saved protocol of `search` is rejected until the primary's router is deleted.
fn check_restore_undoes_follow(member: &Member, primary: &Member, saved: Vec<Value>) {
    primary.write(&json!({"Kind": "service-defaults", "Name": "search", "Protocol": "http"}));
    let routes = json!([{"Destination": {"RetryOnConnectFailure": true}}]);
    primary.write(&json!({"Kind": "service-router", "Name": "search", "Routes": routes}));
    member.wait_for_entries_of(primary);
    let shared = primary.entries();

    let restore = "operator replication detach -restore old.json";
    fs::write(primary.agent.dir().join("old.json"), "[]").unwrap();
    assert!(text(&primary.run(restore)).contains("is the primary datacenter"));
    assert!(!member.run("operator replication detach -restore taken.json").status.success());
    fs::write(member.agent.dir().join("other.json"), json!([intention("x", "allow")]).to_string())
        .unwrap();
    let refusal = text(&member.run("operator replication detach -restore other.json"));
    assert!(
        refusal.contains("delete service-router/search") && refusal.contains("with -yes"),
        "{refusal}"
    );
    member.must_run(&format!("{restore} -dry-run"));
    assert_eq!(member.report().role, DatacenterRole::Following);

    member.must_run(&format!("{restore} -backup replaced.json"));
    assert!(
        fs::read_to_string(member.agent.dir().join("replaced.json"))
            .unwrap()
            .contains("service-router")
    );
    assert_eq!(member.report().role, DatacenterRole::Independent);
    assert_eq!(without_indexes(member.entries()), without_indexes(saved));
    assert!(member.must_run(restore).contains("0 written, 0 deleted"));
    assert_eq!(primary.entries(), shared);
}

fn without_indexes(mut entries: Vec<Value>) -> Vec<Value> {
    for entry in &mut entries {
        entry.as_object_mut().unwrap().retain(|name, _| !name.ends_with("Index"));
    }
    entries
}

fn check_unconfirmed_follow_changes_nothing(member: &Member) {
    let before = member.entries();
    let plan = follow_plan(member);
    let differences: Vec<_> = plan
        .differences
        .iter()
        .map(|it| (it.name.as_str(), it.local.is_some(), it.primary.is_some()))
        .collect();
    assert_eq!(
        differences,
        [("billing", true, true), ("queue", false, true), ("search", true, false)]
    );

    let shown = member.must_run("operator replication follow -dry-run");
    for (name, ..) in differences {
        assert!(shown.contains(name), "{name} is missing: {shown}");
    }
    assert!(member.backup_files().is_empty());

    let unconfirmed = member.run("operator replication follow");
    assert!(!unconfirmed.status.success());
    assert!(text(&unconfirmed).contains("-yes"), "{}", text(&unconfirmed));

    let taken = member.agent.dir().join("taken.json");
    fs::write(&taken, "precious").unwrap();
    assert!(!member.run("operator replication follow -yes -backup taken.json").status.success());
    assert_eq!(fs::read_to_string(taken).unwrap(), "precious");

    assert_eq!(member.report().role, DatacenterRole::Independent);
    assert_eq!(member.entries(), before);
}

fn check_outdated_plan_is_rejected(member: &Member, primary: &Member) {
    let reviewed = follow_plan(member);
    member.write(&intention("unreviewed", "deny"));
    assert!(primary.allows("unreviewed"), "an independent secondary writes locally");
    let other_cluster = "00000000-0000-4000-8000-000000000000";
    for (cluster, revision) in [
        (reviewed.primary_cluster.as_str(), reviewed.revision),
        (other_cluster, follow_plan(member).revision),
    ] {
        let request = json!({"PrimaryCluster": cluster, "Revision": revision});
        assert_response(&member.send(&format!("PUT {FOLLOW_PATH}"), &request), 409, &[]);
    }
    assert_eq!(member.report().role, DatacenterRole::Independent);
    assert!(!member.allows("unreviewed"));
}

#[test]
fn promotion_without_detach_rejects_writes() {
    let mut primary = Member::primary(&json!({}));
    primary.write(&intention("db", "deny"));
    let mut promoted = primary.secondary("dc2", &json!({}));
    let copy = promoted.entries();
    primary.kill();

    promoted.restart_with(&json!({"primary_datacenter": "dc2"}));
    promoted.wait_for_report("advice to detach", |report| {
        report.problems.iter().any(|problem| problem.fix.contains(DETACH_COMMAND))
    });
    assert!(!promoted.send("PUT /v1/config", &intention("db", "allow")).status.is_success());
    assert_eq!(promoted.entries(), copy);

    promoted.must_run("operator replication detach");
    assert_eq!(promoted.report().role, DatacenterRole::Primary);
    promoted.write(&intention("db", "allow"));
    assert!(promoted.allows("db"));
}
