//! Checks that sidecars can use the settings of a config entry, and warns about likely mistakes.
//! The checks need no server state, so servers and the operator's webhook share them.
//!
//! INVARIANT: this crate uses no clock, randomness or I/O.

#![forbid(unsafe_code)]

mod jwt_provider;
mod mistakes;
mod proxy_settings;
mod request_rules;

use lictor_api::types::config_entry::{ConfigEntry, InvalidEntry};

pub use self::{
    mistakes::{MAX_WARNINGS, likely_mistakes, quote},
    request_rules::check_source,
};

/// Checks that an entry has no unknown keyword and that sidecars can use every setting. Compiles
/// the entry's regular expressions and filters, so it must not run on the async runtime.
pub fn check_sidecar_settings(entry: &ConfigEntry) -> Result<(), InvalidEntry> {
    entry.check_keywords()?;
    let checked = match entry {
        ConfigEntry::JwtProvider(provider) => jwt_provider::check_provider(provider),
        ConfigEntry::ProxyDefaults(defaults) => proxy_settings::check_proxy_config(defaults),
        ConfigEntry::ServiceDefaults(defaults) => proxy_settings::check_header_limit(defaults)
            .and_then(|()| request_rules::check_rate_limits(defaults)),
        ConfigEntry::ServiceIntentions(intentions) => request_rules::check_intentions(intentions),
        ConfigEntry::ServiceResolver(resolver) => request_rules::check_resolver(resolver),
        ConfigEntry::ServiceRouter(router) => request_rules::check_router(router),
        ConfigEntry::ServiceSplitter(splitter) => request_rules::check_splitter(splitter),
        _ => Ok(()),
    };
    checked.map_err(InvalidEntry::Rule)
}
