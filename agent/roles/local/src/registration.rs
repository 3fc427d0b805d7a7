//! Validates service and check definitions and fills in their defaults, so that the agent only
//! compares, persists and runs complete definitions.
//!
//! This module does no I/O. As in Consul, a name that is not a valid DNS label is accepted with a
//! warning. Source: Consul's "Register Service" and "Register Check" pages of the agent HTTP API.

mod gateway;
mod proxy;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use lictor_api::{
    CheckId, GoDuration, NodeName, ServiceId,
    contract::{CONSUL_SERVICE, SERF_CHECK_ID},
    ip,
    types::{
        agent::{CheckDefinition, ServiceDefinition},
        catalog::{NodeService, ServiceAddress, ServiceConnect, ServicePort, Weights},
        health::{CheckStatus, HealthCheck},
    },
};

pub(crate) use gateway::is_any_gateway;
pub use gateway::validate_gateway;
pub use proxy::{validate_expose, validate_mesh_gateway_modes, validate_upstreams};

use super::{
    check_kind::{CheckKind, is_alias},
    error::RegistrationError,
};
use proxy::{validate_kind, warn_of_unsupported_settings};

const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MIN_DEREGISTER_AFTER: Duration = Duration::from_secs(60);
const MAX_META_PAIRS: usize = 64;
const MAX_META_KEY_BYTES: usize = 128;
const MAX_META_VALUE_BYTES: usize = 512;

/// Where a service or check was defined: in a configuration file or through the HTTP API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The service or check is defined in a configuration file. A reload replaces the definition.
    File,
    /// The service or check was registered through the HTTP API. The definition is persisted in the
    /// data directory and survives reloads.
    Http,
}

/// The agent's restrictions on health checks: whether scripts may run, and how much output is
/// stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CheckPolicy {
    /// Whether script checks from configuration files are allowed.
    pub local_scripts: bool,
    /// Whether script checks from any source, including the HTTP API, are allowed.
    pub remote_scripts: bool,
    /// Maximum size of a check's stored output.
    pub max_output_bytes: u32,
    /// Whether callers reach an instance without an address over IPv6.
    pub is_ipv6_node: bool,
}

impl CheckPolicy {
    fn authorize(self, check: &CheckDefinition, source: Source) -> Result<(), RegistrationError> {
        match source {
            _ if check.args.is_empty() || self.remote_scripts => Ok(()),
            Source::File if self.local_scripts => Ok(()),
            Source::Http if self.local_scripts => Err(RegistrationError::RemoteScriptsDisabled),
            _ => Err(RegistrationError::ScriptsDisabled),
        }
    }
}

/// Validates a service definition and fills in its defaults. All of the service's checks are
/// collected in the `checks` field and get IDs and names. A sidecar definition is left in
/// `connect.sidecar_service`, and [`super::sidecar::expand`] processes it later.
///
/// # Errors
/// [`RegistrationError`] names the first invalid field.
pub fn service(
    mut definition: ServiceDefinition,
    source: Source,
    policy: CheckPolicy,
) -> Result<ServiceDefinition, RegistrationError> {
    if definition.name.is_empty() {
        return Err(RegistrationError::MissingServiceName);
    }
    ip::normalize(&mut definition.address);
    definition.tagged_addresses.values_mut().for_each(|it| ip::normalize(&mut it.address));
    if let Some(proxy) = &mut definition.proxy {
        proxy.normalize_addresses();
    }
    if matches!(definition.address.as_str(), "0.0.0.0" | "::") {
        return Err(RegistrationError::InvalidServiceAddress);
    }
    if definition.id.is_empty() {
        definition.id = ServiceId::from(&*definition.name);
    }
    // Reserve the ID `consul`. On a server, it would replace the instance that DNS uses for NS
    // records.
    if definition.id == CONSUL_SERVICE && definition.name != CONSUL_SERVICE {
        if source == Source::Http {
            return Err(RegistrationError::ReservedServiceId);
        }
        tracing::warn!(target: "agent", service = %definition.name, "{}", RegistrationError::ReservedServiceId);
    }
    let weights = *definition.weights.get_or_insert_default();
    validate_weights(weights)?;
    validate_meta(&definition.meta)?;
    resolve_default_port(&mut definition.port, &definition.ports)?;
    validate_kind(&definition)?;
    warn_of_names_without_dns(&definition);
    if let Some(proxy) = &mut definition.proxy {
        for upstream in &mut proxy.upstreams {
            if upstream.destination_type.is_empty() {
                "service".clone_into(&mut upstream.destination_type);
            }
        }
        warn_of_unsupported_settings(&definition.name, definition.kind, proxy);
    }
    let mut checks: Vec<_> = take_single_check(&mut definition).into_iter().collect();
    checks.append(&mut definition.checks);
    let alone = checks.len() == 1;
    for (number, check) in checks.into_iter().enumerate() {
        let default_id = match alone {
            true => format!("service:{}", definition.id),
            false => format!("service:{}:{}", definition.id, number + 1),
        };
        let default_name = format!("Service '{}' check", definition.name);
        let check = CheckDefinition { service_id: definition.id.clone(), ..check };
        definition.checks.push(finalize_check(check, default_id, default_name, source, policy)?);
    }
    Ok(definition)
}

