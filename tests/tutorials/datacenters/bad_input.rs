//! Wrong tokens, wrong primaries and restored data never make a secondary lose its entries.

use std::{fs, os::unix::fs::PermissionsExt};

use harness::{eventually, tools};
use lictor_api::types::{
    config_entry::unapplied::WARNING_HEADER,
    replication::{DatacenterRole, FOLLOW_CA_COMMAND, FOLLOW_PATH, FollowPlan},
};
use serde_json::{Value, json};

use super::{
    acl::{
        KEY_RULES, REPLICATION_RULES, TestToken, can_write_key, primary_with_acls,
        replicating_with, with_acls,
    },
    member::{MANAGEMENT, Member, assert_response, intention, merged},
};
use crate::stays;

/// Asserts that a write through `secondary` fails with `reason`, and that `primary` is unchanged.
#[track_caller]
fn assert_write_is_stopped(secondary: &Member, primary: &Member, reason: &str) {
    let before = primary.entries();
    let response = secondary.send("PUT /v1/config", &intention("stopped", "allow"));
    assert!(!response.status.is_success());
    assert!(response.text().contains(reason), "{}", response.text());
    assert_eq!(primary.entries(), before);
}

fn is_new_primary(secondary: &Member) -> bool {
    let plan: FollowPlan = serde_json::from_value(secondary.get(FOLLOW_PATH)).unwrap();
    plan.is_new_primary
}

#[test]
fn weak_or_deleted_replication_token_stops_replication() {
    let primary = primary_with_acls();
    for destination in ["db", "cache"] {
        primary.write(&intention(destination, "allow"));
    }
    let replication = TestToken::global(&primary, "replication", REPLICATION_RULES);
    let secondary = primary.secondary("dc2", &replicating_with(&replication.secret));
    secondary.wait_for_status(&replication.path, 200);
    let check_copy_is_frozen = |new_destination: &str| {
        let copy = primary.entries();
        secondary.wait_for_error();
        primary.write(&intention(new_destination, "allow"));
        stays("the copy is unchanged", || secondary.entries() == copy);
    };

    // With these rules, a filtered list would contain `db` and omit `cache`.
    replication.set_rules(&primary, r#"service "db" { policy = "read" intentions = "read" }"#);
    check_copy_is_frozen("queue");
    assert_eq!(secondary.status(&replication.path), 200, "ACL data stays too");
    let unreplicated = secondary.send("PUT /v1/config", &intention("late", "allow"));
    assert!(unreplicated.status.is_success() && primary.allows("late"));
    assert!(
        unreplicated.headers[WARNING_HEADER].to_str().unwrap().contains("not replicated it yet")
    );

    replication.set_rules(&primary, REPLICATION_RULES);
    secondary.wait_until_current();
    secondary.wait_for_entries_of(&primary);

    primary.delete(&replication.path);
    check_copy_is_frozen("search");

    secondary.must_run(&format!("acl set-agent-token replication {MANAGEMENT}"));
    secondary.wait_for_entries_of(&primary);
}

#[test]
fn wiped_primary_replaces_nothing_until_it_is_accepted() {
    const REASON: &str = "was wiped or replaced";
    let mut primary = primary_with_acls();
    primary.write(&intention("db", "allow"));
    let old_token = TestToken::global(&primary, "old", KEY_RULES);
    // The wiped primary accepts this token again, so only its cluster ID can stop replication.
    let mut secondary = primary.secondary("dc2", &replicating_with(MANAGEMENT));
    secondary.wait_for_status(&old_token.path, 200);
    let copy = secondary.entries();

    primary.wipe();
    primary.wait_for_status("/v1/acl/token/self", 200);
    let new_token = TestToken::global(&primary, "new", KEY_RULES);
    // The new primary overtakes the index of the copy.
    for number in 0..20 {
        primary.write(&intention(&format!("service-{number}"), "allow"));
    }
    let check_nothing_is_replaced = |secondary: &Member| {
        secondary.wait_for_failure(REASON);
        secondary.wait_for_report("stopped ACL replication", |report| {
            report.acls.as_ref().is_some_and(|progress| progress.error.contains(REASON))
        });
        assert_eq!(secondary.entries(), copy);
        assert_eq!(secondary.status(&old_token.policy_path()), 200);
        assert!(can_write_key(secondary, &old_token.secret));
        let write = secondary.send_as(&new_token.secret, "PUT /v1/kv/probe", &json!(1));
        assert!(!write.status.is_success());
        assert_write_is_stopped(secondary, &primary, REASON);
    };
    check_nothing_is_replaced(&secondary);
    secondary.restart();
    check_nothing_is_replaced(&secondary);

    assert!(is_new_primary(&secondary));
    secondary.must_run("operator replication follow -yes");
    secondary.wait_for_entries_of(&primary);
    secondary.wait_until_current();
    secondary.wait_for_status(&new_token.path, 200);
    assert!(can_write_key(&secondary, &new_token.secret));
    eventually("the old token to be refused", || {
        (!can_write_key(&secondary, &old_token.secret)).then_some(())
    });
    check_new_ca_needs_its_own_confirmation(&secondary, &primary);

    let backups = secondary.backup_files();
    let [backup] = backups.as_slice() else { panic!("expected one backup: {backups:?}") };
    assert_eq!(fs::metadata(backup).unwrap().permissions().mode() & 0o777, 0o600);
    let saved: Vec<Value> = serde_json::from_slice(&fs::read(backup).unwrap()).unwrap();
    assert_eq!(saved.len(), copy.len());
    assert!(!secondary.allows("db"));
    secondary.must_run(&format!("config write {}", backup.file_name().unwrap().display()));
    assert!(secondary.allows("db") && primary.allows("db"));
}

fn check_new_ca_needs_its_own_confirmation(secondary: &Member, primary: &Member) {
    let trust_domain = |member: &Member| member.get("/v1/connect/ca/roots")["TrustDomain"].clone();
    secondary.wait_for_report("advice to accept the CA", |report| {
        report.problems.iter().any(|problem| problem.fix.contains(FOLLOW_CA_COMMAND))
    });
    assert_ne!(trust_domain(secondary), trust_domain(primary));
    secondary.must_run("operator replication follow-ca -yes");
    assert_eq!(trust_domain(secondary), trust_domain(primary));
}

#[test]
fn primary_with_an_older_data_directory_replaces_nothing_until_it_is_accepted() {
    const REASON: &str = "has lost writes";
    let mut primary = Member::primary(&json!({}));
    primary.write(&intention("db", "deny"));
    let secondary = primary.secondary("dc2", &json!({}));
    let (data, older) = (primary.data_dir(), primary.agent.dir().join("older"));
    primary.kill();
    tools::must("cp", &["-a", data.to_str().unwrap(), older.to_str().unwrap()]);
    primary.restart();
    for number in 0..20 {
        primary.write(&intention(&format!("service-{number}"), "deny"));
    }
    secondary.wait_for_entries_of(&primary);
    let copy = secondary.entries();

    primary.kill();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&older, &data).unwrap();
    primary.restart();
    secondary.wait_for_failure(REASON);
    // The lost writes are still missing after the primary overtakes the index of the copy.
    for _ in 0..20 {
        for action in ["allow", "deny"] {
            primary.write(&intention("db", action));
        }
    }
    assert_write_is_stopped(&secondary, &primary, REASON);
    stays("the copy is unchanged", || secondary.entries() == copy);

    assert!(is_new_primary(&secondary));
    secondary.must_run("operator replication follow -yes");
    secondary.wait_for_entries_of(&primary);
    assert_eq!(secondary.entries().len(), 1);
    secondary.write(&intention("cache", "deny"));
    assert!(!secondary.allows("cache"));
}

