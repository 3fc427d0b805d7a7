//! Limits the routes that need no intention, because every transparent pod receives them.
//!
//! INVARIANT: the table depends only on the current routes and Services, so a restored server
//! admits the same routes.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use imbl::OrdMap;
use lictor_api::types::{
    gateway_api::{ObjectName, RouteRecord},
    kubernetes::ServiceRoute,
    route_memory::{ADDRESS_BYTES, BACKEND_BYTES, ENDPOINT_BYTES, OpenRouteLimit},
};

use super::{
    AttachedRoutes, ServiceRoutes, Topic, changed_keys,
    service_route::{RouteKey, StoredRoute},
};

/// The Services that have an open route in their own namespace. See [`is_open_to_all`].
///
/// All routes of a Service are admitted together. A part of them would reject the other requests.
#[derive(Debug, Clone, Default)]
pub struct OpenRoutes {
    costs: OrdMap<RouteKey, Cost>,
    /// Derived from `costs`.
    omitted: OrdMap<RouteKey, OpenRouteLimit>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Cost {
    /// The creation time of the Service's newest route, so that a new route displaces no other Service.
    created: i64,
    bytes: usize,
}

impl OpenRoutes {
    pub(crate) fn new(routes: &AttachedRoutes, services: &ServiceRoutes) -> Self {
        let mut table = Self::default();
        let parents = BTreeSet::from_iter(routes.all().map(|(parent, _)| parent));
        table.update(routes, services, parents);
        table
    }

    /// Returns the topic for changes to a cluster's open routes, in any namespace.
    pub fn topic(cluster: &str) -> Topic {
        Topic::kubernetes_object(cluster, "OpenRoutes", &ObjectName::default())
    }

    /// Returns the limit that keeps the routes of a Service from the pods in other namespaces.
    pub fn exceeded_limit(&self, parent: &RouteKey) -> Option<OpenRouteLimit> {
        self.omitted.get(parent).copied()
    }

    /// Returns the Services whose [`Self::exceeded_limit`] differs from `before`.
    pub fn changed_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = RouteKey> {
        changed_keys(&before.omitted, &self.omitted)
    }

    /// `parents` are the Services whose routes, addresses or backends have changed.
    pub(super) fn update<'a>(
        &mut self,
        routes: &AttachedRoutes,
        services: &ServiceRoutes,
        parents: impl IntoIterator<Item = &'a RouteKey>,
    ) {
        let mut has_changed = false;
        for parent in parents {
            let cost = estimate_cost(routes, services, parent);
            if self.costs.get(parent) != cost.as_ref() {
                has_changed = true;
                match cost {
                    Some(cost) => self.costs.insert(parent.clone(), cost),
                    None => self.costs.remove(parent),
                };
            }
        }
        if has_changed {
            self.admit_oldest();
        }
    }

    fn admit_oldest(&mut self) {
        let mut by_age = Vec::from_iter(&self.costs);
        by_age.sort_by_key(|(_, cost)| cost.created);
        let (mut of_namespaces, mut of_clusters) = (BTreeMap::new(), BTreeMap::new());
        let mut omitted = BTreeMap::new();
        for (key, cost) in by_age {
            let of_namespace =
                of_namespaces.entry((&key.cluster, &key.name.namespace)).or_insert(0);
            let of_cluster = of_clusters.entry(&key.cluster).or_insert(0);
            let totals =
                [(OpenRouteLimit::Namespace, of_namespace), (OpenRouteLimit::Cluster, of_cluster)];
            match totals.iter().find(|(limit, total)| cost.bytes > limit.bytes() - **total) {
                Some((limit, _)) => drop(omitted.insert(key, *limit)),
                None => totals.into_iter().for_each(|(_, total)| *total += cost.bytes),
            }
        }
        // The map is edited in place, so that a comparison with its last version stays cheap.
        for (key, limit) in &self.omitted.clone() {
            match omitted.get(key) == Some(limit) {
                true => omitted.remove(key),
                false => self.omitted.remove(key),
            };
        }
        self.omitted.extend(omitted.into_iter().map(|(key, limit)| (key.clone(), limit)));
    }
}

/// Returns whether a route on `parent` serves requests for which no intention is needed. Its
/// Service has no pod in the mesh, and it has plaintext endpoints or only answers requests itself.
pub fn is_open_to_all(services: &ServiceRoutes, parent: &RouteKey, route: &RouteRecord) -> bool {
    let is_outside_mesh = |stored: &Arc<StoredRoute>| {
        stored.mesh_services.is_empty() && stored.route.endpoints().next().is_some()
    };
    let mut backends =
        route.backends.iter().filter_map(|it| services.get(&parent.sibling(&it.service)));
    services.get(parent).filter(|it| it.mesh_services.is_empty()).is_some_and(|stored| {
        route.backends.is_empty() || is_outside_mesh(stored) || backends.any(is_outside_mesh)
    })
}

/// Estimates the memory of a Service's routes in a sidecar that may call none of their backends.
/// Returns `None` unless one of the routes is open.
fn estimate_cost(
    routes: &AttachedRoutes,
    services: &ServiceRoutes,
    parent: &RouteKey,
) -> Option<Cost> {
    let service = &services.get(parent).filter(|it| it.mesh_services.is_empty())?.route;
    let own = || routes.in_namespace(parent, &parent.name.namespace).map(|it| it.route);
    own().find(|route| is_open_to_all(services, parent, route))?;
    let of_addresses = ADDRESS_BYTES * (service.cluster_ips.len() + service.external_ips.len());
    let of_ports = own().map(|route| {
        let ports = route.services.iter().filter(|it| it.service == parent.name).count();
        (count_address_groups(service) * route.bytes_per_port() + of_addresses)
            .saturating_mul(ports)
    });
    let backends = BTreeSet::from_iter(own().flat_map(|route| &route.backends));
    let of_backend = |name: &ObjectName| {
        let stored = services.get(&parent.sibling(name)).filter(|it| it.mesh_services.is_empty());
        let slices = stored.iter().flat_map(|it| &it.route.slices);
        BACKEND_BYTES + ENDPOINT_BYTES * slices.map(|it| it.endpoints.len()).sum::<usize>()
    };
    let of_backends = backends.into_iter().map(|it| of_backend(&it.service));
    let bytes = of_ports.chain(of_backends).fold(0, usize::saturating_add);
    Some(Cost { created: own().map(|route| route.created).max()?, bytes })
}

/// A sidecar has a copy of a port's routes for each kind of address and each IP family.
fn count_address_groups(service: &ServiceRoute) -> usize {
    let count_families = |addresses: &[IpAddr]| {
        usize::from(addresses.iter().any(IpAddr::is_ipv4))
            + usize::from(addresses.iter().any(IpAddr::is_ipv6))
    };
    count_families(&service.cluster_ips) + count_families(&service.external_ips)
}
