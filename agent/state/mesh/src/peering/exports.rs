//! Lists the services that are exported to peers, and the local instances behind their names.

use std::collections::{BTreeMap, BTreeSet};

use lictor_api::{
    contract::CONSUL_SERVICE,
    names::{ANY, fold},
    types::{
        config_entry::{
            ChainOverrides, EXPORTED_SERVICES, ExportedServices, ResolverSubset, SERVICE_RESOLVER,
            ServiceConsumer,
        },
        health::CheckStatus,
        peering::{Consumers, ServiceExport},
    },
};
use lictor_core::state::{
    ConfigEntries, State, Topic, WatchSet,
    catalog::links::{ALL_SERVICES, Link},
};

use super::{PeerProblem, trust_domain};
use crate::{
    chain::{self, Location},
    gateway::typical_services,
    routing::{add_chain_sources, is_in_datacenter, service_key, targets_in_failover_order},
};

pub(crate) const ENTRY_NAME: &str = "default";

/// The instances that serve an exported name.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ExportTarget {
    /// In lower case.
    pub service: String,
    pub(crate) subset_name: String,
    pub(crate) subset: ResolverSubset,
}

impl ExportTarget {
    /// Follows redirects and default subsets, but no failover. Returns `None` if they leave the
    /// datacenter.
    pub fn find(entries: &ConfigEntries, datacenter: &str, name: &str) -> Option<Self> {
        if entries.get(SERVICE_RESOLVER, name).is_none() {
            return Some(Self { service: fold(name).into_owned(), ..Self::default() });
        }
        // A TCP chain starts at the resolver.
        let overrides = ChainOverrides { protocol: "tcp".to_owned(), ..ChainOverrides::default() };
        let location = Location { datacenter, trust_domain: "" };
        let chain = chain::compile(entries, name, location, &overrides).ok()?;
        let primary = targets_in_failover_order(&chain, &chain.start_node).next()?;
        is_in_datacenter(primary, datacenter).then(|| Self {
            service: primary.service.clone(),
            subset_name: primary.service_subset.clone(),
            subset: primary.subset.clone(),
        })
    }
}

/// Returns the exported names and their peers, with `*` expanded. The servers are never exported.
fn exports(state: &State) -> impl Iterator<Item = (&str, &[ServiceConsumer])> {
    let entry = state.config_entries.find::<ExportedServices>(ENTRY_NAME);
    let all = entry.into_iter().flat_map(|entry| &entry.services).flat_map(|service| {
        let names: Vec<&str> = match service.name.as_str() {
            ANY => typical_services(state).collect(),
            name => vec![name],
        };
        names.into_iter().map(|name| (name, &service.consumers[..]))
    });
    all.filter(|(name, _)| !name.eq_ignore_ascii_case(CONSUL_SERVICE))
}

/// Returns the services that are exported to `peer`, each in one spelling.
pub fn exported_to<'a>(state: &'a State, peer: &str) -> Vec<&'a str> {
    let own = exports(state).filter(|(_, consumers)| consumers.iter().any(|it| it.peer == peer));
    BTreeMap::from_iter(own.map(|(name, _)| (fold(name), name))).into_values().collect()
}

/// Returns the services that are exported to at least one peer, sorted by name.
pub fn exported(state: &State) -> Vec<ServiceExport> {
    let mut exported: BTreeMap<&str, BTreeSet<&String>> = BTreeMap::new();
    for (name, consumers) in exports(state) {
        let peers = consumers.iter().map(|consumer| &consumer.peer);
        exported.entry(name).or_default().extend(peers.filter(|peer| !peer.is_empty()));
    }
    exported.retain(|_, peers| !peers.is_empty());
    let export = |(name, peers): (&str, BTreeSet<&String>)| ServiceExport {
        service: name.to_owned(),
        consumers: Consumers { peers: peers.into_iter().cloned().collect() },
    };
    exported.into_iter().map(export).collect()
}

/// Returns the peers whose services may open TLS connections to the proxies of `service`.
pub(crate) fn calling_peers<'a>(
    state: &'a State,
    topics: &mut WatchSet,
    datacenter: &str,
    service: &str,
) -> BTreeSet<&'a str> {
    topics.add(Topic::ConfigKind(EXPORTED_SERVICES.into()));
    let entries = &state.config_entries;
    let Some(entry) = entries.find::<ExportedServices>(ENTRY_NAME) else { return BTreeSet::new() };
    topics.add(Topic::ConfigKind(SERVICE_RESOLVER.into()));
    let mut names = BTreeSet::from([service_key(service)]);
    add_chain_sources(entries, &mut names);
    names.retain(|name| {
        let target = ExportTarget::find(entries, datacenter, name.as_str());
        name.as_str() != CONSUL_SERVICE
            && target.is_some_and(|it| it.service.eq_ignore_ascii_case(service))
    });
    let leads_here = |export: &str| {
        names.iter().any(|name| export == ANY || export.eq_ignore_ascii_case(name.as_str()))
    };
    let consumers = entry.services.iter().filter(|it| leads_here(&it.name));
    let peers = consumers.flat_map(|it| &it.consumers).map(|it| it.peer.as_str());
    peers.filter(|peer| !peer.is_empty()).collect()
}

/// Returns why all calls from `peer` to the exported `name` fail, before any intention.
pub(crate) fn inbound_problem(
    state: &State,
    datacenter: &str,
    peer: &str,
    name: &str,
) -> Option<PeerProblem> {
    if let Err(problem) = trust_domain(&state.peerings, peer) {
        return Some(problem);
    }
    // The target of an exported redirect needs no export of its own.
    let is_target = calling_peers(state, &mut WatchSet::default(), datacenter, name).contains(peer);
    if !is_target && !exported_to(state, peer).iter().any(|it| it.eq_ignore_ascii_case(name)) {
        return Some(PeerProblem::NotExported);
    }
    if ExportTarget::find(&state.config_entries, datacenter, name).is_none() {
        return Some(PeerProblem::LeavesDatacenter);
    }
    has_only_critical_gateways(state).then_some(PeerProblem::NoMeshGateway)
}

pub(crate) fn has_only_critical_gateways(state: &State) -> bool {
    let gateways = state.catalog.link(ALL_SERVICES).into_iter().flat_map(Link::gateways);
    gateways.map(|it| it.status == CheckStatus::Critical).reduce(|a, b| a && b).unwrap_or(false)
}
