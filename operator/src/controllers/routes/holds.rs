//! Delays a route until its new pods have the Service's rules. Performs no I/O.
//!
//! With an immediate route, such a pod would refuse the Service's callers. The whole route waits, so
//! that the old pods serve meanwhile.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use lictor_api::types::kubernetes::{EndpointState, ServiceRoute, SliceEndpoint};
use tokio::time::Instant;

use super::mesh_pod::MeshPods;
use crate::watch::cache::Key;

/// Longest delay of a route. A pod never gets the rules if the servers reject its registration.
pub(super) const MAX_HOLD: Duration = Duration::from_secs(3);

/// The time at which each delayed route is stored at the latest.
#[derive(Debug, Default)]
pub(super) struct Holds(BTreeMap<Key, Instant>);

impl Holds {
    /// Returns whether the servers must keep the stored route for now.
    pub(super) fn delays(&mut self, key: &Key, has_unprepared_pod: bool) -> bool {
        let now = Instant::now();
        let release = self.0.remove(key).unwrap_or(now + MAX_HOLD);
        let is_held = has_unprepared_pod && release > now;
        self.0.extend(is_held.then(|| (key.clone(), release)));
        is_held
    }

    pub(super) fn services(&self) -> impl Iterator<Item = &Key> {
        self.0.keys()
    }

    /// Returns the Services whose delay has ended.
    pub(super) fn ended(&self) -> impl Iterator<Item = &Key> {
        let now = Instant::now();
        self.0.iter().filter(move |(_, time)| **time <= now).map(|(key, _)| key)
    }

    pub(super) fn next_release(&self) -> Option<Instant> {
        self.0.values().min().copied()
    }
}

/// Returns whether `route` sends calls to a new pod that does not have the Service's rules yet.
pub(super) fn adds_unprepared_pod(
    route: &ServiceRoute,
    stored: Option<&ServiceRoute>,
    pods: &MeshPods,
) -> bool {
    let is_ready = |endpoint: &&SliceEndpoint| endpoint.state == EndpointState::Ready;
    let is_unprepared = |endpoint: &&SliceEndpoint| {
        let pod = pods.get(&endpoint.address).filter(|pod| pod.namespace == route.namespace);
        pod.and_then(|pod| pod.served.as_ref()).is_some_and(|names| !names.contains(&route.name))
    };
    let mut unprepared = route.endpoints().filter(is_ready).filter(is_unprepared).peekable();
    if unprepared.peek().is_none() {
        return false;
    }
    let known = stored.into_iter().flat_map(ServiceRoute::endpoints).filter(is_ready);
    let known = BTreeSet::from_iter(known.map(|endpoint| endpoint.address));
    unprepared.any(|endpoint| !known.contains(&endpoint.address))
}
