//! Checks that sidecars can use the settings of a config entry, and warns about likely mistakes.
//! The checks need no server state, so servers and the operator's webhook share them.
//!
//! INVARIANT: this crate uses no clock, randomness or I/O.

#![forbid(unsafe_code)]

mod gateway;
mod jwt_provider;
mod mistakes;
mod proxy_settings;
mod quote;
mod request_rules;

use lictor_api::types::config_entry::{ConfigEntry, InvalidEntry};

pub use self::{
    gateway::{check_key_pair, is_ca_bundle},
    mistakes::{MAX_WARNINGS, likely_mistakes},
    quote::{printable, quote},
    request_rules::check_source,
};

/// Checks that an entry has no unknown keyword and that sidecars and gateways can use every
/// setting. Compiles regular expressions and filters and loads private keys, so it must not run on
/// the async runtime.
pub fn check_sidecar_settings(entry: &ConfigEntry) -> Result<(), InvalidEntry> {
    entry.check_keywords()?;
    let checked = match entry {
        ConfigEntry::ApiGateway(entry) => gateway::check_api_gateway(entry),
        ConfigEntry::FileSystemCertificate(files) => gateway::check_certificate_files(files),
        ConfigEntry::HttpRoute(route) => gateway::check_http_route(route),
        ConfigEntry::IngressGateway(entry) => gateway::check_ingress_gateway(entry),
        ConfigEntry::InlineCertificate(pair) => gateway::check_inline_certificate(pair),
        ConfigEntry::JwtProvider(provider) => jwt_provider::check_provider(provider),
        ConfigEntry::ProxyDefaults(defaults) => proxy_settings::check_proxy_config(defaults),
        ConfigEntry::ServiceDefaults(defaults) => {
            proxy_settings::check_header_limit(defaults.max_request_headers_kb)
                .and_then(|()| request_rules::check_rate_limits(defaults))
                .and_then(|()| gateway::check_destination(defaults))
        }
        ConfigEntry::ServiceIntentions(intentions) => request_rules::check_intentions(intentions),
        ConfigEntry::ServiceResolver(resolver) => request_rules::check_resolver(resolver),
        ConfigEntry::ServiceRouter(router) => request_rules::check_router(router),
        ConfigEntry::ServiceSplitter(splitter) => request_rules::check_splitter(splitter),
        ConfigEntry::TcpRoute(route) => gateway::check_tcp_route(route),
        ConfigEntry::TerminatingGateway(entry) => gateway::check_terminating_gateway(entry),
        _ => Ok(()),
    };
    checked.map_err(InvalidEntry::Rule)
}
