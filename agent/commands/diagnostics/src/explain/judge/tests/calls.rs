//! Findings from live traffic, sidecar reports and the health of the caller's sidecars.

use serde_json::{Value, json};

use super::{
    DB, DOMAIN, NOW, assert_fault_is_reported, explain_summary, from_json, health_entry_json,
    healthy_facts,
    routing::{allowed_split, route_to},
    worst_finding,
};
use crate::{
    diagnosis::{
        Verdict,
        probe::{PortState, SidecarProbe},
        traffic::{Visible, no_leader},
    },
    explain::{facts::ExplainFacts, judge::evaluate_facts, rows::needs_second_read},
};

/// Returns a row of 100 calls to `db`, whose last call failed a second ago.
fn row(source: &str, reason: &str, errors: u64) -> Value {
    let status = if reason.contains("denied") { "denied" } else { "failing" };
    let failures = json!([{"Reason": reason, "Count": errors}]);
    json!({
        "Source": source, "Destination": "db", "Upstream": "db", "Route": "default",
        "Status": status, "Requests": 100, "Errors": errors, "Failures": failures,
        "Recent": {"Requests": 100, "Errors": errors, "Failures": failures},
        "SecondsSinceFailure": 1, "HasLastCallFailed": true,
    })
}

fn with(mut value: Value, field: &str, content: Value) -> Value {
    value[field] = content;
    value
}

fn healthy_split() -> Value {
    allowed_split(100, &json!([{"Service": "db", "Healthy": 1}]))
}

fn observe(facts: &mut ExplainFacts, split: Value, rows: &[Value]) {
    route_to(facts, &json!([split]));
    let value = from_json(json!({"Seconds": 900, "Rows": rows}));
    facts.traffic = Ok(Some(Visible { value, is_filtered: false }));
}

fn verdict(split: Value, rows: &[Value], has_request: bool) -> Verdict {
    let (verdict, _) = worst_finding(|facts| {
        observe(facts, split, rows);
        facts.has_request = has_request;
    });
    verdict
}

fn report_inbound(facts: &mut ExplainFacts, source: &str, result: &str, error: &str) {
    facts.reported = from_json(json!([{
        "TimestampSeconds": NOW, "Side": "inbound", "Service": "db", "Result": result,
        "Identity": format!("spiffe://{DOMAIN}/ns/default/dc/dc1/svc/{source}"), "Error": error,
    }]));
}

fn silence_source(facts: &mut ExplainFacts) {
    let proxy = json!({"Service": "web", "Node": "n1", "ProxyID": "db-sidecar-proxy"});
    let value = from_json(json!({"Coverage": {"SilentProxies": [proxy]}}));
    facts.traffic = Ok(Some(Visible { value, is_filtered: false }));
}

#[test]
fn failing_canary_is_broken_until_it_recovers_or_is_rolled_back() {
    let canary = with(row("web", "http_500", 5), "Subset", json!("v2"));
    let split = allowed_split(5, &json!([{"Service": "db", "Subset": "v2", "Healthy": 1}]));
    let text = "5 of 100 calls from web to subset v2 of db over the default route failed in the \
                last minute, 5 of them with http_500";
    let rows = [canary.clone()];
    assert_fault_is_reported(Verdict::Broken, text, |facts| observe(facts, split.clone(), &rows));
    assert_eq!(verdict(healthy_split(), &rows, false), Verdict::Warning);
    assert_eq!(verdict(split, &[with(canary, "Status", json!("recovered"))], false), Verdict::Ok);
}

#[test]
fn failure_quotes_the_destination_sidecar_and_suggests_the_protocol() {
    let mut facts = healthy_facts();
    observe(&mut facts, healthy_split(), &[row("web", "upstream_reset", 100)]);
    facts.routing.as_mut().unwrap().as_mut().unwrap().protocol = "grpc".to_owned();
    report_inbound(&mut facts, "web", "upstream_reset", "the application: bad frame");
    let finding = evaluate_facts(&facts).pop().unwrap();
    assert!(finding.text.ends_with("db reports: the application: bad frame"), "{finding:?}");
    assert!(finding.mend.contains("Protocol = \"http\""), "{finding:?}");
    assert!(explain_summary(&facts).starts_with("Calls to db fail: "));
}

#[test]
fn failed_connections_between_ip_families_name_both() {
    let mut facts = healthy_facts();
    observe(&mut facts, healthy_split(), &[row("web", "connect_failed", 100)]);
    let advice = |facts: &ExplainFacts| {
        evaluate_facts(facts).into_iter().any(|it| it.mend.contains("db has IPv6 addresses"))
    };
    assert!(!advice(&facts));
    let sidecar = &mut facts.destination.endpoints.as_mut().unwrap()[0].service;
    "fd00::2".clone_into(&mut std::sync::Arc::make_mut(sidecar).address);
    assert!(advice(&facts));
}

