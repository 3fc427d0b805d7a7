//! Messages of Envoy's API that several parts of the bootstrap use, as JSON.

use std::net::SocketAddr;

use serde_json::{Value, json};

/// Returns an extension whose configuration is the protobuf message `type_name`.
pub(super) fn extension(name: &str, type_name: &str, mut config: Value) -> Value {
    config["@type"] = json!(format!("type.googleapis.com/{type_name}"));
    json!({ "name": name, "typed_config": config })
}

pub(super) fn socket_address(address: SocketAddr) -> Value {
    let (ip, port) = (address.ip().to_string(), address.port());
    json!({ "socket_address": { "address": ip, "port_value": port } })
}
