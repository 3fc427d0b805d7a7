//! Reads proxy settings from opaque `Config` maps.
//!
//! COMPAT: opaque values are read like Consul's weak decoding. A number may be a string, and an
//! invalid value counts as absent.

use std::{collections::BTreeMap, time::Duration};

use serde_json::Value;

/// The opaque `Config` map of a proxy.
#[derive(Debug, Clone, Copy)]
pub(super) struct OpaqueConfig<'a>(pub(super) &'a BTreeMap<String, Value>);

impl OpaqueConfig<'_> {
    /// Returns a non-empty string.
    pub(super) fn non_empty_string(&self, key: &str) -> Option<String> {
        self.0.get(key)?.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
    }

    pub(super) fn number(&self, key: &str) -> Option<u32> {
        number(self.0.get(key)?)
    }

    pub(super) fn milliseconds(&self, key: &str) -> Option<Duration> {
        self.number(key).map(|ms| Duration::from_millis(ms.into()))
    }

    /// Parses `host:port`, where an IPv6 host is in brackets.
    pub(super) fn address(&self, key: &str) -> Option<(String, u16)> {
        let text = self.non_empty_string(key)?;
        let (host, port) = text.rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        Some((host.to_owned(), port.parse().ok()?))
    }
}

pub(super) fn number(value: &Value) -> Option<u32> {
    match value {
        Value::String(text) => text.parse().ok(),
        // Some encoders write whole numbers as floats.
        value => {
            value.as_f64().filter(|n| (0.0..=f64::from(u32::MAX)).contains(n)).map(|n| n as u32)
        }
    }
}