#[test]
fn rollback_of_the_primary_is_detected_after_its_index_has_caught_up() {
    let mut primary = Member::primary(&json!({}));
    let mut secondary = primary.secondary("dc2", &json!({}));
    let (data, older) = (primary.data_dir(), primary.agent.dir().join("older"));
    primary.kill();
    tools::must("cp", &["-a", data.to_str().unwrap(), older.to_str().unwrap()]);
    primary.restart();
    primary.wait_for_route_to("dc2");
    primary.write(&intention("db", "deny"));
    secondary.wait_for_entries_of(&primary);

    secondary.kill();
    primary.kill();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&older, &data).unwrap();
    primary.restart();
    for number in 0..40 {
        primary.write(&intention(&format!("service-{number}"), "deny"));
    }
    secondary.restart();
    secondary.wait_for_failure("has lost writes");
    assert!(!secondary.allows("db") && primary.allows("db"));
}

#[test]
fn own_acl_data_is_replaced_only_after_a_review() {
    let primary = primary_with_acls();
    let own_management = json!({"tokens": {"initial_management": MANAGEMENT}});
    let mut joining = primary.federate("dc2", "dc2", &with_acls(&own_management));
    joining.wait_for_status("/v1/acl/token/self", 200);
    let own = TestToken::global(&joining, "own", KEY_RULES);
    let secondary = merged(replicating_with(MANAGEMENT), &json!({"primary_datacenter": "dc1"}));
    joining.restart_with(&secondary);

    joining.wait_for_failure("has ACL data of its own");
    assert!(can_write_key(&joining, &own.secret));
    assert!(is_new_primary(&joining));
    joining.must_run("operator replication follow -yes");
    joining.wait_for_status(&own.policy_path(), 404);
    joining.wait_until_current();
}

