//! Keeps stalled connections from exhausting the memory of the process.
//!
//! A connection is stalled while one side does not accept the bytes that were read from the other
//! side. Even with the smallest buffers, each stalled direction holds about 0.2 MiB, mostly in the
//! kernel.
//!
//! INVARIANT: stalled connections hold at most five eighths of the available memory. Above that,
//! the connections that have been stalled longest are reset. Above half, new connections are
//! refused, but only in the [`Group`]s that hold much of that memory.

use std::{
    collections::BTreeMap,
    error::Error,
    fmt, io,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    task::Waker,
    time::{Duration, Instant},
};

/// Memory used by one idle connection, including its future, TLS session, certificates and both
/// sockets.
pub const CONNECTION_BYTES: usize = 24 << 10;
/// When memory is low, a connection that has been stalled this long is reset to make room for a new
/// connection. Otherwise, peers that never read again could block new connections forever.
const STALL_GRACE_PERIOD: Duration = Duration::from_secs(5);

static STALLED_CONNECTIONS: Mutex<StalledConnections> = Mutex::new(StalledConnections::new());
/// Stalled connections with an ID below this value must be reset. IDs increase over time, and the
/// oldest connections are always reset first. A connection can therefore check this one atomic
/// instead of taking a lock.
static RESET_BELOW_STALL_ID: AtomicU64 = AtomicU64::new(0);
static OPEN_CONNECTIONS: AtomicUsize = AtomicUsize::new(0);

/// Identifies a group of connections, such as all connections to one upstream. Under memory
/// pressure, new connections are accepted or refused per group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Group(u64);

impl Group {
    /// Returns a group that differs from all others.
    pub fn unique() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self(NEXT.fetch_add(1, Relaxed))
    }

    /// Checks that there is memory for a new connection in this group. May reset connections whose
    /// peer has stopped reading, to free memory.
    ///
    /// # Errors
    /// Memory is low, and the caller must refuse the connection.
    pub fn admit(self) -> Result<(), MemoryPressure> {
        StalledConnections::update(|stalls| stalls.admit(self, available_bytes(), Instant::now))
    }
}

/// A connection was refused or reset because stalled connections hold too much memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryPressure;

impl MemoryPressure {
    /// Returns whether `error` means that the connection was reset to free memory.
    pub fn is_cause_of(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|inner| inner.is::<Self>())
    }
}

impl fmt::Display for MemoryPressure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limit = crate::limit::memory_limit() >> 20;
        write!(
            f,
            "stalled connections use too much of the sidecar's {limit} MiB of memory: find the \
             peer that does not read, or raise the memory limit"
        )
    }
}

impl Error for MemoryPressure {}

/// Returns the estimated memory of all stalled connections, including their socket buffers.
pub fn stalled_bytes() -> usize {
    StalledConnections::lock().bytes
}

/// Returns the memory limit minus the fixed memory cost of all open connections.
fn available_bytes() -> usize {
    let limit = crate::limit::memory_limit();
    limit.saturating_sub(OPEN_CONNECTIONS.load(Relaxed) * CONNECTION_BYTES).max(limit / 4)
}

/// Counts a connection as open until dropped.
#[derive(Debug)]
pub struct OpenConnectionGuard(());

impl OpenConnectionGuard {
    pub fn count() -> Self {
        OPEN_CONNECTIONS.fetch_add(1, Relaxed);
        Self(())
    }
}

impl Drop for OpenConnectionGuard {
    fn drop(&mut self) {
        OPEN_CONNECTIONS.fetch_sub(1, Relaxed);
    }
}

/// A guard that marks one direction of a connection as stalled, which means that its destination is
/// not accepting data. Dropping the guard removes the mark.
#[derive(Debug)]
pub struct StalledConnectionGuard(u64);

impl StalledConnectionGuard {
    /// Registers a stalled direction of a connection that holds `bytes` of memory. `waker` is woken
    /// if the connection must be reset to free that memory.
    pub fn begin(group: Group, bytes: usize, since: Instant, waker: &Waker) -> Self {
        let entry = StalledConnection { group, bytes, since, waker: waker.clone() };
        Self(StalledConnections::update(|stalls| stalls.insert(entry, available_bytes())))
    }

    /// Fails once the connection must be reset.
    pub fn check(&self) -> io::Result<()> {
        if self.0 < RESET_BELOW_STALL_ID.load(Relaxed) {
            return Err(io::Error::new(io::ErrorKind::OutOfMemory, MemoryPressure));
        }
        Ok(())
    }
}

impl Drop for StalledConnectionGuard {
    fn drop(&mut self) {
        StalledConnections::lock().remove(self.0);
    }
}

/// The stalled connections of the process, and the memory that they hold.
#[derive(Debug)]
struct StalledConnections {
    /// The stalled connections, keyed by an increasing ID. The first entry has been stalled
    /// longest.
    entries: BTreeMap<u64, StalledConnection>,
    next_id: u64,
    /// Total memory held by the stalled connections in `entries`.
    bytes: usize,
    /// The IDs and wakers of connections that were chosen to be reset, and whose tasks have not
    /// been woken yet.
    evicted: Vec<(u64, Waker)>,
}

