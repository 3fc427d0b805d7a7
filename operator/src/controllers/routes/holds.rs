//! Delays a route whose new pods are about to take the Service's name. Performs no I/O.
//!
//! A pod with the fallback name has that name's intentions until it is renamed. With an immediate
//! route, it would refuse the Service's callers, or admit those that the Service denies.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use lictor_api::types::kubernetes::{EndpointProxy, EndpointState, ServiceRoute};
use lictor_operator_base::claims::fallback_name;
use tokio::time::Instant;

use crate::watch::cache::Key;

/// Time for a renamed pod's sidecar to get its intentions and its certificate.
pub(super) const SETTLE_TIME: Duration = Duration::from_millis(300);
/// Longest delay of a route. The rename never comes if another namespace owns the name.
pub(super) const MAX_HOLD: Duration = Duration::from_secs(2);

/// The time at which each delayed route is stored.
#[derive(Debug, Default)]
pub(super) struct Holds(BTreeMap<Key, Instant>);

impl Holds {
    /// Returns whether the servers must keep `stored` instead of `route` for now.
    pub(super) fn delays(
        &mut self,
        key: &Key,
        route: Option<&ServiceRoute>,
        stored: Option<&ServiceRoute>,
    ) -> bool {
        let now = Instant::now();
        let wait = route.zip(stored).and_then(|(route, stored)| time_for_new_pods(route, stored));
        let earlier = self.0.remove(key);
        let release = wait.map(|wait| earlier.map_or(now + wait, |time| time.min(now + wait)));
        let pending = release.filter(|time| *time > now);
        self.0.extend(pending.map(|time| (key.clone(), time)));
        pending.is_some()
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

/// Returns how long the pods that `route` adds may need for their rename, if any has one.
fn time_for_new_pods(route: &ServiceRoute, stored: &ServiceRoute) -> Option<Duration> {
    let fallback = fallback_name(&route.namespace);
    let wait = |proxy: &EndpointProxy| {
        let settling = (proxy.former_service == fallback).then_some(SETTLE_TIME);
        (proxy.service == fallback).then_some(MAX_HOLD).or(settling)
    };
    let ready = route.endpoints().filter(|endpoint| endpoint.state == EndpointState::Ready);
    let waits =
        ready.filter_map(|endpoint| Some((endpoint.address, wait(endpoint.proxies.first()?)?)));
    let waits = Vec::from_iter(waits);
    if waits.is_empty() {
        return None;
    }
    let known = BTreeSet::from_iter(stored.endpoints().map(|endpoint| endpoint.address));
    waits.into_iter().filter(|(address, _)| !known.contains(address)).map(|(_, wait)| wait).max()
}
