//! Selects the endpoints of a proxy's upstream from the catalog.

use lictor_api::{
    ServiceName, SpiffeId,
    contract::POD_PROXY_PORT,
    mesh::v1,
    types::{
        catalog::NodeService,
        config_entry::{ExternalDestination, ResolverSubset},
        health::CheckStatus,
        kubernetes::PodSettings,
        prepared_query::PreparedQuery,
    },
};
use lictor_core::{
    acl::{Access, Caller, ListedAs},
    state::{Instance, prepared_query::matches_query},
};

use super::{
    config::{Endpoint, PodEndpoint},
    shared_list::SharedList,
};
use crate::{
    locality::{Locality, locality_of},
    peering::{PeerProblem, PeerService},
    remote::RemoteKey,
    routing::SubsetFilter,
    server_name::canonical_address,
};

const SAME_ZONE: usize = 0;
const SAME_REGION: usize = 1;
const ELSEWHERE: usize = 2;

/// Describes the instances of one target of a discovery chain.
pub(super) struct TargetSelector<'a> {
    /// In lower case.
    pub(super) service: &'a str,
    /// Set for a target in another datacenter.
    pub(super) remote: Option<&'a RemoteKey>,
    pub(super) peer: Option<&'a PeerService>,
    pub(super) subset_name: &'a str,
    pub(super) definition: &'a ResolverSubset,
    /// The compiled `definition`.
    pub(super) subset: SubsetFilter,
    /// The caller's locality. Set only if nearby endpoints are preferred.
    pub(super) origin: Option<&'a Locality>,
}

/// The usable endpoints of one target.
#[derive(Clone, Default)]
pub(super) struct Candidates<List = Vec<Endpoint>> {
    /// The endpoints in the caller's zone, those in its region, and all others.
    pub(super) tiers: [List; 3],
    /// Whether the endpoints are terminating pods, or gateways without a known instance.
    pub(super) are_last_resort: bool,
    /// The reason why a peer provides no endpoints.
    pub(super) peer_problem: Option<PeerProblem>,
    /// Number of instances that were examined to find the endpoints.
    pub(super) examined: usize,
}

/// Converts catalog instances to the endpoints that one proxy may see.
#[derive(Clone, Copy)]
pub(super) struct CatalogReader<'a> {
    pub(super) trust_domain: &'a str,
    pub(super) datacenter: &'a str,
    /// `None` may see all instances.
    pub(super) viewer: Option<&'a Caller>,
    /// Whether the proxy's version can use terminating gateways and mesh gateways.
    pub(super) supports_sni: bool,
}

impl Candidates {
    pub(super) fn share(self) -> Candidates<SharedList<Endpoint>> {
        let Self { tiers, are_last_resort, peer_problem, examined } = self;
        Candidates { tiers: tiers.map(SharedList::from), are_last_resort, peer_problem, examined }
    }
}

impl TargetSelector<'_> {
    /// Returns whether this is a target of `service` in the proxy's own datacenter.
    pub(super) fn is_local(&self, service: &str) -> bool {
        self.remote.is_none() && self.peer.is_none() && self.service == service
    }

    /// Returns an endpoint's index in [`Candidates::tiers`]. Calls `find_instance` only if nearby
    /// endpoints are preferred.
    pub(super) fn tier<'i>(&self, find_instance: impl FnOnce() -> Option<Instance<'i>>) -> usize {
        let Some(origin) = self.origin else { return ELSEWHERE };
        let locality = find_instance().and_then(|it| locality_of(it.node, it.service));
        match locality.filter(|locality| locality.region == origin.region) {
            Some(locality) if !origin.zone.is_empty() && locality.zone == origin.zone => SAME_ZONE,
            Some(_) if !origin.region.is_empty() => SAME_REGION,
            _ => ELSEWHERE,
        }
    }
}

