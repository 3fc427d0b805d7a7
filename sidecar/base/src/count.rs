//! Counts open connections up to a limit. The limit is passed on each call, because the
//! configuration can change it.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The number of open connections.
#[derive(Debug, Default)]
pub struct ConnectionCounter(AtomicUsize);

/// Counts one open connection, and decrements the counter on drop.
#[derive(Debug)]
pub struct ConnectionGuard<'a>(&'a AtomicUsize);

impl ConnectionCounter {
    pub const fn new() -> Self {
        Self(AtomicUsize::new(0))
    }

    /// Counts a new connection. Returns `None` if `limit` connections are already open.
    pub fn add(&self, limit: usize) -> Option<ConnectionGuard<'_>> {
        let before = self.0.fetch_add(1, Relaxed);
        let counted = ConnectionGuard(&self.0);
        (before < limit).then_some(counted)
    }
}

impl Drop for ConnectionGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}
