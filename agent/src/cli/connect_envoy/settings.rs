//! Parses the keys of a proxy's `Config` that affect Envoy's bootstrap.
//!
//! INVARIANT: no error quotes an environment variable's value. The author of a `Config` chooses the
//! variable, and may be able to read the proxy's log.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use anyhow::{Context, ensure};
use lictor_api::GoDuration;
use serde_json::{Value, json};

use super::{
    flags::parse_ip,
    message::{extension, socket_address},
};
use crate::cli::connect_proxy::listen_address;

// These three limits keep the file within the size and nesting that `lictor-sidecar -c` accepts.
const MAX_JSON_BYTES: usize = 256 << 10;
const MAX_JSON_DEPTH: usize = 64;
const MAX_TAGS: usize = 256;

/// Returns the value of an environment variable.
type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The valid bootstrap keys of a proxy.
#[derive(Debug, Default)]
pub(super) struct Settings {
    pub(super) sinks: Vec<Value>,
    pub(super) tags: BTreeMap<String, String>,
    /// A duration in protobuf's JSON format.
    pub(super) flush_interval: Option<String>,
    /// Replaces all tags.
    pub(super) stats_config: Option<Value>,
    pub(super) prometheus_address: Option<SocketAddr>,
    pub(super) stats_address: Option<SocketAddr>,
    pub(super) ready_address: Option<SocketAddr>,
    pub(super) clusters: Vec<Value>,
    pub(super) listeners: Vec<Value>,
    pub(super) tracing: Option<Value>,
}

impl Settings {
    /// Returns the settings, and one error for each key that is left out.
    pub(super) fn parse(
        config: &BTreeMap<String, Value>,
        environment: Environment<'_>,
    ) -> (Self, Vec<String>) {
        let mut keys = Keys { config, errors: Vec::new() };
        let mut sinks = Vec::new();
        for (key, name, message) in [
            ("envoy_statsd_url", "envoy.stat_sinks.statsd", "StatsdSink"),
            ("envoy_dogstatsd_url", "envoy.stat_sinks.dog_statsd", "DogStatsdSink"),
        ] {
            if let Some(address) = keys.text(key, |url| sink_address(url, environment)) {
                let type_name = format!("envoy.config.metrics.v3.{message}");
                sinks.push(extension(name, &type_name, json!({ "address": address })));
            }
        }
        sinks.extend(keys.text("envoy_extra_stats_sinks_json", objects).unwrap_or_default());
        let settings = Self {
            sinks,
            tags: keys.value("envoy_stats_tags", tags).unwrap_or_default(),
            flush_interval: keys.text("envoy_stats_flush_interval", flush_interval),
            stats_config: keys.text("envoy_stats_config_json", object),
            prometheus_address: keys.text("envoy_prometheus_bind_addr", bind_address),
            stats_address: keys.text("envoy_stats_bind_addr", bind_address),
            ready_address: keys.text("envoy_ready_bind_addr", bind_address),
            clusters: keys.text("envoy_extra_static_clusters_json", clusters).unwrap_or_default(),
            listeners: keys.text("envoy_extra_static_listeners_json", objects).unwrap_or_default(),
            tracing: keys.text("envoy_tracing_json", object),
        };
        (settings, keys.errors)
    }
}

/// Reads the keys of a `Config` and collects their errors.
struct Keys<'a> {
    config: &'a BTreeMap<String, Value>,
    errors: Vec<String>,
}

impl Keys<'_> {
    fn value<T>(
        &mut self,
        key: &str,
        parse: impl FnOnce(&Value) -> anyhow::Result<T>,
    ) -> Option<T> {
        let value = self.config.get(key).filter(|value| !value.is_null() && **value != "")?;
        match parse(value) {
            Ok(parsed) => Some(parsed),
            Err(error) => {
                self.errors.push(format!("{key} {error:#}"));
                None
            }
        }
    }

    fn text<T>(&mut self, key: &str, parse: impl FnOnce(&str) -> anyhow::Result<T>) -> Option<T> {
        self.value(key, |value| parse(value.as_str().context("must be a string")?))
    }
}

