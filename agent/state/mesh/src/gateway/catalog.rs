//! Lists the services behind gateways, and the gateways in front of a service.

use std::collections::BTreeMap;

use lictor_api::{
    contract::CONSUL_SERVICE,
    names::fold,
    types::{
        catalog::ServiceKind,
        config_entry::{
            ConfigEntry, INGRESS_GATEWAY, IngressGateway, IngressListener, ServiceDefaults,
            TERMINATING_GATEWAY, TerminatingGateway,
        },
    },
};
use lictor_core::{
    feature_level::LINKED_SERVICES_LEVEL,
    state::{Instance, State},
};
use serde::Serialize;
use serde_json::Value;

use crate::chain::protocol;

/// The service name that matches all services.
pub(super) const WILDCARD: &str = "*";

/// A service behind a gateway, as `/v1/catalog/gateway-services` returns it.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct GatewayService {
    /// The gateway.
    pub gateway: ServiceReference,
    /// The service behind the gateway.
    pub service: ServiceReference,
    /// The kind of the gateway's config entry.
    pub gateway_kind: &'static str,
    /// The listener's port. Ingress gateways only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<i64>,
    /// The listener's protocol. Ingress gateways only.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub protocol: String,
    /// The HTTP hosts of the service. Ingress gateways only.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// The CA file that the gateway uses to verify the service's certificate. Terminating gateways
    /// only.
    #[serde(rename = "CAFile", skip_serializing_if = "String::is_empty")]
    pub ca_file: String,
    /// The client certificate. Terminating gateways only.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cert_file: String,
    /// The key of the client certificate. Terminating gateways only.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub key_file: String,
    /// The TLS server name. Terminating gateways only.
    #[serde(rename = "SNI", skip_serializing_if = "String::is_empty")]
    pub sni: String,
    /// Whether the gateway's config entry matches the service through the wildcard `*` instead of
    /// by name.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub from_wildcard: bool,
    /// `destination` if `service-defaults` has the service's addresses. Terminating gateways only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_kind: Option<&'static str>,
    /// Raft index at which the gateway's config entry was created.
    pub create_index: u64,
    /// Raft index at which the gateway's config entry last changed.
    pub modify_index: u64,
}

/// A service name, which Consul wraps in an object.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceReference {
    /// The service name, in the letter case used by the config entry or the catalog.
    pub name: String,
}

/// Returns the services behind a gateway, sorted by name.
///
/// COMPAT: Consul lists no services for an API gateway.
pub fn services(state: &State, gateway: &str) -> Vec<GatewayService> {
    let mut found = Vec::new();
    if let Some(entry) = state.config_entries.find::<IngressGateway>(gateway) {
        for listener in &entry.listeners {
            for service in &listener.services {
                let template = GatewayService {
                    gateway: ServiceReference { name: entry.name.clone() },
                    gateway_kind: INGRESS_GATEWAY,
                    port: Some(listener.port),
                    protocol: listener.protocol.clone(),
                    hosts: service.hosts.clone(),
                    create_index: entry.create_index,
                    modify_index: entry.modify_index,
                    ..GatewayService::default()
                };
                let is_eligible = |name: &str| listener_can_serve(state, listener, name);
                found.extend(expand_wildcard(state, &service.name, &template, &is_eligible));
            }
        }
    }
    if let Some(entry) = state.config_entries.find::<TerminatingGateway>(gateway) {
        found.extend(linked_services(state, entry));
    }
    // Sort by the JSON-encoded service name, then by port.
    let key = |link: &GatewayService| {
        let port = link.port.and_then(|port| u64::try_from(port).ok());
        (Value::from(link.service.name.as_str()).to_string(), port)
    };
    // An explicit service name takes precedence over the wildcard.
    found.sort_by_cached_key(|link| (key(link), link.from_wildcard));
    found.dedup_by_key(|link| key(link));
    found
}

