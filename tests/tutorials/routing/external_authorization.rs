//! External authorization with request bodies.

use harness::eventually;
use serde_json::{Value, json};

use crate::rig::{application::Application, mesh::Pair};

const PARTIAL_BODY: &str = "x-envoy-auth-partial-body";

/// Returns `service-defaults` with an optional extension that sends bodies to `authorizer`.
fn defaults_with_body(authorizer: &Application, body: &Value) -> Value {
    let target = json!({ "URI": format!("127.0.0.1:{}", authorizer.port), "Timeout": "10s" });
    let config = json!({ "HttpService": { "Target": target }, "WithRequestBody": body });
    let extension = json!({ "Name": "builtin/ext-authz", "Arguments": { "Config": config } });
    json!({ "Protocol": "http", "EnvoyExtensions": [extension] })
}

#[test]
fn external_service_receives_request_bodies() {
    let (pair, authorizer) = (Pair::start(), Application::start("authorizer"));
    let write = |body: Value| {
        pair.mesh.try_write_entry("service-defaults", "api", defaults_with_body(&authorizer, &body))
    };
    let assert_allowed = |body: &[u8], checked_bytes: usize, is_partial: &str| {
        assert_eq!(pair.client.post("/orders", body).outcome(), "api-1");
        let check = authorizer.take_last_request();
        assert!(check.body == body[..checked_bytes], "the service got {} bytes", check.body.len());
        assert_eq!(check.header_values(PARTIAL_BODY), [is_partial]);
        assert!(pair.application.take_last_request().body == body, "the body has changed");
    };

    let error = write(json!({ "MaxRequestBytes": 1_048_577 }));
    assert!(error.contains("MaxRequestBytes must be at most 1048576"), "{error}");

    authorizer.fail_next_requests(10_000, 403);
    assert_eq!(write(json!({ "MaxRequestBytes": 8 })), "true");
    pair.client.wait_for_outcome("GET /", "403 external_denied");
    assert_eq!(pair.client.post("/orders", b"denied").outcome(), "403 external_denied");
    authorizer.fail_next_requests(0, 403);
    assert_allowed(b"12345678", 8, "false");
    assert_eq!(pair.client.post("/orders", b"123456789").outcome(), "413 bad_request");
    assert!(authorizer.take_requests().is_empty() && pair.application.take_requests().is_empty());

    assert_eq!(write(json!({ "MaxRequestBytes": 100_000, "AllowPartialMessage": true })), "true");
    eventually("the higher limit", || {
        (pair.client.post("/orders", b"123456789").status() == 200).then_some(())
    });
    let long_body: Vec<u8> = (0..=250).cycle().take(300_000).collect();
    assert_allowed(&long_body, 100_000, "true");
}
