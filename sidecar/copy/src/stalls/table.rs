//! Decides which work is refused, and which stalled connections are reset.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    task::Waker,
    time::{Duration, Instant},
};

use super::{Group, MemoryPressure, Work};

/// A reader counts as stopped after this long. A slow one can need seconds to reopen its TCP window.
const STOPPED_READER_TIME: Duration = Duration::from_secs(30);
/// Fast transfers stall too, but for less than this.
const SLOW_READER_TIME: Duration = Duration::from_millis(200);
/// A transfer counts as new work for this long after its first stall.
const NEW_TRANSFER_TIME: Duration = Duration::from_secs(2);
/// Memory is tight if each stalled connection has less than this.
const AMPLE_BYTES: usize = 4 << 20;

#[derive(Debug)]
pub(super) struct StalledConnections {
    /// Keyed by an increasing ID, so the first entry has been stalled longest.
    entries: BTreeMap<u64, StalledConnection>,
    next_id: u64,
    pub(super) bytes: usize,
    group_bytes: BTreeMap<Group, usize>,
    pub(super) is_tight: bool,
    /// The evicted connections whose tasks have not been woken yet.
    pub(super) evicted: Vec<(u64, Waker)>,
}

#[derive(Debug)]
pub(super) struct StalledConnection {
    pub(super) group: Group,
    pub(super) bytes: usize,
    pub(super) since: Instant,
    pub(super) first_stall: Instant,
    pub(super) waker: Waker,
}

/// The limits for the memory of stalled connections, in sixteenths of the available memory.
#[derive(Clone, Copy)]
enum Limit {
    UsualBuffers = 4,
    HeavyGroups = 8,
    NewWork = 9,
    Total = 10,
}

impl StalledConnections {
    pub(super) const fn new() -> Self {
        Self {
            entries: BTreeMap::new(),
            group_bytes: BTreeMap::new(),
            next_id: 0,
            bytes: 0,
            is_tight: false,
            evicted: Vec::new(),
        }
    }

    pub(super) fn contains(&self, id: u64) -> bool {
        self.entries.contains_key(&id)
    }

    pub(super) fn insert(&mut self, entry: StalledConnection, available: usize) -> u64 {
        let (id, now) = (self.next_id, entry.since);
        self.next_id += 1;
        self.bytes += entry.bytes;
        *self.group_bytes.entry(entry.group).or_default() += entry.bytes;
        self.entries.insert(id, entry);
        self.is_tight |= self.exceeds(Limit::UsualBuffers, available)
            || self.entries.len() > available / AMPLE_BYTES
                && self.stalled_for(SLOW_READER_TIME, now).is_some();
        self.evict_stopped(Limit::Total, available, now);
        if self.exceeds(Limit::Total, available) {
            self.evict_newest(available, now);
        }
        id
    }

    pub(super) fn end(&mut self, id: u64, available: usize) {
        self.remove(id);
        // The count decides, because small buffers would otherwise end their own cause.
        self.is_tight &= self.entries.len() > available / AMPLE_BYTES / 2
            || self.exceeds(Limit::UsualBuffers, available);
    }

    pub(super) fn admit(
        &mut self,
        group: Group,
        work: Work,
        available: usize,
        now: Instant,
    ) -> Result<(), MemoryPressure> {
        let limit = match (work, self.is_heavy(group)) {
            (Work::Transfer | Work::PublicTransfer, true) => Limit::HeavyGroups,
            (Work::PublicTransfer, false) | (Work::Request, true) => Limit::NewWork,
            // One slow upstream must not block the healthy ones.
            (Work::Transfer | Work::Request, false) => return Ok(()),
        };
        self.evict_stopped(limit, available, now);
        if self.exceeds(limit, available) { Err(MemoryPressure) } else { Ok(()) }
    }

    fn exceeds(&self, limit: Limit, available: usize) -> bool {
        self.bytes > available / 16 * limit as usize
    }

    fn is_heavy(&self, group: Group) -> bool {
        self.group_bytes.get(&group).is_some_and(|bytes| *bytes >= self.bytes / 8)
    }

    /// Returns the ID of the longest stall, if it has lasted for `time`.
    fn stalled_for(&self, time: Duration, now: Instant) -> Option<u64> {
        let (id, oldest) = self.entries.first_key_value()?;
        (now.duration_since(oldest.since) >= time).then_some(*id)
    }

