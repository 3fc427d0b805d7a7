//! Finds the settings that restrict access in Consul and that sidecars do not enforce.
//!
//! Settings that fail closed are not listed. Sidecars deny a caller whose intention or JWT provider
//! is unusable, and they use TLS 1.3 whatever the `mesh` entry allows.

use lictor_api::{
    envoy_settings::{
        RegisteredExtension, is_restricting_extension, override_keys, restricting_proxy_settings,
    },
    mesh::MAX_AUTHORIZATION_BODY_BYTES,
    types::{
        catalog::ConnectProxyConfig,
        config_entry::{
            ConfigEntry, EnvoyExtension, GLOBAL, ProxyDefaults, ServiceDefaults,
            ext_authz::{EXT_AUTHZ, ExtAuthz, failure_mode_allow},
        },
    },
};
use lictor_core::state::{ConfigEntries, WatchSet};
use lictor_validation::check_sidecar_settings;

use crate::{chain, extensions::ext_authz_extensions, proxy::RequestHandling};

const NO_OVERRIDES: &str = "is ignored, with its filters and TLS settings";

/// Describes each restriction of `entry` that sidecars do not enforce.
pub fn lost_restrictions(entries: &ConfigEntries, entry: &ConfigEntry) -> Vec<String> {
    let mut lost = Vec::new();
    match entry {
        ConfigEntry::ProxyDefaults(defaults) => {
            lost.extend(defaults.envoy_extensions.iter().filter_map(extension_fault));
            let keys = override_keys(&defaults.config).into_iter();
            lost.extend(keys.map(|key| format!("Config.{key} {NO_OVERRIDES}")));
        }
        ConfigEntry::ServiceDefaults(defaults) => {
            lost.extend(defaults.envoy_extensions.iter().filter_map(extension_fault));
            lost.extend(rate_limit_fault(entries, defaults));
            lost.extend(upstream_override_fault(defaults));
        }
        _ => {}
    }
    lost.extend(http_authorization_fault(entries, entry).map(str::to_owned));
    if entry.gateway_jwt_requirements().iter().any(|jwt| jwt.providers.is_empty()) {
        lost.push("a JWT block without Providers requires no token".to_owned());
    }
    lost
}

/// Describes each restriction that one registered proxy does not enforce, in addition to those of
/// [`lost_restrictions`]. `extensions` are the extensions in the proxy's registration.
pub fn lost_proxy_restrictions(
    entries: &ConfigEntries,
    proxy: &ConnectProxyConfig,
    extensions: &[RegisteredExtension],
) -> Vec<String> {
    let service = proxy.destination_service_name.as_str();
    let global = entries.find::<ProxyDefaults>(GLOBAL).map(|entry| &entry.envoy_extensions);
    let own = entries.find::<ServiceDefaults>(service).map(|entry| &entry.envoy_extensions);
    // Consul's agents copy the extensions of config entries into the registration.
    let is_copy = |registered: &RegisteredExtension| {
        let arguments = registered.arguments.clone().unwrap_or_default();
        let mut central = global.into_iter().chain(own).flatten();
        central.any(|it| it.name == registered.name && it.arguments == arguments)
    };
    let settings = restricting_proxy_settings(proxy, extensions.iter().filter(|it| !is_copy(it)));
    let mut lost: Vec<String> = settings.iter().map(|it| format!("{it} is ignored")).collect();
    let handling =
        RequestHandling::compile(entries, &mut WatchSet::default(), service, Some(proxy), &[]);
    let compiled = ext_authz_extensions(entries, service).zip(handling.external_authorization);
    for (extension, authorization) in compiled {
        if !authorization.unavailable.is_empty() && ExtAuthz::parse(extension).is_ok() {
            lost.push(authorization.unavailable);
        }
    }
    lost
}

/// Reports an authorization service that needs HTTP, if the entry's protocol is TCP.
pub(super) fn http_authorization_fault(
    entries: &ConfigEntries,
    entry: &ConfigEntry,
) -> Option<&'static str> {
    // No service has an empty name, so that name selects only the global settings.
    let service = match entry {
        ConfigEntry::ProxyDefaults(_) => "",
        ConfigEntry::ServiceDefaults(defaults) => defaults.name.as_str(),
        _ => return None,
    };
    let needs_http = ext_authz_extensions(entries, service)
        .any(|extension| ExtAuthz::parse(extension).is_ok_and(|it| !it.settings.grpc));
    (needs_http && !chain::is_http(&chain::protocol(entries, service))).then_some(
        "builtin/ext-authz with HttpService does not run for the protocol tcp: use GrpcService, \
         or set the protocol to http",
    )
}

fn extension_fault(extension: &EnvoyExtension) -> Option<String> {
    let name = &extension.name;
    if name != EXT_AUTHZ {
        return is_restricting_extension(name, extension.required)
            .then(|| format!("the extension {name:?} does not run, so traffic passes without it"));
    }
    let effect = match failure_mode_allow(extension) {
        Some(true) => "traffic passes unchecked",
        _ => "all traffic is denied",
    };
    let body = match ExtAuthz::parse(extension) {
        Ok(parsed) => parsed.settings.request_body?,
        Err(error) => return Some(format!("{EXT_AUTHZ} does not run, so {effect}: {error}")),
    };
    // Without `AllowPartialMessage`, sidecars reject a longer body.
    (body.allow_partial && body.max_bytes > MAX_AUTHORIZATION_BODY_BYTES).then(|| {
        format!("{EXT_AUTHZ} sees only the first {MAX_AUTHORIZATION_BODY_BYTES} bytes of a body")
    })
}

fn rate_limit_fault(entries: &ConfigEntries, defaults: &ServiceDefaults) -> Option<String> {
    let rate_limits = defaults.rate_limits.clone();
    let only_limits =
        ConfigEntry::from(ServiceDefaults { rate_limits, ..ServiceDefaults::default() });
    let error = check_sidecar_settings(&only_limits)
        .and_then(|()| chain::check::check_rate_limit_protocol(entries, defaults))
        .err()?;
    Some(format!("the rate limits are not enforced: {error}"))
}

fn upstream_override_fault(defaults: &ServiceDefaults) -> Option<String> {
    let config = defaults.upstream_config.as_ref()?;
    let mut upstreams = config.overrides.iter().chain(&config.defaults);
    upstreams
        .any(|it| !it.envoy_listener_json.is_empty() || !it.envoy_cluster_json.is_empty())
        .then(|| format!("EnvoyListenerJSON or EnvoyClusterJSON of an upstream {NO_OVERRIDES}"))
}
