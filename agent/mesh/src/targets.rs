//! Finds the instances of routing targets, in the local catalog or in other datacenters.

use std::iter;

use lictor_api::{types::prepared_query::ServiceQuery, upstream::is_other_datacenter};
use lictor_core::state::{Instance, State, prepared_query::matches_query};

use crate::{
    chain::{CompiledChain, Target},
    remote::{RemoteKey, RemoteMesh, RemoteProblem, RemoteService},
    routing::{SubsetFilter, remote_datacenter, targets_in_failover_order},
};

/// Maximum number of datacenters that a prepared query upstream fails over to.
const MAX_QUERY_DATACENTERS: usize = 64;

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
    pub(crate) healthy: usize,
    pub(crate) problem: Option<RemoteProblem>,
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

    /// Returns why the instances of a service in another datacenter are not current.
    pub(crate) fn problem(self, datacenter: &str, service: &str) -> Option<RemoteProblem> {
        match self.subscription(datacenter, service) {
            Some(RemoteService::Current(_)) => None,
            Some(RemoteService::Stale(_)) => Some(RemoteProblem::Unreachable),
            Some(RemoteService::Unavailable(problem)) => Some(*problem),
            None => Some(RemoteProblem::Loading),
        }
    }

    /// Returns the primary target of a resolver node, followed by its failover targets. A target in
    /// a peer has no healthy instances.
    pub(crate) fn resolve_targets(self, chain: &CompiledChain, node: &str) -> Vec<ResolvedTarget> {
        let resolve = |target: &Target| {
            let filter = SubsetFilter::compile(&target.subset).ok();
            let filter = filter.filter(|_| target.peer.is_empty());
            let datacenter = remote_datacenter(target, self.datacenter);
            let resolved = self.resolve(datacenter, &target.service, |instance| {
                filter.as_ref().is_some_and(|filter| filter.includes_healthy(instance))
            });
            let (subset, peer) = (target.service_subset.clone(), target.peer.clone());
            ResolvedTarget { subset, peer, ..resolved }
        };
        targets_in_failover_order(chain, node).map(resolve).collect()
    }

    /// Returns the local target of a prepared query, followed by its failover targets.
    pub(crate) fn resolve_query(self, query: &ServiceQuery) -> Vec<ResolvedTarget> {
        let failover = query_failover(query, self.datacenter, self.remote);
        let datacenters = iter::once(None).chain(failover.iter().map(|key| Some(&*key.datacenter)));
        let targets = datacenters.map(|datacenter| {
            self.resolve(datacenter, &query.service, |instance| {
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
        let subscription = datacenter.and_then(|name| self.subscription(name, service));
        ResolvedTarget {
            service: service.to_owned(),
            datacenter: datacenter.unwrap_or_default().to_owned(),
            healthy: self.instances(datacenter, service).filter(is_healthy).count(),
            problem: datacenter.and_then(|name| self.problem(name, service)),
            is_stale: matches!(subscription, Some(RemoteService::Stale(_))),
            ..ResolvedTarget::default()
        }
    }

    fn subscription(self, datacenter: &str, service: &str) -> Option<&'a RemoteService> {
        Some(self.remote?.get(&RemoteKey::new(datacenter, service)))
    }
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
