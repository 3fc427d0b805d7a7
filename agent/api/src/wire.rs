//! Decodes JSON with Go's conventions: keys are case-insensitive, `snake_case` matches
//! `PascalCase`, and unknown keys are reported by name. In requests and configuration files, a
//! `null` field counts as absent. Any other `null`, such as a list item, is the zero value.
//!
//! One [`serde::Deserializer`] over a parsed [`Value`] handles requests, responses and files. It
//! matches each key against the struct's field names, so structs need no aliases. [`from_document`]
//! adds the rules for configuration files.
//!
//! `#[serde(flatten)]` hides a struct's field names, so its keys must match exactly. Only responses
//! may use it.
//!
//! COMPAT: Go's `encoding/json`, and Consul's key translation.

mod decoder;
mod weak;

use std::fmt;

use serde::{
    Deserialize,
    de::{self, DeserializeOwned, Expected, Unexpected},
};
use serde_json::{Number, Value};

use decoder::Decoder;

/// A failure to decode a document. Clients see the message after `Request decode failed: `.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The document is not JSON.
    #[error("{0}")]
    Syntax(String),
    /// The document has an unknown key, quoted as it was written.
    #[error("json: unknown field {0:?}")]
    UnknownField(String),
    /// A value has the wrong type or is out of range.
    #[error("{0}")]
    Invalid(String),
}

impl de::Error for DecodeError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::Invalid(message.to_string())
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        // serde calls JSON's null a "unit value".
        let found = if found == Unexpected::Unit { "null".to_owned() } else { found.to_string() };
        Self::Invalid(format!("invalid type: {found}, expected {expected}"))
    }
}

/// Decodes a request body. An unknown key is an error.
pub fn from_slice<T: DeserializeOwned>(body: &[u8]) -> Result<T, DecodeError> {
    from_value(parse(body)?)
}

/// Decodes a response or a file written by an agent. Unknown keys are ignored, because the agent
/// may be a newer version.
pub fn from_slice_lossy<T: DeserializeOwned>(text: &[u8]) -> Result<T, DecodeError> {
    let mut findings = Findings { keeps_null_fields: true, ..Findings::default() };
    T::deserialize(Decoder::new(parse(text)?, &mut findings))
}

/// Decodes a parsed document. An unknown key is an error.
pub fn from_value<T: DeserializeOwned>(value: Value) -> Result<T, DecodeError> {
    let mut findings = Findings::default();
    let decoded = T::deserialize(Decoder::new(value, &mut findings))?;
    findings.reject_unknown_keys()?;
    Ok(decoded)
}

/// Decodes a parsed document, and appends the path of each unknown key to `unknown`.
#[deprecated = "use `from_document`"]
pub fn from_value_collecting<T: DeserializeOwned>(
    value: Value,
    unknown: &mut Vec<String>,
) -> Result<T, DecodeError> {
    let mut findings = Findings::default();
    let decoded = T::deserialize(Decoder::new(value, &mut findings));
    unknown.extend(findings.unknown.into_iter().map(|key| key.path));
    decoded
}

/// Decodes a free-form `Config` map. Like [`from_value`], but converts values to the types of their
/// fields: `"a"` to `["a"]`, `"5"` to `5`, and a list of objects to one object.
pub fn from_value_weakly<T: DeserializeOwned>(value: Value) -> Result<T, DecodeError> {
    let mut findings = Findings { is_weak: true, ..Findings::default() };
    let decoded = T::deserialize(Decoder::new(value, &mut findings))?;
    findings.reject_unknown_keys()?;
    Ok(decoded)
}

/// Parses any JSON document. Skips a leading byte-order mark, which Windows editors write.
pub fn parse(text: &[u8]) -> Result<Value, DecodeError> {
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    serde_json::from_slice(text).map_err(|error| DecodeError::Syntax(error.to_string()))
}

/// Diagnostics collected while decoding a configuration file.
#[derive(Debug, Default)]
pub struct Findings {
    /// Keys that match no field.
    pub unknown: Vec<UnknownKey>,
    /// The path of the rejected value, if known.
    pub refused: Option<String>,
    /// Whether the rules of [`from_document`] for files apply.
    is_file: bool,
    /// Whether the conversions of [`from_value_weakly`] apply.
    is_weak: bool,
    /// Whether a `null` field is the zero value instead of absent. Go writes an empty list in a
    /// response as `null`, also in a required field.
    keeps_null_fields: bool,
}

impl Findings {
    fn reject_unknown_keys(self) -> Result<(), DecodeError> {
        match self.unknown.into_iter().next() {
            Some(unknown) => Err(DecodeError::UnknownField(unknown.key)),
            None => Ok(()),
        }
    }
}

/// A key that matches no field of the target struct.
#[derive(Debug)]
pub struct UnknownKey {
    /// Full path of the key, for example `services[0].check.y`.
    pub path: String,
    pub key: String,
    /// The field names that are valid at this position.
    pub known: &'static [&'static str],
}

/// Decodes a parsed configuration file.
///
/// Unknown keys are collected in `findings`, so that the caller can report all of them. An object
/// and a list of one object are interchangeable, because HCL does not distinguish them.
///
/// COMPAT: as in Consul, files follow different rules than requests:
///
/// - An integer may be written as `80.0`.
/// - A duration needs a unit, because `interval = 10` would mean nanoseconds.
/// - A field may appear in only one spelling. With both `Service` and `service`, one would be lost.
///
/// # Errors
/// Returns [`DecodeError::Invalid`] for a value of the wrong type, and stores its path in
/// `findings`.
pub fn from_document<T: DeserializeOwned>(
    value: Value,
    findings: &mut Findings,
) -> Result<T, DecodeError> {
    findings.is_file = true;
    T::deserialize(Decoder::new(value, findings))
}

/// Converts a number to an integer if it has no fraction. Programs that have only floats write 80
/// as `80.0` or `8e1`.
pub(crate) fn whole(number: &Number) -> Option<i64> {
    // An `f64` represents integers in this range exactly.
    let is_whole = |number: &f64| number.fract() == 0.0 && number.abs() < 9e15;
    number.as_i64().or_else(|| number.as_f64().filter(is_whole).map(|number| number as i64))
}

/// Returns whether two keys name the same field, ignoring case and underscores.
pub fn same_key(a: &str, b: &str) -> bool {
    normalized_bytes(a).eq(normalized_bytes(b))
}

/// Normalizes a key without allocating, because this runs for every pair of key and field.
fn normalized_bytes(key: &str) -> impl Iterator<Item = u8> {
    key.bytes().filter(|c| *c != b'_').map(|c| c.to_ascii_lowercase())
}

/// Deserializes a list that may be written as a single item (`"x"` for `["x"]`).
pub fn one_or_many<'de, D, T>(deserializer: D) -> Result<Vec<T>, D::Error>
where
    D: de::Deserializer<'de>,
    T: DeserializeOwned,
{
    let value = Value::deserialize(deserializer)?;
    let list = match value {
        Value::Null => return Ok(Vec::new()),
        Value::Array(items) => items,
        single => vec![single],
    };
    list.into_iter().map(|item| from_value(item).map_err(de::Error::custom)).collect()
}

#[cfg(test)]
mod tests;
