//! Suggested and planned intentions for observed calls.

use jiff::Timestamp;
use lictor_api::limits::MAX_LARGE_ITEMS;
use lictor_core::{
    feature_level::OBSERVED_CALLS_LEVEL,
    fsm::{Command, ObservedCallsCommand},
    state::{State, observed_calls::Sighting},
};
use serde_json::json;

use super::{
    acl::{ROOT_TOKEN, start_acl_agent},
    *,
};

const SUGGEST: &str = "GET /v1/internal/intentions/suggest";
const PLAN: &str = "POST /v1/internal/intentions/plan";

/// Records calls, each with its source, its destination and whether it was denied.
async fn record(agent: &TestAgent, calls: &[(&str, &str, bool)]) {
    let sightings = calls.iter().map(|&(source, destination, has_denied)| Sighting {
        source: source.to_owned(),
        destination: destination.to_owned(),
        has_undenied: !has_denied,
        has_denied,
        ..Sighting::default()
    });
    let (time, sightings) = (Timestamp::now().as_second(), sightings.collect());
    let command = ObservedCallsCommand::Record { time, sightings, has_overflow: false };
    let server = agent.running.agent().server().unwrap();
    server.commit(Command::ObservedCalls(command)).await.unwrap();
}

fn pairs(list: &Value) -> Vec<String> {
    let name = |pair: &Value, side: &str| pair[side].as_str().unwrap().to_owned();
    let describe = |pair: &Value| format!("{}>{}", name(pair, "Source"), name(pair, "Destination"));
    list.as_array().unwrap().iter().map(describe).collect()
}

