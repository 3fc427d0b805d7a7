//! A secondary enforces its copy and reports the lag while the primary is unreachable.

use std::fs;

use harness::eventually;
use lictor_api::types::replication::{DatacenterRole, FOLLOW_PATH};
use serde_json::{Value, json};

use super::{
    acl::{KEY_RULES, TestToken, can_write_key, primary_with_acls, replicating_with},
    member::{MANAGEMENT, Member, assert_response, intention},
};
use crate::text;

const STATUS_METRIC: &str = "leader.replication.config-entries.status";
const LAG_METRIC: &str = "lictor.replication.lag_seconds";

fn wait_for_gauge(member: &Member, name: &str, holds: impl Fn(f64) -> bool) {
    eventually(&format!("the expected value of {name}"), || {
        holds(member.gauge(name)?).then_some(())
    });
}

/// Returns whether `doctor` reports a broken component and names the primary.
fn doctor_blames_primary(member: &Member) -> bool {
    let blames = |finding: &Value| {
        finding["Verdict"] == "broken" && finding["Text"].as_str().unwrap().contains("dc1")
    };
    member.findings().iter().any(blames)
}

#[test]
fn secondary_survives_an_outage_of_the_primary() {
    let mut primary = primary_with_acls();
    primary.write(&intention("db", "allow"));
    let token = TestToken::global(&primary, "keys", KEY_RULES);
    let mut secondary = primary.secondary("dc2", &replicating_with(MANAGEMENT));
    secondary.wait_for_status(&token.path, 200);
    let copy = secondary.entries();
    check_healthy(&secondary);

    primary.kill();
    check_outage_is_reported(&secondary);
    let unreachable = [r#"the primary datacenter "dc1""#, "nothing was changed"];
    assert_response(&secondary.send("PUT /v1/config", &intention("db", "deny")), 503, &unreachable);

    secondary.restart();
    assert_eq!(secondary.report().role, DatacenterRole::Following);
    assert!(secondary.allows("db") && !secondary.allows("cache"));
    assert!(can_write_key(&secondary, &token.secret));
    // These requests wait for the hold timeout, so they run concurrently.
    std::thread::scope(|scope| {
        scope.spawn(|| assert_eq!(secondary.status(FOLLOW_PATH), 503));
        scope.spawn(|| {
            let unknown = "22222222-2222-4222-8222-222222222222";
            assert!(!secondary.send_as(unknown, "PUT /v1/kv/k", &json!(1)).status.is_success());
        });
        let file = secondary.agent.dir().join("deny.json");
        fs::write(file, intention("db", "deny").to_string()).unwrap();
        let output = secondary.run("config write deny.json");
        assert!(!output.status.success());
        assert!(text(&output).contains("nothing was changed"), "{}", text(&output));
    });
    assert_eq!(secondary.entries(), copy);

    primary.restart();
    secondary.wait_until_current();
    assert_eq!(primary.entries(), copy, "a rejected write is not retried");
    primary.write(&intention("cache", "allow"));
    secondary.wait_for_entries_of(&primary);
    secondary.write(&intention("db", "deny"));
    assert!(!primary.allows("db"));
    check_healthy(&secondary);
}

fn check_healthy(secondary: &Member) {
    wait_for_gauge(secondary, STATUS_METRIC, |status| status == 1.0);
    wait_for_gauge(secondary, LAG_METRIC, |lag| lag == 0.0);
    let status = secondary.must_run("operator replication status");
    assert!(status.contains("dc1") && status.contains("dc2"), "{status}");
    assert!(!doctor_blames_primary(secondary));
}

fn check_outage_is_reported(secondary: &Member) {
    let report = secondary.wait_for_error();
    assert_eq!(report.role, DatacenterRole::Following);
    let progress = report.config_entries.unwrap();
    assert!(progress.index > 0 && !progress.last_success.is_empty(), "{progress:?}");
    secondary.wait_for_report("a growing lag", |report| {
        report.config_entries.as_ref().is_some_and(|now| now.lag_seconds > progress.lag_seconds)
    });
    wait_for_gauge(secondary, STATUS_METRIC, |status| status == 0.0);
    wait_for_gauge(secondary, LAG_METRIC, |lag| lag > 0.0);

    let status = secondary.run("operator replication status");
    assert_eq!(status.status.code(), Some(1), "{}", text(&status));
    assert!(text(&status).contains("dc1"), "{}", text(&status));
    assert!(doctor_blames_primary(secondary));
}