/// COMPAT: the whole URL may be `$NAME`. Inside a URL, only `HOST_IP` is expanded.
fn sink_address(url: &str, environment: Environment<'_>) -> anyhow::Result<Value> {
    const FORMS: &str = "udp://IP:PORT or unix://PATH";
    if let Some(name) = url.strip_prefix('$') {
        let address = environment(name).and_then(|value| parse_sink_url(&value));
        return address.with_context(|| {
            format!("names the environment variable {name:?}, which must be set to {FORMS}")
        });
    }
    let mut expanded = url.replace("${HOST_IP}", "$HOST_IP");
    if expanded.contains("$HOST_IP") {
        let ip = environment("HOST_IP").filter(|ip| !ip.is_empty());
        let ip = ip.context("uses the environment variable HOST_IP, which must be set")?;
        expanded = expanded.replace("$HOST_IP", &ip);
    }
    parse_sink_url(&expanded).with_context(|| format!("{url:?} must be {FORMS}"))
}

fn parse_sink_url(url: &str) -> Option<Value> {
    if let Some(path) = url.strip_prefix("unix://") {
        return (!path.is_empty()).then(|| json!({ "pipe": { "path": path } }));
    }
    let (host, port) = url.strip_prefix("udp://")?.trim_end_matches('/').rsplit_once(':')?;
    let port = port.parse::<u16>().ok().filter(|port| *port != 0)?;
    Some(socket_address(SocketAddr::new(parse_ip(host)?, port)))
}

/// COMPAT: names are lowercased, a name without a value gets `1`, and one tag needs no list.
fn tags(value: &Value) -> anyhow::Result<BTreeMap<String, String>> {
    const EXPECTED: &str = "must be a list of strings such as \"name=value\" or \"name\"";
    let list = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    ensure!(list.len() <= MAX_TAGS, "must have at most {MAX_TAGS} tags");
    let mut tags = BTreeMap::new();
    for tag in list {
        let tag = tag.as_str().context(EXPECTED)?;
        let (name, value) = tag.split_once('=').unwrap_or((tag, "1"));
        ensure!(!name.is_empty(), "{EXPECTED}");
        tags.insert(name.to_lowercase(), value.to_owned());
    }
    Ok(tags)
}

fn flush_interval(text: &str) -> anyhow::Result<String> {
    let accepted_by_envoy = Duration::from_millis(1)..Duration::from_secs(300);
    let interval = text.parse::<GoDuration>().ok().map(|interval| interval.0);
    let interval = interval.filter(|interval| accepted_by_envoy.contains(interval));
    let interval = interval.with_context(|| {
        format!("{text:?} must be a duration of at least 1ms and less than 5m, such as 10s")
    })?;
    Ok(format!("{}.{:03}s", interval.as_secs(), interval.subsec_millis()))
}

fn bind_address(text: &str) -> anyhow::Result<SocketAddr> {
    let address = listen_address(text).ok();
    address.with_context(|| format!("{text:?} must be an IP address and a port, like 0.0.0.0:9102"))
}

fn clusters(text: &str) -> anyhow::Result<Vec<Value>> {
    let clusters = objects(text)?;
    ensure!(
        clusters.iter().all(|cluster| cluster["name"] != "local_agent"),
        "must not define local_agent, which is the agent's cluster; choose another name"
    );
    Ok(clusters)
}

fn object(text: &str) -> anyhow::Result<Value> {
    let value: Value = serde_json::from_str(text).context("must be a JSON object")?;
    ensure!(value.is_object(), "must be a JSON object");
    check_limits(&value)?;
    Ok(value)
}

/// COMPAT: several objects are separated by commas, without brackets around them.
fn objects(text: &str) -> anyhow::Result<Vec<Value>> {
    const EXPECTED: &str = "must be JSON objects, separated by commas and without brackets";
    let list: Value = serde_json::from_str(&format!("[{text}]")).context(EXPECTED)?;
    check_limits(&list)?;
    let objects = list.as_array().filter(|list| list.iter().all(Value::is_object));
    objects.cloned().context(EXPECTED)
}

fn check_limits(value: &Value) -> anyhow::Result<()> {
    ensure!(depth(value) <= MAX_JSON_DEPTH, "must have at most {MAX_JSON_DEPTH} levels of nesting");
    let indented_bytes = format!("{value:#}").len();
    ensure!(indented_bytes <= MAX_JSON_BYTES, "must be at most {MAX_JSON_BYTES} bytes, indented");
    Ok(())
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

#[cfg(test)]
mod tests;
