//! Findings for targets behind terminating gateways and mesh gateways.

use serde_json::{Value, json};

use super::{
    NOW, assert_fault_is_reported, explain_summary, from_json, health_entry_json, healthy_facts,
    routing::{allowed_split, route_to},
};
use crate::{
    diagnosis::{FetchError, Finding, Verdict, traffic::Visible},
    explain::{
        catalog::describe_instances,
        facts::{CatalogEntries, ExplainFacts, HopFacts, RemoteTarget},
        judge::evaluate_facts,
        remote_facts::{add_targets, select_calls},
    },
};

/// Returns a destination behind the gateway `egress`, with the fields of `changes`.
fn linked(changes: Value) -> Value {
    let mut target = json!({"Service": "db", "Healthy": 1, "Gateways": [egress(1)],
        "External": {"Healthy": 1, "Addresses": ["db.example.com:5432"], "IsDestination": true}});
    for (key, value) in changes.as_object().unwrap() {
        target[key] = value.clone();
    }
    target
}

fn egress(healthy: u32) -> Value {
    json!({"Kind": "terminating-gateway", "Name": "egress", "HealthyInstances": healthy,
        "UsesTLS": true})
}

fn unregistered(name: &str) -> CatalogEntries {
    CatalogEntries::new(name, Ok(Vec::new()), Ok(Vec::new()))
}

fn call(facts: &mut ExplainFacts, target: &Value) {
    facts.destination = unregistered("db");
    let is_local = target["Datacenter"].is_null();
    let routes = json!([{"Name": "default", "Splits": [allowed_split(100, &json!([target]))]}]);
    let routing = json!({"Protocol": "tcp", "IsDefaultChain": is_local, "Routes": routes});
    facts.routing = Ok(Some(from_json(routing)));
}

fn respond_from_dc2(facts: &mut ExplainFacts, target: &Value) {
    let inbound = allowed_split(100, &json!([target]));
    let targets = select_calls(facts.explanation().unwrap()).into_iter().map(|call| RemoteTarget {
        call,
        entries: unregistered("db"),
        inbound: Ok(from_json(inbound.clone())),
    });
    add_targets(facts, targets.collect());
}

#[track_caller]
fn assert_reaches_with(facts: &ExplainFacts, texts: &[&str]) {
    let findings = evaluate_facts(facts);
    assert_eq!(explain_summary(facts), "web reaches db", "{findings:?}");
    for text in texts {
        assert!(findings.iter().any(|finding| finding.text == *text), "{text}: {findings:?}");
    }
}

#[test]
fn linked_destination_needs_no_registration_or_sidecar() {
    let mut facts = healthy_facts();
    call(&mut facts, &linked(json!({})));
    let texts = [
        "the terminating gateway egress has 1 healthy instance",
        "db has a Destination, at db.example.com:5432",
        "web -> egress -> db",
        "no intention matches, and the default allows it",
    ];
    assert_reaches_with(&facts, &texts);
}

#[test]
fn recent_failover_replaces_the_preferred_path() {
    // A redirect leads from db to pg.
    for (service, datacenter, age, is_shown) in [
        ("pg", "", 5, true),
        ("pg", "", 90, false),
        ("pg", "dc2", 5, false),
        ("other", "", 5, false),
    ] {
        let mut facts = healthy_facts();
        let targets = json!([linked(json!({"Service": "pg"})), {"Service": "copy", "Healthy": 1}]);
        route_to(&mut facts, &json!([allowed_split(100, &targets)]));
        facts.reported = from_json(json!([{"TimestampSeconds": NOW - age, "Side": "outbound",
            "Service": service, "PeerDatacenter": datacenter, "Result": "failed_over",
            "Error": "refused"}]));
        let findings = evaluate_facts(&facts);
        for text in ["failed over: refused", "pg is preferred, but recent calls went to copy"] {
            let verdict = findings.iter().find(|it| it.text.ends_with(text)).map(|it| it.verdict);
            assert_eq!(verdict, is_shown.then_some(Verdict::Warning), "{findings:?}");
        }
        assert_eq!(findings.iter().all(|it| it.subject != "way"), is_shown, "{findings:?}");
    }
}

#[test]
fn terminating_gateway_is_not_probed_as_a_sidecar() {
    let mut row = health_entry_json("egress", 8443, &json!({"CheckID": "c", "Status": "passing"}));
    row["Service"]["Kind"] = json!("terminating-gateway");
    let entries = CatalogEntries::new("db", Ok(Vec::new()), Ok(from_json(json!([row]))));
    assert!(entries.endpoints.as_ref().unwrap().is_empty());
    assert_fault_is_reported(Verdict::Unknown, "'service:read'", |facts| {
        facts.destination = entries;
        facts.routing = Err(FetchError::Permission("'service:read'".to_owned()));
    });
}

