//! Finds the instances of routing targets, in the local catalog or in other datacenters.

use std::iter;

use lictor_api::{
    names::join_host_port,
    types::{
        config_entry::TerminatingGateway, explain::ExternalEndpoints, health::CheckStatus,
        prepared_query::ServiceQuery,
    },
    upstream::is_other_datacenter,
};
use lictor_core::state::{
    Instance, State,
    catalog::links::{ALL_SERVICES, Link},
    prepared_query::matches_query,
};

use crate::{
    chain::{CompiledChain, Target},
    peering::{PeerProblem, PeerService, find_import},
    remote::{RemoteKey, RemoteMesh, RemoteProblem, RemoteService},
    routing::{SubsetFilter, remote_datacenter, targets_in_failover_order},
};

/// Maximum number of datacenters that a prepared query upstream fails over to.
const MAX_QUERY_DATACENTERS: usize = 64;
/// Maximum length of [`ExternalEndpoints::addresses`].
const MAX_LISTED_ADDRESSES: usize = 8;

/// The mesh instances that one server knows.
#[derive(Clone, Copy)]
pub(crate) struct Catalogs<'a> {
    pub(crate) state: &'a State,
    /// The server's datacenter.
    pub(crate) datacenter: &'a str,
    pub(crate) remote: Option<&'a RemoteMesh>,
}

/// A target with its number of healthy instances.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ResolvedTarget {
    pub(crate) service: String,
    pub(crate) subset: String,
    /// Empty for the local datacenter.
    pub(crate) datacenter: String,
    pub(crate) peer: String,
    /// Includes `external` if a terminating gateway is healthy.
    pub(crate) healthy: usize,
    /// Set if the target is reached through terminating gateways.
    pub(crate) external: Option<ExternalEndpoints>,
    pub(crate) problem: Option<RemoteProblem>,
    pub(crate) peer_problem: Option<PeerProblem>,
    /// Whether `healthy` counts the last known instances of an unreachable datacenter.
    pub(crate) is_stale: bool,
}

impl<'a> Catalogs<'a> {
    /// Returns the last known mesh instances of a service. `None` means the local datacenter.
    pub(crate) fn instances(
        self,
        datacenter: Option<&str>,
        service: &str,
    ) -> impl Iterator<Item = Instance<'a>> + use<'a> {
        let Self { state, remote, .. } = self;
        let local = datacenter.is_none().then(|| state.catalog.connect_instances(service));
        let key = datacenter.map(|datacenter| RemoteKey::new(datacenter, service));
        let remote = remote.zip(key).map(|(remote, key)| remote.endpoints(&key));
        local.into_iter().flatten().chain(remote.into_iter().flatten())
    }

