//! Findings for targets in other datacenters.

use std::sync::Arc;

use serde_json::{Value, json};

use super::{
    assert_fault_is_reported, explain_summary, from_json, healthy_facts,
    routing::{allowed_split, route_to},
};
use crate::{
    diagnosis::{FetchError, Fetched, Verdict, traffic::Visible},
    explain::{
        facts::{ExplainFacts, RemoteTarget, UpstreamChoice},
        judge::evaluate_facts,
        remote_facts::{add_targets, select_calls},
        upstream::registered_choice,
    },
};

const UNREACHABLE: &str = "datacenter \"dc2\" is unreachable";

fn target(datacenter: &str, healthy: u32) -> Value {
    json!({"Service": "db", "Datacenter": datacenter, "Healthy": healthy})
}

fn unreachable_target(healthy: u32) -> Value {
    let mut target = target("dc2", healthy);
    (target["Problem"], target["Fix"]) = (json!(UNREACHABLE), json!("check its leader"));
    target
}

/// Registers `upstreams` for the source, and selects one of them.
fn declare(facts: &mut ExplainFacts, upstreams: Value) {
    let sidecar = &mut facts.source.endpoints.as_mut().unwrap()[0];
    Arc::make_mut(&mut sidecar.node).datacenter = "dc1".to_owned();
    Arc::make_mut(&mut sidecar.service).proxy.upstreams = from_json(upstreams);
    facts.upstream = registered_choice(facts).unwrap();
}

fn upstream(datacenter: &str) -> Value {
    json!({"DestinationName": "db", "Datacenter": datacenter, "LocalBindPort": 5000})
}

/// Gives each reachable remote target a healthy instance, and the decision `is_allowed`.
fn respond(facts: &mut ExplainFacts, is_allowed: &Fetched<bool>) {
    let calls = select_calls(facts.explanation().unwrap());
    let targets = calls.into_iter().map(|call| RemoteTarget {
        call,
        entries: healthy_facts().destination,
        inbound: is_allowed.clone().map(|it| from_json(json!({"Decision": {"Allowed": it}}))),
    });
    add_targets(facts, targets.collect());
}

/// Sends all calls to `target` in dc2. The local datacenter has no such service.
fn call_dc2(facts: &mut ExplainFacts, target: &Value, is_allowed: &Fetched<bool>) {
    declare(facts, json!([upstream("dc2")]));
    (facts.destination.instances, facts.destination.endpoints) = (Ok(Vec::new()), Ok(Vec::new()));
    route_to(facts, &json!([{"Percent": 100, "Targets": [target]}]));
    respond(facts, is_allowed);
}

/// Adds a failover from a healthy local target to `standby`.
fn add_standby(facts: &mut ExplainFacts, standby: &Value, is_allowed: &Fetched<bool>) {
    route_to(facts, &json!([allowed_split(100, &json!([target("", 1), standby]))]));
    respond(facts, is_allowed);
}

#[track_caller]
fn assert_has_text(facts: &ExplainFacts, text: &str) {
    let findings = evaluate_facts(facts);
    assert!(findings.iter().any(|finding| finding.text.contains(text)), "{text}: {findings:?}");
}

#[test]
fn remote_upstream_is_checked_in_its_datacenter() {
    let mut facts = healthy_facts();
    facts.allowed = Ok(from_json(json!({"Allowed": false})));
    call_dc2(&mut facts, &target("dc2", 1), &Ok(true));
    assert_eq!(explain_summary(&facts), "web reaches db");
    assert_has_text(&facts, "127.0.0.1:5000 on n1 forwards to db in datacenter dc2");
    assert_has_text(&facts, "in datacenter dc2, 1 of 1 sidecars of db are healthy");

    let denied = "in datacenter dc2, no intention matches, and the default denies it";
    assert_fault_is_reported(Verdict::Broken, denied, |facts| {
        call_dc2(facts, &target("dc2", 1), &Ok(false));
    });
    assert_fault_is_reported(Verdict::Unknown, "the token is not valid there", |facts| {
        call_dc2(facts, &target("dc2", 1), &Err(FetchError::UnknownToken));
    });
    assert_fault_is_reported(Verdict::Broken, "in datacenter dc2, no service db is", |facts| {
        call_dc2(facts, &target("dc2", 0), &Ok(true));
        let entries = &mut facts.remote[0].entries;
        (entries.instances, entries.endpoints) = (Ok(Vec::new()), Ok(Vec::new()));
    });
}

