//! The supported versions of Envoy, and the settings that concern only Envoy.
//!
//! No proxy applies Envoy's extensions or JSON replacements. They can restrict access, so an import
//! of Consul's data must not drop them unnoticed.

use serde::Deserialize;
use serde_json::{Map, Value};

pub use crate::proxy_config::{ENVOY_ONLY_KEYS, LISTENER_TRACING_KEY};
use crate::types::catalog::ConnectProxyConfig;

/// One tested release of each supported minor version. Nomad runs the first one.
pub const SUPPORTED_ENVOY_VERSIONS: [&str; 5] = ["1.40.2", "1.39.3", "1.38.3", "1.37.0", "1.36.4"];

/// Query parameter for reading a local sidecar. The response then has only [`RESTRICTED_FIELD`].
/// During a rolling upgrade, `connect envoy` of 0.5.0 also sends it for `proxy-defaults`.
pub const BOOTSTRAP_PARAMETER: &str = "envoy-bootstrap";
/// Response field that is true if the agent does not allow [`static_resource_keys`].
pub const RESTRICTED_FIELD: &str = "IsBootstrapRestricted";
/// Response field that makes `connect envoy` of 0.5.0 apply the rule `envoy-token`.
pub const NEEDS_TICKET_FIELD: &str = "NeedsTicket";
/// Query parameter for reading a local sidecar. The response then has only [`TICKET_FIELD`].
pub const TICKET_PARAMETER: &str = "proxy-ticket";
/// Value of [`TICKET_PARAMETER`] for a bootstrap file, which `lictor-sidecar` may read too.
pub const ANY_PROXY: &str = "any";
pub const TICKET_FIELD: &str = "Ticket";

/// Extensions that never reject traffic.
const HARMLESS_EXTENSIONS: [&str; 2] = ["builtin/aws/lambda", "builtin/otel-access-logging"];
/// `Config` keys that replace a listener or cluster, with its filters and TLS settings.
const OVERRIDE_KEYS: [&str; 4] = [
    "envoy_cluster_json",
    "envoy_listener_json",
    "envoy_local_cluster_json",
    "envoy_public_listener_json",
];

/// An item of `Proxy.EnvoyExtensions` in a registration that Consul saved.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RegisteredExtension {
    /// The extension's name, such as `builtin/lua`.
    pub name: String,
    /// Whether traffic must not flow without the extension.
    pub required: bool,
    /// Opaque settings of the extension.
    pub arguments: Option<Map<String, Value>>,
}

/// Returns whether traffic could be less restricted without an extension. Unknown extensions count.
pub fn is_restricting_extension(name: &str, is_required: bool) -> bool {
    is_required || !HARMLESS_EXTENSIONS.contains(&name)
}

/// Returns the keys of an opaque `Config` that replace one of Envoy's listeners or clusters.
pub fn override_keys<'a>(
    config: impl IntoIterator<Item = (&'a String, &'a Value)>,
) -> Vec<&'static str> {
    let set = config.into_iter().filter(|(_, value)| !value.is_null() && **value != "");
    set.filter_map(|(key, _)| OVERRIDE_KEYS.into_iter().find(|it| it.eq_ignore_ascii_case(key)))
        .collect()
}

/// Returns the keys of an opaque `Config` that add arbitrary listeners or clusters to a bootstrap.
pub fn static_resource_keys<'a>(
    config: impl IntoIterator<Item = (&'a String, &'a Value)>,
) -> Vec<&'static str> {
    let keys = ["envoy_extra_static_clusters_json", "envoy_extra_static_listeners_json"];
    let set = config.into_iter().filter(|(_, value)| !value.is_null() && **value != "");
    set.filter_map(|(key, _)| keys.into_iter().find(|it| *it == key.as_str())).collect()
}

/// Names the settings of a proxy's registration that can restrict access and that sidecars ignore.
pub fn restricting_proxy_settings<'a>(
    proxy: &ConnectProxyConfig,
    extensions: impl IntoIterator<Item = &'a RegisteredExtension>,
) -> Vec<String> {
    let mut settings = Vec::new();
    for extension in extensions {
        if is_restricting_extension(&extension.name, extension.required) {
            settings.push(format!("Proxy.EnvoyExtensions {:?}", extension.name));
        }
    }
    for key in override_keys(&proxy.config) {
        settings.push(format!("Proxy.Config.{key}"));
    }
    for upstream in &proxy.upstreams {
        for key in override_keys(&upstream.config) {
            settings.push(format!("Config.{key} of the upstream {}", upstream.destination_name));
        }
    }
    settings
}
