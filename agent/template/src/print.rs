//! Prints values as Go does, for `{{ .x }}` and `print`.

mod dump;
mod verbs;

use serde_json::{Map, Number, Value};

pub(crate) use dump::dump;
pub(crate) use verbs::{printf, spew_printf};

use crate::{
    bytes::raw_byte,
    value::{has_integer_keys, members, struct_name},
};

/// Formats a value as an action such as `{{ .x }}` prints it.
pub(crate) fn display(value: &Value) -> String {
    if value.is_null() { "<no value>".to_owned() } else { format_value(value) }
}

/// Formats a value like `%v`. Unlike in [`display`], nil is printed as `<nil>`.
pub(crate) fn format_value(value: &Value) -> String {
    let joined = |parts: Vec<String>| parts.join(" ");
    match value {
        Value::Null => "<nil>".to_owned(),
        Value::Bool(value) => value.to_string(),
        Value::Number(number) => self::number(number),
        Value::String(text) => text.clone(),
        Value::Array(items) => format!("[{}]", joined(items.iter().map(format_value).collect())),
        Value::Object(object) => {
            if let Some(text) = string_method(object) {
                return text.to_owned();
            }
            let members = members(object).into_iter();
            if struct_name(object).is_some() {
                let fields = members.map(|(_, value)| format_value(value));
                return format!("{{{}}}", joined(fields.collect()));
            }
            let entries = members.map(|(name, value)| format!("{name}:{}", format_value(value)));
            format!("map[{}]", joined(entries.collect()))
        }
    }
}

/// Returns the text of a struct whose Go type has a `String` method, which is stored as a field.
fn string_method(object: &Map<String, Value>) -> Option<&str> {
    struct_name(object).and_then(|_| object.get("String")?.as_str())
}

/// Formats a number like `%v`.
pub(crate) fn number(number: &Number) -> String {
    match number.as_f64().filter(|_| number.is_f64()) {
        Some(float) => general_float(float, None),
        None => number.to_string(),
    }
}

/// Formats a float like `%g`, with at most `digits` significant digits. Without `digits`, it uses
/// the fewest that identify the float.
fn general_float(float: f64, digits: Option<usize>) -> String {
    let digits = digits.map(|digits| digits.max(1));
    let (mantissa, power) = scientific_parts(float, digits.map(|digits| digits - 1));
    let trimmed = |text: String| {
        if !text.contains('.') {
            return text;
        }
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    };
    let limit = i32::try_from(digits.unwrap_or(6)).unwrap_or(i32::MAX);
    if !(-4..limit).contains(&power) {
        return format!("{}e{power:+03}", trimmed(mantissa));
    }
    match digits {
        Some(_) => trimmed(format!("{float:.*}", usize::try_from(limit - 1 - power).unwrap_or(0))),
        None => float.to_string(),
    }
}

/// Returns the mantissa and the exponent of a float in scientific notation.
pub(crate) fn scientific_parts(float: f64, decimals: Option<usize>) -> (String, i32) {
    let text = match decimals {
        Some(decimals) => format!("{float:.decimals$e}"),
        None => format!("{float:e}"),
    };
    let (mantissa, power) = text.split_once('e').unwrap_or((text.as_str(), "0"));
    (mantissa.to_owned(), power.parse().unwrap_or(0))
}

/// Returns the name of the value's Go type, for `%T`.
///
/// Lists and maps do not record their Go type, so they get the types of decoded JSON.
pub(crate) fn go_type(value: &Value) -> String {
    let name = match value {
        Value::Null => "<nil>",
        Value::Bool(_) => "bool",
        Value::Number(number) if number.is_f64() => "float64",
        Value::Number(_) => "int",
        Value::String(_) => "string",
        Value::Array(items) => match items.first() {
            Some(first) if first.as_object().and_then(struct_name).is_some() => {
                return format!("[]{}", go_type(first));
            }
            _ => "[]interface {}",
        },
        Value::Object(object) => match struct_name(object) {
            Some("Time") => "time.Time",
            Some("IfAddr") => "sockaddr.IfAddr",
            Some(name @ ("AgentWeights" | "HealthCheckDefinition" | "ServiceAddress")) => {
                return format!("api.{name}");
            }
            Some(name @ ("CARoot" | "HealthCheck" | "LeafCert")) => return format!("*api.{name}"),
            Some(name) => return format!("*dependency.{name}"),
            None if has_integer_keys(object) => "map[int][]interface {}",
            None => "map[string]interface {}",
        },
    };
    name.to_owned()
}

/// Quotes and escapes a string like `%q`.
pub(crate) fn quoted(text: &str) -> String {
    go_literal(text, '"', false)
}

/// Writes `text` as a Go literal between two `quote` characters.
fn go_literal(text: &str, quote: char, is_ascii_only: bool) -> String {
    let mut literal = String::from(quote);
    for c in text.chars() {
        let code = u32::from(c);
        match (c, raw_byte(c)) {
            (_, Some(byte)) => literal.push_str(&format!("\\x{byte:02x}")),
            _ if c == quote || c == '\\' => literal.extend(['\\', c]),
            _ if is_printable(c) && (c.is_ascii() || !is_ascii_only) => literal.push(c),
            ('\u{7}', _) => literal.push_str("\\a"),
            ('\u{8}', _) => literal.push_str("\\b"),
            ('\u{b}', _) => literal.push_str("\\v"),
            ('\u{c}', _) => literal.push_str("\\f"),
            ('\t' | '\n' | '\r', _) => literal.extend(c.escape_default()),
            ('\0'..='\u{7f}', _) => literal.push_str(&format!("\\x{code:02x}")),
            ('\u{80}'..='\u{ffff}', _) => literal.push_str(&format!("\\u{code:04x}")),
            _ => literal.push_str(&format!("\\U{code:08x}")),
        }
    }
    literal.push(quote);
    literal
}

/// Returns whether Go prints `c` without an escape.
pub(crate) fn is_printable(c: char) -> bool {
    if c.is_ascii() {
        return !c.is_ascii_control();
    }
    // Rust escapes the same Unicode categories as Go. It also escapes a combining mark at the start
    // of a string, which the leading letter prevents.
    String::from_iter(['a', c]).escape_debug().count() == 2
}
