//! Tests of gateway registrations.

use super::*;

#[test]
fn invalid_bind_addresses_are_rejected() {
    let local = open(&json!({}));
    let gateway = |addresses: &Value| {
        let config = json!({ "envoy_gateway_bind_addresses": addresses });
        json!({ "Kind": "ingress-gateway", "Name": "edge", "Proxy": { "Config": config } })
    };
    for (addresses, expected) in [
        (json!("10.0.0.1:80"), "expected a map from names"),
        (json!({"lan": {"Address": "eth0", "Port": 80}}), "\"lan\": Address must be an IP"),
        (json!({"lan": "10.0.0.1:80"}), "\"lan\": Address must be an IP"),
        (json!({"lan": {"Address": "::", "Port": 70000}}), "up to 65535, not 70000"),
    ] {
        let message = register(&local, &gateway(&addresses)).unwrap_err().to_string();
        assert!(message.contains(expected), "{addresses}: {message}");
        assert!(service_ids(&local).is_empty());
    }
    for addresses in [
        json!({"web": {"Address": "0.0.0.0", "Port": 8080, "Name": "web"}}),
        json!([{"lan": [{"address": "::1"}]}]),
        Value::Null,
    ] {
        register(&local, &gateway(&addresses)).unwrap();
    }
}
