//! Reads a proxy's settings for one upstream from its registration and its `service-defaults`.

use std::{collections::BTreeMap, time::Duration};

use lictor_api::{
    GoDuration,
    proxy_config::{blocks, find_value_problem},
    types::config_entry::{self, ServiceDefaults, UpstreamLimits},
    upstream::MeshGatewayMode,
    wire::{from_value, same_key},
};
use serde_json::Value;

use super::{
    config::{ClusterLimits, ClusterSettings, OutlierDetection},
    settings::{find_json_field, number},
};

use crate::mesh_gateway::{caller_mode, is_override_for};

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
        let config = defaults.and_then(|defaults| defaults.upstream_config.as_ref());
        let mut overrides = config.into_iter().flat_map(|config| &config.overrides);
        let overridden = overrides.find(|entry| is_override_for(entry, service));
        let central =
            || overridden.into_iter().chain(config.and_then(|config| config.defaults.as_ref()));
        let own = |key: &str| {
            let (_, value) = own?.iter().find(|(name, _)| same_key(name, key))?;
            (!blocks(value).is_empty()).then_some(value)
        };
        let timeout = own("connect_timeout_ms").and_then(number).or_else(|| {
            central().find(|it| it.connect_timeout_ms != 0)?.connect_timeout_ms.try_into().ok()
        });
        // A valid block replaces the whole central block, but a mistake must not remove a setting.
        let is_replaced =
            |key: &str| own(key).is_some_and(|it| find_value_problem(key, it).is_none());
        let central_limits =
            central().find_map(|it| it.limits.as_ref()).filter(|_| !is_replaced("limits"));
        let limit = |key: &str, field: fn(&UpstreamLimits) -> Option<i64>| {
            let registered = own("limits").and_then(|limits| number(find_json_field(limits, key)));
            registered.or_else(|| field(central_limits?)?.try_into().ok())
        };
        let central_health = central()
            .find_map(|it| it.passive_health_check.as_ref())
            .filter(|_| !is_replaced("passive_health_check"));
        let outlier_detection = match own("passive_health_check") {
            Some(health) => {
                Some(outlier_detection(&read_passive_health_check(health, central_health)))
            }
            None => central_health.map(outlier_detection),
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
fn read_passive_health_check(
    health: &Value,
    fallback: Option<&config_entry::PassiveHealthCheck>,
) -> config_entry::PassiveHealthCheck {
    let fallback = fallback.cloned().unwrap_or_default();
    let count = |key: &str| number(find_json_field(health, key));
    let percent = |key: &str| count(key).filter(|it| *it <= 100);
    let ejection_time = Some(find_json_field(health, "base_ejection_time"))
        .filter(|it| !it.is_null())
        .and_then(|it| from_value::<GoDuration>(it.clone()).ok());
    config_entry::PassiveHealthCheck {
        max_failures: count("max_failures").unwrap_or(fallback.max_failures),
        enforcing_consecutive_5xx: percent("enforcing_consecutive_5xx")
            .or(fallback.enforcing_consecutive_5xx),
        max_ejection_percent: percent("max_ejection_percent").or(fallback.max_ejection_percent),
        base_ejection_time: ejection_time.map(|time| time.0).or(fallback.base_ejection_time),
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

#[cfg(test)]
mod tests {
    use lictor_api::types::config_entry::ConfigEntry;
    use serde_json::json;

    use super::*;

    #[test]
    fn mistake_in_a_registration_keeps_the_central_setting() {
        let central = json!({"Defaults": {"ConnectTimeoutMs": 7, "Limits": {"MaxConnections": 1}}});
        let entry = json!({"Kind": "service-defaults", "Name": "web", "UpstreamConfig": central});
        let Ok(ConfigEntry::ServiceDefaults(defaults)) = ConfigEntry::read(entry) else { panic!() };
        for (limits, expected) in [
            (json!({"max_connections": 2}), Some(2)),
            (json!({"max_pending_requests": 2}), None),
            (json!({"max_conections": 2}), Some(1)),
            (json!({"max_connections": "many"}), Some(1)),
        ] {
            let own = serde_json::from_value(json!({"limits": limits, "connect_timeout_ms": "5s"}));
            let settings = UpstreamSettings::read("db", Some(&own.unwrap()), Some(&defaults));
            assert_eq!(settings.limits.max_connections, expected, "{limits}");
            assert_eq!(settings.connect_timeout, Some(Duration::from_millis(7)));
        }
    }

    #[test]
    fn value_is_either_applied_or_reported() {
        type Reader = fn(ClusterLimits) -> Option<u32>;
        const HEALTH: &str = "passive_health_check";
        let fields: [(&str, &str, Reader); 6] = [
            ("limits", "max_connections", |it| it.max_connections),
            ("limits", "max_concurrent_requests", |it| it.max_concurrent_requests),
            ("limits", "max_pending_requests", |it| it.max_pending_requests),
            (HEALTH, "max_failures", |it| Some(it.outlier_detection?.max_failures)),
            (HEALTH, "max_ejection_percent", |it| it.outlier_detection?.max_ejection_percent),
            (HEALTH, "enforcing_consecutive_5xx", |it| it.outlier_detection?.enforcing_percent),
        ];
        let central = json!({"Defaults": {
            "Limits": {"MaxConnections": 7, "MaxConcurrentRequests": 7, "MaxPendingRequests": 7},
            "PassiveHealthCheck":
                {"MaxFailures": 7, "MaxEjectionPercent": 7, "EnforcingConsecutive5xx": 7},
        }});
        let entry = json!({"Kind": "service-defaults", "Name": "web", "UpstreamConfig": central});
        let Ok(ConfigEntry::ServiceDefaults(defaults)) = ConfigEntry::read(entry) else { panic!() };
        let valid = json!([2, 2.0, 2.5, "2", "2.0", "+2", "2e0"]);
        let invalid = json!(["", " 2", "2.5", "NaN", "inf", 0.5, -1, 5e9, true, [2], {}]);
        let valid = blocks(&valid).iter().map(|it| (it, 2));
        for (value, expected) in valid.chain(blocks(&invalid).iter().map(|it| (it, 7))) {
            for (key, field, read) in fields {
                for block in [json!({field: value}), json!([{}, {field: value}])] {
                    assert_eq!(find_value_problem(key, &block).is_some(), expected == 7, "{block}");
                    let own = BTreeMap::from([(key.to_owned(), block)]);
                    let settings = UpstreamSettings::read("db", Some(&own), Some(&defaults));
                    assert_eq!(read(settings.limits), Some(expected), "{own:?}");
                }
            }
        }
    }
}
