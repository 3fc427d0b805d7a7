//! Types that several config entry kinds share.

use std::time::Duration;

use indexmap::IndexMap;

use super::{
    kinds::Type::{self, OneOf, Optional, Range, Refused},
    schema::Schema,
};

/// A map that keeps the order in which the client wrote its keys. The order is part of the stored
/// bytes.
pub type StringMap = IndexMap<String, String>;

const PERCENT: Type = Range(0, 100, "{at} must be a percentage between 0 and 100, not {}");
pub(super) const FAILOVER_POLICY: Type =
    Refused("Setting failover policies requires Consul Enterprise");
pub(super) const SAMENESS_GROUP: Type = Refused("Setting SamenessGroup requires Consul Enterprise");
pub(super) const TLS_VERSION: Type = OneOf(
    &["TLS_AUTO", "TLSv1_0", "TLSv1_1", "TLSv1_2", "TLSv1_3"],
    "no matching TLS version found for {}",
);

records! {
    /// Changes to the headers of a request or response.
    pub struct HeaderModifiers {
        /// Headers that are appended to existing values.
        "Add" => add: StringMap,
        /// Headers that replace existing values.
        "Set" => set: StringMap,
        "Remove" => remove: Vec<String>,
    }

    /// Selects the mesh gateway for connections to other datacenters.
    pub struct MeshGatewaySettings {
        "Mode" => mode: String =
            OneOf(&["none", "local", "remote"], "Invalid Mesh Gateway Mode: \"{}\""),
    }

    /// Whether proxies prefer the instances in their own zone and region.
    pub struct LocalityPriority {
        /// `failover` prefers the nearest healthy instances. `none` and an empty mode do not.
        "Mode" => mode: String = OneOf(
            &["none", "failover"],
            "Prioritize-by-locality mode must be one of '', 'none', or 'failover', not \"{}\"",
        ),
    }

    /// Outlier detection: ejects endpoints that fail repeatedly.
    pub struct PassiveHealthCheck {
        "Interval" => interval: Duration,
        /// Number of consecutive failures that ejects an endpoint.
        "MaxFailures" => max_failures: u32,
        /// Probability, in percent, that a failing endpoint is ejected.
        "EnforcingConsecutive5xx" => enforcing_consecutive_5xx: Option<u32> = Optional(&PERCENT),
        /// Maximum percentage of endpoints ejected at once.
        "MaxEjectionPercent" => max_ejection_percent: Option<u32> = Optional(&PERCENT),
        "BaseEjectionTime" => base_ejection_time: Option<Duration>,
    }
}
