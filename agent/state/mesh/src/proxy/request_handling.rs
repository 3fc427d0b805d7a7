//! Compiles how a proxy handles HTTP: the application's protocol, limits, logs, tracing and
//! external authorization.
//!
//! These settings do not depend on a registration, because a proxy without one can also have a
//! public listener.

use std::collections::BTreeMap;

use lictor_api::{
    envoy_settings::LISTENER_TRACING_KEY,
    mesh::v1::{self, UpstreamRequest},
    types::{
        catalog::{ConnectProxyConfig, NodeService},
        config_entry::{
            GLOBAL, HttpRouteMatch, MESH, MeshConfig, ProxyDefaults, RouteRateLimit,
            ServiceDefaults,
        },
    },
};
use lictor_core::state::{ConfigEntries, Topic, WatchSet};
use serde_json::Value;

use super::{
    external_authorization::{self, DeclaredUpstreams},
    policy::Policy,
    settings::OpaqueConfig,
};
use crate::{
    central,
    normalization::{max_header_bytes, request_normalization},
    selection,
};

const DEFAULT_SAMPLE_PERCENT: f64 = 1.0;

/// The HTTP settings and the external authorization of a proxy.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RequestHandling {
    /// `None` if the application's protocol is TCP.
    pub inbound_http: Option<v1::InboundHttp>,
    /// Set instead of `inbound_http` if the service is TCP, but some ports of its pod are HTTP.
    pub lenient_http: Option<v1::InboundHttp>,
    /// The settings for both directions. `None` selects the defaults.
    pub settings: Option<v1::HttpSettings>,
    pub external_authorization: Vec<v1::ExternalAuthorization>,
    /// The tracing settings of Envoy's HTTP listeners, as the user wrote them.
    pub envoy_tracing_json: Option<String>,
}

impl RequestHandling {
    /// Compiles the settings of a proxy for `service`. `requested` holds the upstreams from the
    /// proxy's flags or annotations. The caller watches `service-defaults` and `proxy-defaults`.
    pub(crate) fn compile(
        entries: &ConfigEntries,
        topics: &mut WatchSet,
        service: &str,
        registration: Option<&ConnectProxyConfig>,
        requested: &[UpstreamRequest],
    ) -> Self {
        let own_config = registration.map(|proxy| &proxy.config);
        let config = central::merged_config(entries, service, own_config);
        let inbound_http = http_protocol(&config).map(|protocol| {
            topics.add(Topic::ConfigKind(MESH.into()));
            compile_inbound_http(entries, service, protocol, OpaqueConfig(&config))
        });
        let registered = registration.map(|proxy| proxy.upstreams.as_slice()).unwrap_or_default();
        let upstreams = DeclaredUpstreams { registered, requested };
        let external_authorization =
            external_authorization::compile(entries, service, inbound_http.is_some(), upstreams);
        let outbound = Self::outbound_only(entries, OpaqueConfig(&config));
        Self { inbound_http, external_authorization, ..outbound }
    }

    /// Adds the settings for the HTTP ports of a TCP service's pod. An authorization service expects
    /// connections there, so it keeps all ports TCP.
    pub(crate) fn add_lenient_ports(
        &mut self,
        entries: &ConfigEntries,
        service: &str,
        proxy: &NodeService,
    ) {
        if self.inbound_http.is_none()
            && self.external_authorization.is_empty()
            && selection::has_http_port(&selection::port_protocols(entries, proxy))
        {
            let config = central::merged_config(entries, service, Some(&proxy.proxy.config));
            let http =
                compile_inbound_http(entries, service, v1::Protocol::Http, OpaqueConfig(&config));
            self.lenient_http = Some(http);
        }
    }

    /// Compiles the settings of a proxy that has no application behind it.
    pub(super) fn outbound_only(entries: &ConfigEntries, config: OpaqueConfig<'_>) -> Self {
        let settings = compile_settings(entries, config);
        let settings = (settings != v1::HttpSettings::default()).then_some(settings);
        let envoy_tracing_json = config.non_empty_string(LISTENER_TRACING_KEY);
        Self { settings, envoy_tracing_json, ..Self::default() }
    }

    /// Adapts the settings and `policy` to a proxy whose version handles only TCP. That proxy
    /// cannot ask an authorization service, so it must deny everything if one is required.
    pub(super) fn restrict_to_tcp(&mut self, policy: &mut Policy) {
        policy.remove_request_rules();
        if self.external_authorization.iter().any(|service| !service.allow_on_error) {
            policy.deny_all();
        }
        *self = Self::default();
    }
}

