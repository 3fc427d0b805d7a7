//! Selects the mesh gateway mode for connections to another datacenter.
//!
//! The first of these sources that sets a mode decides:
//!
//! 1. The upstream, in the proxy's registration, flags or annotations.
//! 2. The proxy's registration.
//! 3. `UpstreamConfig` in the caller's `service-defaults`: the override, and then the defaults.
//! 4. The caller's `service-defaults`.
//! 5. The `service-defaults` of the target.
//! 6. `proxy-defaults`.

use lictor_api::{
    peer_name,
    types::config_entry::{GLOBAL, ProxyDefaults, ServiceDefaults, UpstreamSettings},
    upstream::MeshGatewayMode,
};
use lictor_core::state::ConfigEntries;

/// `service` includes its peer, in the form of [`peer_name::join`].
pub(crate) fn is_override_for(entry: &UpstreamSettings, service: &str) -> bool {
    let (peer, name) = peer_name::split(service);
    entry.peer == peer && entry.name.eq_ignore_ascii_case(name)
}

/// Returns the mode that a caller's `service-defaults` entry sets for the upstream `service`.
pub fn caller_mode(defaults: &ServiceDefaults, service: &str) -> Option<MeshGatewayMode> {
    let config = defaults.upstream_config.as_ref();
    let mut overrides = config.into_iter().flat_map(|config| &config.overrides);
    let overridden = overrides.find(|entry| is_override_for(entry, service));
    let layers = overridden.into_iter().chain(config.and_then(|config| config.defaults.as_ref()));
    let mut layers = layers.map(|settings| &settings.mesh_gateway).chain([&defaults.mesh_gateway]);
    layers.find_map(|settings| MeshGatewayMode::parse(&settings.mode))
}

/// Returns the mode for the target `service`. `of_caller` comes from the first four sources.
pub fn target_mode(
    entries: &ConfigEntries,
    service: &str,
    of_caller: Option<MeshGatewayMode>,
) -> MeshGatewayMode {
    let of_target = || Some(&entries.find::<ServiceDefaults>(service)?.mesh_gateway.mode);
    let global = || Some(&entries.find::<ProxyDefaults>(GLOBAL)?.mesh_gateway.mode);
    of_caller
        .or_else(|| MeshGatewayMode::parse(of_target()?))
        .or_else(|| MeshGatewayMode::parse(global()?))
        .unwrap_or(MeshGatewayMode::None)
}
