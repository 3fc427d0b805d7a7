//! Reads a proxy's settings for one upstream from its registration and its `service-defaults`.

use std::{collections::BTreeMap, time::Duration};

use lictor_api::{
    GoDuration,
    names::fold,
    types::config_entry::{self, ServiceDefaults, UpstreamLimits},
    upstream::MeshGatewayMode,
    wire::{from_value, same_key},
};
use serde_json::Value;

use super::{
    config::{ClusterLimits, ClusterSettings, OutlierDetection},
    settings::{find_json_field, number},
};

use crate::mesh_gateway::caller_mode;

/// The settings that apply to all clusters of one upstream.
pub(super) struct UpstreamSettings {
    /// The `protocol` in the upstream's own `Config` map, in lower case. Empty if there is none.
    pub(super) registered_protocol: String,
    /// The `Protocol` in `UpstreamConfig`. Empty if there is none.
    central_protocol: String,
    /// If set, overrides the timeout of the resolvers.
    pub(super) connect_timeout: Option<Duration>,
    pub(super) limits: ClusterLimits,
    /// The mode in the proxy's `service-defaults`.
    pub(super) gateway_mode: Option<MeshGatewayMode>,
}

impl UpstreamSettings {
    /// Returns the settings for the upstream `service`. Each setting comes from the first of these
    /// sources that has it:
    ///
    /// 1. The upstream's own `Config` map in the registration.
    /// 2. The override for `service` in the `UpstreamConfig` of the proxy's `service-defaults`.
    /// 3. The defaults in that `UpstreamConfig`.
    pub(super) fn read(
        service: &str,
        own: Option<&BTreeMap<String, Value>>,
        defaults: Option<&ServiceDefaults>,
    ) -> Self {
        let name = fold(service);
        let config = defaults.and_then(|defaults| defaults.upstream_config.as_ref());
        let mut overrides = config.into_iter().flat_map(|config| &config.overrides);
        let overridden = overrides.find(|entry| fold(&entry.name) == name);
        let central =
            || overridden.into_iter().chain(config.and_then(|config| config.defaults.as_ref()));
        let own = |key: &str| {
            let (_, value) = own?.iter().find(|(name, _)| same_key(name, key))?;
            (!value.is_null()).then_some(value)
        };
        let timeout = match own("connect_timeout_ms") {
            Some(timeout) => number(timeout),
            None => central()
                .find(|settings| settings.connect_timeout_ms != 0)
                .and_then(|settings| settings.connect_timeout_ms.try_into().ok()),
        };
        let limit = |key: &str, field: fn(&UpstreamLimits) -> Option<i64>| match own("limits") {
            Some(limits) => number(find_json_field(limits, key)),
            None => central()
                .find_map(|settings| settings.limits.as_ref())
                .and_then(|limits| u32::try_from(field(limits)?).ok()),
        };
        let outlier_detection = match own("passive_health_check") {
            Some(health) => Some(outlier_detection(&read_passive_health_check(health))),
            None => central()
                .find_map(|settings| settings.passive_health_check.as_ref())
                .map(outlier_detection),
        };
        let registered_protocol = own("protocol").and_then(Value::as_str).unwrap_or_default();
        let central_protocol = central().map(|it| &it.protocol).find(|it| !it.is_empty());
        Self {
            registered_protocol: registered_protocol.to_ascii_lowercase(),
            gateway_mode: defaults.and_then(|defaults| caller_mode(defaults, service)),
            central_protocol: central_protocol.cloned().unwrap_or_default(),
            connect_timeout: timeout
                .filter(|ms| *ms > 0)
                .map(|ms| Duration::from_millis(ms.into())),
            limits: ClusterLimits {
                max_connections: limit("max_connections", |it| it.max_connections),
                max_concurrent_requests: limit("max_concurrent_requests", |it| {
                    it.max_concurrent_requests
                }),
                max_pending_requests: limit("max_pending_requests", |it| it.max_pending_requests),
                outlier_detection,
            },
        }
    }

    pub(super) fn for_clusters(&self, datacenter: String) -> ClusterSettings {
        let (connect_timeout, limits) = (self.connect_timeout, self.limits.clone());
        ClusterSettings { datacenter, connect_timeout, limits }
    }

    /// Returns the protocol that overrides that of the upstream's service, or an empty string.
    pub(super) fn protocol(&self) -> &str {
        if self.registered_protocol.is_empty() {
            &self.central_protocol
        } else {
            &self.registered_protocol
        }
    }
}

/// Reads the outlier detection settings from the opaque `Config` of a registered upstream.
fn read_passive_health_check(health: &Value) -> config_entry::PassiveHealthCheck {
    let ejection_time =
        from_value::<GoDuration>(find_json_field(health, "base_ejection_time").clone());
    config_entry::PassiveHealthCheck {
        max_failures: number(find_json_field(health, "max_failures")).unwrap_or_default(),
        enforcing_consecutive_5xx: number(find_json_field(health, "enforcing_consecutive_5xx")),
        max_ejection_percent: number(find_json_field(health, "max_ejection_percent")),
        base_ejection_time: ejection_time.ok().map(|time| time.0),
        ..Default::default()
    }
}

/// Converts outlier detection settings. `interval` is unused: sidecars count failures immediately.
pub(super) fn outlier_detection(health: &config_entry::PassiveHealthCheck) -> OutlierDetection {
    // Sidecars without support for HTTP do not read `enforcing_percent`.
    let is_off = health.enforcing_consecutive_5xx == Some(0);
    OutlierDetection {
        max_failures: health.max_failures,
        base_ejection_time: health.base_ejection_time.unwrap_or_default(),
        max_ejection_percent: if is_off { Some(0) } else { health.max_ejection_percent },
        enforcing_percent: health.enforcing_consecutive_5xx,
    }
}
