//! Identifies the Envoy settings in Consul's data that can restrict access. Sidecars do not apply
//! them, so an import must not drop them unnoticed.

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::types::catalog::ConnectProxyConfig;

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
