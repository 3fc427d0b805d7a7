//! The tags of Envoy's metrics. COMPAT: dashboards for Consul select metrics by these names.
//!
//! Envoy removes the first group of a tag's regex from the metric's name, and uses the second group
//! as the value. The patterns here contain only the second group, and `@` stands for one segment of
//! a name.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// The xDS server names a cluster's metrics
/// `cluster.[SUBSET.]SERVICE.NAMESPACE.DATACENTER.internal.UUID.consul.METRIC`.
const DESTINATION_PATTERNS: [(&str, &str); 8] = [
    ("service_subset", r"(?:(@)\.)?@\.@\.@\.internal\.@"),
    ("service", r"(?:@\.)?(@)\.@\.@\.internal\.@"),
    ("namespace", r"(?:@\.)?@\.(@)\.@\.internal\.@"),
    ("datacenter", r"(?:@\.)?@\.@\.(@)\.internal\.@"),
    ("routing_type", r"(?:@\.)?@\.@\.@\.(internal)\.@"),
    ("trust_domain", r"(?:@\.)?@\.@\.@\.internal\.(@)"),
    ("target", r"((?:@\.)?@\.@\.@)\.internal\.@"),
    ("full_target", r"((?:@\.)?@\.@\.@\.internal\.@)"),
];

/// The xDS server names an upstream filter's metrics
/// `{tcp,http}.upstream.SERVICE.default.default.DATACENTER.METRIC`. The service may contain dots.
const UPSTREAM_PATTERNS: [(&str, &str); 4] = [
    ("service", r"(.+?)\.default\.default\.@"),
    ("namespace", r".+?\.(default)\.default\.@"),
    ("partition", r".+?\.default\.(default)\.@"),
    ("datacenter", r".+?\.default\.default\.(@)"),
];

/// Returns the bootstrap's `stats_config`. A tag in `custom` replaces the default with its name.
pub(super) fn stats_config(
    service: &str,
    datacenter: &str,
    custom: &BTreeMap<String, String>,
) -> Value {
    let mut tags: BTreeMap<String, (&str, String)> = BTreeMap::new();
    for (name, value) in [
        ("local_cluster", service),
        ("consul.source.service", service),
        ("consul.source.namespace", "default"),
        ("consul.source.partition", "default"),
        ("consul.source.datacenter", datacenter),
    ] {
        if !value.is_empty() {
            tags.insert(name.to_owned(), ("fixed_value", value.to_owned()));
        }
    }
    let regex = |pattern: String| ("regex", pattern.replace('@', "[^.]+"));
    for (name, pattern) in DESTINATION_PATTERNS {
        let pattern = format!(r"^cluster\.({pattern}\.consul\.)");
        tags.insert(format!("consul.destination.{name}"), regex(pattern));
    }
    for (name, pattern) in UPSTREAM_PATTERNS {
        let pattern = format!(r"^(?:tcp|http)\.upstream\.({pattern}\.)");
        tags.insert(format!("consul.upstream.{name}"), regex(pattern));
    }
    for (name, value) in custom {
        tags.insert(name.clone(), ("fixed_value", value.clone()));
    }
    let tags = tags.into_iter().map(|(name, (field, value))| {
        let mut tag = json!({ "tag_name": name });
        tag[field] = json!(value);
        tag
    });
    json!({ "stats_tags": tags.collect::<Value>(), "use_all_default_tags": true })
}
