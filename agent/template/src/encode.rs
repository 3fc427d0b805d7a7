//! Writes values as JSON, YAML and TOML, with the same bytes as consul-template's Go libraries.
//!
//! The Rust libraries for these formats differ from Go's in quoting, key order, number formats and
//! line folding. A different file would make a switch from consul-template reload every service.

mod json;
mod toml;
mod yaml;

use serde_json::{Map, Value};

pub(crate) use json::{JsonStyle, to_json};
pub(crate) use toml::to_toml;
pub(crate) use yaml::{resolve_plain_scalar, to_yaml};

use crate::{MAX_STEPS, value::struct_name};

/// Returns the RFC 3339 form of a `Time` struct, or `None` for any other object.
fn timestamp_text(object: &Map<String, Value>) -> Option<&str> {
    struct_name(object).filter(|name| *name == "Time").and_then(|_| object.get("RFC3339")?.as_str())
}

/// Stops an encoder whose output exceeds the work limit. Indentation and repeated table names can
/// make the output much larger than the value.
fn check_length(output: &str) -> Result<(), String> {
    if output.len() > MAX_STEPS {
        return Err(format!("the result has more than {MAX_STEPS} bytes"));
    }
    Ok(())
}