    /// Returns the last known gateways of a service. [`ALL_SERVICES`] returns the mesh gateways.
    pub(crate) fn link(self, datacenter: Option<&str>, service: &str) -> Option<&'a Link> {
        match datacenter {
            Some(datacenter) => self.remote?.link(&RemoteKey::new(datacenter, service)),
            None => self.state.catalog.link(service),
        }
    }

    /// Like [`Self::link`], but never returns the mesh gateways.
    pub(crate) fn service_link(self, datacenter: Option<&str>, service: &str) -> Option<&'a Link> {
        self.link(datacenter, service).filter(|_| service != ALL_SERVICES)
    }

    /// Returns the entries that define a local link.
    pub(crate) fn linking_entries(
        self,
        link: &'a Link,
    ) -> impl Iterator<Item = &'a TerminatingGateway> + use<'a> {
        let entries = &self.state.config_entries;
        link.linked_by
            .iter()
            .filter_map(move |name| entries.find::<TerminatingGateway>(name.as_str()))
    }

    /// Like [`Self::problem`], but returns `None` if the last known instances are still in use.
    pub(crate) fn unavailability(self, datacenter: &str, service: &str) -> Option<RemoteProblem> {
        self.problem(datacenter, service).filter(|_| !self.is_stale(datacenter, service))
    }

    /// Returns why the instances of a service in another datacenter are not current.
    pub(crate) fn problem(self, datacenter: &str, service: &str) -> Option<RemoteProblem> {
        match self.subscription(datacenter, service) {
            Some(RemoteService::Current(_)) => None,
            Some(RemoteService::Stale(_)) => Some(RemoteProblem::Unreachable),
            Some(RemoteService::Unavailable(problem)) => Some(*problem),
            None => Some(RemoteProblem::Loading),
        }
    }

    /// Returns the primary target of a resolver node, followed by its failover targets.
    pub(crate) fn resolve_targets(self, chain: &CompiledChain, node: &str) -> Vec<ResolvedTarget> {
        let resolve = |target: &Target| {
            if !target.peer.is_empty() {
                return self.resolve_in_peer(&target.peer, &target.service);
            }
            let filter = SubsetFilter::compile(&target.subset).ok();
            let datacenter = remote_datacenter(target, self.datacenter);
            let resolved = self.resolve(datacenter, &target.service, |instance| {
                filter.as_ref().is_some_and(|filter| filter.includes_healthy(instance))
            });
            let subset = target.service_subset.clone();
            match filter {
                Some(_) => ResolvedTarget { subset, ..resolved },
                // A destination ignores the filter, but proxies reject the target.
                None => ResolvedTarget { subset, healthy: 0, external: None, ..resolved },
            }
        };
        targets_in_failover_order(chain, node).map(resolve).collect()
    }

    pub(crate) fn resolve_in_peer(self, peer: &str, service: &str) -> ResolvedTarget {
        let import = find_import(&self.state.peerings, &PeerService::new(peer, service));
        ResolvedTarget {
            service: service.to_owned(),
            peer: peer.to_owned(),
            healthy: import.as_ref().map_or(0, |it| it.instances),
            peer_problem: import.err(),
            ..ResolvedTarget::default()
        }
    }

    /// Returns the local target of a prepared query, followed by its failover targets.
    pub(crate) fn resolve_query(self, query: &ServiceQuery) -> Vec<ResolvedTarget> {
        let failover = query_failover(query, self.datacenter, self.remote);
        let datacenters = iter::once(None).chain(failover.iter().map(|key| Some(&*key.datacenter)));
        let targets = datacenters.map(|datacenter| {
            // A query uses terminating gateways only for a service without sidecars.
            let has_sidecar = self.instances(datacenter, &query.service).next().is_some();
            let link = self.service_link(datacenter, &query.service).filter(|_| !has_sidecar);
            self.resolve_with_link(datacenter, &query.service, link, |instance| {
                matches_query(query, &instance.to_check_service_node())
            })
        });
        targets.collect()
    }

    /// Counts the instances that pass `is_healthy`. `None` means the local datacenter.
    pub(crate) fn resolve(
        self,
        datacenter: Option<&str>,
        service: &str,
        is_healthy: impl Fn(&Instance<'_>) -> bool,
    ) -> ResolvedTarget {
        let link = self.service_link(datacenter, service);
        self.resolve_with_link(datacenter, service, link, is_healthy)
    }

    fn resolve_with_link(
        self,
        datacenter: Option<&str>,
        service: &str,
        link: Option<&Link>,
        is_healthy: impl Fn(&Instance<'_>) -> bool,
    ) -> ResolvedTarget {
        let external = link.map(|link| external_endpoints(link, &is_healthy));
        let reachable = external.as_ref().filter(|_| link.is_some_and(has_healthy_gateway));
        let sidecars = self.instances(datacenter, service).filter(is_healthy).count();
        ResolvedTarget {
            service: service.to_owned(),
            datacenter: datacenter.unwrap_or_default().to_owned(),
            healthy: sidecars + reachable.map_or(0, |external| external.healthy),
            external,
            problem: datacenter.and_then(|name| self.problem(name, service)),
            is_stale: datacenter.is_some_and(|name| self.is_stale(name, service)),
            ..ResolvedTarget::default()
        }
    }

    fn is_stale(self, datacenter: &str, service: &str) -> bool {
        matches!(self.subscription(datacenter, service), Some(RemoteService::Stale(_)))
    }

    fn subscription(self, datacenter: &str, service: &str) -> Option<&'a RemoteService> {
        Some(self.remote?.get(&RemoteKey::new(datacenter, service)))
    }
}

pub(crate) fn has_healthy_gateway(link: &Link) -> bool {
    link.gateways().any(|gateway| gateway.status != CheckStatus::Critical)
}

fn external_endpoints(
    link: &Link,
    is_healthy: &impl Fn(&Instance<'_>) -> bool,
) -> ExternalEndpoints {
    let all: Vec<(&str, u16)> = match &link.destination {
        Some(destination) => {
            let port = u16::try_from(destination.port).unwrap_or_default();
            destination.addresses.iter().map(|address| (address.as_str(), port)).collect()
        }
        None => {
            let healthy = link.instances().filter(is_healthy);
            healthy.map(|it| (it.address(), it.service.port)).collect()
        }
    };
    let listed = all.iter().filter(|(_, port)| *port != 0).take(MAX_LISTED_ADDRESSES);
    ExternalEndpoints {
        healthy: all.len(),
        addresses: listed.map(|(host, port)| join_host_port(host, *port)).collect(),
        is_destination: link.destination.is_some(),
    }
}

/// Returns whether a prepared query has filters, which a gateway cannot apply.
pub(crate) fn is_selective(query: &ServiceQuery) -> bool {
    query.only_passing
        || !query.tags.is_empty()
        || !query.node_meta.is_empty()
        || !query.service_meta.is_empty()
        || !query.ignore_check_ids.is_empty()
}

/// Returns the targets in other datacenters that a prepared query fails over to, in order.
pub(crate) fn query_failover(
    query: &ServiceQuery,
    own_datacenter: &str,
    remote: Option<&RemoteMesh>,
) -> Vec<RemoteKey> {
    let failover = &query.failover;
    let nearest = remote.and_then(|it| it.nearest_datacenters.as_deref()).unwrap_or_default();
    let names = nearest
        .iter()
        .take(usize::try_from(failover.nearest_n).unwrap_or(0))
        .chain(&failover.datacenters)
        .chain(failover.targets.iter().map(|target| &target.datacenter));
    let mut keys = Vec::new();
    for name in names.filter(|name| is_other_datacenter(name, own_datacenter)) {
        let key = RemoteKey::new(name, &query.service);
        if keys.len() < MAX_QUERY_DATACENTERS && !keys.contains(&key) {
            keys.push(key);
        }
    }
    keys
}