fn linked_services(state: &State, entry: &TerminatingGateway) -> Vec<GatewayService> {
    let listed = BTreeMap::from_iter(entry.services.iter().map(|it| (fold(&it.name), it)));
    let names: Vec<&str> = if state.cluster.feature_level >= LINKED_SERVICES_LEVEL {
        state.catalog.services_linked_by(&entry.name).map(|link| link.name.as_str()).collect()
    } else {
        // The catalog has no links until all servers are upgraded.
        let named = entry.services.iter().map(|it| it.name.as_str()).filter(|it| *it != WILDCARD);
        let is_unnamed = |name: &&str| !listed.contains_key(&*fold(name));
        let others = typical_services(state).filter(is_unnamed);
        named.chain(others.filter(|name| !has_mesh_endpoint(state, name))).collect()
    };
    let rows = names.into_iter().filter_map(|name| {
        let named = listed.get(&*fold(name));
        let service = named.or(listed.get(WILDCARD))?;
        let defaults = state.config_entries.find::<ServiceDefaults>(name);
        let is_destination = defaults.is_some_and(|entry| entry.destination.is_some());
        Some(GatewayService {
            gateway: ServiceReference { name: entry.name.clone() },
            service: ServiceReference { name: name.to_owned() },
            gateway_kind: TERMINATING_GATEWAY,
            ca_file: service.ca_file.clone(),
            cert_file: service.cert_file.clone(),
            key_file: service.key_file.clone(),
            sni: service.sni.clone(),
            from_wildcard: named.is_none(),
            service_kind: is_destination.then_some("destination"),
            create_index: entry.create_index,
            modify_index: entry.modify_index,
            ..GatewayService::default()
        })
    });
    rows.collect()
}

/// Copies `template` for the named service, or for every eligible service if `name` is `*`.
fn expand_wildcard(
    state: &State,
    name: &str,
    template: &GatewayService,
    is_eligible: &dyn Fn(&str) -> bool,
) -> Vec<GatewayService> {
    let from_wildcard = name == WILDCARD;
    let link = |name: &str| GatewayService {
        service: ServiceReference { name: name.to_owned() },
        from_wildcard,
        ..template.clone()
    };
    if !from_wildcard {
        return vec![link(name)];
    }
    typical_services(state).filter(|name| is_eligible(name)).map(link).collect()
}

/// Returns the instances of the ingress gateways that serve a service.
///
/// COMPAT: each instance has its registered port, not the port of the listener.
pub fn ingress<'s>(state: &'s State, service: &str) -> impl Iterator<Item = Instance<'s>> {
    let serves = |listener: &IngressListener| {
        listener.services.iter().any(|link| match link.name.as_str() {
            WILDCARD => listener_can_serve(state, listener, service),
            name => name.eq_ignore_ascii_case(service),
        })
    };
    let mut gateways = Vec::new();
    for entry in state.config_entries.list(INGRESS_GATEWAY) {
        if let ConfigEntry::IngressGateway(gateway) = &**entry
            && gateway.listeners.iter().any(serves)
        {
            gateways.push(gateway.name.as_str());
        }
    }
    let instances =
        gateways.into_iter().flat_map(move |name| state.catalog.service_instances(name));
    instances.filter(|instance| instance.service.kind == ServiceKind::IngressGateway)
}

/// Returns the names of all services except proxies, gateways and the servers' own service.
pub(crate) fn typical_services(state: &State) -> impl Iterator<Item = &str> {
    let is_typical = move |name: &&str| {
        let mut instances = state.catalog.service_instances(name);
        *name != CONSUL_SERVICE && instances.any(|it| it.service.kind == ServiceKind::Typical)
    };
    state.catalog.service_names().map(|name| &**name).filter(is_typical)
}

/// Returns whether a service has a sidecar, a mesh-native instance or a terminating gateway.
pub(super) fn is_in_mesh(state: &State, service: &str) -> bool {
    has_mesh_endpoint(state, service)
        || service != WILDCARD && state.catalog.link(service).is_some()
}

fn has_mesh_endpoint(state: &State, service: &str) -> bool {
    state.catalog.connect_instances(service).next().is_some()
}

/// Returns whether the wildcard `*` in an ingress listener matches `service`. The service must
/// have its own mesh endpoints and use the listener's protocol.
pub(super) fn listener_can_serve(state: &State, listener: &IngressListener, service: &str) -> bool {
    has_mesh_endpoint(state, service)
        && protocol(&state.config_entries, service) == listener.protocol
}
