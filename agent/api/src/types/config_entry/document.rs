//! Normalizes config entries from requests and files to the JSON form that Consul returns. The
//! field descriptions in [`kinds`] define that form.
//!
//! COMPAT: like Consul's decoder, this module accepts keys in any case and in `snake_case`, and
//! numbers written as strings. It accepts a single value where a list is expected. It also accepts
//! a list of one object where an object is expected, because HCL blocks convert to such lists.

use serde::Deserialize;
use serde_json::{Map, Value};

use super::{
    BOUND_API_GATEWAY, GLOBAL, HTTP_ROUTE, InvalidEntry, MESH, PROXY_DEFAULTS,
    kinds::{self, Field, HEAD, TAIL, Type, valid_values},
    schema::{empty_status, encode_float, is_empty, is_omitted},
    text,
};
use crate::{
    GoDuration,
    go::parse_bool,
    wire::{same_key, whole},
};

/// Maximum number of unknown keys in one error. Each is listed with its whole path.
const MAX_UNKNOWN_KEYS: usize = 100;

/// Returns the config entry in the JSON form that Consul returns, without its Raft indexes.
pub(super) fn normalize(document: Value) -> Result<Value, InvalidEntry> {
    let reject = |text: &str| Err(InvalidEntry::Document(text.to_owned()));
    let mut members = block("", document)?;
    members.retain(|_, value| !value.is_null());
    let key = members.keys().find(|key| same_key(key, "Kind")).cloned();
    let kind = match key.and_then(|key| members.shift_remove(&key)) {
        Some(Value::String(kind)) => kind,
        Some(_) => return reject("Kind value in payload is not a string"),
        None => return reject("Payload does not contain a kind/Kind key at the top level"),
    };
    if kind == "sameness-group" {
        let message = "sameness-groups are an enterprise-only feature";
        return Err(InvalidEntry::Rule(message.to_owned()));
    }
    let Some(kind) = kinds::find(&kind) else {
        return reject(&format!("invalid config entry kind: {kind}; {}", kinds::valid_kinds()));
    };
    if kind.name == BOUND_API_GATEWAY {
        return Err(InvalidEntry::Controlled);
    }
    let mut reader = Reader { skips_nulls: true, ..Reader::default() };
    let fields = reader.object("", &[HEAD, kind.fields, TAIL], Value::Object(members))?;
    reader.finish()?;
    let mut entry = Map::new();
    entry.insert("Kind".to_owned(), kind.name.into());
    entry.extend(fields);
    let mut entry = Value::Object(entry);
    set_fixed_name(kind.name, &mut entry)?;
    if kind.name == HTTP_ROUTE {
        entry
            .get_mut("Rules")
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
            .for_each(set_default_weights);
    }
    Ok(entry)
}

/// COMPAT: Go clients send 0 for an unset weight, so 0 counts only beside another weight.
fn set_default_weights(rule: &mut Value) {
    let services = rule.get_mut("Services").and_then(Value::as_array_mut);
    for service in
        services.filter(|all| all.iter().all(|it| it["Weight"] == 0)).into_iter().flatten()
    {
        service["Weight"] = 1.into();
    }
}

/// Normalizes a standalone value of type `of`, such as the permissions of one intention. Error
/// messages refer to the value as `name`.
pub(super) fn normalize_field(name: &str, of: &Type, value: Value) -> Result<Value, InvalidEntry> {
    let mut reader = Reader::default();
    let value = reader.value(name, of, value)?;
    reader.finish().map(|()| value)
}

/// Checks and sets the fixed name of a kind that has only one entry.
fn set_fixed_name(kind: &str, entry: &mut Value) -> Result<(), InvalidEntry> {
    let only = match kind {
        MESH => MESH,
        PROXY_DEFAULTS => GLOBAL,
        _ => return Ok(()),
    };
    let name = text(entry, "Name");
    if !name.is_empty() && name != only {
        let message = format!("invalid name ({name:?}), only {only:?} is supported");
        return Err(InvalidEntry::Rule(message));
    }
    if let Some(fields) = entry.as_object_mut() {
        match only {
            MESH => drop(fields.shift_remove("Name")),
            only => drop(fields.insert("Name".to_owned(), only.into())),
        }
    }
    Ok(())
}

/// Normalizes the values of one document. Errors name a path such as `Routes[0].Destination`.
#[derive(Default)]
struct Reader {
    /// The paths of unknown keys.
    unknown: Vec<String>,
    /// Whether an unknown key with a null value counts as absent. This is off for
    /// standalone permissions: a stored permission that is invalid must keep denying requests.
    skips_nulls: bool,
}

impl Reader {
    fn note_unknown(&mut self, path: &str, key: &str) {
        if self.unknown.len() < MAX_UNKNOWN_KEYS {
            self.unknown.push(join(path, key));
        }
    }