#[test]
fn failures_that_the_configuration_has_fixed_count_only_if_they_continue() {
    for reason in ["denied", "no_endpoints"] {
        let mut facts = healthy_facts();
        observe(&mut facts, healthy_split(), &[row("web", reason, 100)]);
        assert!(needs_second_read(&facts));
        facts.earlier_rows = Some(facts.traffic_rows().to_vec());
        let summary = explain_summary(&facts);
        assert!(summary.starts_with("The mesh allows web to call db, but"), "{summary}");
        assert!(summary.contains("the last call failed 1 s ago"), "{summary}");
        facts.earlier_rows = Some(vec![from_json(row("web", reason, 90))]);
        assert!(explain_summary(&facts).starts_with("Calls to db fail: "), "{reason}");
    }
}

#[test]
fn failures_at_pods_with_another_name_belong_to_their_service() {
    let rows = [with(row("web", "dial_failed", 100), "Destination", json!("green"))];
    for (pods, expected) in [("green", Verdict::Broken), ("blue", Verdict::Warning)] {
        let targets = json!([{"Service": "db", "Healthy": 1, "PodServices": [pods]}]);
        assert_eq!(verdict(allowed_split(100, &targets), &rows, false), expected, "{pods}");
    }
}

#[test]
fn rejections_by_attached_routes_are_compared_with_the_current_rules() {
    let rule = |conditions, split| json!({"Name": "db.shop/1", "Conditions": conditions, "Splits": [split]});
    let (all, some) = (rule("", healthy_split()), rule("method is PUT", healthy_split()));
    let invalid = rule("", json!({"Percent": 100, "ErrorStatus": 500}));
    let failure = |reason, route: &str| with(row("web", reason, 100), "Route", json!(route));
    let (unmatched, rejected) = (failure("no_route", ""), failure("invalid_route", "db.shop/1"));
    for (rules, has_request, row, expected) in [
        (json!([some]), false, &unmatched, Some(Verdict::Broken)),
        (json!([some, all]), false, &unmatched, Some(Verdict::Warning)),
        (json!([some]), true, &unmatched, None),
        (json!([]), true, &unmatched, Some(Verdict::Broken)),
        (json!([]), true, &failure("request_timeout", "db.shop/1"), None),
        (json!([invalid]), false, &rejected, Some(Verdict::Broken)),
        (json!([all]), false, &rejected, Some(Verdict::Warning)),
    ] {
        let mut facts = healthy_facts();
        observe(&mut facts, healthy_split(), std::slice::from_ref(row));
        let routing = json!({"Protocol": "http", "Routes": rules, "Attached": {}});
        (facts.routing, facts.has_request) = (Ok(Some(from_json(routing))), has_request);
        let findings = evaluate_facts(&facts).into_iter();
        let traffic = findings.filter(|it| it.subject == "traffic" && it.verdict > Verdict::Ok);
        assert_eq!(traffic.map(|it| it.verdict).max(), expected, "{rules} {has_request} {row}");
    }
}

#[test]
fn attached_routes_that_forward_nothing_are_reported() {
    let forwarding = json!({"Name": "db.shop/1", "Splits": [healthy_split()]});
    let redirect = json!({"Name": "db.shop/2", "RedirectStatus": 301});
    for (rules, attached, expected) in [
        (json!([forwarding, redirect]), json!({}), Verdict::Ok),
        (json!([redirect]), json!({}), Verdict::Warning),
        (json!([forwarding]), json!({"ExceededLimit": "Cluster"}), Verdict::Broken),
    ] {
        let mut facts = healthy_facts();
        let routing = json!({"Protocol": "http", "Routes": rules, "Attached": attached});
        facts.routing = Ok(Some(from_json(routing)));
        let findings = evaluate_facts(&facts).into_iter().filter(|it| it.subject == "route");
        assert_eq!(findings.map(|it| it.verdict).max(), Some(expected), "{rules} {attached}");
    }
}

#[test]
fn denials_that_the_configuration_does_not_show_are_broken() {
    let external = [row("web", "external_denied", 100)];
    assert_eq!(verdict(healthy_split(), &external, false), Verdict::Broken);
    let tcp = with(healthy_split(), "IsHttp", json!(false));
    let tcp = with(tcp, "HasExternalAuthorization", json!(true));
    assert_eq!(verdict(tcp, &[row("web", "denied", 100)], false), Verdict::Broken);
}

