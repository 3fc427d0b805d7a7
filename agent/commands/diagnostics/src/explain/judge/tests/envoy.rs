//! Calls whose source or destination has Envoy as its sidecar.

use serde_json::json;

use super::{DB, from_json, healthy_facts};
use crate::{
    diagnosis::{
        Finding, Verdict,
        probe::{PortState, SidecarProbe},
        traffic::Visible,
    },
    explain::{
        envoys::Envoys,
        facts::ExplainFacts,
        judge::{build_explain_report, evaluate_facts},
    },
};

const PROXY_ID: &str = "db-sidecar-proxy";

fn healthy_envoy() -> Envoys {
    Envoys { sampled: vec![("n1".to_owned(), PROXY_ID.to_owned())], ..Envoys::default() }
}

fn rejecting_envoy(side: &str, service: &str) -> Envoys {
    let failure = json!({"Side": side, "Service": service, "Result": "config_rejected",
        "Error": "cannot\u{1b} bind"});
    let problems = from_json(json!([{"Node": "n1", "ProxyID": PROXY_ID, "Failures": [failure]}]));
    Envoys { problems, ..healthy_envoy() }
}

fn close_port(facts: &mut ExplainFacts) {
    facts.shown.insert(DB.to_owned(), SidecarProbe::NoResponse(PortState::Closed));
}

fn find(facts: &ExplainFacts, subject: &str) -> Option<Finding> {
    evaluate_facts(facts).into_iter().find(|finding| finding.subject == subject)
}

#[test]
fn rejected_listener_of_the_destination_is_the_reported_cause() {
    let mut facts = healthy_facts();
    facts.destination.envoys = rejecting_envoy("inbound", "db");
    close_port(&mut facts);
    let report = build_explain_report(evaluate_facts(&facts), "web", "db");
    assert_eq!(report.verdict, Verdict::Broken);
    assert_eq!(
        report.summary,
        "web may not reach db: the proxy db-sidecar-proxy on n1: cannot bind"
    );
    let is_misleading = |it: &Finding| it.mend.starts_with("start") || it.subject == "way";
    assert!(!report.findings.iter().any(is_misleading), "{report:?}");
}

#[test]
fn only_problems_on_the_path_are_reported() {
    for (side, service, is_reported) in [
        ("outbound", "db", true),
        ("outbound", "web", true),
        ("outbound", "mail", false),
        ("inbound", "web", false),
    ] {
        let mut facts = healthy_facts();
        facts.source.envoys = rejecting_envoy(side, service);
        let verdict = find(&facts, "envoy").map(|finding| finding.verdict);
        assert_eq!(verdict, is_reported.then_some(Verdict::Broken), "{side} {service}");
    }
    let mut facts = healthy_facts();
    facts.destination.envoys = rejecting_envoy("outbound", "db");
    assert_eq!(find(&facts, "envoy"), None);
}

#[test]
fn source_without_a_public_listener_is_not_reported_as_stopped() {
    let mut facts = healthy_facts();
    let silent = json!({"Service": "web", "Node": "n1", "ProxyID": PROXY_ID});
    let value = from_json(json!({"Coverage": {"SilentProxies": [silent]}}));
    facts.traffic = Ok(Some(Visible { value, is_filtered: false }));
    facts.source.envoys = healthy_envoy();
    let findings = evaluate_facts(&facts);
    assert!(findings.iter().all(|finding| finding.verdict == Verdict::Ok), "{findings:?}");
    assert!(findings.iter().any(|it| it.text.starts_with("Envoy does not report traffic")));
    let report = format!("{:?}", build_explain_report(findings, "web", "db"));
    assert!(report.contains("The results are unknown"), "{report}");

    close_port(&mut facts);
    let stopped = find(&facts, "caller").unwrap();
    assert_eq!(stopped.verdict, Verdict::Broken);
    assert_eq!(stopped.mend, "start it on n1: lictor connect envoy -sidecar-for db");

    facts.source.envoys = rejecting_envoy("inbound", "web");
    let running = find(&facts, "caller").unwrap();
    assert!(running.verdict == Verdict::Warning && running.text.ends_with("cannot bind"));
}

#[test]
fn envoy_without_a_key_is_not_reported_as_stopped() {
    let mut facts = healthy_facts();
    close_port(&mut facts);
    facts.source.envoys = rejecting_envoy("outbound", "");
    let rule = lictor_api::types::security::Rule::PlaintextKeys;
    facts.source.envoys.problems[0].failures[0].error = rule.cite("no TLS");
    let finding = find(&facts, "caller").unwrap();
    assert!(
        finding.text.contains(rule.name()) && finding.mend.contains("exceptions"),
        "{finding:?}"
    );
}

#[test]
fn envoy_without_tls_1_3_is_still_a_sidecar() {
    let mut facts = healthy_facts();
    facts.destination.envoys = healthy_envoy();
    facts.shown.insert(DB.to_owned(), SidecarProbe::NotSidecar);
    assert_eq!(find(&facts, "certificate").unwrap().verdict, Verdict::Warning);
}

#[test]
fn failed_handshake_with_envoy_points_to_the_intentions() {
    let observe = |source: &str| {
        let failures = json!([{"Reason": "handshake_failed", "Count": 9}]);
        let row = json!({"Source": source, "Destination": "db", "Status": "failing",
            "Recent": {"Requests": 9, "Errors": 9, "Failures": failures},
            "SecondsSinceFailure": 1, "HasLastCallFailed": true});
        let mut facts = healthy_facts();
        let value = from_json(json!({"Seconds": 900, "Rows": [row]}));
        facts.traffic = Ok(Some(Visible { value, is_filtered: false }));
        facts.destination.envoys = healthy_envoy();
        find(&facts, "traffic").unwrap()
    };
    assert!(observe("web").mend.contains("intention"));
    assert_eq!(observe("mail").verdict, Verdict::Ok);
}
