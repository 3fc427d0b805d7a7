//! Type conversions for free-form `Config` maps.
//!
//! A value that cannot be converted is returned unchanged, so that the decoder reports its type.
//!
//! COMPAT: the `WeaklyTypedInput` mode of Go's mapstructure library.

use serde_json::{Map, Value};

use crate::go::parse_bool;

/// Converts a scalar to `go_type`, which is `string`, `bool` or a numeric type such as `uint32`.
pub(super) fn to_scalar(value: Value, go_type: &str) -> Value {
    let converted = match go_type {
        "string" => to_text(&value).map(Value::from),
        "bool" => to_bool(&value).map(Value::from),
        "float32" | "float64" => to_float(&value).map(Value::from),
        _ => to_integer(&value).map(Value::from),
    };
    converted.unwrap_or(value)
}

/// Wraps a single value in a list. An empty object becomes an empty list.
pub(super) fn to_list(value: Value) -> Value {
    match value {
        Value::Null | Value::Array(_) => value,
        Value::Object(members) if members.is_empty() => Value::Null,
        single => Value::Array(vec![single]),
    }
}

/// Merges a list of objects, which is how HCL decoders represent blocks. Later keys win.
pub(super) fn to_object(value: Value) -> Value {
    match value {
        Value::Array(blocks) if blocks.iter().all(Value::is_object) => {
            let mut merged = Map::new();
            for block in blocks {
                if let Value::Object(members) = block {
                    merged.extend(members);
                }
            }
            Value::Object(merged)
        }
        other => other,
    }
}

fn to_text(value: &Value) -> Option<String> {
    match value {
        Value::Bool(flag) => Some(u8::from(*flag).to_string()),
        // Go prints `80.0` as `80`, and so does `f64`.
        Value::Number(number) if number.is_f64() => number.as_f64().map(|float| float.to_string()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

fn to_bool(value: &Value) -> Option<bool> {
    match value {
        Value::String(text) if text.is_empty() => Some(false),
        Value::String(text) => parse_bool(text),
        other => other.as_f64().map(|number| number != 0.0),
    }
}

fn to_float(value: &Value) -> Option<f64> {
    match value {
        Value::Bool(flag) => Some(f64::from(u8::from(*flag))),
        Value::String(text) if text.is_empty() => Some(0.0),
        Value::String(text) => text.parse::<f64>().ok().filter(|number| number.is_finite()),
        _ => None,
    }
}

fn to_integer(value: &Value) -> Option<i64> {
    match value {
        Value::Bool(flag) => Some(i64::from(*flag)),
        Value::String(text) if text.is_empty() => Some(0),
        Value::String(text) => text.parse().ok(),
        // Go would truncate a fraction. That could turn a rate limit of 0.5 into 0, or no limit.
        Value::Number(number) => super::whole(number),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;
    use serde_json::json;

    use crate::wire::{from_value, from_value_weakly};

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Settings {
        names: Vec<String>,
        labels: BTreeMap<String, String>,
        count: u32,
        rate: f64,
        enabled: bool,
    }

    #[test]
    fn converts_values_to_the_field_types() {
        for (weak, strict) in [
            (json!({"Names": "a"}), json!({"Names": ["a"]})),
            (json!({"Names": [7, 8.0, true]}), json!({"Names": ["7", "8", "1"]})),
            (json!({"Labels": [{"a": 1}, {"b": "x"}]}), json!({"Labels": {"a": "1", "b": "x"}})),
            (json!({"Count": "12", "Rate": "0.5"}), json!({"Count": 12, "Rate": 0.5})),
            (json!({"Count": 3.0, "Enabled": "true"}), json!({"Count": 3, "Enabled": true})),
            (json!({"Enabled": 1}), json!({"Enabled": true})),
            (json!({"Names": {}, "Labels": [], "Count": "", "Enabled": ""}), json!({})),
        ] {
            assert!(from_value::<Settings>(weak.clone()).is_err(), "{weak}");
            assert_eq!(from_value_weakly::<Settings>(weak), from_value(strict));
        }
    }

    #[test]
    fn errors_name_the_key() {
        for (key, value) in [
            ("Count", json!("many")),
            ("Count", json!(0.5)),
            ("Enabled", json!("yes")),
            ("Labels", json!("a")),
            ("Names", json!([["a"]])),
            ("Unknown", json!(1)),
        ] {
            let error = from_value_weakly::<Settings>(json!({ key: value })).unwrap_err();
            assert!(error.to_string().contains(key), "{error}");
        }
    }
}