/// Takes the single `check` field, as opposed to the `checks` list, out of a service definition.
/// Returns `None` if that check is empty.
///
/// COMPAT: generated definitions often contain an empty check, which Consul ignores.
pub(super) fn take_single_check(definition: &mut ServiceDefinition) -> Option<CheckDefinition> {
    definition.check.take().filter(|check| *check != CheckDefinition::default())
}

/// Validates a standalone check and fills in its defaults.
pub fn check(
    definition: CheckDefinition,
    source: Source,
    policy: CheckPolicy,
) -> Result<CheckDefinition, RegistrationError> {
    // COMPAT: a check in a configuration file needs no name if it has an ID.
    if definition.name.is_empty() && (source == Source::Http || definition.id.is_empty()) {
        return Err(RegistrationError::MissingCheckName);
    }
    let id = definition.name.clone();
    finalize_check(definition, id, String::new(), source, policy)
}

/// Converts a service definition, with defaults filled in, to its catalog entry.
pub fn node_service(definition: &ServiceDefinition) -> NodeService {
    NodeService {
        kind: definition.kind,
        id: definition.id.clone(),
        service: definition.name.clone(),
        tags: definition.tags.clone(),
        address: definition.address.clone(),
        tagged_addresses: tagged_addresses(definition),
        meta: definition.meta.clone(),
        port: definition.port,
        ports: definition.ports.clone(),
        socket_path: definition.socket_path.clone(),
        weights: definition.weights.unwrap_or_default(),
        enable_tag_override: definition.enable_tag_override,
        proxy: definition.proxy.clone().unwrap_or_default(),
        connect: ServiceConnect { native: is_connect_native(definition) },
        locality: definition.locality.clone(),
        // The servers set these fields. They are listed explicitly so that a new field causes a
        // compile error here.
        peer_name: String::new(),
        create_index: 0,
        modify_index: 0,
    }
}

/// Returns a service's tagged addresses. COMPAT: as in Consul, the service's IP address is the
/// default for `lan_ipv4` and `wan_ipv4`, or for `lan_ipv6` and `wan_ipv6`.
fn tagged_addresses(definition: &ServiceDefinition) -> BTreeMap<String, ServiceAddress> {
    let ServiceDefinition { address, port, .. } = definition;
    let mut tagged = definition.tagged_addresses.clone();
    let tags = match address.parse::<IpAddr>() {
        Ok(IpAddr::V4(_)) => ["lan_ipv4", "wan_ipv4"],
        Ok(IpAddr::V6(_)) => ["lan_ipv6", "wan_ipv6"],
        Err(_) => return tagged,
    };
    for tag in tags {
        let own = || ServiceAddress { address: address.clone(), port: *port };
        tagged.entry(tag.to_owned()).or_insert_with(own);
    }
    tagged
}

/// Returns the initial catalog entry for a check whose defaults are filled in. The entry does not
/// include the tags of the check's instance.
pub fn health_check(
    definition: &CheckDefinition,
    node: &NodeName,
    service: Option<&NodeService>,
) -> HealthCheck {
    HealthCheck {
        node: node.clone(),
        check_id: definition.id.clone(),
        name: definition.name.clone(),
        status: definition.status.parse().unwrap_or(CheckStatus::Critical),
        notes: definition.notes.clone(),
        service_id: definition.service_id.clone(),
        service_name: service.map(|service| service.service.clone()).unwrap_or_default(),
        check_type: CheckKind::from_definition(definition).name().to_owned(),
        interval: definition.interval.to_string(),
        timeout: definition.timeout.to_string(),
        ..HealthCheck::default()
    }
}