    fn evict_stopped(&mut self, limit: Limit, available: usize, now: Instant) {
        while self.exceeds(limit, available)
            && let Some(id) = self.stalled_for(STOPPED_READER_TIME, now)
        {
            self.evict(id);
        }
    }

    /// New transfers also make room for the changing needs of the older ones.
    fn evict_newest(&mut self, available: usize, now: Instant) {
        let rank = |it: &StalledConnection| (!self.is_heavy(it.group), Reverse(it.first_stall));
        let mut ranked = Vec::from_iter(self.entries.iter().map(|(id, it)| (rank(it), *id)));
        ranked.sort_unstable();
        for ((_, Reverse(first_stall)), id) in ranked {
            let is_new = now.duration_since(first_stall) < NEW_TRANSFER_TIME;
            if !self.exceeds(if is_new { Limit::NewWork } else { Limit::Total }, available) {
                break;
            }
            self.evict(id);
        }
    }

    fn evict(&mut self, id: u64) {
        let evicted = self.remove(id).map(|entry| (id, entry.waker));
        self.evicted.extend(evicted);
    }

    fn remove(&mut self, id: u64) -> Option<StalledConnection> {
        let entry = self.entries.remove(&id)?;
        self.bytes -= entry.bytes;
        match self.group_bytes.get_mut(&entry.group) {
            Some(bytes) if *bytes > entry.bytes => *bytes -= entry.bytes,
            _ => drop(self.group_bytes.remove(&entry.group)),
        }
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use super::*;

    const AVAILABLE: usize = 16 << 20;

    fn at(second: u64) -> Instant {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        *START + Duration::from_secs(second)
    }

    impl StalledConnections {
        fn stall(&mut self, group: u64, bytes: usize, [first, latest]: [u64; 2]) -> u64 {
            let (first_stall, since, waker) = (at(first), at(latest), Waker::noop().clone());
            self.insert(
                StalledConnection { group: Group(group), bytes, since, first_stall, waker },
                AVAILABLE,
            )
        }

        fn evicted_ids(&self) -> Vec<u64> {
            self.evicted.iter().map(|(id, _)| *id).collect()
        }
    }

    #[test]
    fn resets_stopped_readers_and_then_the_newest_transfer_of_a_heavy_group() {
        let mut stalls = StalledConnections::new();
        let stopped = stalls.stall(0, 1 << 20, [0, 0]);
        let running =
            [1, 9, 2, 3, 4, 5, 6, 7, 8].map(|first| stalls.stall(0, 1 << 20, [first, 20]));
        assert_eq!(stalls.evicted_ids(), [0; 0]);
        stalls.stall(1, 1 << 20, [30, 30]);
        let newcomer = stalls.stall(0, 1 << 20, [30, 30]);
        stalls.stall(2, 1 << 20, [31, 31]);
        assert_eq!(stalls.evicted_ids(), [stopped, newcomer, running[1]]);
        stalls.end(stopped, AVAILABLE);
        assert_eq!(stalls.bytes, 10 << 20, "an evicted entry is subtracted once");
    }

    #[test]
    fn refuses_large_work_of_heavy_groups_first() {
        let mut stalls = StalledConnections::new();
        for (added_mib, second, heavy, light) in [
            (8, 29, [true; 3], [true; 3]),
            (1, 29, [false, false, true], [true; 3]),
            (1, 29, [false; 3], [true, false, true]),
            (0, 30, [true; 3], [true; 3]),
        ] {
            stalls.stall(0, added_mib << 20, [0, 0]);
            let admitted = [0, 1].map(|group| {
                [Work::Transfer, Work::PublicTransfer, Work::Request]
                    .map(|work| stalls.admit(Group(group), work, AVAILABLE, at(second)).is_ok())
            });
            assert_eq!(
                (admitted, stalls.evicted.len()),
                ([heavy, light], usize::from(second == 30))
            );
        }
    }

    #[test]
    fn memory_is_tight_while_many_readers_are_slow() {
        let mut stalls = StalledConnections::new();
        let brief = [(); 5].map(|()| stalls.stall(0, 1, [0, 0]));
        assert!(!stalls.is_tight);
        stalls.stall(0, 1, [1, 1]);
        let tight = brief.map(|id| {
            stalls.end(id, AVAILABLE);
            stalls.is_tight
        });
        assert_eq!(tight, [true, true, true, false, false]);
    }
}
