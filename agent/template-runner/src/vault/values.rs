//! Converts Vault's responses to the values that templates see.
//!
//! COMPAT: the structs have the same fields as in consul-template, in the same order.

use lictor_template::record;
use lictor_vault::{Auth, Secret, WrapInfo};
use serde_json::Value;

/// Returns nil for a response without a body, such as that of a write to KV version 1.
pub(super) fn secret_value(secret: Secret) -> Value {
    if secret == Secret::default() {
        return Value::Null;
    }
    let fields = vec![
        ("RequestID", secret.request_id.into()),
        ("LeaseID", secret.lease_id.into()),
        ("LeaseDuration", secret.lease_duration.into()),
        ("Renewable", secret.renewable.into()),
        ("Data", Value::Object(secret.data)),
        ("Warnings", secret.warnings.into()),
        ("Auth", secret.auth.map_or(Value::Null, auth_value)),
        ("WrapInfo", secret.wrap_info.map_or(Value::Null, wrap_info_value)),
    ];
    record("Secret", fields)
}

fn auth_value(auth: Auth) -> Value {
    let fields = vec![
        ("ClientToken", auth.client_token.expose().into()),
        ("Accessor", auth.accessor.expose().into()),
        ("Policies", auth.policies.into()),
        ("Metadata", auth.metadata.into_iter().collect::<Value>()),
        ("LeaseDuration", auth.lease_duration.into()),
        ("Renewable", auth.renewable.into()),
    ];
    record("SecretAuth", fields)
}

fn wrap_info_value(wrapped: WrapInfo) -> Value {
    let fields = vec![
        ("Token", wrapped.token.expose().into()),
        ("TTL", wrapped.ttl.into()),
        ("CreationTime", wrapped.creation_time.into()),
        ("WrappedAccessor", wrapped.wrapped_accessor.expose().into()),
    ];
    record("SecretWrapInfo", fields)
}
