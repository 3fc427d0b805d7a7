//! Findings for a source that is a gateway.

use serde_json::{Value, json};

use super::{
    assert_fault_is_reported, explain_summary, from_json, healthy_facts, routing::allowed_split,
};
use crate::{
    diagnosis::{Verdict, traffic::Visible},
    explain::{facts::ExplainFacts, judge::evaluate_facts},
};

fn route_to(service: &str) -> Value {
    json!({"Listener": {"Port": 443, "IsHttp": true, "HasTLS": true}, "Hosts": ["shop.test"],
        "Name": "shop/1", "Conditions": "path starts with \"/v2\"", "JWTProviders": [["sso"]],
        "Splits": [{"Service": service, "Percent": 100}]})
}

/// Makes `web` a running API gateway with `routes`.
fn use_gateway(facts: &mut ExplainFacts, routes: &[Value]) {
    let service = json!({"Kind": "api-gateway", "ID": "web", "Service": "web"});
    facts.source.instances = Ok(from_json(json!([{"Node": {"Node": "n1"}, "Service": service}])));
    facts.source.endpoints = Ok(Vec::new());
    let split = allowed_split(100, &json!([{"Service": "db", "Healthy": 1}]));
    facts.routing = Ok(Some(from_json(json!({
        "Protocol": "http", "IsDefaultChain": true,
        "Routes": [{"Name": "default", "Splits": [split]}],
        "Gateway": {"Kind": "api-gateway", "HasEntry": true, "Routes": routes},
    }))));
}

#[test]
fn gateway_needs_no_sidecar_and_no_upstream() {
    let mut facts = healthy_facts();
    use_gateway(&mut facts, &[route_to("db")]);
    assert_eq!(explain_summary(&facts), "web reaches db");
    let findings = evaluate_facts(&facts);
    assert_eq!(findings[0].text, "the api-gateway web runs on n1");
    assert_eq!(
        findings[1].text,
        "port 443 (HTTPS), host shop.test, route shop/1: requests whose path starts with \"/v2\" \
         go to db"
    );
    assert!(findings[2].text.contains("without a valid JWT from sso"), "{findings:?}");
    assert!(findings.iter().any(|finding| finding.subject == "intention"), "{findings:?}");
}

#[test]
fn stopped_gateway_and_missing_routes_are_broken() {
    assert_fault_is_reported(Verdict::Broken, "no instance of the api-gateway web", |facts| {
        use_gateway(facts, &[route_to("db")]);
        facts.source.instances = Ok(Vec::new());
    });
    assert_fault_is_reported(Verdict::Broken, "no listener of web has a route to db", |facts| {
        use_gateway(facts, &[]);
    });
    let unmatched = json!({"Listener": {"Port": 80, "IsHttp": true}, "Refusal": "no_route"});
    for (route, text) in [(unmatched, "no host matches"), (route_to("pg"), "to pg, not to db")] {
        let mut facts = healthy_facts();
        use_gateway(&mut facts, &[route]);
        facts.has_request = true;
        let last = evaluate_facts(&facts).pop().unwrap();
        assert!(last.verdict == Verdict::Broken && last.text.contains(text), "{last:?}");
    }
}

#[test]
fn failures_on_a_gateway_route_are_current() {
    for has_request in [false, true] {
        assert_fault_is_reported(Verdict::Broken, "over route shop/1 failed", |facts| {
            use_gateway(facts, &[route_to("db")]);
            facts.has_request = has_request;
            let counts = json!({"Requests": 9, "Errors": 9,
                "Failures": [{"Reason": "http_500", "Count": 9}]});
            let row = json!({"Source": "web", "Destination": "db", "Upstream": "db",
                "Route": "shop/1", "Status": "failing", "Recent": counts});
            let value = from_json(json!({"Seconds": 900, "Rows": [row]}));
            facts.traffic = Ok(Some(Visible { value, is_filtered: false }));
        });
    }
}
