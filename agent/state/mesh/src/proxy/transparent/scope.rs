//! Finds the services that a transparent proxy may need routes for, if intentions deny by default.

use std::{collections::BTreeSet, sync::Arc};

use lictor_api::{
    ServiceName,
    namespace::{Pattern, namespace_of},
    types::config_entry::ServiceResolver,
};
use lictor_core::state::{Folded, State, Topic, catalog::links::ALL_SERVICES};

use crate::{
    intention::{self, ANY},
    peering::PeerService,
    proxy::{
        cache::{Scope, ScopeInputs},
        memo::Computed,
        view::MeshView,
    },
    routing::{CHAIN_KINDS, add_chain_sources, add_chain_targets, service_key},
};

/// The approximate memory use of one name in a scope.
const NAME_BYTES: usize = 96;

/// Returns the services that the routes of `source` may depend on, or `None` for all services.
pub(super) fn find(state: &State, view: &MeshView, source: &str) -> Option<Arc<Scope>> {
    let (entries_index, services_index) =
        (state.entries_index(), state.topic_index(&Topic::Services));
    let destination_count = state.catalog.destinations().len();
    let is_current = |(): &(), inputs: &mut ScopeInputs, _: &Option<Arc<Scope>>| {
        inputs.entries_index == entries_index
            && inputs.destination_count == destination_count
            && inputs.services_index.is_none_or(|index| index == services_index)
    };
    let compute = |()| {
        let scope = compute(state, source, view.supports_http);
        let reads_catalog = scope.as_ref().is_some_and(|scope| !scope.wildcards.is_empty());
        Computed {
            inputs: ScopeInputs {
                entries_index,
                destination_count,
                services_index: reads_catalog.then_some(services_index),
            },
            bytes: scope.as_ref().map_or(0, |scope| scope.services.len() * NAME_BYTES),
            value: scope.map(Arc::new),
        }
    };
    view.cache.scopes.find((source.to_owned(), view.supports_http), (), is_current, compute)
}

fn compute(state: &State, source: &str, supports_http: bool) -> Option<Scope> {
    let entries = &state.config_entries;
    let mut services: BTreeSet<_> = if supports_http {
        intention::possibly_reachable(entries, source).map(service_key).collect()
    } else {
        intention::reachable(entries, source).map(service_key).collect()
    };
    if services.contains(&service_key(ANY)) {
        return None;
    }
    let wildcards: Vec<_> =
        services.extract_if(.., |it| Pattern::parse(it.as_str()).is_wildcard()).collect();
    if !wildcards.is_empty() {
        let namespaces: BTreeSet<_> =
            wildcards.iter().filter_map(|it| Pattern::parse(it.as_str()).namespace()).collect();
        let mesh = state.catalog.mesh(None);
        let chains = CHAIN_KINDS.into_iter().flat_map(|kind| entries.list(kind));
        let chains = chains.map(|entry| service_key(entry.name()));
        let is_member = |it: &Folded<ServiceName>| namespaces.contains(namespace_of(it.as_str()));
        services.extend(mesh.reachable_services().filter(|it| is_member(it)).cloned());
        services.extend(chains.filter(is_member));
    }
    add_chain_sources(entries, &mut services);
    services.extend(state.catalog.destinations().cloned());
    add_chain_targets(entries, &mut services);
    let resolvers = services.iter().filter_map(|it| entries.find::<ServiceResolver>(it.as_str()));
    let in_peers = Vec::from_iter(resolvers.flat_map(PeerService::of_resolver));
    services.extend(in_peers.into_iter().map(|it| it.service));
    services.insert(service_key(ALL_SERVICES));
    Some(Scope { services, wildcards })
}
