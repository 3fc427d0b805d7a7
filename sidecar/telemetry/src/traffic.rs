//! Counts the calls between this proxy's service and its peers, for the traffic reports. A call is
//! an HTTP request or a TCP connection. This module does no I/O.
//!
//! INVARIANT: a report holds the lock of the counters only to replace them with an empty table. It
//! therefore never delays a request, and every report starts with room for new series.

mod connection;
mod counts;
mod labels;
pub mod peer_names;
mod response;
mod silence;
mod table;
mod turns;
mod waits;

use std::{collections::BTreeSet, mem, sync::Arc, time::Instant};

use lictor_api::{
    mesh::v1::ReportedProblem,
    traffic::{MAX_SERIES_PER_REPORT, v1},
};
use lictor_sidecar_base::outcome::Class;
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::{connection::FollowedConnection, labels::SeriesKey, table::SeriesTable, waits::Waits};
pub use self::{counts::Call, labels::Labels, table::SeriesHint};
pub(crate) use self::{counts::FailureReason, response::ResponseProgress, waits::Wait};

/// The unreported calls and the open TCP connections of one proxy.
#[derive(Debug, Default)]
pub struct Traffic {
    counters: Arc<Counters>,
    /// Empty unless a terminating gateway counts the calls of a linked service.
    linked_service: String,
}

#[derive(Debug, Default)]
struct Counters {
    calls: Mutex<SeriesTable>,
    first_call: Notify,
    /// Each open connection holds a reference to its key. A report removes the unused keys.
    open: Mutex<BTreeSet<Arc<SeriesKey>>>,
    waits: Waits,
}

/// Counts a TCP connection as open until it is dropped.
#[derive(Debug)]
pub enum OpenConnection {
    Followed(Box<FollowedConnection>),
    Overflow { _key: Arc<SeriesKey> },
}

/// The progress of the traffic reports, which a shutdown waits for.
#[derive(Debug, Default)]
pub struct Delivery {
    /// Whether a report stream is open or opening.
    pub has_stream: bool,
    /// Whether an unacknowledged report has calls.
    pub has_calls_in_flight: bool,
}

impl OpenConnection {
    pub fn observe(&self, bytes: &lictor_copy::Bytes) {
        if let Self::Followed(connection) = self {
            connection.observe(bytes, Instant::now);
        }
    }
}

impl Counters {
    fn count(&self, labels: &Labels<&str>, hint: &SeriesHint, call: Call) {
        let mut table = self.calls.lock();
        let is_first = table.is_empty();
        let Some(counts) = table.find_or_insert(labels, hint) else { return };
        counts.add(call);
        drop(table);
        if is_first {
            self.first_call.notify_one();
        }
    }
}

impl Traffic {
    /// Returns a handle to the same counters that labels each call with the linked `service`.
    pub fn for_linked_service(&self, service: &str) -> Self {
        Self { counters: Arc::clone(&self.counters), linked_service: service.to_owned() }
    }

    /// Counts a call, unless its peer is not a valid service name.
    #[inline]
    pub fn count_call(&self, labels: &Labels<&str>, hint: &SeriesHint, call: Call) {
        self.counters.count(&labels.with_linked_service(&self.linked_service), hint, call);
    }

    /// Records that a TCP connection has started with an HTTP request.
    pub fn note_http(&self, labels: &Labels<&str>) {
        let mut table = self.counters.calls.lock();
        let is_first = table.is_empty();
        let Some(counts) = table.find_or_insert(labels, &SeriesHint::default()) else { return };
        counts.carries_http = true;
        drop(table);
        if is_first {
            self.counters.first_call.notify_one();
        }
    }

    /// Returns the waiting calls of a pair.
    pub(crate) fn wait_of(&self, labels: &Labels<&str>, now: Instant) -> Option<Arc<Wait>> {
        self.counters.waits.of(
            &labels.with_linked_service(&self.linked_service).to_key()?,
            true,
            now,
        )
    }

    pub fn waiting_calls(&self) -> Vec<ReportedProblem> {
        self.counters.waits.problems(Instant::now())
    }

    /// Counts a TCP connection that was established ([`Class::Ok`]) or has failed. Any other result
    /// means that the connection was abandoned, which is not a call.
    pub fn count_connection(&self, labels: &Labels<&str>, result: Class) -> Option<OpenConnection> {
        let failure = result.is_failure().then_some(FailureReason::Mesh(result));
        if result != Class::Ok && failure.is_none() {
            return None;
        }
        let call = Call { time: Instant::now(), failure, latency: None, is_unmatched: false };
        let open = failure.is_none().then(|| self.open_connection(labels, call.time)).flatten();
        if !matches!(&open, Some(OpenConnection::Followed(_))) {
            self.count_call(labels, &SeriesHint::default(), call);
        }
        open
    }

    fn open_connection(&self, labels: &Labels<&str>, now: Instant) -> Option<OpenConnection> {
        let mut key = labels.with_linked_service(&self.linked_service).to_key()?;
        let mut wait = self.counters.waits.of(&key, false, now);
        let mut open = self.counters.open.lock();
        if open.len() >= MAX_SERIES_PER_REPORT && !open.contains(&key) {
            (key, wait) = (key.overflow(), None);
        }
        let key = open.get(&key).cloned().unwrap_or_else(|| Arc::new(key));
        open.insert(Arc::clone(&key));
        Some(match wait {
            Some(wait) => OpenConnection::Followed(Box::new(FollowedConnection::open(
                key,
                wait,
                &self.counters,
                now,
            ))),
            None => OpenConnection::Overflow { _key: key },
        })
    }

    pub fn has_calls(&self) -> bool {
        !self.counters.calls.lock().is_empty()
    }

    /// Waits until there are unreported calls. Supports one waiter.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn wait_for_calls(&self) {
        while !self.has_calls() {
            self.counters.first_call.notified().await;
        }
    }

    pub fn has_open_connections(&self) -> bool {
        self.counters.open.lock().iter().any(|key| Arc::strong_count(key) > 1)
    }

    /// Removes and returns the series that have calls. With `includes_open`, also returns those
    /// that have only open connections.
    pub fn take_series(&self, includes_open: bool, now: Instant) -> Vec<v1::Series> {
        let mut table = mem::take(&mut *self.counters.calls.lock());
        for (connections, key) in self.open_connections() {
            if includes_open || table.contains(&key) {
                table.add_open_connections(SeriesKey::clone(&key), connections);
            }
        }
        table.into_messages(now)
    }

    fn open_connections(&self) -> Vec<(usize, Arc<SeriesKey>)> {
        let mut open = self.counters.open.lock();
        open.retain(|key| Arc::strong_count(key) > 1);
        open.iter().map(|key| (Arc::strong_count(key) - 1, Arc::clone(key))).collect()
    }
}

#[cfg(test)]
mod tests;
