//! Counts the endpoints of a route's backend, for diagnostics.

use std::collections::BTreeSet;

use lictor_api::types::{
    config_entry::{ChainOverrides, ResolverSubset},
    gateway::service_host,
};
use lictor_core::state::{
    Folded,
    service_route::{RouteKey, StoredRoute},
};

use crate::{
    attached_routes::service_name,
    chain::{self, Location},
    proxy::service_route::{CallerLocation, PortRoute, RouteOptions, index_by_address},
    routing::{SubsetFilter, targets_in_failover_order},
    targets::{Catalogs, ResolvedTarget},
};

/// Returns the target that a port of a Service leads to, followed by its failover targets.
pub(crate) fn resolve_targets(
    catalogs: Catalogs<'_>,
    backend: &RouteKey,
    port: u16,
) -> Vec<ResolvedTarget> {
    let target = |service, healthy| ResolvedTarget { service, healthy, ..<_>::default() };
    let Some(stored) = catalogs.state.service_routes.get(backend) else {
        return vec![target(service_host(&backend.name), 0)];
    };
    let (name, allowed) = (service_name(stored), mesh_services(stored));
    let options = RouteOptions {
        caller: &CallerLocation::default(),
        trust_domain: "",
        datacenter: catalogs.datacenter,
        allowed: &allowed,
        allows_plaintext: true,
    };
    let Some(port) = PortRoute::of_backend(&stored.route, port, false, options) else {
        return vec![target(name, 0)];
    };
    let count = |subset: &ResolverSubset| count_endpoints(catalogs, &name, &port, subset);
    let all_pods = || vec![target(name.clone(), count(&ResolverSubset::default()))];
    // A TCP chain skips routers and splitters.
    let overrides = ChainOverrides { protocol: "tcp".to_owned(), ..ChainOverrides::default() };
    let location = Location { datacenter: catalogs.datacenter, trust_domain: "" };
    let compile = || chain::compile(&catalogs.state.config_entries, &name, location, &overrides);
    let Some(Ok(chain)) = (allowed.len() == 1).then(compile) else { return all_pods() };
    let mut targets = catalogs.resolve_targets(&chain, &chain.start_node);
    let is_own = |it: &ResolvedTarget| {
        it.service.eq_ignore_ascii_case(&name) && it.datacenter.is_empty() && it.peer.is_empty()
    };
    let definitions = targets_in_failover_order(&chain, &chain.start_node);
    for (resolved, target) in targets.iter_mut().zip(definitions).filter(|(it, _)| is_own(it)) {
        (resolved.healthy, resolved.external) = (count(&target.subset), None);
    }
    if port.leads_to_default_port {
        return targets;
    }
    targets.truncate(1);
    if targets.iter().any(is_own) { targets } else { all_pods() }
}

fn mesh_services(stored: &StoredRoute) -> BTreeSet<&str> {
    stored.mesh_services.iter().map(Folded::as_str).collect()
}

fn count_endpoints(
    catalogs: Catalogs<'_>,
    service: &str,
    port: &PortRoute<'_>,
    subset: &ResolverSubset,
) -> usize {
    let Ok(filter) = SubsetFilter::compile(subset) else { return 0 };
    if !filter.is_selective() {
        return port.backend_count();
    }
    let registered = index_by_address(catalogs.instances(None, service));
    let pods = port.mesh_backends().filter_map(|(it, _)| registered.get(&(it.address, it.port)));
    pods.filter(|instance| filter.includes(instance)).count()
}
