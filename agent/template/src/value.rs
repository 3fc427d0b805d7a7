//! Go's value semantics on top of JSON: structs, maps, truthiness and comparison.
//!
//! A struct is a JSON object with its type name stored under [`TYPE`]. Accessing a missing struct
//! field is an error, which catches typos. A missing map key yields a zero value.

mod check_definition;

use std::{cmp::Ordering, collections::BTreeMap, iter};

use serde_json::{Map, Value};

pub(crate) use check_definition::check_definition;
use check_definition::with_implied_fields;

use crate::MAX_DEPTH;

/// Key that holds a struct's type name. The leading NUL keeps it distinct from data keys.
const TYPE: &str = "\0type";
/// Key that lists the struct fields that are nil lists or nil maps in Go. They are stored as empty
/// collections, and only the JSON and TOML encoders treat them differently.
pub(crate) const NIL_FIELDS: &str = "\0nil";
/// Type name of a map whose keys are integers. The keys are stored as strings, in numeric order.
const INTEGER_MAP: &str = "map[int]";
/// Number of string bytes that count as one value in size accounting.
pub(crate) const VALUE_BYTES: usize = 64;
/// Number of entries that decide whether a map is a map of strings. Checking all entries would make
/// each lookup of a missing key linear.
const TYPE_SAMPLE: usize = 64;

static NIL: Value = Value::Null;
static EMPTY_STRING: Value = Value::String(String::new());

/// Builds a struct with the given type name and fields.
pub fn record(name: &str, fields: Vec<(&'static str, Value)>) -> Value {
    iter::once((TYPE, Value::from(name))).chain(fields).collect()
}

/// Builds a map with integer keys.
pub(crate) fn integer_map(entries: BTreeMap<i64, Vec<Value>>) -> Value {
    let marker = (!entries.is_empty()).then(|| (TYPE.to_owned(), Value::from(INTEGER_MAP)));
    let entries = entries.into_iter().map(|(key, items)| (key.to_string(), Value::from(items)));
    marker.into_iter().chain(entries).collect()
}

pub(crate) fn has_integer_keys(object: &Map<String, Value>) -> bool {
    object.get(TYPE).is_some_and(|name| *name == INTEGER_MAP)
}

/// Returns the type name of a struct, or `None` for a map.
pub(crate) fn struct_name(object: &Map<String, Value>) -> Option<&str> {
    object.get(TYPE)?.as_str().filter(|name| *name != INTEGER_MAP)
}

/// Returns whether a struct's field is listed under [`NIL_FIELDS`].
pub(crate) fn is_nil_field(object: &Map<String, Value>, name: &str) -> bool {
    let names = object.get(NIL_FIELDS).and_then(Value::as_array);
    names.is_some_and(|names| names.iter().any(|nil| *nil == name))
}

/// Returns an object's members: in declaration order for a struct, and sorted by key for a map.
pub(crate) fn members(object: &Map<String, Value>) -> Vec<(&String, &Value)> {
    let members = with_implied_fields(object).iter();
    let mut members: Vec<_> =
        members.filter(|(name, _)| *name != TYPE && *name != NIL_FIELDS).collect();
    if !object.contains_key(TYPE) {
        members.sort_by_key(|(name, _)| *name);
    }
    members
}

/// Looks up a struct field or a map key.
///
/// With `strict`, a missing map key is an error. Otherwise it yields an empty string in a map of
/// strings, as in Go, and nil in any other map.
pub(crate) fn member<'v>(value: &'v Value, name: &str, strict: bool) -> Result<&'v Value, String> {
    let Value::Object(object) = value else {
        return Err(format!("{} has no field {name}", kind(value)));
    };
    if let Some(member) = object.get(name) {
        return Ok(member);
    }
    match (with_implied_fields(object).get(name), struct_name(object)) {
        (Some(member), _) => Ok(member),
        (None, Some(kind)) => Err(format!("{kind} has no field {name}")),
        (None, None) if strict => Err(format!("the map has no entry for key {name:?}")),
        (None, None) if object.values().take(TYPE_SAMPLE).all(Value::is_string) => {
            Ok(&EMPTY_STRING)
        }
        (None, None) => Ok(&NIL),
    }
}

/// Estimates the size of a JSON value, for enforcing memory limits. The value itself and each value
/// nested in it count as 1. Strings and object keys add 1 for every [`VALUE_BYTES`] bytes of their
/// length.
///
/// # Errors
/// Fails if the nesting, starting from `depth`, exceeds [`MAX_DEPTH`].
pub(crate) fn size(value: &Value, depth: usize) -> Result<usize, String> {
    if depth > MAX_DEPTH {
        return Err(format!("more than {MAX_DEPTH} nested lists and maps"));
    }
    let units = |text: &str| text.len() / VALUE_BYTES;
    let add = |sum: usize, value: &Value| size(value, depth + 1).map(|inner| sum + inner);
    let member = |sum: usize, (name, value): (&String, &Value)| add(sum + units(name), value);
    match value {
        Value::String(text) => Ok(1 + units(text)),
        Value::Array(items) => items.iter().try_fold(1, add),
        Value::Object(object) => object.iter().try_fold(1, member),
        Value::Null | Value::Bool(_) | Value::Number(_) => Ok(1),
    }
}

/// Describes the value's type for error messages.
pub(crate) fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "nil",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "a map",
    }
}

/// Returns the value's truthiness: nil, false, zero and empty values are false.
pub(crate) fn is_true(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(value) => *value,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(object) => !object.is_empty(),
    }
}

/// Returns the value as an integer, also accepting floats such as `2.0`.
pub(crate) fn as_integer(value: &Value) -> Option<i64> {
    let is_whole = |float: &f64| float.fract() == 0.0 && float.abs() < 9e15;
    value.as_i64().or_else(|| value.as_f64().filter(is_whole).map(|float| float as i64))
}

/// Parses an integer in Go's notation: an optional sign, then decimal digits or digits after `0x`,
/// `0o`, `0b` or `0` (octal).
pub(crate) fn parse_go_integer(text: &str) -> Option<Value> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text).to_ascii_lowercase();
    let prefixed = [("0x", 16), ("0o", 8), ("0b", 2)]
        .into_iter()
        .find_map(|(prefix, radix)| Some((unsigned.strip_prefix(prefix)?, radix)));
    let (digits, radix) =
        prefixed.unwrap_or((unsigned.as_str(), if unsigned.starts_with('0') { 8 } else { 10 }));
    let size = u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))?;
    if text.starts_with('-') {
        return 0_i64.checked_sub_unsigned(size).map(Value::from);
    }
    Some(size.into())
}

/// Compares two values. Returns `None` if their types differ or have no ordering.
pub(crate) fn compare(a: &Value, b: &Value) -> Option<Ordering> {
    match (a, b) {
        (Value::Null, Value::Null) => Some(Ordering::Equal),
        (Value::Bool(a), Value::Bool(b)) => Some(a.cmp(b)),
        (Value::String(a), Value::String(b)) => Some(a.cmp(b)),
        (Value::Number(_), Value::Number(_)) => match (a.as_i64(), b.as_i64()) {
            (Some(a), Some(b)) => Some(a.cmp(&b)),
            _ => a.as_f64()?.partial_cmp(&b.as_f64()?),
        },
        _ => None,
    }
}
