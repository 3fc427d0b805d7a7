//! Checks the values of the HTTP and tracing keys in a proxy's opaque `Config`. Sidecars treat an
//! invalid value as absent, so the write or registration must report it.

use serde_json::Value;

/// The largest limit for the size of a request's headers, in KiB.
pub const MAX_REQUEST_HEADERS_KB: u32 = 8192;

/// Checks the value of one key. Accepts any value for a key that is not about HTTP or tracing.
///
/// # Errors
/// The message names the key and the expected values.
pub fn check_proxy_setting(key: &str, value: &Value) -> Result<(), String> {
    let (is_valid, expected) = match key {
        "local_request_timeout_ms" => (
            is_whole_number_up_to(value, u32::MAX),
            "a whole number of milliseconds, or 0 for no timeout".to_owned(),
        ),
        "max_request_headers_kb" => (
            is_whole_number_up_to(value, MAX_REQUEST_HEADERS_KB),
            format!("a whole number up to {MAX_REQUEST_HEADERS_KB}"),
        ),
        // This error omits the value, which may contain a password.
        "tracing_otlp_url" if value.as_str().is_some_and(|url| url.contains('@')) => {
            return Err(format!("Config.{key} must not contain credentials or an @ sign"));
        }
        "tracing_otlp_url" => (
            value.as_str().is_some_and(|url| url.is_empty() || is_plaintext_url(url)),
            "a URL without TLS, such as http://collector:4318/v1/traces".to_owned(),
        ),
        "tracing_sample_percent" => (
            number(value).is_some_and(|percent| (0.0..=100.0).contains(&percent)),
            "a number from 0 to 100".to_owned(),
        ),
        "tracing_propagation" => {
            (matches!(value.as_str(), Some("" | "w3c" | "b3")), "\"w3c\" or \"b3\"".to_owned())
        }
        _ => return Ok(()),
    };
    if is_valid || value.is_null() {
        return Ok(());
    }
    Err(format!("Config.{key} must be {expected}, not {value}"))
}

/// Reads a number that may be written as a string.
fn number(value: &Value) -> Option<f64> {
    value.as_f64().or_else(|| value.as_str()?.parse().ok())
}

fn is_whole_number_up_to(value: &Value, maximum: u32) -> bool {
    let range = 0.0..=f64::from(maximum);
    number(value).is_some_and(|number| number.fract() == 0.0 && range.contains(&number))
}

/// Returns whether `url` starts with `http://`, a host and an optional port.
fn is_plaintext_url(url: &str) -> bool {
    let Some(rest) = url.strip_prefix("http://") else { return false };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let with_port = authority.rsplit_once(':').filter(|_| !authority.ends_with(']'));
    let (host, port) = with_port.unwrap_or((authority, "80"));
    !host.is_empty() && port.parse::<u16>().is_ok() && url.bytes().all(|it| it.is_ascii_graphic())
}
