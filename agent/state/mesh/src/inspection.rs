//! Compares config entries with the catalog, within a caller's permissions and a time limit.

use lictor_api::{
    ServiceName,
    mesh::v1,
    types::config_entry::{ChainOverrides, ResolverSubset},
};
use lictor_core::{
    acl::{Access, Caller, ListedAs, Resource},
    state::{Instance, State, catalog::links::Link},
};
use lictor_rules::shadowing_route;

use crate::{
    chain::{self, CompiledChain, Location, Target},
    remote::{RemoteMesh, RemoteProblem},
    routing::{SubsetFilter, compile_routes, is_in_datacenter, remote_datacenter, tcp_route},
    targets::{Catalogs, has_healthy_gateway},
};

/// The state to inspect, and who asks.
#[derive(Clone, Copy)]
pub struct Inspection<'a> {
    pub state: &'a State,
    /// The agent's datacenter.
    pub datacenter: &'a str,
    /// The endpoints in other datacenters.
    pub remote: Option<&'a RemoteMesh>,
    /// The caller whose ACL permissions limit the result. `None` may read everything.
    pub viewer: Option<&'a Caller>,
    /// Returns true once the time limit is reached. The remaining checks are then skipped.
    pub is_expired: &'a dyn Fn() -> bool,
}

/// The instances of a service or subset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Availability {
    /// At least one instance is healthy. An external instance also needs a healthy gateway.
    Healthy,
    /// No instance is healthy. `matching` of the service's `total` instances pass the filter.
    Unavailable { matching: usize, total: usize },
    /// The viewer may not see all instances.
    Hidden,
    /// This server does not know the instances, or the time limit was reached.
    Unknown,
}

impl Inspection<'_> {
    pub(crate) fn may_read_service(&self, service: &str) -> bool {
        self.viewer
            .is_none_or(|viewer| viewer.may(&Access::read_service(&ServiceName::from(service))))
    }

    pub(crate) fn may_see_instance(&self, instance: &Instance<'_>) -> bool {
        self.viewer.is_none_or(|viewer| {
            viewer.may_see_instance(&instance.node.name, instance.service, ListedAs::MeshEndpoint)
        })
    }

    /// Returns the discovery chain of `service` and its routes, or `None` if the chain is invalid.
    /// A TCP service has one route for all connections.
    pub(crate) fn compile_chain(&self, service: &str) -> Option<(CompiledChain, Vec<v1::Route>)> {
        let entries = &self.state.config_entries;
        // The trust domain appears only in server names.
        let location = Location { datacenter: self.datacenter, trust_domain: "" };
        let chain = chain::compile(entries, service, location, &ChainOverrides::default()).ok()?;
        let routes = compile_routes(entries, &chain)
            .map_or_else(|| vec![tcp_route(&chain)], |compiled| compiled.routes);
        Some((chain, routes))
    }

    /// Returns whether this catalog holds the instances of `target`.
    pub(crate) fn is_local(&self, target: &Target) -> bool {
        !target.external && is_in_datacenter(target, self.datacenter)
    }

    /// Returns why this server has no current instances of a target in another datacenter.
    pub(crate) fn remote_problem(&self, target: &Target) -> Option<RemoteProblem> {
        self.catalogs().problem(remote_datacenter(target, self.datacenter)?, &target.service)
    }

    /// Returns why a linked target has no endpoints. The viewer must see its instances.
    pub(crate) fn link_problem(&self, target: &Target) -> Option<String> {
        let (datacenter, service) = (remote_datacenter(target, self.datacenter), &target.service);
        let link = self.catalogs().service_link(datacenter, service)?;
        Some(match has_healthy_gateway(link) {
            true => format!("{service:?} is linked, and needs a healthy external instance"),
            false => format!("no terminating gateway of {service:?} has a healthy instance"),
        })
    }

    pub(crate) fn target_availability(&self, target: &Target) -> Availability {
        let is_loading = self.remote_problem(target) == Some(RemoteProblem::Loading);
        if target.external || is_loading {
            return Availability::Unknown;
        }
        if !target.peer.is_empty() {
            return match self.catalogs().resolve_in_peer(&target.peer, &target.service).healthy {
                _ if !self.viewer.is_none_or(Caller::may_read_imports) => Availability::Hidden,
                0 => Availability::Unavailable { matching: 0, total: 0 },
                _ => Availability::Healthy,
            };
        }
        let datacenter = remote_datacenter(target, self.datacenter);
        self.availability(datacenter, &target.service, &target.subset)
    }

    /// `None` means the local datacenter.
    pub(crate) fn availability(
        &self,
        datacenter: Option<&str>,
        service: &str,
        subset: &ResolverSubset,
    ) -> Availability {
        if (self.is_expired)() {
            return Availability::Unknown;
        }
        if !self.may_see_all_instances(datacenter, service) {
            return Availability::Hidden;
        }
        // Sidecars get no instances for an invalid filter.
        let filter = SubsetFilter::compile(subset).ok();
        let link = self.catalogs().service_link(datacenter, service);
        let has_gateway = link.is_some_and(has_healthy_gateway);
        let destination = link.and_then(|link| link.destination.as_ref());
        let addresses = destination.map_or(0, |destination| destination.addresses.len());
        if addresses > 0 && has_gateway && filter.is_some() {
            return Availability::Healthy;
        }
        let (mut matching, mut total) = (addresses, addresses);
        let sidecars = self.catalogs().instances(datacenter, service).map(|it| (it, true));
        let external = link.into_iter().flat_map(Link::instances).map(|it| (it, has_gateway));
        for (instance, is_reachable) in sidecars.chain(external) {
            total += 1;
            if let Some(filter) = filter.as_ref().filter(|filter| filter.matches(&instance)) {
                if is_reachable && filter.is_healthy(&instance) {
                    return Availability::Healthy;
                }
                matching += 1;
            }
            if (self.is_expired)() {
                return Availability::Unknown;
            }
        }
        Availability::Unavailable { matching, total }
    }

    /// A partial view would make a target look empty, and counting hidden instances would reveal
    /// them.
    fn may_see_all_instances(&self, datacenter: Option<&str>, service: &str) -> bool {
        let Some(viewer) = self.viewer else { return true };
        let catalogs = self.catalogs();
        let link = catalogs.service_link(datacenter, service);
        let linked = link.into_iter().flat_map(|link| link.gateways().chain(link.instances()));
        let local_link = link.filter(|_| datacenter.is_none());
        let mut entries = local_link.into_iter().flat_map(|link| catalogs.linking_entries(link));
        self.may_read_service(service)
            && viewer.may_read_all(Resource::Node)
            && entries.all(|entry| self.may_read_service(&entry.name))
            && catalogs
                .instances(datacenter, service)
                .chain(linked)
                .all(|it| self.may_see_instance(&it))
    }

    pub(crate) fn catalogs(&self) -> Catalogs<'_> {
        Catalogs { state: self.state, datacenter: self.datacenter, remote: self.remote }
    }
}

/// Returns whether one of the `earlier` routes takes all requests of `route`.
pub(crate) fn is_shadowed(earlier: &[v1::Route], route: &v1::Route) -> bool {
    let matches: Vec<_> = earlier.iter().map(|it| it.r#match.as_ref()).collect();
    shadowing_route(&matches, route.r#match.as_ref()).is_some()
}
