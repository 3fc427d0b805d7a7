//! Limits how long connections wait for the route to a mesh address. Performs no I/O.
//!
//! Cluster DNS can return the new pods of a headless Service before the servers have sent their
//! route. A denied caller never gets a route, so most of its connections must be refused at once.

use std::{collections::HashMap, net::SocketAddr, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long after the first connection to an address its route may arrive.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(1);
/// Interval at which connections to the same address wait again.
const INTERVAL: Duration = Duration::from_secs(30);
/// Connections to further addresses do not wait.
const MAX_ADDRESSES: usize = 1024;

/// The time of the first connection to each mesh address without a route.
#[derive(Debug, Default)]
pub(super) struct LateRoutes(Mutex<HashMap<SocketAddr, Instant>>);

impl LateRoutes {
    /// Returns until when a connection to `to` waits for its route, unless it does not wait.
    pub(super) fn deadline(&self, to: SocketAddr, now: Instant) -> Option<Instant> {
        let mut first_dials = self.0.lock();
        let is_current = |first: &Instant| now < *first + INTERVAL;
        if !first_dials.get(&to).is_some_and(is_current) {
            first_dials.retain(|_, first| is_current(first));
            if first_dials.len() < MAX_ADDRESSES {
                first_dials.insert(to, now);
            }
        }
        first_dials.get(&to).map(|first| *first + MAX_WAIT).filter(|deadline| now < *deadline)
    }
}
