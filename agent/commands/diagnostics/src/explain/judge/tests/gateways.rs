//! Findings for a source that is a gateway.

use serde_json::{Value, json};

use super::{
    assert_fault_is_reported, explain_summary, from_json, healthy_facts, routing::allowed_split,
};
use crate::{
    diagnosis::{Finding, Verdict, traffic::Visible},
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

/// Makes `web` a Kubernetes gateway whose destination has `ready` endpoints and no instances.
fn kubernetes_facts(destination: &str, routes: &[Value], ready: usize) -> ExplainFacts {
    let mut facts = healthy_facts();
    use_gateway(&mut facts, routes);
    destination.clone_into(&mut facts.destination.name);
    facts.destination.instances = Ok(Vec::new());
    facts.destination.endpoints = Ok(Vec::new());
    let split = json!({"Percent": 100, "Targets": [{"Service": destination, "Healthy": ready}]});
    facts.routing = Ok(Some(from_json(json!({
        "Protocol": "http", "IsDefaultChain": true,
        "Routes": [{"Name": "default", "Splits": [split]}],
        "Gateway": {"Kind": "api-gateway", "Routes": routes, "IsOutsideMesh": destination != "db",
            "KubernetesGateway": {"Namespace": "shop", "Name": "web"}},
    }))));
    facts
}

fn only_problem(facts: &ExplainFacts) -> Finding {
    let mut findings = evaluate_facts(facts);
    findings.retain(|finding| finding.verdict != Verdict::Ok);
    assert_eq!(findings.len(), 1, "{findings:?}");
    findings.remove(0)
}

#[test]
fn backend_outside_the_mesh_needs_endpoints_but_no_intention() {
    let routes = [route_to("old.shop.svc")];
    let mut facts = kubernetes_facts("old.shop.svc", &routes, 2);
    facts.allowed = Ok(from_json(json!({"Allowed": false})));
    let findings = evaluate_facts(&facts);
    assert!(findings.iter().all(|it| it.verdict == Verdict::Ok), "{findings:?}");
    assert!(findings.iter().any(|it| it.text.ends_with("without mTLS or intentions")));

    let empty = only_problem(&kubernetes_facts("old.shop.svc", &routes, 0));
    assert!(empty.mend.ends_with("kubectl -n shop describe service old"), "{empty:?}");
}

#[test]
fn kubernetes_gateway_is_fixed_with_kubernetes_objects() {
    let unexposed = only_problem(&kubernetes_facts("old.shop.svc", &[], 0));
    assert!(unexposed.mend.contains("kubectl -n shop describe gateway web"), "{unexposed:?}");

    let mut stopped = kubernetes_facts("old.shop.svc", &[route_to("old.shop.svc")], 1);
    stopped.source.instances = Ok(Vec::new());
    assert!(only_problem(&stopped).mend.ends_with("kubectl -n shop describe gateway web"));

    let mut route = route_to("");
    route["Splits"][0]["ErrorStatus"] = 500.into();
    route["KubernetesRoute"] =
        json!({"Kind": "HTTPRoute", "Name": {"Namespace": "a", "Name": "b"}});
    let mut facts = kubernetes_facts("db", &[route], 1);
    facts.has_request = true;
    let invalid = only_problem(&facts);
    assert!(invalid.text.contains("to an invalid backend (100 %"), "{invalid:?}");
    assert!(invalid.mend.ends_with("kubectl -n a describe httproute b"), "{invalid:?}");
}

#[test]
fn invalid_access_policy_is_not_blamed_on_the_backend() {
    let mut route = route_to("old.shop.svc");
    route["Refusal"] = "invalid_route".into();
    let mut facts = kubernetes_facts("old.shop.svc", &[route], 1);
    facts.has_request = true;
    let invalid = only_problem(&facts);
    assert!(invalid.text.contains("an access rule is not valid"), "{invalid:?}");
    assert!(invalid.mend.contains("gatewayaccesspolicies"), "{invalid:?}");
}

#[test]
fn kubernetes_gateway_reaches_identity_only_pods() {
    let mut facts = kubernetes_facts("db", &[route_to("db")], 2);
    let proxy = json!({"Kind": "connect-proxy", "ID": "p", "Service": "db-sidecar-proxy",
        "Meta": {"pod-uid": "uid"}, "Proxy": {"DestinationServiceName": "db"}});
    facts.destination.endpoints =
        Ok(from_json(json!([{"Node": {"Node": "n1"}, "Service": proxy}])));
    let findings = evaluate_facts(&facts);
    assert!(findings.iter().any(|it| it.text == "db has 2 ready endpoints"), "{findings:?}");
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
