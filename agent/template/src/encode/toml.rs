//! Writes TOML as the Go library `BurntSushi/toml` does.

use serde_json::{Map, Value};

use super::{check_length, timestamp_text};
use crate::value::{is_nil_field, members};

type Object = Map<String, Value>;

/// Encodes a value as TOML. Nil members of a map are omitted.
///
/// # Errors
/// Fails for nil in a list, for a list of maps at the top level, and if the result exceeds the work
/// limit.
pub(crate) fn to_toml(value: &Value) -> Result<String, String> {
    let mut output = String::new();
    match as_table(value) {
        Some(table) => write_table(&mut output, table, &mut Vec::new())?,
        None if has_header(value) => return Err("expected a map, not a list of maps".to_owned()),
        None => write_inline(&mut output, value)?,
    }
    Ok(output.trim().to_owned())
}

fn as_table(value: &Value) -> Option<&Object> {
    value.as_object().filter(|object| timestamp_text(object).is_none())
}

/// Returns whether a value is written under `[name]` or `[[name]]`.
fn has_header(value: &Value) -> bool {
    match value {
        Value::Array(items) => !items.is_empty() && items.iter().all(|it| as_table(it).is_some()),
        _ => as_table(value).is_some(),
    }
}

/// Returns the members that are written. Those with a header come last.
fn table_entries(table: &Object) -> Vec<(&String, &Value)> {
    let mut entries = members(table);
    entries.retain(|(name, value)| !value.is_null() && !is_nil_field(table, name));
    entries.sort_by_cached_key(|(_, value)| has_header(value));
    entries
}

/// Writes the members of the table whose keys from the root are `path`.
fn write_table(output: &mut String, table: &Object, path: &mut Vec<String>) -> Result<(), String> {
    let indent = "  ".repeat(path.len());
    for (name, value) in table_entries(table) {
        path.push(toml_key(name));
        if let Some(inner) = as_table(value) {
            let blank_line = if path.len() == 1 { "\n" } else { "" };
            output.push_str(&format!("{blank_line}{indent}[{}]\n", path.join(".")));
            write_table(output, inner, path)?;
        } else if has_header(value) {
            for inner in value.as_array().into_iter().flatten().filter_map(as_table) {
                output.push_str(&format!("\n{indent}[[{}]]\n", path.join(".")));
                write_table(output, inner, path)?;
            }
        } else {
            output.push_str(&format!("{indent}{} = ", toml_key(name)));
            write_inline(output, value)?;
            output.push('\n');
        }
        path.pop();
    }
    check_length(output)
}

fn write_inline(output: &mut String, value: &Value) -> Result<(), String> {
    match value {
        Value::Null => return Err("TOML cannot represent nil".to_owned()),
        Value::Bool(_) => output.push_str(&value.to_string()),
        Value::Number(number) => match number.as_f64().filter(|_| number.is_f64()) {
            Some(float) if float.fract() == 0.0 => output.push_str(&format!("{float}.0")),
            Some(float) => output.push_str(&float.to_string()),
            None => output.push_str(&number.to_string()),
        },
        Value::String(text) => output.push_str(&toml_string(text)),
        Value::Array(items) => {
            output.push('[');
            for (at, item) in items.iter().enumerate() {
                output.push_str(if at == 0 { "" } else { ", " });
                write_inline(output, item)?;
            }
            output.push(']');
        }
        Value::Object(object) => match timestamp_text(object) {
            Some(text) => output.push_str(text),
            None => {
                output.push('{');
                for (at, (name, value)) in table_entries(object).into_iter().enumerate() {
                    output.push_str(if at == 0 { "" } else { ", " });
                    output.push_str(&format!("{} = ", toml_key(name)));
                    write_inline(output, value)?;
                }
                output.push('}');
            }
        },
    }
    check_length(output)
}

fn toml_key(name: &str) -> String {
    let is_bare = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-');
    if !name.is_empty() && name.chars().all(is_bare) { name.to_owned() } else { toml_string(name) }
}

/// TOML's escapes are those of JSON, plus one for DEL.
fn toml_string(text: &str) -> String {
    Value::from(text).to_string().replace('\u{7f}', "\\u007f")
}