#[test]
fn missing_or_refusing_gateway_breaks_the_path() {
    assert_fault_is_reported(Verdict::Broken, "no gateway runs", |facts| {
        let changes = json!({"Healthy": 0, "Gateways": [egress(0)], "Problem": "no gateway runs",
            "Fix": "start one"});
        call(facts, &linked(changes));
    });
    let mut refusing = egress(1);
    (refusing["Problem"], refusing["Fix"]) = (json!("no CAFile"), json!("add it"));
    let text = "refuses the connections to db: no CAFile";
    assert_fault_is_reported(Verdict::Broken, text, |facts| {
        call(facts, &linked(json!({"Gateways": [refusing]})));
    });
    assert_fault_is_reported(Verdict::Warning, text, |facts| {
        call(facts, &linked(json!({"Gateways": [refusing, egress(1)]})));
    });
}

#[test]
fn hidden_health_is_unknown() {
    assert_fault_is_reported(Verdict::Unknown, "every gateway of db", |facts| {
        call(facts, &linked(json!({"Healthy": null, "External": null})));
    });
}

#[test]
fn recent_failure_of_the_gateway_is_shown() {
    for (service, age, verdict, text) in [
        ("db", 10, Verdict::Warning, "egress reported a failure: dial_failed: unknown issuer"),
        ("db", 1000, Verdict::Ok, ""),
        ("cache", 10, Verdict::Ok, ""),
    ] {
        assert_fault_is_reported(verdict, text, |facts| {
            call(facts, &linked(json!({})));
            let failures = from_json(json!([{"TimestampSeconds": NOW - age, "Side": "inbound",
                "Service": service, "Result": "dial_failed", "Error": "unknown issuer"}]));
            let entries = unregistered("egress");
            facts.hops =
                vec![HopFacts { datacenter: String::new(), entries, reports: vec![failures] }];
        });
    }
}

#[test]
fn other_datacenter_adds_its_tls_setting_and_its_problem() {
    let hop = |kind: &str, name: &str, datacenter: &str| {
        json!({"Kind": kind, "Name": name, "Datacenter": datacenter,
            "HealthyInstances": 1})
    };
    let mut hops = [
        hop("mesh-gateway", "near", ""),
        hop("mesh-gateway", "far", "dc2"),
        hop("terminating-gateway", "egress", "dc2"),
    ];
    hops[1]["WANAddresses"] = json!(["a:1"]);
    let mut facts = healthy_facts();
    let changes = json!({"Datacenter": "dc2", "MeshGatewayMode": "local", "Gateways": hops});
    call(&mut facts, &linked(changes));
    respond_from_dc2(&mut facts, &linked(json!({})));
    let texts = [
        "calls to db in datacenter dc2 use the mesh gateway mode local",
        "in datacenter dc2, the terminating gateway egress connects to db with TLS, and verifies \
         its host name or IP address; the application must not use TLS itself",
        "in datacenter dc2, the mesh gateway far has 1 healthy instance, with the WAN address a:1",
        "web -> near -> far in datacenter dc2 -> egress in datacenter dc2 -> db in datacenter dc2",
    ];
    assert_reaches_with(&facts, &texts);

    assert_fault_is_reported(Verdict::Broken, "db in datacenter dc2 (not linked)", |facts| {
        call(facts, &json!({"Service": "db", "Datacenter": "dc2", "Healthy": 0}));
        let there = json!({"Service": "db", "Healthy": 0, "Problem": "not linked", "Fix": "link"});
        respond_from_dc2(facts, &there);
    });
}

fn report_from_egress(facts: &mut ExplainFacts, reports: Value) {
    let (entries, reports) = (unregistered("egress"), from_json(reports));
    facts.hops = vec![HopFacts { datacenter: String::new(), entries, reports }];
}

fn fail_calls(facts: &mut ExplainFacts, reason: &str, datacenter: &str) {
    let row = json!({"Source": "web", "Destination": "db", "DestinationDatacenter": datacenter,
        "Status": "failing", "HasLastCallFailed": true,
        "Recent": {"Requests": 1, "Errors": 1, "Failures": [{"Reason": reason, "Count": 1}]}});
    let value = from_json(json!({"Rows": [row]}));
    facts.traffic = Ok(Some(Visible { value, is_filtered: false }));
}

fn problems(facts: &ExplainFacts) -> Vec<Finding> {
    evaluate_facts(facts).into_iter().filter(|it| it.verdict != Verdict::Ok).collect()
}

#[test]
fn unusable_link_is_broken_if_all_instances_report_it() {
    let unusable = json!({"TimestampSeconds": NOW - 9000, "Side": "inbound", "Service": "db",
        "Result": "link_unusable",
        "Error": "token with AccessorID 'a1' lacks permission 'service:write' on \"db\""});
    let mut facts = healthy_facts();
    call(&mut facts, &linked(json!({})));
    report_from_egress(&mut facts, json!([[unusable], []]));
    assert_eq!(Vec::from_iter(problems(&facts).iter().map(|it| it.verdict)), [Verdict::Warning]);

    report_from_egress(&mut facts, json!([[unusable], [unusable]]));
    fail_calls(&mut facts, "connect_failed", "");
    let found = problems(&facts);
    let fix = "lictor acl token update -accessor-id a1 -append-service-identity db";
    assert!(found.len() == 2 && found.iter().all(|it| it.mend.ends_with(fix)), "{found:?}");
    assert!(explain_summary(&facts).starts_with("web does not reach db: the terminating gateway"));
}

