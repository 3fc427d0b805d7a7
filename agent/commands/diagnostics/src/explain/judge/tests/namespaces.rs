//! Findings for services with qualified names.

use std::sync::Arc;

use serde_json::{Value, json};

use super::{NOW, from_json, healthy_facts, pod_proxy};
use crate::{
    diagnosis::{Finding, Verdict, owners::NameOwners},
    explain::{facts::ExplainFacts, judge::evaluate_facts},
};

/// Returns the facts for two command-line arguments. The source has the upstream `db`.
fn facts_for(source: &str, destination: &str) -> ExplainFacts {
    let mut facts = healthy_facts();
    facts.owners =
        NameOwners::from_pairs(&[("*.prod", "prod"), ("*.staging", "staging"), ("cart", "shop")]);
    facts.source.name = facts.owners.resolve(source);
    facts.destination.name = facts.owners.resolve_upstream(destination, &facts.source.name);
    facts.destination_argument = destination.to_owned();
    let names = json!({"db": [], "db.prod": [], "db.prod-sidecar-proxy": [], "web.staging": []});
    facts.names = Ok(from_json(names));
    facts
}

fn find(facts: &ExplainFacts, subject: &str) -> Option<Finding> {
    evaluate_facts(facts).into_iter().find(|finding| finding.subject == subject)
}

fn denial(mut facts: ExplainFacts, intentions: &Value) -> Finding {
    facts.allowed = Ok(from_json(json!({"Allowed": false})));
    facts.intentions = Ok(from_json(json!({ "db": intentions })));
    find(&facts, "intention").unwrap()
}

#[test]
fn reports_the_full_name_of_a_short_destination() {
    let text = find(&facts_for("prod/web", "db"), "name").unwrap().text;
    assert_eq!(text, "db means db.prod, because web.prod is in namespace prod");
    assert_eq!(find(&facts_for("web.prod", "db.prod"), "name"), None);
    assert_eq!(find(&facts_for("web", "db"), "name"), None);
}

#[test]
fn suggests_services_with_the_same_short_name() {
    let missing = |source: &str, destination: &str| {
        let mut facts = facts_for(source, destination);
        facts.destination.instances = Ok(Vec::new());
        facts.destination.endpoints = Ok(Vec::new());
        find(&facts, "destination").unwrap()
    };
    let db = missing("web.staging", "db");
    assert_eq!(db.text, "no service db.staging is registered; did you mean db or db.prod?");
    assert!(db.mend.starts_with("write db.svc.default.ns or db.svc.prod.ns in"), "{db:?}");
    let web = missing("cart", "web");
    assert_eq!(web.text, "no service web is registered; did you mean web.staging?");
    assert_eq!(missing("web.staging", "api").text, "no service api.staging is registered");
}

#[test]
fn upstream_matches_by_written_or_resolved_name() {
    for (written, destination, expected) in [
        ("db", "db", Verdict::Ok),
        ("db.prod", "db", Verdict::Ok),
        ("db.svc.staging.ns", "db.staging", Verdict::Ok),
        ("db.svc.default.ns", "default/db", Verdict::Ok),
        ("db", "default/db", Verdict::Warning),
        ("db", "db.staging", Verdict::Warning),
    ] {
        let mut facts = facts_for("web.prod", destination);
        let sidecar = Arc::make_mut(&mut facts.source.endpoints.as_mut().unwrap()[0].service);
        sidecar.proxy.upstreams[0].destination_name = written.to_owned();
        let finding = find(&facts, "upstream").unwrap();
        assert_eq!(finding.verdict, expected, "{written} {destination}");
        assert!(!finding.text.contains("unknown service"), "{finding:?}");
    }
}

#[test]
fn outbound_failure_matches_by_written_or_resolved_name() {
    for (service, is_shown) in [("db", true), ("db.prod", true), ("db.staging", false)] {
        let mut facts = facts_for("web.prod", "db");
        let list = json!([{"TimestampSeconds": NOW, "Side": "outbound", "Service": service}]);
        facts.reported = from_json(list);
        assert_eq!(find(&facts, "last failure").is_some(), is_shown, "{service}");
    }
}

#[test]
fn narrowest_matching_intention_decides() {
    let of =
        |source: &str| json!({"SourceName": source, "DestinationName": "db.prod", "Precedence": 8});
    let list = json!([of("*"), of("*.prod"), of("*.staging")]);
    let exact = denial(facts_for("web.staging", "db.prod"), &list);
    let expected = "the intention *.staging => db.prod (source namespace, precedence 8) denies it";
    assert_eq!(exact.text, expected);
    assert!(exact.mend.ends_with("lictor intention create web.staging db.prod"), "{exact:?}");
    let wildcard = denial(facts_for("staging/*", "db.prod"), &list);
    assert!(wildcard.mend.ends_with("create -replace '*.staging' db.prod"), "{wildcard:?}");
}

#[test]
fn wildcard_argument_checks_only_intentions() {
    let findings = evaluate_facts(&facts_for("*.staging", "db.prod"));
    let subjects = Vec::from_iter(findings.iter().map(|finding| finding.subject));
    assert_eq!(subjects, ["name", "intention"]);
}

#[test]
fn resource_advice_has_short_names_and_namespaces() {
    let list = json!([{"SourceName": "*", "DestinationName": "*", "Meta": {"k8s-cluster": "k"}}]);
    for (source, destination, fields, short, namespace) in [
        ("web.prod", "db", "name: web", "db", "prod"),
        ("web.staging", "db.prod", "name: web, namespace: staging", "db", "prod"),
        ("cart", "db.prod", "name: cart, namespace: shop", "db", "prod"),
        ("vm", "db.prod", "name: vm, namespace: default", "db", "prod"),
        ("*.staging", "*.prod", "name: \"*\", namespace: staging", "\"*\"", "prod"),
        ("web.prod", "shop/cart", "name: web, namespace: prod", "cart", "shop"),
    ] {
        let expected = format!(
            "to allow it, set the source {{{fields}, action: allow}} in a ServiceIntentions \
             resource with the destination {{name: {short}}}: kubectl -n {namespace} get \
             serviceintentions"
        );
        assert_eq!(denial(facts_for(source, destination), &list).mend, expected);
    }
    let mend = denial(facts_for("web", "cart"), &list).mend;
    assert!(mend.ends_with("kubectl -n shop get serviceintentions"), "{mend}");
    assert!(denial(facts_for("web", "vm"), &list).mend.ends_with("serviceintentions -A"));
}

#[test]
fn advice_names_the_selecting_service_that_denies() {
    let facts = facts_for("web.prod", "db.prod");
    let intention = json!({"SourceName": "web.prod", "DestinationName": "admin.prod"});
    let decision = from_json(json!({"Allowed": false, "Intention": intention}));
    let advice = crate::explain::authorization::denial_advice(&facts, "db.prod", &decision);
    assert!(advice.ends_with("create -replace web.prod admin.prod"), "{advice}");
}

#[test]
fn pod_advice_has_kubernetes_names() {
    let mut facts = facts_for("web.staging", "db.prod");
    facts.source.endpoints = Ok(vec![pod_proxy("direct", "web")]);
    facts.destination.endpoints = Ok(vec![pod_proxy("transparent", "")]);
    assert!(find(&facts, "upstream").unwrap().mend.contains("lists db.svc.prod.ns,"));
    let mend = find(&facts, "sidecars").unwrap().mend;
    assert!(mend.ends_with("a Service named db in namespace prod"), "{mend}");
    assert!(denial(facts, &json!([])).mend.ends_with("kubectl -n prod get serviceintentions"));
}