#[test]
fn independent_secondary_accepts_a_new_primary_for_acls_only() {
    let mut primary = primary_with_acls();
    primary.write(&intention("db", "allow"));
    let old = TestToken::global(&primary, "old", KEY_RULES);
    let secondary = primary.secondary("dc2", &replicating_with(MANAGEMENT));
    secondary.wait_for_status(&old.path, 200);
    secondary.must_run("operator replication detach");
    let own = secondary.entries();

    primary.wipe();
    assert!(secondary.wait_for_failure("was wiped or replaced").fix.contains("-acl-only"));
    primary.wait_for_status("/v1/acl/token/self", 200);
    let new = TestToken::global(&primary, "new", KEY_RULES);
    secondary.must_run("operator replication follow -acl-only -yes");
    secondary.wait_for_status(&new.path, 200);
    assert_eq!(secondary.report().role, DatacenterRole::Independent);
    assert_eq!(secondary.entries(), own);
}

#[test]
fn down_policy_decides_about_cached_tokens_but_allows_no_unknown_one() {
    let mut primary = primary_with_acls();
    let [cached, unknown] =
        ["cached", "unknown"].map(|it| TestToken::global(&primary, it, KEY_RULES));
    let [denying, allowing] = [("dc2", "deny"), ("dc3", "allow")].map(|(name, down_policy)| {
        let tokens = json!({"replication": MANAGEMENT});
        let acl = json!({"down_policy": down_policy, "token_ttl": "1s", "tokens": tokens});
        let secondary = primary.secondary(name, &with_acls(&acl));
        assert!(can_write_key(&secondary, &cached.secret));
        secondary
    });
    primary.kill();
    eventually("the cached token to be refused", || {
        (!can_write_key(&denying, &cached.secret)).then_some(())
    });
    let response = allowing.send_as(&unknown.secret, "PUT /v1/kv/probe", &json!(1));
    assert_response(&response, 403, &["ACL not found", r#""dc1" is unreachable"#]);
    assert!(can_write_key(&allowing, &cached.secret));
}

#[test]
fn snapshot_restores_end_with_the_entries_of_the_primary() {
    let primary = Member::primary(&json!({}));
    primary.write(&intention("db", "deny"));
    let secondary = primary.secondary("dc2", &json!({}));
    for member in [&primary, &secondary] {
        member.must_run("snapshot save backup.snap");
    }
    primary.write(&intention("db", "allow"));
    primary.write(&intention("cache", "deny"));
    secondary.wait_for_entries_of(&primary);

    let output = secondary.must_run("snapshot restore backup.snap");
    assert!(output.contains("primary datacenter: config entries and intentions"), "{output}");
    assert!(secondary.allows("db") && !secondary.allows("cache"));

    primary.must_run("snapshot restore backup.snap");
    secondary.wait_for_entries_of(&primary);
    assert!(!secondary.allows("db") && secondary.allows("cache"));

    secondary.wait_until_current();
    secondary.write(&intention("queue", "deny"));
    assert!(!secondary.allows("queue") && !primary.allows("queue"));
}

#[test]
fn two_primaries_are_reported_and_keep_their_entries() {
    const REASON: &str = "both claim to be the primary";
    let first = Member::primary(&json!({}));
    let second = first.federate("dc2", "dc2", &json!({}));
    first.write(&intention("db", "deny"));
    second.write(&intention("cache", "deny"));
    for member in [&first, &second] {
        member.wait_for_warning(REASON);
        assert_eq!(member.report().role, DatacenterRole::Primary);
        eventually("the warning in the log", || {
            member.agent.process.log().contains(REASON).then_some(())
        });
    }
    assert!(!first.allows("db") && first.allows("cache"));
    assert!(second.allows("db") && !second.allows("cache"));
}

#[test]
fn secondaries_that_name_each_other_keep_waiting() {
    const REASON: &str = "is not a primary";
    let first = Member::server("dc1", "dc2", &json!({}));
    let second = first.federate("dc2", "dc1", &json!({}));
    for (member, other) in [(&first, &second), (&second, &first)] {
        member.wait_for_failure(REASON);
        assert_write_is_stopped(member, other, REASON);
        assert_eq!(member.report().role, DatacenterRole::Waiting);
        assert!(member.entries().is_empty());
    }
}
