//! Checks the HTTP and tracing settings in `proxy-defaults` and `service-defaults` entries.

use lictor_api::{
    proxy_config::{MAX_REQUEST_HEADERS_KB, check_proxy_setting},
    types::config_entry::ProxyDefaults,
};

pub(super) fn check_header_limit(kilobytes: Option<u32>) -> Result<(), String> {
    match kilobytes {
        Some(limit) if limit > MAX_REQUEST_HEADERS_KB => Err(format!(
            "MaxRequestHeadersKB must be at most {MAX_REQUEST_HEADERS_KB}, not {limit}"
        )),
        _ => Ok(()),
    }
}

pub(super) fn check_proxy_config(defaults: &ProxyDefaults) -> Result<(), String> {
    defaults.config.iter().try_for_each(|(key, value)| check_proxy_setting(key, value))
}
