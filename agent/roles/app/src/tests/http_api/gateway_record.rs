//! The records of the Kubernetes Gateway API.

use lictor_api::types::gateway_api::{GATEWAY_RECORDS_PATH, MAX_RECORD_BYTES};
use lictor_core::feature_level::GATEWAY_API_LEVEL;
use serde_json::json;

use super::{service_route::send_at_feature_level, *};

const PUT_RECORDS: &str = "PUT /v1/internal/gateway-records";
const GET_DIGESTS: &str = "GET /v1/internal/gateway-records?cluster=east";
const PRIVATE_KEY: &str = "the private key";

fn key(kind: &str) -> Value {
    json!({"Kind": kind, "Name": {"Namespace": "shop", "Name": "web"}})
}

fn update(kind: &str, record: Value) -> Value {
    json!({"Key": key(kind), "Digest": "d1", "Record": record})
}

fn changes(updated: &[Value]) -> String {
    json!({"Cluster": "east", "Updated": updated}).to_string()
}

fn certificate(pem: &str) -> Value {
    json!({"Certificate": {"Certificate": pem, "PrivateKey": PRIVATE_KEY}})
}

/// Returns a route with the most attachments and hostnames that the Gateway API allows.
fn route_with_most_values() -> Value {
    let hostnames = Vec::from_iter(('a'..='p').map(String::from));
    let attachment = |number: usize| {
        let gateway = json!({"Namespace": "shop", "Name": format!("g{}", number / 64)});
        json!({"Gateway": gateway, "Listener": format!("l{}", number % 64), "Hostnames": hostnames})
    };
    json!({"Route": {
        "Attachments": Vec::from_iter((0..32 * 64).map(attachment)),
        "Rules": [{"Matches": ["CgMSAS8="], "Actions": ""}],
        "Backends": [{"Service": key("")["Name"], "Port": 80, "Protocol": "http"}],
    }})
}

#[tokio::test]
async fn stores_largest_records_and_lists_only_digests() {
    let agent = TestAgent::start().await;
    let padding = "c".repeat(MAX_RECORD_BYTES - certificate("").to_string().len());
    let listener = json!({"Name": "http", "Port": 80, "Protocol": "HTTP"});
    let mut digests = Vec::new();
    for (kind, record) in [
        ("Secret", certificate(&padding)),
        ("ConfigMap", json!({"CaBundle": {"PEM": "pem"}})),
        ("Gateway", json!({"Gateway": {"Listeners": [listener]}})),
        ("HTTPRoute", route_with_most_values()),
    ] {
        let response = agent.send(PUT_RECORDS, changes(&[update(kind, record)])).await;
        assert_eq!((response.status, response.text()), (200, "true"), "{kind}");
        digests.push(json!({"Key": key(kind), "Digest": "d1"}));
    }
    assert_eq!(agent.send(GET_DIGESTS, "").await.json(), json!(digests));
    agent.check(&format!("GET {GATEWAY_RECORDS_PATH}?cluster=west"), "", 200, &[], "[]").await;

    let removal = json!({"Cluster": "east", "Removed": [key("Secret"), key("HTTPRoute")]});
    agent.check(PUT_RECORDS, &removal.to_string(), 200, &[], "true").await;
    assert_eq!(agent.send(GET_DIGESTS, "").await.json(), json!(digests[1..3]));
    agent.stop().await;
}

#[tokio::test]
async fn invalid_request_stores_nothing_and_quotes_no_key() {
    let agent = TestAgent::start().await;
    let missing = "Missing cluster name: add ?cluster=NAME";
    agent.check("GET /v1/internal/gateway-records", "", 400, &[], missing).await;
    let valid = update("Secret", certificate("first"));
    let with = |invalid: Value| changes(&[valid.clone(), invalid]);
    let wrong_kind = "Invalid gateway record: Gateway shop/web: this kind needs a Gateway record";
    for (body, expected) in [
        (with(update("Gateway", certificate("first"))), wrong_kind),
        (with(update("Secret", json!({"Certificate": PRIVATE_KEY}))), "cannot unmarshal"),
        (with(update("Secret", json!({"Certificate": {"Key": PRIVATE_KEY}}))), "missing field"),
        (with(update("Gateway", json!({"Gateway": {"Key": PRIVATE_KEY}}))), "unknown field"),
        (with(valid.clone()).replace("key\"", "key"), "Request decode failed"),
    ] {
        let response = agent.send(PUT_RECORDS, body).await;
        let text = response.text();
        assert_eq!(response.status, 400, "{text}");
        assert!(text.contains(expected) && !text.contains(PRIVATE_KEY), "{text}");
    }
    agent.check(GET_DIGESTS, "", 200, &[], "[]").await;
    agent.stop().await;
}

#[tokio::test]
async fn gateway_records_return_501_below_feature_level() {
    let agent = TestAgent::start().await;
    let expected = "Gateway API records need feature level 14 and the cluster has 13: run the \
                    newest version on every server";
    for request in [GET_DIGESTS, PUT_RECORDS] {
        let response = send_at_feature_level(&agent, GATEWAY_API_LEVEL - 1, request).await;
        assert_eq!((response.status, response.text()), (501, expected), "{request}");
    }
    agent.stop().await;
}