#[derive(Debug)]
struct StalledConnection {
    group: Group,
    bytes: usize,
    since: Instant,
    waker: Waker,
}

impl StalledConnections {
    const fn new() -> Self {
        Self { entries: BTreeMap::new(), next_id: 0, bytes: 0, evicted: Vec::new() }
    }

    fn lock() -> MutexGuard<'static, Self> {
        STALLED_CONNECTIONS.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `change` on the process-wide list of stalled connections, and then wakes the tasks of
    /// any evicted connections.
    fn update<T>(change: impl FnOnce(&mut Self) -> T) -> T {
        let mut stalls = Self::lock();
        let result = change(&mut stalls);
        let evicted = std::mem::take(&mut stalls.evicted);
        drop(stalls);
        for (id, waker) in evicted {
            RESET_BELOW_STALL_ID.fetch_max(id + 1, Relaxed);
            waker.wake();
        }
        result
    }

    fn insert(&mut self, entry: StalledConnection, available: usize) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        self.bytes += entry.bytes;
        self.entries.insert(id, entry);
        self.evict_oldest_until_within(available / 8 * 5, |_| true);
        id
    }

    fn remove(&mut self, id: u64) {
        if let Some(entry) = self.entries.remove(&id) {
            self.bytes -= entry.bytes;
        }
    }

    /// Checks that there is memory for a new connection in `group`. May reset stalled connections.
    fn admit(
        &mut self,
        group: Group,
        available: usize,
        now: impl FnOnce() -> Instant,
    ) -> Result<(), MemoryPressure> {
        let limit = available / 2;
        if self.bytes <= limit {
            return Ok(());
        }
        // Accept the new connection if its group holds only a small part of the memory of stalled
        // connections. One slow upstream then does not block connections to healthy upstreams.
        let own = self.entries.values().filter(|entry| entry.group == group);
        if own.map(|entry| entry.bytes).sum::<usize>() < self.bytes / 8 {
            return Ok(());
        }
        let now = now();
        self.evict_oldest_until_within(limit, |entry| {
            now.duration_since(entry.since) >= STALL_GRACE_PERIOD
        });
        if self.bytes <= limit { Ok(()) } else { Err(MemoryPressure) }
    }

    /// Evicts the oldest stalled connections until they hold at most `limit` bytes. Stops early if
    /// `may_evict` returns false.
    fn evict_oldest_until_within(
        &mut self,
        limit: usize,
        may_evict: impl Fn(&StalledConnection) -> bool,
    ) {
        while self.bytes > limit
            && let Some(oldest) = self.entries.first_entry()
            && may_evict(oldest.get())
        {
            let (id, entry) = oldest.remove_entry();
            self.bytes -= entry.bytes;
            self.evicted.push((id, entry.waker));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AVAILABLE_BYTES: usize = 100;

    /// Registers a stalled connection that holds a tenth of the available memory, and returns its
    /// ID.
    fn add_stalled_connection(
        stalls: &mut StalledConnections,
        group: Group,
        since: Instant,
    ) -> u64 {
        stalls.insert(
            StalledConnection { group, bytes: 10, since, waker: Waker::noop().clone() },
            AVAILABLE_BYTES,
        )
    }

    fn evicted_ids(stalls: &StalledConnections) -> Vec<u64> {
        stalls.evicted.iter().map(|(id, _)| *id).collect()
    }

    #[test]
    fn resets_oldest_stalled_connections_when_memory_is_low() {
        let (mut stalls, group, now) = (StalledConnections::new(), Group::unique(), Instant::now());
        let ids = [(); 6].map(|()| add_stalled_connection(&mut stalls, group, now));
        // The oldest connection makes progress and stalls again, which makes it the newest stalled
        // connection.
        stalls.remove(ids[0]);
        add_stalled_connection(&mut stalls, group, now);
        assert!(evicted_ids(&stalls).is_empty());

        add_stalled_connection(&mut stalls, group, now);
        add_stalled_connection(&mut stalls, group, now);
        assert_eq!(evicted_ids(&stalls), [ids[1], ids[2]]);
        stalls.remove(ids[1]);
        assert_eq!(stalls.bytes, 60, "an evicted entry is subtracted once");
    }

    #[test]
    fn refuses_new_connections_only_for_group_with_stalled_readers() {
        let (mut stalls, start) = (StalledConnections::new(), Instant::now());
        let (slow, healthy) = (Group::unique(), Group::unique());
        let ids = [(); 5].map(|()| add_stalled_connection(&mut stalls, slow, start));
        assert_eq!(stalls.admit(slow, AVAILABLE_BYTES, || start), Ok(()));

        add_stalled_connection(&mut stalls, slow, start);
        let (soon, late) = (start + STALL_GRACE_PERIOD / 2, start + STALL_GRACE_PERIOD);
        assert_eq!(stalls.admit(slow, AVAILABLE_BYTES, || soon), Err(MemoryPressure));
        assert_eq!(stalls.admit(healthy, AVAILABLE_BYTES, || late), Ok(()));
        assert!(evicted_ids(&stalls).is_empty());

        assert_eq!(stalls.admit(slow, AVAILABLE_BYTES, || late), Ok(()));
        assert_eq!(evicted_ids(&stalls), [ids[0]]);
    }
}