#[tokio::test]
async fn suggested_entries_are_writable_and_make_default_deny_safe() {
    let agent = TestAgent::start().await;
    record(&agent, &[("Web", "db", false), ("web", "api", false), ("scan", "db", true)]).await;
    let legacy = r#"{"SourceName":"batch","DestinationName":"db","Action":"allow"}"#;
    let id = agent.send("POST /v1/connect/intentions", legacy).await.json()["ID"].clone();

    let plan = agent.send(PLAN, r#"{"DefaultDeny":true}"#).await.json();
    assert_eq!(pairs(&plan["Changes"]), ["web>api", "web>db"]);
    assert_eq!(plan["Changes"][0]["After"], "deny");
    let narrow = format!("{SUGGEST}?destination=DB&include-denied");
    assert_eq!(pairs(&agent.send(&narrow, "").await.json()["Added"]), ["scan>db", "web>db"]);

    let suggestion = agent.send(SUGGEST, "").await.json();
    assert_eq!(suggestion["Observation"]["Pairs"], 3);
    assert!(suggestion["Observation"]["Since"].as_str().unwrap().parse::<Timestamp>().is_ok());
    assert_eq!(pairs(&suggestion["Skipped"]), ["scan>db"]);
    let body = json!({"Entries": suggestion["Entries"], "DefaultDeny": true}).to_string();
    assert_eq!(agent.send(PLAN, body).await.json()["Changes"], json!([]));
    assert_eq!(agent.get("/v1/config/service-intentions/api").await.status, 404);

    for entry in suggestion["Entries"].as_array().unwrap() {
        agent.check("PUT /v1/config", &entry.to_string(), 200, &[], "true").await;
    }
    assert_eq!(agent.send(PLAN, r#"{"DefaultDeny":true}"#).await.json()["Changes"], json!([]));
    let by_id = agent.get(&format!("/v1/connect/intentions/{}", id.as_str().unwrap())).await;
    assert_eq!(by_id.json()["SourceName"], "batch");
    agent.stop().await;
}

#[tokio::test]
async fn plan_rejects_invalid_entries_like_a_write() {
    let agent = TestAgent::start().await;
    let permission = json!({"Action": "allow", "HTTP": {"PathPrefix": "/"}});
    for source in [
        json!({"Name": "web"}),
        json!({"Name": "web", "Action": "allow", "Peer": "*"}),
        json!({"Name": "web", "Actoin": "allow"}),
        json!({"Name": "web", "Permissions": [permission]}),
    ] {
        let entry = json!({"Kind": "service-intentions", "Name": "db", "Sources": [source]});
        let write = agent.send("PUT /v1/config", entry.to_string()).await;
        assert_ne!(write.status, 200);
        let body = json!({"Entries": [entry]}).to_string();
        agent.check(PLAN, &body, write.status, &[], write.text()).await;
    }
    let entries = vec![json!({}); MAX_LARGE_ITEMS + 1];
    let response = agent.send(PLAN, json!({"Entries": entries}).to_string()).await;
    assert!(response.text().contains("more than 4096 items"), "{}", response.text());
    agent.stop().await;
}

#[tokio::test]
async fn caller_sees_only_readable_pairs_and_entries() {
    let agent = start_acl_agent(false).await;
    let calls = [("web", "db"), ("secret", "db"), ("web", "secret"), ("web", "closed")];
    record(&agent, &calls.map(|(source, destination)| (source, destination, true))).await;
    let rules = r#"service "web" { policy = "read" } service "db" { policy = "read" }
        service "closed" { policy = "read" intentions = "deny" }"#;
    let token = agent.create_token_with_rules("narrow", rules).await;

    let response = agent.as_bearer(&token, &format!("{SUGGEST}?include-denied"), "").await;
    assert_eq!(pairs(&response.json()["Added"]), ["web>db"]);
    assert_eq!(response.json()["Observation"]["IsFiltered"], true);
    assert!(!response.text().contains("secret") && !response.text().contains("closed"));

    let allow_all = |name: &str| {
        let sources = json!([{"Name": "*", "Action": "allow"}]);
        json!({"Entries": [{"Kind": "service-intentions", "Name": name, "Sources": sources}]})
    };
    let plan = agent.as_bearer(&token, PLAN, allow_all("*").to_string()).await.json();
    assert_eq!(pairs(&plan["Changes"]), ["web>db"]);
    assert_eq!(agent.as_bearer(&token, PLAN, allow_all("closed").to_string()).await.status, 403);

    let defaults =
        |protocol: &str| json!({"Kind": "proxy-defaults", "Config": {"protocol": protocol}});
    let routes = json!([{"Match": {"HTTP": {"PathPrefix": "/v1"}}}]);
    let router = json!({"Kind": "service-router", "Name": "secret", "Routes": routes});
    for entry in [defaults("http"), router] {
        let response = agent.as_bearer(ROOT_TOKEN, "PUT /v1/config", entry.to_string()).await;
        assert_eq!(response.text(), "true");
    }
    let conflict = json!({"Entries": [defaults("tcp")]}).to_string();
    assert!(agent.as_bearer(ROOT_TOKEN, PLAN, conflict.clone()).await.text().contains("secret"));
    let hidden = agent.as_bearer(&token, PLAN, conflict).await;
    assert!(hidden.status == 400 && !hidden.text().contains("secret"), "{}", hidden.text());
    agent.stop().await;
}

#[tokio::test]
async fn observed_calls_return_501_below_feature_level() {
    let agent = TestAgent::start().await;
    let store = agent.running.agent().store.clone();
    for request in [SUGGEST, PLAN] {
        // A background write publishes the real feature level again.
        let response = loop {
            let mut state = State::clone(&store.snapshot());
            state.cluster.feature_level = OBSERVED_CALLS_LEVEL - 1;
            store.replace(state);
            let response = agent.send(request, "{}").await;
            if store.snapshot().cluster.feature_level < OBSERVED_CALLS_LEVEL {
                break response;
            }
        };
        assert_eq!(response.status, 501, "{request}");
        assert!(response.text().contains("need feature level 11 and the cluster has 10"));
    }
    agent.stop().await;
}
