//! The `HealthCheckDefinition` struct.
//!
//! The struct has 19 fields, and is empty for nearly every check. An empty definition is therefore
//! stored without fields, which keeps large service lists cheap to copy.

use std::sync::LazyLock;

use serde_json::{Map, Value, json};

use super::{NIL_FIELDS, TYPE, is_true, record};

const TYPE_NAME: &str = "HealthCheckDefinition";

static ZERO_DEFINITION: LazyLock<Value> = LazyLock::new(|| {
    let fields = vec![
        ("HTTP", json!("")),
        ("Header", json!({})),
        ("Method", json!("")),
        ("Body", json!("")),
        ("TLSServerName", json!("")),
        ("TLSSkipVerify", json!(false)),
        ("TCP", json!("")),
        ("TCPUseTLS", json!(false)),
        ("UDP", json!("")),
        ("GRPC", json!("")),
        ("OSService", json!("")),
        ("GRPCUseTLS", json!(false)),
        ("IntervalDuration", json!("0s")),
        ("TimeoutDuration", json!("0s")),
        ("DeregisterCriticalServiceAfterDuration", json!("0s")),
        ("SessionName", json!("")),
        ("Interval", json!("0s")),
        ("Timeout", json!("0s")),
        ("DeregisterCriticalServiceAfter", json!("0s")),
        (NIL_FIELDS, json!(["Header"])),
    ];
    record(TYPE_NAME, fields)
});

/// Builds the struct from the `Definition` of a check in a response.
pub(crate) fn check_definition(response: &Value) -> Value {
    if !is_true(response) {
        return record(TYPE_NAME, Vec::new());
    }
    let mut definition = ZERO_DEFINITION.clone();
    for (name, field) in definition.as_object_mut().into_iter().flatten() {
        let given = &response[name.strip_suffix("Duration").unwrap_or(name.as_str())];
        if name == NIL_FIELDS && !response["Header"].is_null() {
            *field = Value::Null;
        } else if !given.is_null() {
            field.clone_from(given);
        }
    }
    definition
}

/// Returns the fields of an empty definition, or `object` itself if it is anything else.
pub(super) fn with_implied_fields(object: &Map<String, Value>) -> &Map<String, Value> {
    if object.len() == 1 && object.get(TYPE).is_some_and(|name| *name == TYPE_NAME) {
        return ZERO_DEFINITION.as_object().unwrap_or(object);
    }
    object
}
