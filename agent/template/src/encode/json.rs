//! Writes JSON as Go's `encoding/json` does.

use serde_json::{Map, Number, Value};

use super::{check_length, timestamp_text};
use crate::{
    bytes::raw_byte,
    print::scientific_parts,
    value::{is_nil_field, is_true, members, struct_name},
};

/// The fields that come first in the JSON form of a check's definition.
const LEADING_DEFINITION_FIELDS: [&str; 3] =
    ["Interval", "Timeout", "DeregisterCriticalServiceAfter"];

static NIL: Value = Value::Null;

#[derive(Clone, Copy)]
pub(crate) struct JsonStyle {
    /// Whether each element gets its own line, indented by two spaces per level.
    pub(crate) is_pretty: bool,
    /// Whether `&`, `<` and `>` are escaped.
    pub(crate) escapes_html: bool,
}

/// Encodes a value as JSON.
///
/// # Errors
/// Fails if the result exceeds the work limit.
pub(crate) fn to_json(value: &Value, style: JsonStyle) -> Result<String, String> {
    let mut writer = JsonWriter { output: String::new(), style };
    writer.value(value, 0)?;
    Ok(writer.output)
}

struct JsonWriter {
    output: String,
    style: JsonStyle,
}

impl JsonWriter {
    fn value(&mut self, value: &Value, depth: usize) -> Result<(), String> {
        match value {
            Value::Null | Value::Bool(_) => self.output.push_str(&value.to_string()),
            Value::Number(number) => self.output.push_str(&json_number(number)),
            Value::String(text) => self.string(text),
            Value::Array(items) => {
                self.collection(['[', ']'], items.iter().map(|item| (None, item)), depth)?;
            }
            Value::Object(object) => match timestamp_text(object) {
                Some(text) => self.string(text),
                None => {
                    let fields = json_fields(object).into_iter();
                    let entries = fields.map(|(name, value)| (Some(name), value));
                    self.collection(['{', '}'], entries, depth)?;
                }
            },
        }
        check_length(&self.output)
    }

    fn collection<'v>(
        &mut self,
        [open, close]: [char; 2],
        entries: impl Iterator<Item = (Option<&'v str>, &'v Value)>,
        depth: usize,
    ) -> Result<(), String> {
        self.output.push(open);
        let mut is_empty = true;
        for (name, value) in entries {
            if !is_empty {
                self.output.push(',');
            }
            is_empty = false;
            self.start_line(depth + 1);
            if let Some(name) = name {
                self.string(name);
                self.output.push_str(if self.style.is_pretty { ": " } else { ":" });
            }
            self.value(value, depth + 1)?;
        }
        if !is_empty {
            self.start_line(depth);
        }
        self.output.push(close);
        Ok(())
    }

    fn start_line(&mut self, depth: usize) {
        if self.style.is_pretty {
            self.output.push('\n');
            self.output.push_str(&"  ".repeat(depth));
        }
    }

    fn string(&mut self, text: &str) {
        let output = &mut self.output;
        output.push('"');
        for c in text.chars() {
            let is_escaped_html = self.style.escapes_html && matches!(c, '&' | '<' | '>');
            match c {
                '"' | '\\' | '\n' | '\r' | '\t' => output.extend(c.escape_default()),
                '\u{8}' => output.push_str("\\b"),
                '\u{c}' => output.push_str("\\f"),
                _ if c < ' ' || is_escaped_html || matches!(c, '\u{2028}' | '\u{2029}') => {
                    output.push_str(&format!("\\u{:04x}", u32::from(c)));
                }
                _ if raw_byte(c).is_some() => output.push_str("\\ufffd"),
                _ => output.push(c),
            }
        }
        output.push('"');
    }
}

fn json_number(number: &Number) -> String {
    let Some(float) = number.as_f64().filter(|_| number.is_f64()) else {
        return number.to_string();
    };
    if float == 0.0 || (1e-6..1e21).contains(&float.abs()) {
        return float.to_string();
    }
    let (mantissa, power) = scientific_parts(float, None);
    format!("{mantissa}e{power:+}")
}

/// Returns an object's members with the names, order and omissions of the Go type's JSON form.
fn json_fields(object: &Map<String, Value>) -> Vec<(&str, &Value)> {
    let type_name = struct_name(object);
    let mut fields = Vec::with_capacity(object.len());
    for (name, value) in members(object) {
        match (type_name.unwrap_or_default(), name.as_str()) {
            ("CARoot", "RootCertPEM") => fields.push(("RootCert", value)),
            ("HealthCheck", "Namespace" | "Partition" | "PeerName")
            | ("HealthCheckDefinition", "SessionName")
            | ("LeafCert", "CertPEM" | "PrivateKeyPEM")
                if !is_true(value) => {}
            ("HealthCheckDefinition", name) if name.ends_with("Duration") => {}
            (_, name) if is_nil_field(object, name) => fields.push((name, &NIL)),
            (_, name) => fields.push((name, value)),
        }
    }
    match type_name {
        Some("HealthCheckDefinition") => {
            fields.sort_by_key(|(name, _)| !LEADING_DEFINITION_FIELDS.contains(name));
        }
        Some(_) => {}
        // Integer keys are sorted as strings too.
        None => fields.sort_by_key(|(name, _)| *name),
    }
    fields
}