    /// Fails with a list of the unknown keys, if there are any.
    fn finish(self) -> Result<(), InvalidEntry> {
        let count = match self.unknown.len() {
            0 => return Ok(()),
            1 => "1 error".to_owned(),
            count => format!("{count} errors"),
        };
        let mut text = format!("{count} occurred:\n");
        for key in self.unknown {
            let reason = match key.to_ascii_lowercase().ends_with("namespace") {
                true => ", namespaces are a consul enterprise feature",
                false => "",
            };
            text.push_str(&format!("\t* invalid config key {key:?}{reason}\n"));
        }
        text.push('\n');
        Err(InvalidEntry::Document(text))
    }

    /// Normalizes a JSON object. Its allowed fields are the concatenation of the field lists in
    /// `tables`.
    fn object(
        &mut self,
        path: &str,
        tables: &[&'static [Field]],
        value: Value,
    ) -> Result<Map<String, Value>, InvalidEntry> {
        let fields: Vec<&Field> = tables.iter().copied().flatten().collect();
        let mut given = vec![Value::Null; fields.len()];
        for (key, value) in block(path, value)? {
            match fields.iter().position(|field| same_key(field.name, &key)) {
                _ if self.skips_nulls && value.is_null() => {}
                // COMPAT: another namespace gets the same error everywhere.
                Some(field)
                    if matches!(fields[field].of, Type::OneOf(["default"], _))
                        && !is_default_tenancy(&key, &value) =>
                {
                    self.note_unknown(path, &key);
                }
                // A second spelling of a key is rejected, because one value would be lost.
                Some(field) if given[field].is_null() => given[field] = value,
                Some(_) => self.note_unknown(path, &key),
                None if is_default_tenancy(&key, &value) => {}
                None => self.note_unknown(path, &key),
            }
        }
        let mut read = Map::new();
        for (field, value) in fields.into_iter().zip(given) {
            let value = self.value(&join(path, field.name), &field.of, value)?;
            if !is_omitted(field, &value) {
                read.insert(field.name.to_owned(), value);
            }
        }
        Ok(read)
    }

    /// Reads a value. `null` counts as the zero value, and empty lists and maps become `null`.
    fn value(&mut self, path: &str, of: &Type, value: Value) -> Result<Value, InvalidEntry> {
        Ok(match of {
            Type::Text(default) => or_default(string(path, value)?, default),
            Type::Lower(default) => or_default(string(path, value)?.to_lowercase(), default),
            Type::Upper => string(path, value)?.to_uppercase().into(),
            Type::Host => {
                let mut host = string(path, value)?;
                crate::ip::normalize(&mut host);
                host.into()
            }
            Type::OneOf(known, message) => {
                let text = string(path, value)?;
                if !text.is_empty() && !known.iter().any(|known| *known == text) {
                    return Err(keyword_error(message, path, &text, known));
                }
                text.into()
            }
            Type::Bool => boolean(path, value)?.into(),
            // The meaning of a 0 depends on the other weights.
            Type::Integer(_) if path.ends_with(".Weight") && !value.is_null() => {
                integer(path, value)?.into()
            }
            Type::Integer(default) => match integer(path, value)? {
                0 => (*default).into(),
                number => number.into(),
            },
            Type::Range(min, max, message) => match integer(path, value)? {
                number if (*min..=*max).contains(&number) => number.into(),
                number => return Err(rule_error(message, path, &number.to_string())),
            },
            Type::Percentage => percentage(path, value)?,
            Type::Duration if is_disabled_timeout(path, &value) => Value::Null,
            Type::Duration => match duration(path, value)? {
                duration if duration.is_zero() => Value::Null,
                duration => duration.to_string().into(),
            },
            Type::Nanoseconds => {
                u64::try_from(duration(path, value)?.0.as_nanos()).unwrap_or(u64::MAX).into()
            }
            // An empty list becomes an absent one, which would allow every client.
            Type::List(_)
                if path.ends_with(".AllowedNetworks")
                    && value.as_array().is_some_and(Vec::is_empty) =>
            {
                return Err(rule_error("{at} is empty: add a network, or remove it", path, ""));
            }
            Type::List(of) => {
                let items = match value {
                    Value::Null => Vec::new(),
                    Value::Array(items) => items,
                    one => vec![one],
                };
                let mut read = Vec::with_capacity(items.len());
                for (number, item) in items.into_iter().enumerate() {
                    read.push(self.value(&format!("{path}[{number}]"), of, item)?);
                }
                if read.is_empty() { Value::Null } else { read.into() }
            }
            Type::Map(of) => {
                let mut read = Map::new();
                for (key, value) in members(path, value)? {
                    let value = self.value(&join(path, &key), of, value)?;
                    read.insert(key, value);
                }
                if read.is_empty() { Value::Null } else { read.into() }
            }
            Type::Object(fields) => self.object(path, &[*fields], value)?.into(),
            Type::Optional(_) if value.is_null() => Value::Null,
            Type::Optional(of) => self.value(path, of, value)?,
            Type::Json => match members(path, value)? {
                members if members.is_empty() => Value::Null,
                members => members.into(),
            },
            Type::Status => empty_status(),
            Type::Dropped => Value::Null,
            Type::Refused(_) if is_empty(&value) => Value::Null,
            Type::Refused(message) => return Err(rule_error(message, path, "")),
        })
    }
}

/// Returns the members of an object, or of a list that holds one object.
fn block(path: &str, value: Value) -> Result<Map<String, Value>, InvalidEntry> {
    if value.as_array().is_some_and(|blocks| blocks.len() > 1) {
        return Err(type_error(path, "one block", &value));
    }
    members(path, value)
}

/// Returns the members of an object. A list of objects is merged.
fn members(path: &str, value: Value) -> Result<Map<String, Value>, InvalidEntry> {
    match value {
        Value::Null => Ok(Map::new()),
        Value::Object(members) => Ok(members),
        Value::Array(blocks) => {
            let mut all = Map::new();
            for block in blocks {
                all.extend(members(path, block)?);
            }
            Ok(all)
        }
        other => Err(type_error(path, "an object", &other)),
    }
}

fn string(path: &str, value: Value) -> Result<String, InvalidEntry> {
    match value {
        Value::Null => Ok(String::new()),
        Value::String(text) => Ok(text),
        Value::Bool(_) | Value::Number(_) => Ok(value.to_string()),
        other => Err(type_error(path, "a text", &other)),
    }
}

fn boolean(path: &str, value: Value) -> Result<bool, InvalidEntry> {
    let read = match &value {
        Value::Null => Some(false),
        Value::Bool(value) => Some(*value),
        Value::String(text) => parse_bool(text),
        Value::Number(number) => number.as_i64().map(|number| number != 0),
        _ => None,
    };
    read.ok_or_else(|| type_error(path, "true or false", &value))
}

fn integer(path: &str, value: Value) -> Result<i64, InvalidEntry> {
    let read = match &value {
        Value::Null => Some(0),
        Value::String(text) => text.parse().ok(),
        Value::Number(number) => whole(number),
        _ => None,
    };
    read.ok_or_else(|| type_error(path, "a whole number", &value))
}

fn percentage(path: &str, value: Value) -> Result<Value, InvalidEntry> {
    let read = match &value {
        Value::Null => Some(0.0),
        Value::String(text) => text.parse().ok(),
        Value::Number(number) => number.as_f64(),
        _ => None,
    };
    read.map(hundredths).ok_or_else(|| type_error(path, "a number", &value))
}

/// Returns a percentage as responses show it: rounded to two decimal places, and without a decimal
/// point if it is whole.
pub fn hundredths(percent: f64) -> Value {
    encode_float((percent * 100.0).round() / 100.0)
}

fn duration(path: &str, value: Value) -> Result<GoDuration, InvalidEntry> {
    let reject =
        |error: String| InvalidEntry::Document(format!("error decoding {path:?}: {error}"));
    // A number without a unit means nanoseconds. Reject values below one millisecond, because the
    // user almost certainly meant seconds.
    if value.as_f64().is_some_and(|nanos| nanos > 0.0 && nanos < 1e6) {
        let problem =
            format!("expected a duration with a unit, such as \"{value}s\", found {value}");
        return Err(reject(problem));
    }
    GoDuration::deserialize(value).map_err(|error| reject(error.to_string()))
}

/// Returns whether a request or idle timeout is negative.
///
/// COMPAT: in Consul, a negative value turns the default timeout off. lictor has no default
/// timeout, so the value is stored as unset.
fn is_disabled_timeout(path: &str, value: &Value) -> bool {
    let magnitude = value.as_str().and_then(|text| text.strip_prefix('-'));
    let is_negative = magnitude.is_some_and(|text| text.parse::<GoDuration>().is_ok())
        || value.as_i64().is_some_and(i64::is_negative);
    is_negative && (path.ends_with("RequestTimeout") || path.ends_with("IdleTimeout"))
}

fn or_default(text: String, default: &str) -> Value {
    if text.is_empty() { default.into() } else { text.into() }
}

/// Returns whether a JSON member sets `Namespace` or `Partition` to its default. lictor supports no
/// other namespaces or partitions.
fn is_default_tenancy(key: &str, value: &Value) -> bool {
    let is_default = value.is_null() || value == "" || value == "default";
    is_default && (same_key(key, "Namespace") || same_key(key, "Partition"))
}

fn join(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
}

fn rule_error(message: &str, path: &str, value: &str) -> InvalidEntry {
    InvalidEntry::Rule(message.replace("{at}", path).replace("{}", value))
}

/// Adds the valid values to Consul's message, unless it lists them already.
fn keyword_error(message: &str, path: &str, value: &str, known: &[&str]) -> InvalidEntry {
    if known.iter().all(|keyword| message.contains(*keyword)) {
        return rule_error(message, path, value);
    }
    rule_error(&format!("{message}; {}", valid_values(known)), path, value)
}

fn type_error(path: &str, expected: &str, found: &Value) -> InvalidEntry {
    let found = match found {
        Value::Null => "null",
        Value::Bool(_) => "true or false",
        Value::Number(_) => "a number",
        Value::String(_) => "a text",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    };
    let path = if path.is_empty() { "the entry" } else { path };
    InvalidEntry::Document(format!("{path} must be {expected}, not {found}"))
}