#[test]
fn stopped_gateway_and_missing_link_are_reported_once() {
    let stopped = json!({"Healthy": 0, "Gateways": [egress(0)], "Problem": "reworded",
        "Cause": "no_terminating_gateway"});
    let mut facts = healthy_facts();
    call(&mut facts, &linked(stopped));
    assert_eq!(problems(&facts).len(), 1, "{:?}", problems(&facts));

    let unlinked = json!({"Service": "db", "Healthy": 0, "Problem": "reworded",
        "Cause": "unlinked_destination"});
    call(&mut facts, &unlinked);
    facts.unapplied = from_json(json!([{"Kind": "service-defaults", "Name": "db", "Partial": true,
        "Warning": "reworded", "Cause": "unlinked_destination"}]));
    assert_eq!(problems(&facts).len(), 1, "{:?}", problems(&facts));
}

#[test]
fn failed_calls_get_the_fix_of_their_gateway() {
    let far = json!({"Kind": "mesh-gateway", "Name": "far", "Datacenter": "dc2",
        "HealthyInstances": 1});
    let remote = json!({"Service": "db", "Datacenter": "dc2", "Healthy": 1, "Gateways": [far]});
    let missing = json!({"Service": "db", "Datacenter": "dc2", "Healthy": 0, "Problem": "none",
        "Fix": "run a mesh gateway"});
    for (target, reason, fix) in [
        (missing, "no_endpoints", "run a mesh gateway"),
        (remote, "connect_failed", "(-wan-address) of far in datacenter dc2"),
        (linked(json!({})), "jwt_refused", "the log of the gateway egress"),
    ] {
        let mut facts = healthy_facts();
        call(&mut facts, &target);
        fail_calls(&mut facts, reason, target["Datacenter"].as_str().unwrap_or_default());
        let finding = problems(&facts).pop().unwrap();
        assert!(finding.subject == "traffic" && finding.mend.contains(fix), "{finding:?}");
    }
}

#[test]
fn failed_calls_quote_the_cause_that_a_gateway_reports() {
    let mesh_gateway = json!({"Kind": "mesh-gateway", "Name": "egress", "HealthyInstances": 1});
    let long = format!("{}; set SNI to a name in the server's certificate", "x".repeat(300));
    let no_route = r#"no service with the server name "v1.db.default.dc1.internal.x""#;
    for (gateway, reason, (service, result, error), fix) in [
        (egress(1), "dial_failed", ("db", "too_many_connections", "limit"), "raise the limit"),
        (egress(1), "connect_failed", ("db", "dial_failed", &*long), "TLS settings"),
        (mesh_gateway, "connect_failed", ("", "no_route", no_route), "'service:read'"),
    ] {
        for (age, is_quoted) in [(5, true), (200, false)] {
            let mut facts = healthy_facts();
            call(&mut facts, &linked(json!({"Gateways": [gateway]})));
            fail_calls(&mut facts, reason, "");
            let failure = json!({"TimestampSeconds": NOW - age, "Side": "inbound",
                "Service": service, "Result": result, "Error": error});
            report_from_egress(&mut facts, json!([[failure]]));
            let finding = problems(&facts).pop().unwrap();
            let quote = format!("the gateway egress reports: {error}");
            assert_eq!(finding.text.ends_with(&quote), is_quoted, "{finding:?}");
            assert!(!is_quoted || finding.mend.contains(fix), "{finding:?}");
        }
    }
}

#[test]
fn revoked_connection_does_not_blame_the_gateway_settings() {
    let mut facts = healthy_facts();
    call(&mut facts, &linked(json!({})));
    let failure = json!({"TimestampSeconds": NOW, "Service": "db", "Result": "revoked"});
    report_from_egress(&mut facts, json!([[failure]]));
    assert!(problems(&facts)[0].mend.starts_with("connect again"));
}

#[test]
fn subset_without_a_link_blames_the_link() {
    let mut facts = healthy_facts();
    facts.destination.endpoints = Ok(Vec::new());
    let subset = json!([{"Service": "db", "Subset": "v1", "Healthy": 0}]);
    route_to(&mut facts, &json!([allowed_split(100, &subset)]));
    let summary = explain_summary(&facts);
    assert!(summary.starts_with("web does not reach db: db has no sidecar, and no"), "{summary}");
}

#[test]
fn node_with_two_instances_is_listed_once() {
    let rows = healthy_facts().destination.instances.unwrap();
    let rows = [rows[0].clone(), rows[0].clone()];
    assert_eq!(describe_instances("db", &rows), "db has 2 instances, on n1");
}
