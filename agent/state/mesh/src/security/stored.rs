//! Finds the stored records that break a rule.

use std::collections::BTreeSet;

use lictor_api::{
    contract::META_POD_UID,
    envoy_settings::static_resource_keys,
    types::{
        catalog::ServiceKind,
        config_entry::{ConfigEntry, GLOBAL, ProxyDefaults, SERVICE_RESOLVER},
        security::{Rule, Violation},
    },
};
use lictor_core::state::{State, WatchSet};

use super::{check_mesh_gateway, direct_addresses, links, names, settings, subset_share};
use crate::{
    gateway::{all_gateways, all_refusals, kubernetes, pod_gateway, refusals_with},
    inspection::Inspection,
    routing::service_key,
};

/// Returns the violations of the rules that refuse calls. The result is not filtered by ACLs.
pub fn in_traffic(Inspection { state, is_expired, .. }: Inspection<'_>) -> Vec<Violation> {
    let refusals = all_refusals(state).take_while(|_| !is_expired());
    let mut violations = Vec::from_iter(refusals.map(|it| it.violation()));
    for entry in state.config_entries.list(SERVICE_RESOLVER).take_while(|_| !is_expired()) {
        if let ConfigEntry::ServiceResolver(resolver) = &**entry {
            violations.extend(subset_share::check(state, resolver));
        }
    }
    let mesh = state.catalog.mesh(None);
    violations.extend(
        mesh.reachable_services().filter_map(|it| links::check_addresses(state, it.as_str())),
    );
    let entries = state.config_entries.all().take_while(|_| !is_expired());
    violations.extend(entries.flat_map(|it| settings::check_entry(state, it)));
    let gateways = all_gateways(state).into_iter().take_while(|_| !is_expired());
    violations.extend(gateways.filter_map(|(_, name)| check_pod_gateway(state, name)));
    violations
}

fn check_pod_gateway(state: &State, name: &str) -> Option<Violation> {
    let gateway = pod_gateway(state, name)?;
    let routes = kubernetes::compile(state, &mut WatchSet::default(), &gateway);
    routes.listeners.iter().any(settings::trusts_all).then(|| {
        let problem = format!("the Gateway {name:?} has no trusted proxies for the PROXY protocol");
        Violation {
            fix: "set the annotation lictor.dev/gateway-trusted-proxies".to_owned(),
            ..Rule::TrustedProxies.traffic_violation(name, problem)
        }
    })
}

/// Returns the entries that work differently than in Consul, depending on a gateway's flags or on an
/// outage. A running proxy reports the refusals itself.
pub fn in_imported_entries(state: &State) -> Vec<Violation> {
    let check = |entry| {
        settings::check_key_files(state, entry)
            .into_iter()
            .chain(settings::check_authorization(entry))
    };
    state.config_entries.all().flat_map(|entry| check(entry)).collect()
}

/// Returns the static listeners and clusters that `connect envoy` omits from a bootstrap.
/// `allows_overrides` tells whether a node's agent has the exception.
pub fn in_bootstraps(state: &State, allows_overrides: impl Fn(&str) -> bool) -> Vec<Violation> {
    if !state.cluster.denies_by_default() {
        return Vec::new();
    }
    let defaults = state.config_entries.find::<ProxyDefaults>(GLOBAL);
    let mut shared = defaults.and_then(|entry| static_resource_keys(&entry.config).pop());
    let (mut violations, mut reported) = (Vec::new(), BTreeSet::new());
    for instance in state.catalog.instances() {
        let (proxy, node) = (instance.service, instance.node.name.as_str());
        if proxy.kind != ServiceKind::ConnectProxy || proxy.meta.contains_key(META_POD_UID) {
            continue;
        }
        let (name, own) = (proxy.service.as_str(), static_resource_keys(&proxy.proxy.config).pop());
        if own.or(shared).is_none() || allows_overrides(node) {
            continue;
        }
        if let Some(key) = shared.take() {
            let problem =
                format!("proxy-defaults sets {key}, which the node {node} does not allow");
            violations.push(Rule::EnvoyBootstrap.violation("", problem));
        }
        if let Some(key) = own.filter(|_| reported.insert(name)) {
            let problem =
                format!("the proxy {name:?} sets {key}, which the node {node} does not allow");
            violations.push(Rule::EnvoyBootstrap.violation(name, problem));
        }
    }
    violations
}

/// Returns the registrations that only some tokens may repeat. The catalog does not know their tokens.
pub fn in_catalog(Inspection { state, is_expired, .. }: Inspection<'_>) -> Vec<Violation> {
    let (catalog, mesh, mut violations) = (&state.catalog, state.catalog.mesh(None), Vec::new());
    let services =
        catalog.service_names().map(|it| service_key(it)).chain(mesh.services().cloned());
    for service in BTreeSet::from_iter(services).iter().take_while(|_| !is_expired()) {
        let service = service.as_str();
        let instances =
            catalog.service_instances(service).chain(catalog.connect_instances(service));
        // The operator may register anything.
        let mut machines =
            instances.filter(|it| !it.service.meta.contains_key(META_POD_UID)).peekable();
        if machines.peek().is_none() {
            continue;
        }
        violations.extend(
            machines.find_map(|it| check_mesh_gateway(&state.cluster.security, it.service)),
        );
        violations.extend(names::check_suffix(state, service));
        let mut spellings =
            BTreeSet::from_iter(names::registered_spellings(state, service)).into_iter();
        violations.extend(spellings.next().and_then(|name| match spellings.next() {
            Some(other) => Some(names::other_spelling(Rule::NameSpelling, name, other)),
            None => names::check_entry_spelling(state, name, |it| it == name),
        }));
        if direct_addresses::is_direct(state, service) {
            violations.extend(direct_addresses::check_all_instances(state, None, service));
        }
    }
    violations
}

/// Returns the warnings about the refused calls of `entry`. The state includes it.
pub(crate) fn write_warnings(inspection: Inspection<'_>, entry: &ConfigEntry) -> Vec<String> {
    let state = inspection.state;
    let mut refusals = refusals_with(state, entry);
    refusals
        .retain(|it| [&it.gateway, &it.source].iter().all(|it| inspection.may_read_service(it)));
    let mut violations = Vec::from_iter(refusals.iter().map(|it| it.violation()));
    if let ConfigEntry::ServiceResolver(resolver) = entry {
        violations.extend(subset_share::check(state, resolver));
    }
    violations.extend(settings::check_authorization(entry));
    violations.iter().map(|found| lictor_validation::printable(&found.to_string())).collect()
}
