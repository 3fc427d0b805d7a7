//! Maps the address and port that an application dialed to an upstream.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Instant,
};

use lictor_api::mesh::v1::service_port::Role;
use lictor_sidecar_base::target::{ExternalDestination, Target};

use super::{Destination, Outbound};

/// The port in the key of a route that matches every port.
const ANY_PORT: u16 = 0;

/// The routes for redirected connections.
#[derive(Debug, Default)]
pub(super) struct RoutingTable(BTreeMap<(IpAddr, u16), Route>);

#[derive(Debug)]
struct Route {
    kind: RouteKind,
    /// The upstream that this route leads to. `None` if instances of several services share the
    /// address.
    upstream: Option<Arc<Outbound>>,
}

/// The kinds of routes. If several routes match a connection, the first kind wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RouteKind {
    /// A port of a Kubernetes Service at its ClusterIP.
    ServicePort,
    /// A port of a ClusterIP that its Service does not define. This route hides the virtual IP of
    /// the same address, which would lead to the default port.
    UnknownServicePort,
    /// A port of a pod that belongs to the pod's second or later service. Holds the address at
    /// which the pod's sidecar listens.
    PodPort(IpAddr),
    /// A port of a pod that has no [`Self::PodPort`] route.
    Pod(IpAddr),
    VirtualIp,
    /// An IP address and port behind a terminating gateway. Only an administrator chooses it.
    Destination,
    /// The address of an instance whose service allows direct dialing.
    Instance,
    /// A port of a Kubernetes Service at an external IP. Users choose these addresses freely, so
    /// they must not hide any of the routes above.
    ExternalPort,
    /// An address of an upstream that has just been removed.
    Vacant,
}

impl RoutingTable {
    /// Adds the routes that lead to `upstream`.
    pub(super) fn add(&mut self, target: &Target, upstream: &Arc<Outbound>) {
        let mut add = |address, port, kind| self.insert((address, port), kind, upstream);
        for address in &target.virtual_addresses {
            add(*address, ANY_PORT, RouteKind::VirtualIp);
        }
        if let Some(service) = &target.service_port {
            for address in &service.addresses {
                if service.is_cluster_ip {
                    add(*address, service.port, RouteKind::ServicePort);
                    if service.role == Role::Frontend {
                        add(*address, ANY_PORT, RouteKind::UnknownServicePort);
                    }
                } else {
                    add(*address, service.port, RouteKind::ExternalPort);
                }
            }
        }
        if let Some(ExternalDestination::Address(address)) = &target.destination {
            add(address.ip(), address.port(), RouteKind::Destination);
        }
        if !(target.routes_pod_addresses || target.dialed_directly) {
            return;
        }
        for endpoint in target.endpoints.iter().filter(|it| it.gateway.is_none()) {
            let Ok(address) = endpoint.host.parse::<IpAddr>() else { continue };
            let Some(pod) = &endpoint.pod else {
                // A resolver can lead to the instances of another service, which keep their own route.
                let service = endpoint.spiffe_id.as_ref().and_then(|it| it.service_name());
                if service.is_none_or(|it| it.eq_ignore_ascii_case(&target.service)) {
                    add(address, ANY_PORT, RouteKind::Instance);
                }
                continue;
            };
            for dialed in [address].into_iter().chain(pod.second_address) {
                match pod.default_port_only {
                    true => add(dialed, pod.default_port, RouteKind::PodPort(address)),
                    false => add(dialed, ANY_PORT, RouteKind::Pod(address)),
                }
            }
        }
    }

    /// Adds routes for a removed upstream. They apply only during the upstream's grace period.
    pub(super) fn add_removed_upstream(&mut self, target: &Target, upstream: &Arc<Outbound>) {
        let virtual_ips = target.virtual_addresses.iter().map(|address| (*address, ANY_PORT));
        let ports = target
            .service_port
            .iter()
            .flat_map(|service| service.addresses.iter().map(|address| (*address, service.port)));
        for key in virtual_ips.chain(ports) {
            self.insert(key, RouteKind::Vacant, upstream);
        }
    }

    fn insert(&mut self, key: (IpAddr, u16), kind: RouteKind, upstream: &Arc<Outbound>) {
        let route = || Route { kind, upstream: Some(Arc::clone(upstream)) };
        match self.0.entry(key) {
            Entry::Vacant(entry) => drop(entry.insert(route())),
            Entry::Occupied(mut entry) if kind < entry.get().kind => drop(entry.insert(route())),
            Entry::Occupied(entry) => {
                let known = entry.into_mut();
                if kind == RouteKind::Instance && known.kind == kind {
                    known.upstream.take_if(|known| !Arc::ptr_eq(known, upstream));
                }
            }
        }
    }

    fn best_route(&self, to: SocketAddr) -> Option<&Route> {
        let address = lictor_api::ip::virtual_ipv4(to.ip());
        let matching = [to.port(), ANY_PORT].map(|port| self.0.get(&(address, port)));
        matching.into_iter().flatten().min_by_key(|route| route.kind)
    }

    /// Returns whether the route for `to` has an address that any team can choose.
    pub(super) fn yields_to_destinations(&self, to: SocketAddr) -> bool {
        self.best_route(to)
            .is_some_and(|it| matches!(it.kind, RouteKind::Instance | RouteKind::ExternalPort))
    }

    /// Returns the upstream and destination for a connection to `to` that arrives at `now`, or
    /// `None` if the address is outside the mesh.
    pub(super) fn find(
        &self,
        to: SocketAddr,
        now: Instant,
    ) -> Option<(&Arc<Outbound>, Destination)> {
        let route = self.best_route(to)?;
        // An address that several services share is passed through.
        let upstream = route.upstream.as_ref()?;
        let destination = match route.kind {
            RouteKind::ServicePort
            | RouteKind::VirtualIp
            | RouteKind::ExternalPort
            | RouteKind::Destination => Destination::Any,
            RouteKind::UnknownServicePort => Destination::UnknownPort(to),
            RouteKind::PodPort(address) | RouteKind::Pod(address) => {
                Destination::Pod(SocketAddr::new(address, to.port()))
            }
            RouteKind::Instance => Destination::Instance(to.ip()),
            RouteKind::Vacant if upstream.cluster.grace_period_left(now).is_zero() => return None,
            RouteKind::Vacant => Destination::Next(to),
        };
        Some((upstream, destination))
    }
}