#[test]
fn request_ignores_other_routes_and_denials_of_other_paths() {
    let other_route = [with(row("web", "http_500", 100), "Route", json!("1"))];
    assert_eq!(verdict(healthy_split(), &other_route, true), Verdict::Ok);
    assert_eq!(verdict(healthy_split(), &[row("web", "http_500", 100)], true), Verdict::Broken);

    let denied = [row("web", "denied", 50)];
    let request = json!({"Allowed": true, "Detail": "permission 2 allows all requests"});
    assert_eq!(verdict(with(healthy_split(), "Decision", request), &denied, true), Verdict::Ok);
    let any = json!({"Allowed": true, "DependsOnRequest": true});
    assert_eq!(verdict(with(healthy_split(), "Decision", any), &denied, false), Verdict::Warning);
}

#[test]
fn failures_of_other_callers_count_if_they_do_not_depend_on_the_caller() {
    let dead = row("job", "dial_failed", 100);
    let working = with(row("api", "", 0), "Status", json!("ok"));
    for (rows, expected) in [
        (vec![dead.clone()], Verdict::Broken),
        (vec![dead.clone(), row("api", "denied", 100)], Verdict::Broken),
        (vec![dead, working], Verdict::Ok),
        (vec![row("job", "denied", 100)], Verdict::Ok),
        (vec![row("job", "external_denied", 100)], Verdict::Warning),
    ] {
        assert_eq!(verdict(healthy_split(), &rows, false), expected, "{rows:?}");
    }
    assert_fault_is_reported(Verdict::Broken, "the calls of other services fail", |facts| {
        observe(facts, healthy_split(), &[row("job", "external_denied", 100)]);
        report_inbound(facts, "job", "external_denied", "the ext-authz service at x failed");
    });
}

#[test]
fn incomplete_evidence_prevents_a_claim_of_success() {
    let assert_doubt = |expected: &str, inject: fn(&mut ExplainFacts)| {
        let mut facts = healthy_facts();
        inject(&mut facts);
        let summary = explain_summary(&facts);
        assert!(summary.contains(expected) && !summary.contains("web reaches"), "{summary}");
    };
    assert_doubt("does not report traffic", silence_source);
    assert_doubt("not checked", |facts| facts.traffic = Ok(None));
    assert_doubt("not checked", |facts| facts.traffic = no_leader());
    assert_doubt("not checked", |facts| {
        facts.traffic = Ok(Some(Visible { is_filtered: true, ..Visible::default() }));
    });
    assert_doubt("failed: dial_failed: x", |facts| {
        report_inbound(facts, "web", "dial_failed", "x")
    });
    assert_doubt("the last call from web to db over the default route failed", |facts| {
        let idle = with(row("web", "dial_failed", 100), "Status", json!("idle"));
        observe(facts, healthy_split(), &[with(idle, "Recent", json!({}))]);
    });
}

#[test]
fn sidecar_of_the_caller_is_broken_unless_it_reports() {
    let make_critical = |facts: &mut ExplainFacts| {
        let check = json!({"CheckID": "c", "Name": "alive", "Status": "critical"});
        let entry = health_entry_json("db-sidecar-proxy", 21000, &check);
        facts.source.endpoints = Ok(from_json(json!([entry])));
    };
    let text = "0 of 1 sidecars of web are healthy: check \"alive\"";
    assert_fault_is_reported(Verdict::Warning, text, make_critical);
    assert_fault_is_reported(Verdict::Broken, text, |facts| {
        make_critical(facts);
        silence_source(facts);
    });
    assert_fault_is_reported(Verdict::Broken, "on n1 is stopped", |facts| {
        facts.shown.insert(DB.to_owned(), SidecarProbe::NoResponse(PortState::Closed));
        silence_source(facts);
    });
}

#[test]
fn outbound_failure_of_an_admin_port_needs_confirmation_by_the_source() {
    let list = json!([{"TimestampSeconds": NOW, "Side": "outbound", "Service": "db",
        "Result": "connect_failed", "Peer": "10.0.0.2:1"}]);
    let mut facts = healthy_facts();
    facts.failures = vec![("127.0.0.1:19000".to_owned(), Ok(from_json(list.clone())))];
    assert_eq!(explain_summary(&facts), "web reaches db");
    facts.are_sidecars_given = true;
    assert!(explain_summary(&facts).contains("may belong to another service"));
    facts.reported = from_json(list);
    assert!(explain_summary(&facts).contains("to 10.0.0.2:1 failed: connect_failed"));
}
