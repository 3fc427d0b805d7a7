//! Chooses the connections to close when a gateway is full. This module has no shared state.

use std::{cmp::Reverse, time::Duration};

/// An ordinary client completes its handshake or its request within this time.
const SLOW_CLIENT_TIME: Duration = Duration::from_secs(1);
/// A busy connection can be evicted after this long without progress.
const QUIET_STREAM_TIME: Duration = Duration::from_secs(30);
/// One search frees this fraction of the capacity in addition, so that searches stay rare.
const BATCH_DIVISOR: usize = 32;

/// An amount of memory and connections.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Amount {
    pub bytes: usize,
    pub connections: usize,
}

impl Amount {
    pub(super) fn minus(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.saturating_sub(other.bytes),
            connections: self.connections.saturating_sub(other.connections),
        }
    }

    pub(super) fn part(self, divisor: usize) -> Self {
        Self { bytes: self.bytes / divisor, connections: self.connections / divisor }
    }

    pub(super) fn is_zero(self) -> bool {
        self == Self::default()
    }
}

/// What a connection is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// It waits for the client's handshake or next request.
    Waiting,
    /// The client has sent little of the body of its request.
    Uploading,
    /// It waits for a backend, or carries a running upload, a response or a tunnel.
    Busy,
}

impl Phase {
    pub(super) fn from_number(number: u8) -> Self {
        [Self::Waiting, Self::Uploading, Self::Busy][usize::from(number)]
    }
}

/// An open connection.
pub(super) struct Candidate<T> {
    pub(super) handle: T,
    pub(super) bytes: usize,
    pub(super) phase: Phase,
    /// The time since its last progress.
    pub(super) quiet_time: Duration,
    /// Whether it belongs to the client that needs room.
    pub(super) is_of_newcomer: bool,
    /// Whether its client uses a large part of the capacity.
    pub(super) is_of_heavy_client: bool,
    pub(super) is_closing: bool,
}

/// The order of eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Closing,
    SlowOfHeavyClient,
    SlowUploadOfHeavyClient,
    RecentOfHeavyClient,
    Slow,
    SlowUpload,
    Recent,
    QuietStream,
}

impl<T> Candidate<T> {
    /// Returns `None` for a connection that must stay open.
    fn rank(&self) -> Option<Rank> {
        let is_slow = self.quiet_time >= SLOW_CLIENT_TIME;
        Some(match (self.phase, is_slow, self.is_of_heavy_client) {
            _ if self.is_closing => Rank::Closing,
            (Phase::Busy, ..) if self.quiet_time >= QUIET_STREAM_TIME => Rank::QuietStream,
            (Phase::Busy, ..) => return None,
            (Phase::Waiting, true, true) => Rank::SlowOfHeavyClient,
            (Phase::Uploading, true, true) => Rank::SlowUploadOfHeavyClient,
            (_, false, true) => Rank::RecentOfHeavyClient,
            (Phase::Waiting, true, false) => Rank::Slow,
            (Phase::Uploading, true, false) => Rank::SlowUpload,
            (_, false, false) => Rank::Recent,
        })
    }

    fn amount(&self) -> Amount {
        Amount { bytes: self.bytes, connections: 1 }
    }
}

/// Returns the connections to close so that the newcomer's client frees `own`, and all clients free
/// `total`. Returns `None` if too few connections can be closed.
pub(super) fn choose_victims<T>(
    candidates: Vec<Candidate<T>>,
    [mut own, mut total]: [Amount; 2],
    capacity: Amount,
) -> Option<Vec<T>> {
    let mut ranked: Vec<_> =
        candidates.into_iter().filter_map(|it| Some((it.rank()?, it))).collect();
    ranked.sort_unstable_by_key(|(rank, candidate)| (*rank, Reverse(candidate.quiet_time)));
    // A configured connection limit is exact, so a client's own connections are closed one by one.
    let wants_batch = own.bytes > 0 || !total.is_zero();
    let is_own_batch = total.is_zero();
    let mut victims = Vec::new();
    let of_newcomer = |(_, candidate): &mut (Rank, Candidate<T>)| {
        let is_needed = candidate.is_of_newcomer && !own.is_zero();
        if is_needed {
            (own, total) = (own.minus(candidate.amount()), total.minus(candidate.amount()));
        }
        is_needed
    };
    victims.extend(ranked.extract_if(.., of_newcomer).map(|(_, candidate)| candidate.handle));
    let mut batch = capacity.part(BATCH_DIVISOR);
    for (rank, candidate) in ranked {
        if !total.is_zero() {
            total = total.minus(candidate.amount());
        } else if !wants_batch || batch.bytes == 0 || batch.connections == 0 || rank > Rank::Slow {
            break;
        } else if is_own_batch && !candidate.is_of_newcomer {
            continue;
        } else {
            batch = batch.minus(candidate.amount());
        }
        victims.push(candidate.handle);
    }
    (own.is_zero() && total.is_zero()).then_some(victims)
}