fn is_connect_native(definition: &ServiceDefinition) -> bool {
    definition.connect.as_ref().is_some_and(|connect| connect.native)
}

fn finalize_check(
    mut check: CheckDefinition,
    default_id: String,
    default_name: String,
    source: Source,
    policy: CheckPolicy,
) -> Result<CheckDefinition, RegistrationError> {
    if check.id.is_empty() {
        check.id = CheckId::from(default_id);
    }
    if check.name.is_empty() {
        check.name = default_name;
    }
    let script = std::mem::take(&mut check.script);
    if !script.is_empty() && check.args.is_empty() {
        let shell = match check.shell.as_str() {
            shell if !shell.is_empty() && !check.docker_container_id.is_empty() => shell,
            _ => "/bin/sh",
        };
        check.args = [shell, "-c", &script].map(str::to_owned).to_vec();
    }
    if !check.status.is_empty() && check.status.parse::<CheckStatus>().is_err() {
        return Err(RegistrationError::BadCheckStatus);
    }
    // Reserve the ID `serfHealth`, because the node's sessions and locks depend on that check.
    if check.id == SERF_CHECK_ID {
        return Err(RegistrationError::InvalidCheck(
            "the CheckID \"serfHealth\" is reserved for the servers' own check; choose another ID",
        ));
    }
    validate_check(&check).map_err(RegistrationError::InvalidCheck)?;
    policy.authorize(&check, source)?;
    remove_ignored_targets(&mut check);
    raise_to_minimum(&mut check.interval, MIN_INTERVAL, "interval", &check.id);
    let after = &mut check.deregister_critical_service_after;
    raise_to_minimum(after, MIN_DEREGISTER_AFTER, "deregister_critical_service_after", &check.id);
    check.output_max_size = match check.output_max_size {
        0 => policy.max_output_bytes,
        size => size.min(policy.max_output_bytes),
    };
    Ok(check)
}

/// Keeps one target of a check that has several, and warns about the others. COMPAT: Consul runs
/// the first target in this order.
fn remove_ignored_targets(check: &mut CheckDefinition) {
    let CheckDefinition { id, http, tcp, udp, grpc, args, os_service, h2ping, .. } = check;
    let mut first = None;
    let mut is_ignored = |key: &'static str| {
        let used = *first.get_or_insert(key);
        if used != key {
            tracing::warn!(target: "agent", check = %id, ignored = key, used, "check has several types; remove the ignored key or move it to a separate check");
        }
        used != key
    };
    for (key, target) in [("http", http), ("tcp", tcp), ("udp", udp), ("grpc", grpc)] {
        if !target.is_empty() && is_ignored(key) {
            target.clear();
        }
    }
    if !args.is_empty() && is_ignored("args") {
        args.clear();
    }
    for (key, target) in [("os_service", os_service), ("h2ping", h2ping)] {
        if !target.is_empty() && is_ignored(key) {
            target.clear();
        }
    }
}

/// Raises a duration to its minimum. COMPAT: Consul also accepts durations that are too short.
fn raise_to_minimum(duration: &mut GoDuration, minimum: Duration, key: &str, check: &CheckId) {
    if !duration.is_zero() && duration.0 < minimum {
        tracing::warn!(target: "agent", %check, key, given = %duration, "check duration is below the minimum, using the minimum");
        *duration = GoDuration(minimum);
    }
}

fn validate_check(check: &CheckDefinition) -> Result<(), &'static str> {
    let CheckDefinition { http, tcp, udp, grpc, h2ping, os_service, .. } = check;
    let targets = [http, tcp, udp, grpc, h2ping, os_service];
    let runs = targets.iter().any(|target| !target.is_empty()) || !check.args.is_empty();
    let alias = is_alias(check);
    let (interval, ttl) = (!check.interval.is_zero(), !check.ttl.is_zero());
    let rules = [
        (interval && ttl, "Interval and TTL cannot both be specified"),
        (runs && ttl, "TTL cannot be set for checks that the agent runs"),
        (
            runs && !interval,
            "Interval must be > 0 for Script, HTTP, H2PING, TCP, UDP or OSService checks",
        ),
        ((runs || interval) && alias, "Interval cannot be set for Alias checks"),
        (ttl && alias, "TTL must be not be set for Alias checks"),
        (!runs && !alias && !ttl, "TTL must be > 0 for TTL checks"),
        (
            check.failures_before_critical > 0
                && check.failures_before_warning > check.failures_before_critical,
            "FailuresBeforeWarning can't be higher than FailuresBeforeCritical",
        ),
    ];
    match rules.iter().find(|(broken, _)| *broken) {
        Some((_, text)) => Err(text),
        None => Ok(()),
    }
}

