//! Checks the HTTP and tracing settings in `proxy-defaults` and `service-defaults` entries.
//! Sidecars treat an invalid value in the opaque `Config` as absent, so the write must report it.

use std::ops::RangeInclusive;

use http::Uri;
use lictor_api::types::config_entry::{ProxyDefaults, ServiceDefaults};
use serde_json::Value;

/// The allowed limits for the size of a request's headers, in KiB. 0 selects the default.
const HEADER_LIMITS_KB: RangeInclusive<u32> = 0..=8192;

pub(super) fn check_header_limit(defaults: &ServiceDefaults) -> Result<(), String> {
    match defaults.max_request_headers_kb {
        Some(limit) if !HEADER_LIMITS_KB.contains(&limit) => Err(format!(
            "MaxRequestHeadersKB must be at most {}, not {limit}",
            HEADER_LIMITS_KB.end()
        )),
        _ => Ok(()),
    }
}

pub(super) fn check_proxy_config(defaults: &ProxyDefaults) -> Result<(), String> {
    for (key, value) in &defaults.config {
        let (is_valid, expected) = match key.as_str() {
            "local_request_timeout_ms" => (
                is_whole_number_in(value, &(0..=u32::MAX)),
                "a whole number of milliseconds, or 0 for no timeout".to_owned(),
            ),
            "max_request_headers_kb" => (
                is_whole_number_in(value, &HEADER_LIMITS_KB),
                format!("a whole number up to {}", HEADER_LIMITS_KB.end()),
            ),
            "tracing_otlp_url" => (
                value.as_str().is_some_and(|url| url.is_empty() || is_http_url(url)),
                "a URL such as http://collector:4318/v1/traces".to_owned(),
            ),
            "tracing_sample_percent" => (
                number(value).is_some_and(|percent| (0.0..=100.0).contains(&percent)),
                "a number from 0 to 100".to_owned(),
            ),
            "tracing_propagation" => {
                (matches!(value.as_str(), Some("" | "w3c" | "b3")), "\"w3c\" or \"b3\"".to_owned())
            }
            _ => continue,
        };
        if !is_valid && !value.is_null() {
            return Err(format!("Config.{key} must be {expected}, not {value}"));
        }
    }
    Ok(())
}

/// Reads a number that may be written as a string.
fn number(value: &Value) -> Option<f64> {
    value.as_f64().or_else(|| value.as_str()?.parse().ok())
}

fn is_whole_number_in(value: &Value, range: &RangeInclusive<u32>) -> bool {
    let range = f64::from(*range.start())..=f64::from(*range.end());
    number(value).is_some_and(|number| number.fract() == 0.0 && range.contains(&number))
}

/// Returns whether `text` is an absolute `http` or `https` URL.
pub(super) fn is_http_url(text: &str) -> bool {
    text.parse::<Uri>().is_ok_and(|url| {
        matches!(url.scheme_str(), Some("http" | "https"))
            && url.host().is_some_and(|host| !host.is_empty())
    })
}
