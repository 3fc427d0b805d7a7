//! Findings for targets behind terminating gateways and mesh gateways.

use serde_json::{Value, json};

use super::{
    NOW, assert_fault_is_reported, explain_summary, from_json, health_entry_json, healthy_facts,
    routing::allowed_split,
};
use crate::{
    diagnosis::{FetchError, Verdict},
    explain::{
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
        "the terminating-gateway egress has 1 healthy instance",
        "db has a Destination, at db.example.com:5432",
        "web -> egress -> db",
        "no intention matches, and the default allows it",
    ];
    assert_reaches_with(&facts, &texts);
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
            facts.hops = vec![HopFacts { datacenter: String::new(), entries, failures }];
        });
    }
}

#[test]
fn other_datacenter_adds_its_tls_setting_and_its_problem() {
    let hop = |kind: &str, name: &str, datacenter: &str| {
        json!({"Kind": kind, "Name": name, "Datacenter": datacenter,
            "HealthyInstances": 1})
    };
    let hops = [
        hop("mesh-gateway", "near", ""),
        hop("mesh-gateway", "far", "dc2"),
        hop("terminating-gateway", "egress", "dc2"),
    ];
    let mut facts = healthy_facts();
    let changes = json!({"Datacenter": "dc2", "MeshGatewayMode": "local", "Gateways": hops});
    call(&mut facts, &linked(changes));
    respond_from_dc2(&mut facts, &linked(json!({})));
    let texts = [
        "calls to db in datacenter dc2 use the mesh gateway mode local",
        "in datacenter dc2, the terminating-gateway egress connects to db with TLS, and verifies \
         its host name or IP address",
        "web -> near -> far in datacenter dc2 -> egress in datacenter dc2 -> db in datacenter dc2",
    ];
    assert_reaches_with(&facts, &texts);

    assert_fault_is_reported(Verdict::Broken, "db in datacenter dc2 (not linked)", |facts| {
        call(facts, &json!({"Service": "db", "Datacenter": "dc2", "Healthy": 0}));
        let there = json!({"Service": "db", "Healthy": 0, "Problem": "not linked", "Fix": "link"});
        respond_from_dc2(facts, &there);
    });
}
