//! Findings for live traffic and for targets without instances.

use serde_json::{Value, json};

use super::{assert_fault_is_reported, from_json, healthy_facts};
use crate::{
    diagnosis::{
        Verdict,
        traffic::{Visible, no_leader},
    },
    doctor::{facts::DoctorFacts, judge::evaluate_facts},
};

fn row(source: &str, destination: &str, status: &str, errors: u64) -> Value {
    let failures = json!([{"Reason": "http_500", "Count": errors}]);
    json!({
        "Source": source, "Destination": destination, "Upstream": destination, "Subset": "v2",
        "Route": "1", "Status": status, "Failures": failures, "SecondsSinceFailure": 90,
        "Recent": {"Requests": 100, "Errors": errors, "Failures": failures},
    })
}

fn observe(facts: &mut DoctorFacts, summary: Value) {
    facts.traffic = Ok(Some(Visible { value: from_json(summary), is_filtered: false }));
}

#[test]
fn failing_calls_are_broken_and_denied_calls_are_a_warning() {
    let text = "5 of 100 calls from web to subset v2 of api over route 1 failed";
    for (status, verdict) in [("failing", Verdict::Broken), ("denied", Verdict::Warning)] {
        assert_fault_is_reported(verdict, text, |facts| {
            let rows = [row("job", "api", status, 2), row("web", "api", status, 5)];
            observe(facts, json!({"Rows": rows}));
        });
    }
    assert_fault_is_reported(Verdict::Warning, "failed 90 s ago", |facts| {
        let mut idle = row("job", "api", "idle", 0);
        idle["HasLastCallFailed"] = json!(true);
        observe(facts, json!({"Rows": [idle]}));
    });
}

#[test]
fn failing_services_are_listed_up_to_a_limit() {
    let mut facts = healthy_facts();
    let rows = Vec::from_iter((1..=8).map(|n| row("web", &format!("api-{n}"), "failing", n)));
    observe(&mut facts, json!({"Rows": rows}));
    let mut findings = evaluate_facts(&facts);
    findings.retain(|finding| finding.subject == "traffic");
    assert_eq!(findings[0].mend, "run lictor top api-8, and lictor explain web api-8");
    assert_eq!(findings.len(), 6);
    assert_eq!(findings[5].text, "3 more services have failing calls");
}

#[test]
fn recovered_calls_and_silent_proxies_are_no_problem() {
    let mut facts = healthy_facts();
    let coverage = json!({"SilentProxies": [{"Service": "db", "Node": "n1", "ProxyID": "p"}]});
    observe(&mut facts, json!({"Rows": [row("web", "api", "recovered", 5)], "Coverage": coverage}));
    let findings = evaluate_facts(&facts);
    assert!(findings.iter().all(|finding| finding.verdict == Verdict::Ok), "{findings:?}");
    assert!(findings.iter().any(|finding| finding.text.contains("1 of 1 proxies do not report")));
}

#[test]
fn empty_target_is_broken_if_its_filter_matches_nothing_or_calls_fail() {
    let empty = |facts: &mut DoctorFacts, instances: u32| {
        let target = json!({"Upstream": "api", "Route": "default", "Percent": 100, "Service": "api",
            "Subset": "v2", "Filter": "x == 2", "ServiceInstances": instances});
        let value = from_json(json!([target]));
        facts.empty_targets = Ok(Some(Visible { value, is_filtered: false }));
    };
    assert_fault_is_reported(Verdict::Broken, "0 of 3 instances: x == 2", |facts| empty(facts, 3));
    assert_fault_is_reported(Verdict::Warning, "no healthy instance", |facts| empty(facts, 0));

    let mut facts = healthy_facts();
    empty(&mut facts, 0);
    observe(&mut facts, json!({"Rows": [row("web", "api", "failing", 100)]}));
    let findings = evaluate_facts(&facts);
    let first = findings.iter().find(|finding| finding.verdict == Verdict::Broken).unwrap();
    assert!(first.text.ends_with("which has no healthy instance"), "{first:?}");
}

#[test]
fn missing_evidence_is_reported_as_not_checked() {
    assert_fault_is_reported(Verdict::Warning, "not checked", |facts| {
        (facts.traffic, facts.empty_targets) = (Ok(None), Ok(None));
    });
    assert_fault_is_reported(Verdict::Unknown, "not checked", |facts| facts.traffic = no_leader());
    assert_fault_is_reported(Verdict::Unknown, "not checked", |facts| {
        facts.traffic = Ok(Some(Visible { is_filtered: true, ..Visible::default() }));
    });
}

#[test]
fn http_on_a_tcp_port_is_shown_with_its_fix() {
    let mut facts = healthy_facts();
    let mut carrying = row("web", "api", "ok", 0);
    carrying["CarriesHTTP"] = json!(true);
    observe(&mut facts, json!({"Rows": [carrying, row("web", "db", "ok", 0)]}));
    let findings = evaluate_facts(&facts);
    let hint =
        findings.iter().find(|finding| finding.text.contains("`appProtocol: http`")).unwrap();
    assert!(hint.text.starts_with("the connections to api carry HTTP"), "{hint:?}");
}
