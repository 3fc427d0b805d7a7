//! Findings for destinations with routes, splits, failover or L7 permissions.

use serde_json::{Value, json};

use super::{assert_fault_is_reported, explain_summary, from_json, healthy_facts, pod_proxy};
use crate::{
    diagnosis::Verdict,
    explain::{facts::ExplainFacts, judge::evaluate_facts},
};

pub(super) fn allowed_split(percent: u32, targets: &Value) -> Value {
    json!({"Percent": percent, "Targets": targets, "IsHttp": true, "Decision": {"Allowed": true}})
}

pub(super) fn route_to(facts: &mut ExplainFacts, splits: &Value) {
    let routes = json!([{"Name": "default", "Splits": splits}]);
    facts.routing = Ok(Some(from_json(json!({"Protocol": "http", "Routes": routes}))));
}

#[test]
fn redirected_name_needs_no_registration() {
    let mut facts = healthy_facts();
    (facts.destination.instances, facts.destination.endpoints) = (Ok(Vec::new()), Ok(Vec::new()));
    route_to(&mut facts, &json!([allowed_split(100, &json!([{"Service": "pg", "Healthy": 2}]))]));
    assert_eq!(explain_summary(&facts), "web reaches db");
    let findings = evaluate_facts(&facts);
    let has_text = |text: &str| findings.iter().any(|finding| finding.text == text);
    assert!(has_text("100 % to pg (2 healthy instances)"), "{findings:?}");
    assert!(has_text("no intention matches, and the default allows calls to pg"), "{findings:?}");
}

#[test]
fn service_without_registrations_is_reached_only_by_transparent_pods() {
    for (mode, ready, expected) in [
        ("transparent", 2, "web reaches db"),
        ("transparent", 0, "web does not reach db: "),
        ("direct", 2, "web does not reach db: only transparent pods reach db"),
    ] {
        let mut facts = healthy_facts();
        (facts.destination.instances, facts.destination.endpoints) =
            (Ok(Vec::new()), Ok(Vec::new()));
        facts.source.endpoints = Ok(vec![pod_proxy(mode, "web")]);
        let target = json!({"Service": "db", "Healthy": ready, "PodServices": ["green"]});
        route_to(&mut facts, &json!([allowed_split(100, &json!([target]))]));
        let summary = explain_summary(&facts);
        assert!(summary.starts_with(expected), "{summary}");
    }
}

#[test]
fn empty_target_is_broken_only_if_no_other_target_serves() {
    let empty = json!({"Service": "db", "Subset": "v2", "Healthy": 0});
    let healthy = json!({"Service": "pg", "Healthy": 1});
    let refused = "subset v2 of db (no healthy instance); requests get 503 (x-lictor-reason: no_e";
    assert_fault_is_reported(Verdict::Broken, refused, |facts| {
        route_to(facts, &json!([allowed_split(100, &json!([empty]))]));
    });
    assert_fault_is_reported(Verdict::Warning, refused, |facts| {
        let splits = [allowed_split(90, &json!([healthy])), allowed_split(10, &json!([empty]))];
        route_to(facts, &json!(splits));
    });
    let failover = "failover to pg (1 healthy instance); failover is active";
    assert_fault_is_reported(Verdict::Warning, failover, |facts| {
        let mut split = allowed_split(100, &json!([empty, healthy]));
        split["ActiveTarget"] = json!(1);
        route_to(facts, &json!([split]));
        facts.destination.endpoints = Ok(Vec::new());
    });
}