impl CatalogReader<'_> {
    /// Checks that the viewer may read `service`, whose mesh endpoints are `instances`.
    ///
    /// ACL rules are case-sensitive, but `service` was converted to lower case. The check therefore
    /// uses the spelling of each instance's registration, if there are instances.
    pub(super) fn authorize_service<'i>(
        &self,
        service: &str,
        instances: impl Iterator<Item = Instance<'i>>,
    ) -> Result<(), String> {
        let Some(viewer) = self.viewer else { return Ok(()) };
        let mut denied_spelling = service;
        for spelling in instances.filter_map(|it| it.service.mesh_destination()) {
            if viewer.may(&Access::read_service(&ServiceName::from(spelling))) {
                return Ok(());
            }
            denied_spelling = spelling;
        }
        let name = ServiceName::from(denied_spelling);
        viewer.authorize(&Access::read_service(&name)).map_err(|denied| denied.to_string())
    }

    /// Returns the healthy endpoints among `instances` that belong to `target`.
    ///
    /// # Errors
    /// See [`Self::visible_instances`].
    pub(super) fn find_candidates<'i>(
        &self,
        target: &TargetSelector<'_>,
        instances: impl Iterator<Item = Instance<'i>>,
    ) -> Result<Candidates, String> {
        let visible = self.visible_instances(target.service, instances)?;
        let mut candidates: Candidates =
            Candidates { examined: visible.len(), ..Candidates::default() };
        for instance in visible.into_iter().filter(|it| target.subset.includes_healthy(it)) {
            let endpoint = self.target_endpoint(target, instance);
            candidates.tiers[target.tier(|| Some(instance))].extend(endpoint);
        }
        Ok(candidates)
    }

    /// Returns the endpoints among `instances` that a prepared query selects. A query has its own
    /// health rules, which may ignore some checks.
    ///
    /// # Errors
    /// See [`Self::visible_instances`].
    pub(super) fn select_by_query<'i>(
        &self,
        query: &PreparedQuery,
        target: &TargetSelector<'_>,
        instances: impl Iterator<Item = Instance<'i>>,
    ) -> Result<Candidates, String> {
        let visible = self.visible_instances(&query.service.service, instances)?.into_iter();
        let selected =
            visible.filter(|it| matches_query(&query.service, &it.to_check_service_node()));
        let mut candidates: Candidates = Candidates::default();
        candidates.tiers[ELSEWHERE]
            .extend(selected.filter_map(|it| self.target_endpoint(target, it)));
        Ok(candidates)
    }

    /// COMPAT: proxies reach an instance in another datacenter at its WAN address, whether or not
    /// `translate_wan_addrs` is set.
    fn target_endpoint(
        &self,
        target: &TargetSelector<'_>,
        instance: Instance<'_>,
    ) -> Option<Endpoint> {
        let Some(remote) = target.remote else {
            return endpoint(instance, self.trust_domain, self.datacenter);
        };
        let (address, port) = wan_address(&instance);
        let endpoint = endpoint(instance, self.trust_domain, &remote.datacenter)?;
        Some(Endpoint { address: address.to_owned(), port, ..endpoint })
    }

    /// # Errors
    /// A message for the administrator if there are instances and the viewer may see none of them.
    fn visible_instances<'i>(
        &self,
        service: &str,
        instances: impl Iterator<Item = Instance<'i>>,
    ) -> Result<Vec<Instance<'i>>, String> {
        let (visible, hidden): (Vec<_>, Vec<_>) =
            instances.partition(|instance| is_visible(self.viewer, instance));
        if visible.is_empty() && !hidden.is_empty() {
            return Err(format!(
                "the token may see no instance of {service:?}: it needs 'node:read' on their nodes \
                 and 'service:read' on their proxies"
            ));
        }
        Ok(visible)
    }
}

pub(super) fn is_visible(viewer: Option<&Caller>, instance: &Instance<'_>) -> bool {
    let Instance { node, service, .. } = instance;
    viewer.is_none_or(|caller| caller.may_see_instance(&node.name, service, ListedAs::MeshEndpoint))
}

/// Converts a catalog instance to an endpoint. Returns `None` if the instance is not in the mesh.
fn endpoint(instance: Instance<'_>, trust_domain: &str, datacenter: &str) -> Option<Endpoint> {
    let service = instance.service.endpoint_identity()?;
    let spiffe_id = SpiffeId::service(trust_domain, datacenter, service).to_string();
    Some(Endpoint { spiffe_id, ..address_of(instance, false) })
}

/// Returns the address and the weight of an instance, as an endpoint without an identity.
pub(super) fn address_of(instance: Instance<'_>, is_remote: bool) -> Endpoint {
    let weight = match instance.status {
        CheckStatus::Warning => instance.service.weights.warning,
        // COMPAT: Go's client sends a zero weight when none is set.
        CheckStatus::Passing | CheckStatus::Critical => instance.service.weights.passing.max(1),
    };
    let (address, port) = match is_remote {
        true => wan_address(&instance),
        false => (instance.address(), instance.service.port),
    };
    let (address, node) = (address.to_owned(), instance.node.name.to_string());
    Endpoint { address, port, node, weight, ..Endpoint::default() }
}

/// Returns the address and port at which other datacenters reach an instance.
pub fn wan_address<'i>(instance: &Instance<'i>) -> (&'i str, u16) {
    let Instance { node, service, .. } = *instance;
    match service.tagged_addresses.get("wan").filter(|wan| !wan.address.is_empty()) {
        Some(wan) => (&wan.address, if wan.port == 0 { service.port } else { wan.port }),
        None if !service.address.is_empty() => (&service.address, service.port),
        None => {
            let wan = node.tagged_addresses.get("wan").filter(|wan| !wan.is_empty());
            (wan.unwrap_or(&node.address), service.port)
        }
    }
}

/// Converts the proxy of a pod to an endpoint that is reached by the pod's own address. Returns
/// `None` for any other instance.
pub(super) fn pod_endpoint(
    instance: Instance<'_>,
    trust_domain: &str,
    datacenter: &str,
) -> Option<Endpoint> {
    let proxy = instance.service;
    let pod = PodEndpoint {
        second_address: PodSettings::of(proxy)?.second_address,
        default_port: proxy.proxy.local_service_port,
        default_port_only: serves_default_port_only(proxy),
        ..PodEndpoint::default()
    };
    let endpoint = endpoint(instance, trust_domain, datacenter)?;
    Some(Endpoint { weight: 1, pod: Some(Box::new(pod)), ..endpoint })
}

/// Returns whether a pod's proxy belongs to the second or a later service of the pod. Such a proxy
/// serves only its default port. The proxy of the first service serves all remaining ports.
pub(super) fn serves_default_port_only(proxy: &NodeService) -> bool {
    proxy.port != POD_PROXY_PORT
}

/// Returns the addresses of a destination in their canonical form.
pub(super) fn destination_addresses(
    destination: &ExternalDestination,
) -> impl Iterator<Item = v1::ExternalDestination> {
    let port = u32::try_from(destination.port).unwrap_or_default();
    destination
        .addresses
        .iter()
        .map(move |address| v1::ExternalDestination { address: canonical_address(address), port })
}
