//! Checks the values in a proxy's opaque `Config`. Proxies treat an invalid value as absent, so the
//! write or registration must report it.

mod keys;

use std::slice;

use serde_json::Value;

pub use self::keys::Place;
use self::keys::{KEYS, ValueType};
use crate::{
    GoDuration,
    wire::{from_value, same_key},
};

/// The key of a gateway's additional listen addresses, by name.
pub const GATEWAY_BIND_ADDRESSES: &str = "envoy_gateway_bind_addresses";
/// The key that makes a gateway listen on its tagged addresses too.
pub const GATEWAY_BIND_TAGGED_ADDRESSES: &str = "envoy_gateway_bind_tagged_addresses";
/// The key that stops a gateway from listening on its registered address.
pub const GATEWAY_NO_DEFAULT_BIND: &str = "envoy_gateway_no_default_bind";

/// The key of a proxy's `Config` that holds the tracing settings of Envoy's HTTP listeners.
pub const LISTENER_TRACING_KEY: &str = "envoy_listener_tracing_json";

/// The keys of a proxy's `Config` that Envoy follows and lictor's sidecar ignores.
pub const ENVOY_ONLY_KEYS: [&str; 12] = [
    "envoy_dogstatsd_url",
    "envoy_extra_static_clusters_json",
    "envoy_extra_static_listeners_json",
    "envoy_extra_stats_sinks_json",
    LISTENER_TRACING_KEY,
    "envoy_ready_bind_addr",
    "envoy_stats_bind_addr",
    "envoy_stats_config_json",
    "envoy_stats_flush_interval",
    "envoy_stats_tags",
    "envoy_statsd_url",
    "envoy_tracing_json",
];

/// The largest limit for the size of a request's headers, in KiB.
pub const MAX_REQUEST_HEADERS_KB: u32 = 8192;

/// Checks the value of one key. Accepts any value for a key that is not about HTTP or tracing.
///
/// # Errors
/// The message names the key and the expected values.
pub fn check_proxy_setting(key: &str, value: &Value) -> Result<(), String> {
    let (is_valid, expected) = match key {
        "local_request_timeout_ms" => (
            is_whole_number_up_to(value, u32::MAX),
            "a whole number of milliseconds, or 0 for no timeout".to_owned(),
        ),
        "max_request_headers_kb" => (
            is_whole_number_up_to(value, MAX_REQUEST_HEADERS_KB),
            format!("a whole number up to {MAX_REQUEST_HEADERS_KB}"),
        ),
        // This error omits the value, which may contain a password.
        "tracing_otlp_url" if value.as_str().is_some_and(|url| url.contains('@')) => {
            return Err(format!("Config.{key} must not contain credentials or an @ sign"));
        }
        "tracing_otlp_url" => (
            value.as_str().is_some_and(|url| url.is_empty() || is_plaintext_url(url)),
            "a URL without TLS, such as http://collector:4318/v1/traces".to_owned(),
        ),
        "tracing_sample_percent" => (
            number(value).is_some_and(|percent| (0.0..=100.0).contains(&percent)),
            "a number from 0 to 100".to_owned(),
        ),
        "tracing_propagation" => {
            (matches!(value.as_str(), Some("" | "w3c" | "b3")), "\"w3c\" or \"b3\"".to_owned())
        }
        _ => return Ok(()),
    };
    if is_valid || value.is_null() {
        return Ok(());
    }
    Err(format!("Config.{key} must be {expected}, not {value}"))
}

/// Returns a warning for an invalid value of a key that [`check_proxy_setting`] does not cover. It
/// is not an error, because Consul stores such values.
pub fn find_value_problem(key: &str, value: &Value) -> Option<String> {
    let (_, wanted, _) = KEYS.iter().find(|(name, ..)| same_key(name, key))?;
    check_type(*wanted, value).err().map(|problem| format!("Config.{key}{problem}"))
}

/// Returns whether a registration's value counts as absent, so that the central default applies.
pub fn yields_to_default(key: &str, value: &Value) -> bool {
    let is_numeric = KEYS.iter().any(|(name, wanted, _)| *name == key && wanted.is_numeric())
        || matches!(key, "local_request_timeout_ms" | "max_request_headers_kb");
    is_numeric && read_count(value).is_none() || find_value_problem(key, value).is_some()
}

/// Reads a count, which may be written as a string or a float.
///
/// COMPAT: like Consul, this truncates a float. A fraction below 1 is invalid, because 0 removes a
/// limit.
pub fn read_count(value: &Value) -> Option<u32> {
    let count = number(value).filter(|it| (0.0..=f64::from(u32::MAX)).contains(it))?;
    (count.fract() == 0.0 || value.is_number() && count > 1.0).then_some(count as u32)
}