#[test]
fn unreachable_datacenter_is_named_and_gets_no_request() {
    for (healthy, verdict) in [(0, Verdict::Broken), (1, Verdict::Warning)] {
        let mut facts = healthy_facts();
        call_dc2(&mut facts, &unreachable_target(healthy), &Ok(true));
        assert!(facts.remote.is_empty());
        let mut findings = evaluate_facts(&facts);
        findings.retain(|finding| finding.verdict != Verdict::Ok);
        let [finding] = &findings[..] else { panic!("{findings:?}") };
        assert_eq!((finding.verdict, &*finding.mend), (verdict, "check its leader"));
        assert!(finding.text.contains(UNREACHABLE), "{finding:?}");
    }
}

#[test]
fn broken_failover_target_is_reported_while_the_local_one_is_healthy() {
    let no_token = Err(FetchError::UnknownToken);
    for (standby, is_allowed, verdict, text) in [
        (target("dc2", 1), Ok(true), Verdict::Ok, ""),
        (target("dc2", 0), Ok(true), Verdict::Warning, "dc2 has no healthy instance"),
        (unreachable_target(0), Ok(true), Verdict::Warning, "cannot take over: datacenter"),
        (unreachable_target(1), Ok(true), Verdict::Warning, "may be outdated: datacenter"),
        (target("dc2", 1), no_token, Verdict::Warning, "db in datacenter dc2 are not checked"),
        (target("dc2", 1), Ok(false), Verdict::Broken, "when db in datacenter dc2 takes over"),
    ] {
        assert_fault_is_reported(verdict, text, |facts| add_standby(facts, &standby, &is_allowed));
    }
}

#[test]
fn failover_names_the_active_and_the_next_target() {
    let mut facts = healthy_facts();
    add_standby(&mut facts, &target("dc2", 1), &Ok(true));
    assert_has_text(&facts, "db gets the traffic now, and db in datacenter dc2 follows");

    let targets = json!([target("", 0), unreachable_target(1), target("dc3", 1), target("dc4", 1)]);
    route_to(&mut facts, &json!([{"Percent": 100, "Targets": targets, "ActiveTarget": 2}]));
    respond(&mut facts, &Ok(true));
    let order = "db in datacenter dc3 gets the traffic now, and db in datacenter dc4 follows";
    assert_has_text(&facts, &format!("failover is active; {order}"));
}

#[test]
fn local_upstream_takes_precedence_and_warns_about_failing_calls_of_other_upstreams() {
    let mut facts = healthy_facts();
    declare(&mut facts, json!([upstream("dc2"), upstream("dc1")]));
    assert!(facts.upstream.is_plain());
    route_to(&mut facts, &json!([allowed_split(100, &json!([target("", 1)]))]));
    let counts =
        json!({"Requests": 9, "Errors": 9, "Failures": [{"Reason": "dial_failed", "Count": 9}]});
    let row = json!({"Source": "web", "Destination": "db", "DestinationDatacenter": "dc3",
        "Status": "failing", "Recent": counts});
    let value = from_json(json!({"Rows": [row]}));
    facts.traffic = Ok(Some(Visible { value, is_filtered: false }));
    assert_eq!(
        explain_summary(&facts),
        "The mesh allows web to call db, but check this first: calls from web to db in datacenter \
         dc3 fail"
    );
    assert_has_text(&facts, "-upstream-datacenter dc2");
}

#[test]
fn reports_unusable_prepared_query_upstreams() {
    let query = |datacenter: &str| {
        let mut upstream = upstream(datacenter);
        upstream["DestinationType"] = json!("prepared_query");
        json!([upstream])
    };
    assert_fault_is_reported(Verdict::Broken, "runs in the sidecar's own datacenter", |facts| {
        declare(facts, query("dc2"));
    });
    assert_fault_is_reported(Verdict::Broken, "no prepared query db exists", |facts| {
        declare(facts, query(""));
        facts.routing = Err(FetchError::Rejected("Query not found".to_owned()));
    });
    assert_fault_is_reported(Verdict::Warning, "an upstream for the prepared query far", |facts| {
        facts.upstream = UpstreamChoice { query: Some("far".to_owned()), ..Default::default() };
    });
}