/// Returns the application's protocol, or `None` for TCP.
fn http_protocol(config: &BTreeMap<String, Value>) -> Option<v1::Protocol> {
    // COMPAT: Consul accepts this key in any case, and prefers the exact spelling.
    let any_case = || config.iter().find(|(key, _)| key.eq_ignore_ascii_case("protocol"));
    let (_, protocol) = config.get_key_value("protocol").or_else(any_case)?;
    match protocol.as_str()?.to_ascii_lowercase().as_str() {
        "http" => Some(v1::Protocol::Http),
        "http2" => Some(v1::Protocol::Http2),
        "grpc" => Some(v1::Protocol::Grpc),
        _ => None,
    }
}

fn compile_inbound_http(
    entries: &ConfigEntries,
    service: &str,
    protocol: v1::Protocol,
    config: OpaqueConfig<'_>,
) -> v1::InboundHttp {
    let mesh = entries.find::<MeshConfig>(MESH).and_then(|mesh| mesh.http.as_ref());
    let is_sanitized = mesh.is_some_and(|http| http.sanitize_x_forwarded_client_cert);
    v1::InboundHttp {
        protocol: protocol.into(),
        request_timeout_ms: config.number("local_request_timeout_ms").unwrap_or_default().into(),
        omit_client_certificate: is_sanitized,
        normalization: Some(request_normalization(entries)),
        rate_limits: compile_rate_limits(entries, service),
    }
}

/// Returns the limits of the routes, followed by the limit for all other requests.
fn compile_rate_limits(entries: &ConfigEntries, service: &str) -> Vec<v1::RateLimit> {
    let defaults = entries.find::<ServiceDefaults>(service);
    let Some(limits) = defaults.and_then(|entry| entry.rate_limits.as_ref()) else {
        return Vec::new();
    };
    let instance = &limits.instance_level;
    let routes = instance.routes.iter().filter_map(|route| {
        token_bucket(Some(path_match(route)), route.requests_per_second, route.requests_max_burst)
    });
    routes
        .chain(token_bucket(None, instance.requests_per_second, instance.requests_max_burst))
        .collect()
}

fn path_match(route: &RouteRateLimit) -> v1::HttpMatch {
    lictor_rules::route_match(&HttpRouteMatch {
        path_exact: route.path_exact.clone(),
        path_prefix: route.path_prefix.clone(),
        path_regex: route.path_regex.clone(),
        ..HttpRouteMatch::default()
    })
}

/// Returns `None` if `rate` sets no limit.
fn token_bucket(requests: Option<v1::HttpMatch>, rate: i64, burst: i64) -> Option<v1::RateLimit> {
    let positive = |number: i64| (number > 0).then(|| u32::try_from(number).unwrap_or(u32::MAX));
    let requests_per_second = positive(rate)?;
    let burst = positive(burst).unwrap_or(requests_per_second);
    Some(v1::RateLimit { r#match: requests, requests_per_second, burst })
}

fn compile_settings(entries: &ConfigEntries, config: OpaqueConfig<'_>) -> v1::HttpSettings {
    let header_kib = config.number("max_request_headers_kb").unwrap_or_default();
    let global = entries.find::<ProxyDefaults>(GLOBAL);
    v1::HttpSettings {
        max_header_bytes: max_header_bytes(header_kib),
        log_requests: global.is_some_and(|entry| entry.access_logs.enabled),
        tracing: compile_tracing(config),
    }
}

fn compile_tracing(config: OpaqueConfig<'_>) -> Option<v1::Tracing> {
    let otlp_url = config.non_empty_string("tracing_otlp_url")?;
    let percent = config.0.get("tracing_sample_percent").and_then(|value| match value {
        Value::String(text) => text.parse::<f64>().ok(),
        value => value.as_f64(),
    });
    let percent = percent.filter(|percent| (0.0..=100.0).contains(percent));
    let propagation = config.non_empty_string("tracing_propagation");
    Some(v1::Tracing {
        otlp_url,
        sampled_per_million: (percent.unwrap_or(DEFAULT_SAMPLE_PERCENT) * 1e4).round() as u32,
        starts_with_b3: propagation.is_some_and(|format| format.eq_ignore_ascii_case("b3")),
    })
}