#[test]
fn denied_request_shows_route_timeouts_permission_and_reason() {
    let intention = json!({"SourceName": "web", "DestinationName": "db", "Precedence": 9});
    let decision = json!({"Intention": intention, "Path": "/admin", "Reason": "denied",
        "Detail": "permission 1 denies all requests"});
    let split = json!({"Percent": 100, "Targets": [{"Service": "db", "Healthy": 1}],
        "IsHttp": true, "LocalRequestTimeoutMs": 500, "Decision": decision});
    let route = json!({"Name": "2", "Conditions": "method is POST", "RequestTimeoutMs": 2000,
        "MaxRetries": 3, "RetryOn": ["5xx"], "Splits": [split]});
    let mut facts = healthy_facts();
    facts.has_request = true;
    facts.routing = Ok(Some(from_json(json!({"Protocol": "http", "Routes": [route]}))));
    let findings = evaluate_facts(&facts);
    let find = |subject: &str| findings.iter().find(|it| it.subject == subject).unwrap();
    assert_eq!(find("route").text, "route 2 applies, because the method is POST");
    let timeouts = "2s at the calling sidecar (RequestTimeout), 500ms at the sidecar of db";
    assert!(find("timeouts").text.starts_with(timeouts), "{findings:?}");
    assert_eq!(find("retries").text, "at most 3 per request, on 5xx");
    assert_eq!(find("intention").verdict, Verdict::Broken);
    assert_eq!(
        find("intention").text,
        "the intention web => db (exact match, precedence 9) denies the request for /admin at db: \
         permission 1 denies all requests (x-lictor-reason: denied)"
    );
    assert!(find("intention").mend.contains("lictor config read"), "{findings:?}");
}

#[test]
fn permissions_that_allow_some_requests_are_not_a_denial() {
    let mut facts = healthy_facts();
    facts.allowed = Ok(from_json(json!({"Allowed": false})));
    let mut split = allowed_split(100, &json!([{"Service": "db", "Healthy": 1}]));
    split["Decision"]["DependsOnRequest"] = json!(true);
    route_to(&mut facts, &json!([split]));
    assert_eq!(explain_summary(&facts), "web reaches db");
}

#[test]
fn request_flags_are_never_ignored_silently() {
    assert_fault_is_reported(Verdict::Unknown, "cannot evaluate HTTP requests", |facts| {
        facts.has_request = true;
    });
    assert_fault_is_reported(Verdict::Warning, "db is proxied as TCP", |facts| {
        let split = json!({"Targets": [{"Service": "db", "Healthy": 1}]});
        facts.has_request = true;
        facts.routing = Ok(from_json(json!({"Protocol": "tcp", "Routes": [{"Splits": [split]}]})));
    });
}

#[test]
fn denied_standby_target_is_broken() {
    let with_standby = |decision: Value| {
        move |facts: &mut ExplainFacts| {
            let standby = json!({"Service": "pg", "Healthy": 1, "Decision": decision});
            let targets = json!([{"Service": "db", "Healthy": 1}, standby]);
            route_to(facts, &json!([allowed_split(100, &targets)]));
        }
    };
    let denied = "when pg takes over: no intention matches, and the default denies calls to pg";
    assert_fault_is_reported(Verdict::Broken, denied, with_standby(json!({"Allowed": false})));
    assert_fault_is_reported(Verdict::Warning, "pg are not checked", with_standby(Value::Null));
    assert_fault_is_reported(Verdict::Ok, "", with_standby(json!({"Allowed": true})));
}

#[test]
fn shadowed_route_is_broken_unless_it_is_the_default() {
    let route = |name: &str, shadowed_by: &str, healthy: u32| {
        let split = allowed_split(100, &json!([{"Service": "db", "Healthy": healthy}]));
        json!({"Name": name, "ShadowedBy": shadowed_by, "Splits": [split]})
    };
    let summary = |routes: Value, shadowed: &str| {
        let mut facts = healthy_facts();
        let explanation = json!({"Protocol": "http", "Routes": routes, "ShadowedRoute": shadowed});
        facts.routing = Ok(from_json(explanation));
        explain_summary(&facts)
    };
    assert_eq!(summary(json!([route("1", "", 1), route("default", "1", 0)]), ""), "web reaches db");
    assert_eq!(
        summary(json!([route("1", "", 1), route("2", "1", 1)]), ""),
        "web cannot use every route and target of db: route 2 is shadowed: route 1 comes first and \
         takes all of its requests"
    );
    assert!(summary(json!([route("1", "", 1)]), "2").contains("route 2 matches this request too"));
}
