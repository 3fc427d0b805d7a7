//! Adds a sidecar's metrics, tracing and static resources to its bootstrap.

use std::net::Ipv4Addr;

use lictor_api::{
    envoy_settings::{restricting_proxy_settings, static_resource_keys},
    types::{catalog::ConnectProxyConfig, security::Rule},
};
use lictor_sidecar::config::bootstrap::Bootstrap;
use serde_json::{Map, Value, json};

use super::{
    flags::EnvoyFlags,
    listeners::{AdminListeners, local_address},
    message::extension,
    settings::Settings,
    stats_tags::stats_config,
};
use crate::cli::connect_proxy::non_empty_flag;

const TEMPLATE_KEY: &str = "envoy_bootstrap_json_tpl";

/// A sidecar's registration. It is empty with `-no-central-config`.
#[derive(Default)]
pub(super) struct Sidecar {
    pub(super) datacenter: String,
    pub(super) proxy: ConnectProxyConfig,
    /// Whether the agent forbids static listeners and clusters.
    pub(super) is_restricted: bool,
    /// The path of the Unix socket that replaces the admin port.
    pub(super) admin_socket: Option<String>,
}

/// A bootstrap document, and the settings that it lacks.
pub(super) struct Rendered {
    pub(super) document: Value,
    /// The invalid settings.
    pub(super) errors: Vec<String>,
    /// The settings that have no effect.
    pub(super) warnings: Vec<String>,
}

impl Sidecar {
    /// Adds the keys of `proxy-defaults` that the registration does not set.
    pub(super) fn merge_defaults(&mut self, defaults: Map<String, Value>) {
        for (key, value) in defaults {
            self.proxy.config.entry(key).or_insert(value);
        }
    }

    pub(super) fn render(
        &self,
        bootstrap: &Bootstrap,
        flags: &EnvoyFlags,
    ) -> anyhow::Result<Rendered> {
        let environment = |name: &str| std::env::var(name).ok();
        let (mut settings, mut errors) = Settings::parse(&self.proxy.config, &environment);
        if self.is_restricted && !flags.allow_bootstrap_overrides {
            settings.listeners.clear();
            settings.clusters.clear();
            let (rule, fix) = (Rule::EnvoyBootstrap.name(), Rule::EnvoyBootstrap.fix());
            for key in static_resource_keys(&self.proxy.config) {
                errors.push(format!("{key} is not allowed (security rule {rule}): {fix}"));
            }
        }
        settings.ready_address = flags.ready_address()?.or(settings.ready_address);
        let warnings = self.warnings(&settings, flags);
        let mut document = bootstrap.to_value();
        let own = match (&self.admin_socket, bootstrap.admin.filter(|admin| admin.port() != 0)) {
            (Some(path), _) => {
                document["admin"]["address"] = json!({ "pipe": { "path": path, "mode": 0o600 } });
                let address = json!({ "pipe": { "path": path } });
                AdminListeners::new(
                    &settings,
                    &flags.prometheus,
                    Ipv4Addr::LOCALHOST.into(),
                    &address,
                )?
            }
            (None, Some(admin)) => {
                let address = local_address(admin.ip(), admin.port());
                AdminListeners::new(&settings, &flags.prometheus, admin.ip(), &address)?
            }
            (None, None) => {
                errors.extend(admin_port_error(&settings));
                AdminListeners::default()
            }
        };
        let resources = &mut document["static_resources"];
        append(resources, "clusters", [own.clusters, settings.clusters].concat());
        append(resources, "listeners", [own.listeners, settings.listeners].concat());
        append(&mut document, "stats_sinks", settings.sinks);
        document["stats_config"] = match settings.stats_config {
            Some(config) => config,
            None => stats_config(&bootstrap.service, &self.datacenter, &settings.tags),
        };
        if let Some(interval) = settings.flush_interval {
            document["stats_flush_interval"] = json!(interval);
        }
        if let Some(tracing) = settings.tracing {
            document["tracing"] = tracing;
        }
        if let Some(path) = non_empty_flag(&flags.admin_access_log_path) {
            let type_name = "envoy.extensions.access_loggers.file.v3.FileAccessLog";
            let log = extension("envoy.access_loggers.file", type_name, json!({ "path": path }));
            document["admin"]["access_log"] = json!([log]);
        }
        Ok(Rendered { document, errors, warnings })
    }

    fn warnings(&self, settings: &Settings, flags: &EnvoyFlags) -> Vec<String> {
        let mut warnings = Vec::from_iter(flags.ready_warning().map(str::to_owned));
        let mut unapplied = restricting_proxy_settings(&self.proxy, std::iter::empty());
        let template = self.proxy.config.get(TEMPLATE_KEY);
        if template.is_some_and(|value| !value.is_null() && *value != "") {
            unapplied.push(format!("Proxy.Config.{TEMPLATE_KEY}"));
        }
        if !unapplied.is_empty() {
            warnings.push(format!("these settings are not applied: {}", unapplied.join(", ")));
        }
        let prometheus_flags = flags.prometheus.set_flags();
        if settings.prometheus_address.is_none() && !prometheus_flags.is_empty() {
            warnings.push(format!(
                "these flags have no effect without the proxy's envoy_prometheus_bind_addr: {}",
                prometheus_flags.join(", ")
            ));
        }
        if settings.stats_config.is_some() && !settings.tags.is_empty() {
            warnings.push("envoy_stats_tags has no effect with envoy_stats_config_json".to_owned());
        }
        warnings
    }
}

fn admin_port_error(settings: &Settings) -> Option<String> {
    let address =
        settings.prometheus_address.or(settings.stats_address).or(settings.ready_address)?;
    Some(format!("the listener at {address} requires a port other than 0 in -admin-bind"))
}

/// Appends `items` to the list `key` of an object. An empty list is not created.
fn append(object: &mut Value, key: &str, items: Vec<Value>) {
    if items.is_empty() {
        return;
    }
    match &mut object[key] {
        Value::Array(list) => list.extend(items),
        missing => *missing = Value::Array(items),
    }
}
