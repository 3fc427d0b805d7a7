//! Validation that needs only the entry itself, such as fields that require or exclude each other.
//!
//! Clients run it too, through [`ConfigEntry::read`]. Each function returns Consul's message for
//! the first problem.

mod chain;
mod gateways;
mod intentions;
mod requests;

use std::collections::BTreeSet;

use super::{ConfigEntry, ExportedServices, ServiceDefaults, StringMap};
pub(super) use intentions::check_permissions;

const MAX_META_PAIRS: usize = 64;
const MAX_META_KEY_BYTES: usize = 128;
const MAX_META_VALUE_BYTES: usize = 512;

/// The result of validating part of a config entry. The error is the message for the user.
type Checked = Result<(), String>;

fn reject_if(is_invalid: bool, message: &str) -> Checked {
    if is_invalid { Err(message.to_owned()) } else { Ok(()) }
}

fn count_true(flags: &[bool]) -> usize {
    flags.iter().filter(|flag| **flag).count()
}

fn count_non_empty(fields: &[&String]) -> usize {
    fields.iter().filter(|field| !field.is_empty()).count()
}

/// Runs the validation that is specific to the entry's kind. Intentions are skipped here, because
/// `IntentionsRequest::validate` checks them.
pub(super) fn check(entry: &ConfigEntry) -> Checked {
    if let ConfigEntry::ExportedServices(entry) = entry {
        return check_exported_services(entry);
    }
    reject_if(entry.name().is_empty(), "Name is required")?;
    match entry {
        ConfigEntry::ApiGateway(entry) => gateways::check_api_gateway(entry),
        ConfigEntry::HttpRoute(entry) => gateways::check_http_route(entry),
        ConfigEntry::IngressGateway(entry) => gateways::check_ingress_gateway(entry),
        ConfigEntry::InlineCertificate(entry) => gateways::check_inline_certificate(entry),
        ConfigEntry::JwtProvider(entry) => intentions::check_jwt_provider(entry),
        ConfigEntry::ServiceDefaults(entry) => check_service_defaults(entry),
        ConfigEntry::ServiceResolver(entry) => chain::check_resolver(entry),
        ConfigEntry::ServiceRouter(entry) => chain::check_router(entry),
        ConfigEntry::ServiceSplitter(entry) => chain::check_splitter(entry),
        ConfigEntry::TcpRoute(entry) => gateways::check_tcp_route(entry),
        ConfigEntry::TerminatingGateway(entry) => gateways::check_terminating_gateway(entry),
        ConfigEntry::BoundApiGateway(_)
        | ConfigEntry::ExportedServices(_)
        | ConfigEntry::FileSystemCertificate(_)
        | ConfigEntry::MeshConfig(_)
        | ConfigEntry::ProxyDefaults(_)
        | ConfigEntry::ServiceIntentions(_)
        | ConfigEntry::Document(_) => Ok(()),
    }
}

pub(super) fn check_meta(meta: &StringMap) -> Checked {
    if meta.len() > MAX_META_PAIRS {
        return Err(format!("Meta exceeds maximum element count {MAX_META_PAIRS}"));
    }
    for (key, value) in meta {
        if key.len() > MAX_META_KEY_BYTES {
            return Err(format!("Meta key {key:?} exceeds maximum length {MAX_META_KEY_BYTES}"));
        }
        if value.len() > MAX_META_VALUE_BYTES {
            return Err(format!(
                "Meta value for key {key:?} exceeds maximum length {MAX_META_VALUE_BYTES}"
            ));
        }
    }
    Ok(())
}

fn check_service_defaults(entry: &ServiceDefaults) -> Checked {
    reject_if(
        entry.name == "*",
        "service-defaults name must be the name of a service, and not a wildcard",
    )?;
    if let Some(upstreams) = &entry.upstream_config {
        for upstream in &upstreams.overrides {
            let problem = match upstream.name.as_str() {
                "" => "Name is required",
                "*" => "Wildcard name is not supported",
                _ => continue,
            };
            return Err(format!("error in upstream override for {}: {problem}", upstream.name));
        }
        let has_name = upstreams.defaults.as_ref().is_some_and(|all| !all.name.is_empty());
        reject_if(has_name, "error in upstream defaults: Name must be empty")?;
    }
    let Some(destination) = &entry.destination else { return Ok(()) };
    reject_if(
        entry.upstream_config.is_some(),
        "UpstreamConfig and Destination are mutually exclusive for service defaults",
    )?;
    let mut seen = BTreeSet::new();
    for address in &destination.addresses {
        if !seen.insert(address) {
            return Err(format!("Duplicate address '{address}' is not allowed"));
        }
        if address.contains(['*', ' ', '/']) {
            return Err(format!(
                "Destination address '{address}' is invalid Could not validate address {address} \
                 as an IP or Hostname; write it as in api.example.com, without a scheme, path, \
                 prefix length or wildcard"
            ));
        }
    }
    reject_if(seen.is_empty(), "Destination must contain at least one valid address")?;
    let port = destination.port;
    reject_if(!(1..=65535).contains(&port), &format!("Invalid Port number {port}"))
}

fn check_exported_services(entry: &ExportedServices) -> Checked {
    reject_if(entry.name != "default", "exported-services Name must be \"default\"")?;
    for (index, service) in entry.services.iter().enumerate() {
        let reject = |problem: &str| Err(format!("Services[{index}]{problem}"));
        if service.name.is_empty() {
            return reject(": service name cannot be empty");
        }
        if service.consumers.is_empty() {
            return reject(": must have at least one consumer");
        }
        for (position, consumer) in service.consumers.iter().enumerate() {
            if count_non_empty(&[&consumer.partition, &consumer.peer]) > 1 {
                return reject(&format!(
                    ".Consumers[{position}]: must define at most one of Peer, Partition, or \
                     SamenessGroup"
                ));
            }
            if consumer.peer == "*" {
                return reject(&format!(
                    ".Consumers[{position}]: exporting to all peers (wildcard) is not supported"
                ));
            }
        }
    }
    Ok(())
}
