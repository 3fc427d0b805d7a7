//! The index of the HTTPRoutes and GRPCRoutes that are attached to Kubernetes Services.

use std::{collections::BTreeSet, sync::Arc};

use imbl::{OrdMap, OrdSet};
use lictor_api::types::gateway_api::{
    ObjectName, Record, RecordKey, RecordKind, RecordUpdate, RouteRecord,
};

use super::{changed_keys, service_route::RouteKey};

/// Derived from the Gateway API records.
#[derive(Debug, Clone, Default)]
pub struct AttachedRoutes {
    /// By parent Service and route.
    rows: OrdMap<(RouteKey, RecordKey), Arc<Record>>,
    /// Each backend with the keys of its rows.
    by_backend: OrdSet<(RouteKey, RouteKey, RecordKey)>,
}

/// A route with its stored record, whose allocation identifies its version.
#[derive(Clone, Copy)]
pub struct AttachedRecord<'a> {
    pub key: &'a RecordKey,
    pub route: &'a RouteRecord,
    pub record: &'a Arc<Record>,
}

impl AttachedRoutes {
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns each route with each of its Services, sorted by Service.
    pub fn all(&self) -> impl Iterator<Item = (&RouteKey, AttachedRecord<'_>)> {
        self.rows.iter().filter_map(|((parent, key), it)| Some((parent, attached(key, it)?)))
    }

    /// Returns the routes of a Service in all namespaces.
    pub fn of<'a>(&'a self, parent: &'a RouteKey) -> impl Iterator<Item = AttachedRecord<'a>> {
        self.starting_at(parent, first_key())
    }

    /// Returns the routes of a Service in one namespace.
    pub fn in_namespace<'a>(
        &'a self,
        parent: &'a RouteKey,
        namespace: &'a str,
    ) -> impl Iterator<Item = AttachedRecord<'a>> {
        [RecordKind::HttpRoute, RecordKind::GrpcRoute].into_iter().flat_map(move |kind| {
            let name = ObjectName { namespace: namespace.to_owned(), name: String::new() };
            self.starting_at(parent, RecordKey { kind, name })
                .take_while(move |it| it.key.kind == kind && it.key.name.namespace == namespace)
        })
    }

    /// Returns the Services that have a route to `backend`, once for each route.
    pub fn parents_of<'a>(&'a self, backend: &'a RouteKey) -> impl Iterator<Item = &'a RouteKey> {
        let lowest = RouteKey { cluster: String::new(), name: ObjectName::default() };
        let rows = self.by_backend.range((backend.clone(), lowest, first_key())..);
        rows.take_while(move |row| row.0 == *backend).map(|row| &row.1)
    }

    /// Returns the Services whose routes differ from `before`, or lead to one of `backends`.
    pub fn changed_parents(
        &self,
        before: &Self,
        backends: &BTreeSet<RouteKey>,
    ) -> BTreeSet<RouteKey> {
        let of_routes = changed_keys(&before.rows, &self.rows).map(|(parent, _)| parent);
        of_routes.chain(backends.iter().flat_map(|it| self.parents_of(it)).cloned()).collect()
    }

    pub(super) fn insert(&mut self, cluster: &str, row: &RecordUpdate) {
        for (parent, backends) in references(cluster, &row.record) {
            for backend in backends {
                self.by_backend.insert((backend, parent.clone(), row.key.clone()));
            }
            self.rows.insert((parent, row.key.clone()), row.record.clone());
        }
    }

    pub(super) fn remove(&mut self, cluster: &str, row: &RecordUpdate) {
        for (parent, backends) in references(cluster, &row.record) {
            for backend in backends {
                self.by_backend.remove(&(backend, parent.clone(), row.key.clone()));
            }
            self.rows.remove(&(parent, row.key.clone()));
        }
    }

    fn starting_at<'a>(
        &'a self,
        parent: &'a RouteKey,
        first: RecordKey,
    ) -> impl Iterator<Item = AttachedRecord<'a>> {
        let rows = self.rows.range((parent.clone(), first)..);
        rows.take_while(move |((key, _), _)| key == parent)
            .filter_map(|((_, key), record)| attached(key, record))
    }
}

fn attached<'a>(key: &'a RecordKey, record: &'a Arc<Record>) -> Option<AttachedRecord<'a>> {
    Some(AttachedRecord { key, route: record.as_route()?, record })
}

fn first_key() -> RecordKey {
    RecordKey { kind: RecordKind::Secret, name: ObjectName::default() }
}

/// Returns each Service parent of a record with the record's backends.
fn references(cluster: &str, record: &Record) -> Vec<(RouteKey, Vec<RouteKey>)> {
    let Some(route) = record.as_route() else { return Vec::new() };
    let key = |name: &ObjectName| RouteKey { cluster: cluster.to_owned(), name: name.clone() };
    let parents = BTreeSet::from_iter(route.services.iter().map(|it| &it.service));
    let backends = || route.backends.iter().map(|it| key(&it.service)).collect();
    parents.into_iter().map(|parent| (key(parent), backends())).collect()
}