/// The error continues the name of the key.
fn check_type(wanted: ValueType, value: &Value) -> Result<(), String> {
    let up_to = |maximum: u32| read_count(value).is_some_and(|count| count <= maximum);
    let (is_valid, expected) = match wanted {
        ValueType::Block(fields) => {
            return blocks(value).iter().try_for_each(|it| check_block(fields, it));
        }
        _ if value.is_null() || *value == "" && !wanted.is_numeric() => return Ok(()),
        ValueType::Enforced => return Ok(()),
        ValueType::BindAddresses => {
            return check_bind_addresses(value).map_err(|it| format!(": {it}"));
        }
        ValueType::Text => (value.is_string(), "a string"),
        ValueType::Flag => (read_flag(value).is_some(), "true or false"),
        ValueType::Count => (up_to(u32::MAX), "a whole number"),
        ValueType::Port => (up_to(u16::MAX.into()), "a whole number up to 65535"),
        ValueType::Percent => (up_to(100), "a whole number up to 100"),
        ValueType::Milliseconds => (up_to(u32::MAX), "a whole number of milliseconds"),
        ValueType::Duration => {
            (from_value::<GoDuration>(value.clone()).is_ok(), "a duration such as 30s")
        }
        ValueType::HostAndPort => {
            let parts = value.as_str().and_then(|text| text.rsplit_once(':'));
            (
                parts.is_some_and(|(_, port)| port.parse::<u16>().is_ok()),
                "HOST:PORT with a numeric port",
            )
        }
    };
    if is_valid { Ok(()) } else { Err(format!(" must be {expected}, not {value}")) }
}

fn check_block(fields: &[(&str, ValueType)], block: &Value) -> Result<(), String> {
    for (key, value) in block.as_object().ok_or_else(|| format!(" must be a block, not {block}"))? {
        let Some((name, wanted)) = fields.iter().find(|(name, _)| same_key(name, key)) else {
            let names = Vec::from_iter(fields.iter().map(|(name, _)| *name)).join(", ");
            return Err(format!(" has the unknown key {key:?}; use {names}"));
        };
        check_type(*wanted, value).map_err(|problem| format!(".{name}{problem}"))?;
    }
    Ok(())
}

/// Reads a boolean. COMPAT: Consul also accepts numbers, and the strings of Go's `ParseBool`.
pub fn read_flag(value: &Value) -> Option<bool> {
    match value {
        Value::Bool(flag) => Some(*flag),
        Value::Number(number) => Some(number.as_f64() != Some(0.0)),
        Value::String(text) => match &*text.to_ascii_lowercase() {
            "1" | "t" | "true" => Some(true),
            "0" | "f" | "false" => Some(false),
            _ => None,
        },
        _ => None,
    }
}

/// Checks the value of [`GATEWAY_BIND_ADDRESSES`].
///
/// # Errors
/// The message names the first invalid address.
pub fn check_bind_addresses(value: &Value) -> Result<(), String> {
    for block in blocks(value) {
        let Some(addresses) = block.as_object() else {
            return Err(format!("expected a map from names to an address and a port, not {block}"));
        };
        for (name, value) in addresses {
            let checked = blocks(value).iter().try_for_each(check_address);
            checked.map_err(|problem| format!("{name:?}: {problem}"))?;
        }
    }
    Ok(())
}

/// Returns the parts of a block. COMPAT: a block in HCL may be decoded as a list of objects.
pub fn blocks(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        other => slice::from_ref(other),
    }
}

fn check_address(block: &Value) -> Result<(), String> {
    let field = |name: &str| {
        let mut fields = block.as_object().into_iter().flatten();
        fields.find(|(key, _)| same_key(key, name)).map_or(&Value::Null, |(_, value)| value)
    };
    let (address, port) = (field("Address"), field("Port"));
    if address.as_str().and_then(crate::ip::parse).is_none() {
        return Err(format!("Address must be an IP address such as 0.0.0.0, not {address}"));
    }
    let number = read_count(port);
    if port.is_null() || number.is_some_and(|number| u16::try_from(number).is_ok()) {
        return Ok(());
    }
    Err(format!("Port must be a whole number up to 65535, not {port}"))
}

/// Reads a number that may be written as a string.
fn number(value: &Value) -> Option<f64> {
    value.as_f64().or_else(|| value.as_str()?.parse().ok())
}

fn is_whole_number_up_to(value: &Value, maximum: u32) -> bool {
    let range = 0.0..=f64::from(maximum);
    number(value).is_some_and(|number| number.fract() == 0.0 && range.contains(&number))
}

/// Returns whether `url` starts with `http://`, a host and an optional port.
fn is_plaintext_url(url: &str) -> bool {
    let Some(rest) = url.strip_prefix("http://") else { return false };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let with_port = authority.rsplit_once(':').filter(|_| !authority.ends_with(']'));
    let (host, port) = with_port.unwrap_or((authority, "80"));
    !host.is_empty() && port.parse::<u16>().is_ok() && url.bytes().all(|it| it.is_ascii_graphic())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn typos_and_wrong_types_are_named() {
        for (key, value, expected) in [
            ("limits", json!([{"MaxConnections": "2"}]), None),
            ("limits", json!({"max_conections": 2}), Some("unknown key \"max_conections\"")),
            ("limits", json!(2), Some("must be a block")),
            ("passive_health_check", json!({"interval": "soon"}), Some("check.interval must be")),
            ("local_service_address", json!("[::1]:80"), None),
            ("local_service_address", json!("127.0.0.2:http"), Some("numeric port")),
        ] {
            let problem = find_value_problem(key, &value);
            assert_eq!(problem.is_some(), expected.is_some(), "{problem:?}");
            assert!(problem.unwrap_or_default().contains(expected.unwrap_or_default()), "{value}");
        }
    }
}
