//! Compares desired routes with stored routes, and groups the differences into requests of a
//! limited size. Performs no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use lictor_api::types::kubernetes::{
    EndpointSlice, RouteChanges, RouteName, RouteUpdate, ServiceRoute,
};
use serde::Serialize;

use crate::controllers::batches::{MAX_REQUEST_BYTES, group_by_json_size, json_size};

/// Maximum JSON size of the endpoints in one stored EndpointSlice. Larger slices are split.
const MAX_SLICE_BYTES: usize = 128 << 10;

pub(super) type RoutesByName = BTreeMap<RouteName, ServiceRoute>;

/// A change to one route that fits into one request.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub(super) enum RouteChange {
    Update(Box<RouteUpdate>),
    Remove(RouteName),
}

impl RouteChange {
    pub(super) fn route_name(&self) -> RouteName {
        match self {
            Self::Update(update) => update.route.route_name(),
            Self::Remove(name) => name.clone(),
        }
    }

    /// Applies this change to the local copy `routes`, with the same result as on the servers.
    pub(super) fn apply_to(self, routes: &mut RoutesByName) {
        let name = self.route_name();
        let stored = routes.remove(&name);
        if let Self::Update(update) = self {
            routes.insert(name, update.apply_to(stored.as_ref()));
        }
    }
}

/// Splits a slice that is too large for one request. The first part keeps the slice's name, and the
/// others are named `NAME/2`, `NAME/3` and so on. No Kubernetes name contains a slash.
pub(super) fn split_oversized_slice(slice: EndpointSlice) -> Vec<EndpointSlice> {
    let EndpointSlice { name, ports, endpoints } = slice;
    let parts = group_by_json_size(endpoints, MAX_SLICE_BYTES).into_iter().enumerate();
    let parts = parts.map(|(index, endpoints)| {
        let name = if index == 0 { name.clone() } else { format!("{name}/{}", index + 1) };
        EndpointSlice { name, ports: ports.clone(), endpoints }
    });
    parts.collect()
}

/// Returns the changes that turn the `stored` route into the `desired` route, in the order in which
/// they must be applied.
pub(super) fn diff_route(
    desired: Option<ServiceRoute>,
    stored: Option<&ServiceRoute>,
) -> Vec<RouteChange> {
    if desired.as_ref() == stored {
        return Vec::new();
    }
    let Some(mut settings) = desired else {
        return stored.map(|stored| RouteChange::Remove(stored.route_name())).into_iter().collect();
    };
    let mut slices = mem::take(&mut settings.slices);
    let stored_slices = stored.into_iter().flat_map(|stored| &stored.slices);
    let stored_slices: BTreeMap<_, _> = stored_slices.map(|slice| (&slice.name, slice)).collect();
    let names: BTreeSet<&String> = slices.iter().map(|slice| &slice.name).collect();
    let removed = stored_slices.keys().copied().filter(|name| !names.contains(name));
    let removed_slices: Vec<String> = removed.cloned().collect();
    slices.retain(|slice| stored_slices.get(&slice.name).copied() != Some(slice));

    let limit = MAX_REQUEST_BYTES.saturating_sub(json_size(&(&settings, &removed_slices)));
    let mut groups = group_by_json_size(slices, limit);
    let update = |slices, removed_slices| {
        let route = ServiceRoute { slices, ..settings.clone() };
        RouteChange::Update(Box::new(RouteUpdate { route, removed_slices }))
    };
    // Slices are removed last, so that the Service has endpoints between two requests.
    let last = update(groups.pop().unwrap_or_default(), removed_slices);
    groups.into_iter().map(|slices| update(slices, Vec::new())).chain([last]).collect()
}

/// Groups changes into requests. Removals come first, because a new Service may have the cluster IP
/// of a deleted one.
pub(super) fn group_into_batches(mut changes: Vec<RouteChange>) -> Vec<Vec<RouteChange>> {
    changes.sort_by_key(|change| matches!(change, RouteChange::Update(_)));
    group_by_json_size(changes, MAX_REQUEST_BYTES)
}

pub(super) fn build_request(cluster: &str, batch: &[RouteChange]) -> RouteChanges {
    let mut request = RouteChanges { cluster: cluster.to_owned(), ..RouteChanges::default() };
    for change in batch {
        match change {
            RouteChange::Update(update) => request.updated.push(RouteUpdate::clone(update)),
            RouteChange::Remove(name) => request.removed.push(name.clone()),
        }
    }
    request
}
