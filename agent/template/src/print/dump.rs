//! The multi-line debug format of `spew_dump` and `spew_sdump`.

use serde_json::Value;

use super::{format_value, go_type, quoted, string_method};
use crate::{
    MAX_STEPS,
    bytes::text_to_bytes,
    shared::Shared,
    value::{members, struct_name},
};

/// Describes each value with its type and length. Map keys are sorted, and addresses are omitted.
///
/// # Errors
/// Fails if the result is longer than [`MAX_STEPS`] bytes.
pub(crate) fn dump(values: &[Shared]) -> Result<String, String> {
    let mut output = String::new();
    for value in values {
        write_value(&mut output, value, 0)?;
        output.push('\n');
    }
    Ok(output)
}

fn write_value(output: &mut String, value: &Value, depth: usize) -> Result<(), String> {
    if output.len() > MAX_STEPS {
        return Err(format!("the result has more than {MAX_STEPS} bytes"));
    }
    let (sizes, entries): (String, Vec<(String, &Value)>) = match value {
        Value::Array(items) => {
            // A list that Go has decoded from JSON has grown by doubling.
            let (length, capacity) = (items.len(), items.len().next_power_of_two());
            let entries = items.iter().map(|item| (String::new(), item));
            (format!("(len={length} cap={capacity}) "), entries.collect())
        }
        Value::Object(object) if string_method(object).is_none() => {
            let is_struct = struct_name(object).is_some();
            let label = |name: &str| {
                if is_struct { format!("{name}: ") } else { format!("{}: ", scalar(&name.into())) }
            };
            let members = members(object);
            let sizes = if is_struct { String::new() } else { format!("(len={}) ", members.len()) };
            (sizes, members.into_iter().map(|(name, value)| (label(name), value)).collect())
        }
        _ => {
            output.push_str(&scalar(value));
            return Ok(());
        }
    };
    let sizes = if entries.is_empty() { "" } else { sizes.as_str() };
    output.push_str(&format!("({}) {sizes}{{\n", go_type(value)));
    for (at, (label, entry)) in entries.iter().enumerate() {
        output.push_str(&" ".repeat(depth + 1));
        output.push_str(label);
        write_value(output, entry, depth + 1)?;
        output.push_str(if at + 1 < entries.len() { ",\n" } else { "\n" });
    }
    output.push_str(&" ".repeat(depth));
    output.push('}');
    Ok(())
}

fn scalar(value: &Value) -> String {
    match value {
        Value::Null => "(interface {}) <nil>".to_owned(),
        Value::String(text) if text.is_empty() => "(string) \"\"".to_owned(),
        Value::String(text) => {
            format!("(string) (len={}) {}", text_to_bytes(text).len(), quoted(text))
        }
        _ => format!("({}) {}", go_type(value), format_value(value)),
    }
}