pub fn validate_weights(weights: Weights) -> Result<(), RegistrationError> {
    if weights.passing < 1 {
        return Err(RegistrationError::InvalidWeights("Passing must be greater than 0"));
    }
    if weights.passing > 65535 || weights.warning > 65535 {
        return Err(RegistrationError::InvalidWeights("DNS Weight must be between 0 and 65535"));
    }
    Ok(())
}

fn validate_meta(meta: &BTreeMap<String, String>) -> Result<(), RegistrationError> {
    if meta.len() > MAX_META_PAIRS {
        return Err(RegistrationError::InvalidMeta(format!(
            "Node metadata cannot contain more than {MAX_META_PAIRS} key/value pairs"
        )));
    }
    for (key, value) in meta {
        let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        let problem = if key.is_empty() {
            "Key cannot be blank".to_owned()
        } else if !key.chars().all(plain) {
            "Key contains invalid characters".to_owned()
        } else if key.len() > MAX_META_KEY_BYTES {
            format!("Key is too long (limit: {MAX_META_KEY_BYTES} characters)")
        } else if key.starts_with("consul-") {
            "Key prefix 'consul-' is reserved for internal use".to_owned()
        } else if value.len() > MAX_META_VALUE_BYTES {
            format!("Value is too long (limit: {MAX_META_VALUE_BYTES} characters)")
        } else {
            continue;
        };
        return Err(RegistrationError::InvalidMeta(format!(
            "Couldn't load metadata pair ('{key}', '{value}'): {problem}"
        )));
    }
    Ok(())
}

/// Validates a service's named ports and sets `port` to the default port, for clients that support
/// only one port. The default is the port marked `Default`, or else the first.
pub fn resolve_default_port(
    port: &mut u16,
    ports: &[ServicePort],
) -> Result<(), RegistrationError> {
    let mut defaults = ports.iter().filter(|port| port.default);
    let Some(default) = defaults.next().or(ports.first()) else { return Ok(()) };
    let names = BTreeSet::from_iter(ports.iter().map(|port| &port.name));
    let rules = [
        // `Port` may be set together with `Ports` if it equals the default port in `Ports`. Catalog
        // entries have both fields, and clients must be able to register such an entry again
        // unchanged.
        (*port != 0 && *port != default.port, "Port and Ports cannot both be specified"),
        (ports.iter().any(|port| port.name.is_empty()), "each of Ports must have a Name"),
        (ports.iter().any(|port| port.port == 0), "each of Ports must have a Port above 0"),
        (names.len() < ports.len(), "the names in Ports must be unique"),
        (defaults.next().is_some(), "only one of Ports can be the Default"),
    ];
    if let Some((_, text)) = rules.into_iter().find(|(broken, _)| *broken) {
        return Err(RegistrationError::Contradiction(text));
    }
    *port = default.port;
    Ok(())
}

/// Warns about names and tags that DNS cannot resolve. Consul accepts them too.
fn warn_of_names_without_dns(definition: &ServiceDefinition) {
    let label = |text: &str| {
        text.len() <= 63 && text.bytes().all(|c| c.is_ascii_alphanumeric() || c == b'-')
    };
    let name = &definition.name;
    // A qualified name is found as `NAME.service.NAMESPACE.ns`.
    if !label(lictor_api::namespace::split(name).map_or(name, |(short, _)| short)) {
        tracing::warn!(target: "agent", service = %name, "Service name will not be discoverable via DNS due to invalid characters or length. Valid characters include all alpha-numerics and dashes.");
    }
    for tag in definition.tags.iter().filter(|tag| !label(tag)) {
        tracing::debug!(target: "agent", service = %name, tag, "Service tag will not be discoverable via DNS due to invalid characters or length. Valid characters include all alpha-numerics and dashes.");
    }
}
