//! The table of Service routes. The Kubernetes operator writes the routes, and transparent proxies
//! use them to route connections as Kubernetes does.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use imbl::{OrdMap, OrdSet};
use lictor_api::{
    ServiceName,
    types::kubernetes::{RouteName, RouteUpdate, ServiceRoute},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Folded, Topic, changed_keys, watch::Change};

/// Identifies a Service among all Kubernetes clusters that share the servers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RouteKey {
    pub cluster: String,
    pub name: RouteName,
}

/// A route with the mesh services that it leads to.
#[derive(Debug, PartialEq, Eq)]
pub struct StoredRoute {
    pub route: ServiceRoute,
    /// Derived from `route`, and therefore not stored in snapshots.
    pub mesh_services: BTreeSet<Folded<ServiceName>>,
    /// For each of `mesh_services`, the Services with other names that select some of its pods.
    /// Derived too.
    pub selected_by: BTreeMap<Folded<ServiceName>, BTreeSet<Folded<ServiceName>>>,
}

/// The routes of all Kubernetes clusters.
///
/// A change wakes the watchers of [`Topic::Connect`] for each of [`StoredRoute::names`] of the old
/// and the new route, and those of [`RouteKey::endpoints_topic`]. Some changes also wake the watchers of
/// [`RouteKey::destination_topic`]. The table has no modification index, because no blocking query
/// returns routes.
#[derive(Debug, Clone, Default)]
pub struct ServiceRoutes {
    rows: OrdMap<RouteKey, Arc<StoredRoute>>,
    /// The keys of the routes that lead to each mesh service. Derived from `rows`.
    by_service: OrdMap<Folded<ServiceName>, OrdSet<RouteKey>>,
}

/// A route in a snapshot, with the name of its Kubernetes cluster.
pub(super) type RouteRecord = (String, Arc<StoredRoute>);

impl ServiceRoutes {
    pub fn get(&self, key: &RouteKey) -> Option<&Arc<StoredRoute>> {
        self.rows.get(key)
    }

    /// Returns the routes of one Kubernetes cluster, sorted by namespace and name.
    pub fn of_cluster<'a>(
        &'a self,
        cluster: &'a str,
    ) -> impl Iterator<Item = (&'a RouteKey, &'a StoredRoute)> {
        let first = RouteKey { cluster: cluster.to_owned(), name: RouteName::default() };
        self.rows
            .range::<_, RouteKey>(first..)
            .take_while(move |(key, _)| key.cluster == cluster)
            .map(|(key, stored)| (key, &**stored))
    }

    pub(crate) fn has_selections(&self) -> bool {
        self.rows.values().any(|stored| stored.route.has_selections())
    }

    /// Returns the keys of the routes that lead to the pods of a mesh service, in all Kubernetes
    /// clusters.
    pub fn leading_to<'a>(
        &'a self,
        service: &Folded<ServiceName>,
    ) -> impl Iterator<Item = &'a RouteKey> + use<'a> {
        self.by_service.get(service).into_iter().flatten()
    }

    /// Returns the keys of the routes that were added, changed or removed since `before`. The cost
    /// is proportional to the difference, not to the size of the table.
    pub fn changed_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = RouteKey> {
        changed_keys(&before.rows, &self.rows)
    }

    /// Returns the stored route that `update` would change, if there is one.
    pub(crate) fn target_of(&self, cluster: &str, update: &RouteUpdate) -> Option<&ServiceRoute> {
        self.get(&RouteKey::of(cluster, &update.route)).map(|stored| &stored.route)
    }

    /// Creates or updates a route. Does nothing if the route is unchanged.
    pub(crate) fn update(&mut self, change: &mut Change<'_>, cluster: &str, update: RouteUpdate) {
        let old = self.target_of(cluster, &update);
        let route = update.apply_to(old);
        if old == Some(&route) {
            return;
        }
        let (key, new) = (RouteKey::of(cluster, &route), StoredRoute::new(route));
        if self.get(&key).is_none_or(|old| !old.has_same_destination(&new)) {
            change.touch(key.destination_topic());
        }
        new.wake_watchers(change, &key);
        self.remove_row(change, &key);
        self.insert(key, Arc::new(new));
    }

    pub(crate) fn remove(&mut self, change: &mut Change<'_>, key: &RouteKey) {
        if self.rows.contains_key(key) {
            change.touch(key.destination_topic());
        }
        self.remove_row(change, key);
    }

    fn remove_row(&mut self, change: &mut Change<'_>, key: &RouteKey) {
        let Some(old) = self.rows.remove(key) else { return };
        old.wake_watchers(change, key);
        for service in old.names() {
            let Some(keys) = self.by_service.get_mut(service) else { continue };
            keys.remove(key);
            if keys.is_empty() {
                self.by_service.remove(service);
            }
        }
    }

    fn insert(&mut self, key: RouteKey, stored: Arc<StoredRoute>) {
        for service in stored.names() {
            self.by_service.entry(service.clone()).or_default().insert(key.clone());
        }
        self.rows.insert(key, stored);
    }

    pub(super) fn to_records(&self) -> Vec<RouteRecord> {
        self.rows.iter().map(|(key, stored)| (key.cluster.clone(), stored.clone())).collect()
    }

    pub(super) fn from_records(records: Vec<RouteRecord>) -> Self {
        let mut routes = Self::default();
        for (cluster, stored) in records {
            routes.insert(RouteKey::of(&cluster, &stored.route), stored);
        }
        routes
    }
}

