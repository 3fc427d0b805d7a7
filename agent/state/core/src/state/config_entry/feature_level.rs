//! The minimum feature levels of config entries and their fields.

use std::sync::Arc;

use lictor_api::{
    namespace::Pattern,
    types::{
        config_entry::{
            ConfigEntry, CorsPolicy, EnvoyExtension, HttpFilters, HttpRouteRule, SEGMENT_PREFIX,
            ext_authz::{EXT_AUTHZ, failure_mode_allow},
        },
        intention::SourceIntention,
    },
};

use super::{ConfigEntries, canonical::clear_written_form, config_entry_key};
use crate::feature_level::{
    ACCESS_RULES_LEVEL, ACL_AND_CLUSTER_ID_LEVEL, CONFIG_ENTRIES_LEVEL, EDGE_OPTIONS_LEVEL,
    FAILURE_MODE_LEVEL, GATEWAY_OPTIONS_LEVEL, INTENTION_JWT_LEVEL, LOCALITY_PRIORITY_LEVEL,
    QUALIFIED_NAMES_LEVEL, RATE_LIMITS_LEVEL, REQUIRED_EXT_AUTHZ_LEVEL, WRITTEN_FORM_LEVEL,
    WRITTEN_TENANCY_LEVEL,
};

/// Returns the lowest feature level at which servers store and apply every field of the entry.
pub(crate) fn entry_feature_level(entry: &ConfigEntry) -> u32 {
    match entry {
        ConfigEntry::ServiceDefaults(entry) if has_failure_mode(&entry.envoy_extensions) => {
            FAILURE_MODE_LEVEL
        }
        ConfigEntry::ProxyDefaults(entry) if has_failure_mode(&entry.envoy_extensions) => {
            FAILURE_MODE_LEVEL
        }
        _ if entry.without_tenancy().is_some() => WRITTEN_TENANCY_LEVEL,
        ConfigEntry::ServiceIntentions(entry) => {
            let levels = entry.sources.iter().map(|it| intention_feature_level(it, &entry.name));
            levels.fold(if entry.jwt.is_some() { INTENTION_JWT_LEVEL } else { 0 }, u32::max)
        }
        ConfigEntry::ServiceDefaults(entry) if entry.rate_limits.is_some() => RATE_LIMITS_LEVEL,
        ConfigEntry::ServiceResolver(entry) if entry.prioritize_by_locality.is_some() => {
            LOCALITY_PRIORITY_LEVEL
        }
        ConfigEntry::ProxyDefaults(entry) if entry.prioritize_by_locality.is_some() => {
            LOCALITY_PRIORITY_LEVEL
        }
        ConfigEntry::ServiceDefaults(entry) if requires_ext_authz(&entry.envoy_extensions) => {
            REQUIRED_EXT_AUTHZ_LEVEL
        }
        ConfigEntry::ProxyDefaults(entry) if requires_ext_authz(&entry.envoy_extensions) => {
            REQUIRED_EXT_AUTHZ_LEVEL
        }
        _ if !entry.access_rules().is_empty() => ACCESS_RULES_LEVEL,
        _ if has_edge_options(entry) => EDGE_OPTIONS_LEVEL,
        _ if has_gateway_options(entry) => GATEWAY_OPTIONS_LEVEL,
        _ => CONFIG_ENTRIES_LEVEL,
    }
}

fn has_edge_options(entry: &ConfigEntry) -> bool {
    let has_any_host = |cors: &CorsPolicy| cors.allow_origins.iter().any(|it| it.ends_with("://*"));
    match entry {
        ConfigEntry::ApiGateway(gateway) => gateway.listeners.iter().any(|it| it.headers.is_some()),
        ConfigEntry::IngressGateway(gateway) => gateway.listeners.iter().any(|listener| {
            listener.headers.is_some()
                || listener.services.iter().flat_map(|it| &it.cors).any(has_any_host)
        }),
        ConfigEntry::HttpRoute(route) => {
            route.rules.iter().flat_map(|it| &it.filters.cors).any(has_any_host)
        }
        _ => false,
    }
}

fn has_gateway_options(entry: &ConfigEntry) -> bool {
    match entry {
        ConfigEntry::ApiGateway(gateway) => gateway.listeners.iter().any(|listener| {
            listener.clients.is_some()
                || listener.https_redirect.is_some()
                || listener.override_policy.is_some()
                || listener.default_policy.is_some()
        }),
        ConfigEntry::IngressGateway(gateway) => gateway.listeners.iter().any(|listener| {
            listener.clients.is_some()
                || listener.https_redirect.is_some()
                || listener.services.iter().any(|service| service.cors.is_some())
        }),
        ConfigEntry::HttpRoute(route) => route.rules.iter().any(has_rule_options),
        _ => false,
    }
}

fn has_rule_options(rule: &HttpRouteRule) -> bool {
    let has_options = |filters: &HttpFilters| {
        filters.jwt.is_some()
            || filters.redirect.is_some()
            || filters.cors.is_some()
            || filters.url_rewrite.as_ref().is_some_and(|rewrite| !rewrite.hostname.is_empty())
    };
    rule.matches.iter().any(|conditions| conditions.path.match_type == SEGMENT_PREFIX)
        || rule.all_filters().any(has_options)
}

fn has_failure_mode(extensions: &[EnvoyExtension]) -> bool {
    extensions.iter().any(|extension| failure_mode_allow(extension).is_some())
}

fn requires_ext_authz(extensions: &[EnvoyExtension]) -> bool {
    extensions.iter().any(|extension| extension.required && extension.name == EXT_AUTHZ)
}

/// Returns the lowest feature level at which servers store every field of the intention.
pub(crate) fn intention_feature_level(source: &SourceIntention, destination: &str) -> u32 {
    if [&source.name, destination].iter().any(|name| Pattern::parse(name).namespace().is_some()) {
        return QUALIFIED_NAMES_LEVEL;
    }
    if source.legacy_meta.is_empty() { 0 } else { ACL_AND_CLUSTER_ID_LEVEL }
}

impl ConfigEntries {
    /// Clears the fields that servers at `feature_level` cannot store. Only intentions have such
    /// fields, because older servers keep an entry of any other kind verbatim.
    pub(crate) fn clear_unsupported_fields(&mut self, feature_level: u32) {
        if feature_level >= WRITTEN_FORM_LEVEL {
            return;
        }
        let intentions: Vec<_> = self.intentions().cloned().collect();
        for mut entry in intentions {
            clear_written_form(&mut entry);
            if feature_level < INTENTION_JWT_LEVEL {
                entry.jwt = None;
            }
            let entry = ConfigEntry::ServiceIntentions(entry);
            self.entries.insert(config_entry_key(entry.kind(), entry.name()), Arc::new(entry));
        }
    }
}