impl RouteKey {
    /// Returns the topic for the route's existence, its mesh services, and whether it has endpoints.
    pub fn destination_topic(&self) -> Topic {
        Topic::kubernetes_object(&self.cluster, "Service", &self.name)
    }

    /// Returns the topic for all changes to the route.
    pub fn endpoints_topic(&self) -> Topic {
        Topic::kubernetes_object(&self.cluster, "Endpoints", &self.name)
    }

    /// Returns the key of another Service in the same cluster.
    #[must_use]
    pub fn sibling(&self, name: &RouteName) -> Self {
        Self { cluster: self.cluster.clone(), name: name.clone() }
    }

    fn of(cluster: &str, route: &ServiceRoute) -> Self {
        Self { cluster: cluster.to_owned(), name: route.route_name() }
    }
}

impl StoredRoute {
    fn new(route: ServiceRoute) -> Self {
        let names = route.mesh_services();
        let mesh_services = names.iter().map(|name| Folded::from_mixed_case(name)).collect();
        let proxies = route.endpoints().flat_map(|endpoint| &endpoint.proxies);
        let pairs = proxies
            .flat_map(|proxy| proxy.selected_by.iter().map(move |other| (&proxy.service, other)));
        let mut selected_by = BTreeMap::<_, BTreeSet<_>>::new();
        for (service, other) in BTreeSet::from_iter(pairs) {
            let others = selected_by.entry(Folded::from_mixed_case(service)).or_default();
            others.insert(Folded::from_mixed_case(other));
        }
        Self { route, mesh_services, selected_by }
    }

    /// Returns the names whose intentions can admit a caller of the route. A name may repeat.
    pub fn names(&self) -> impl Iterator<Item = &Folded<ServiceName>> {
        self.mesh_services.iter().chain(self.selected_by.values().flatten())
    }

    /// Returns [`ServiceRoute::own_service`], unless it is empty.
    pub fn own_service(&self) -> Option<&Folded<ServiceName>> {
        let mut others = self.selected_by.values().flatten();
        others.find(|name| name.as_str().eq_ignore_ascii_case(&self.route.own_service))
    }

    fn has_same_destination(&self, other: &Self) -> bool {
        let has_endpoints = |stored: &Self| stored.route.endpoints().next().is_some();
        self.mesh_services == other.mesh_services
            && self.route.mesh_service == other.route.mesh_service
            && self.route.own_service == other.route.own_service
            && has_endpoints(self) == has_endpoints(other)
    }

    fn wake_watchers(&self, change: &mut Change<'_>, key: &RouteKey) {
        change.touch(key.endpoints_topic());
        for service in self.names() {
            change.touch(Topic::Connect(service.clone()));
        }
    }
}

impl Serialize for StoredRoute {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.route.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for StoredRoute {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        ServiceRoute::deserialize(deserializer).map(Self::new)
    }
}
