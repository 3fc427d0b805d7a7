//! Shares a gateway's memory and connections among its clients.
//!
//! A plain limit would let idle connections lock out everyone else. A new connection or request
//! therefore displaces the connections that are least likely to do useful work.
//!
//! INVARIANT: the charges exceed a limit only by the connections that are already being closed.
//! Below the limits, a request takes no lock.

mod eviction;
#[cfg(test)]
mod tests;

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
    sync::{
        Arc,
        atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};
use tokio_util::sync::CancellationToken;

pub use self::eviction::{Amount, Phase};
use self::eviction::{Candidate, choose_victims};
use crate::outcome::{Class, Outcome};

/// After a refusal, a client is refused for this long without a search for connections to close. A
/// flood would otherwise cause one search per request.
const REFUSAL_PERIOD: Duration = Duration::from_millis(20);

/// The capacity of one gateway.
#[derive(Debug)]
pub struct Capacity {
    limit: Amount,
    total: Usage,
    table: Mutex<Table>,
    /// The origin of all stored times, which are in microseconds.
    started: Instant,
}

#[derive(Debug, Default)]
struct Usage {
    bytes: AtomicUsize,
    connections: AtomicUsize,
}

#[derive(Debug, Default)]
struct Table {
    next_id: u64,
    connections: HashMap<u64, Arc<Entry>>,
    clients: HashMap<IpAddr, Arc<Client>>,
}

#[derive(Debug, Default)]
struct Client {
    usage: Usage,
    refused_until: AtomicU64,
}

/// The part of the capacity that a client may use.
#[derive(Debug, Clone, Copy, Default)]
pub struct Share {
    /// A proxy stands for many clients, so it may use everything. Any other client may use half.
    pub is_proxy: bool,
    /// Replaces the default limit for connections, except for a proxy.
    pub max_connections: Option<usize>,
}

#[derive(Debug)]
struct Entry {
    client: Arc<Client>,
    share: Share,
    /// The charges of the connection and its requests.
    bytes: AtomicUsize,
    phase: AtomicU8,
    /// The time of the last progress.
    since: AtomicU64,
    evicted: CancellationToken,
}

/// An open connection. Dropping it releases its part of the capacity.
#[derive(Debug)]
pub struct Connection {
    capacity: Arc<Capacity>,
    id: u64,
    address: IpAddr,
    entry: Arc<Entry>,
}

/// Memory that counts toward the capacity until this value is dropped.
#[derive(Debug)]
pub struct Charge {
    connection: Arc<Connection>,
    bytes: usize,
}

impl Capacity {
    pub fn new(limit: Amount) -> Arc<Self> {
        let (total, table) = (Usage::default(), Mutex::default());
        Arc::new(Self { limit, total, table, started: Instant::now() })
    }

    /// Admits a connection from `address` that needs `bytes` of memory. May evict others.
    pub fn admit(
        self: &Arc<Self>,
        address: IpAddr,
        share: Share,
        bytes: usize,
        now: Instant,
    ) -> Result<Charge, Outcome> {
        let address = client_network(address);
        let mut table = self.lock();
        let client = Arc::clone(table.clients.entry(address).or_default());
        for usage in [&self.total, &client.usage] {
            usage.connections.fetch_add(1, Relaxed);
        }
        let entry = Arc::new(Entry {
            client,
            share,
            bytes: AtomicUsize::new(0),
            phase: AtomicU8::new(Phase::Waiting as u8),
            since: AtomicU64::new(self.micros(now)),
            evicted: CancellationToken::new(),
        });
        let id = table.next_id;
        table.next_id += 1;
        table.connections.insert(id, Arc::clone(&entry));
        drop(table);
        Arc::new(Connection { capacity: Arc::clone(self), id, address, entry })
            .charge(bytes, || now)
    }

    fn micros(&self, time: Instant) -> u64 {
        time.duration_since(self.started).as_micros().try_into().unwrap_or(u64::MAX)
    }

    fn client_limit(&self, share: Share) -> Amount {
        if share.is_proxy {
            return self.limit;
        }
        let connections = share.max_connections.unwrap_or(self.limit.connections.div_ceil(2));
        Amount { bytes: self.limit.bytes / 2, connections }
    }

    /// Returns by how much the client of `entry`, and all clients, exceed their limits.
    fn excess(&self, entry: &Entry) -> [Amount; 2] {
        let own = entry.client.usage.amount().minus(self.client_limit(entry.share));
        // Busy connections are never closed, so heavy clients must leave room for the others.
        let reserved = if self.is_heavy(entry) { self.limit.part(8) } else { Amount::default() };
        [own, self.total.amount().minus(self.limit.minus(reserved))]
    }

    /// The connections of a proxy belong to many clients.
    fn is_heavy(&self, entry: &Entry) -> bool {
        !entry.share.is_proxy && !entry.client.usage.amount().minus(self.limit.part(8)).is_zero()
    }

    /// Evicts connections other than `newcomer` until the limits hold. Returns false, and evicts
    /// nothing, if that is impossible.
    fn make_room(&self, newcomer: &Entry, now: Instant) -> bool {
        let (table, now) = (self.lock(), self.micros(now));
        let others = table.connections.values().filter(|it| !std::ptr::eq(&***it, newcomer));
        let candidates = others.map(|entry| Candidate {
            handle: entry,
            bytes: entry.bytes.load(Relaxed),
            phase: Phase::from_number(entry.phase.load(Relaxed)),
            quiet_time: Duration::from_micros(now.saturating_sub(entry.since.load(Relaxed))),
            is_of_newcomer: Arc::ptr_eq(&entry.client, &newcomer.client),
            is_of_heavy_client: self.is_heavy(entry),
            is_closing: entry.evicted.is_cancelled(),
        });
        let victims = choose_victims(candidates.collect(), self.excess(newcomer), self.limit);
        victims.map(|victims| victims.iter().for_each(|it| it.evicted.cancel())).is_some()
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock()
    }
}

/// One subscriber usually has a whole /64 network.
pub fn client_network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        ipv4 => ipv4,
    }
}

impl Usage {
    fn amount(&self) -> Amount {
        Amount { bytes: self.bytes.load(Relaxed), connections: self.connections.load(Relaxed) }
    }
}

impl Connection {
    /// Charges further memory, such as that of a request. May evict other connections.
    pub fn charge(
        self: &Arc<Self>,
        bytes: usize,
        now: impl FnOnce() -> Instant,
    ) -> Result<Charge, Outcome> {
        let mut charge = Charge { connection: Arc::clone(self), bytes: 0 };
        charge.resize(bytes, now).map(|()| charge)
    }

    /// Returns the network that counts as the client.
    pub fn client(&self) -> IpAddr {
        self.address
    }

    /// Records that the connection has made progress, and what it does now.
    pub fn record_progress(&self, phase: Phase, now: Instant) {
        self.entry.phase.store(phase as u8, Relaxed);
        self.entry.since.store(self.capacity.micros(now), Relaxed);
    }

    /// Returns when the connection must be closed to make room for another.
    pub async fn wait_until_evicted(&self) -> Outcome {
        self.entry.evicted.cancelled().await;
        Outcome::because(Class::TooMany, "closed to make room for another connection or request")
    }

    fn byte_counters(&self) -> [&AtomicUsize; 3] {
        [&self.entry.bytes, &self.entry.client.usage.bytes, &self.capacity.total.bytes]
    }

    fn enforce_limits(&self, now: impl FnOnce() -> Instant) -> Result<(), Outcome> {
        let Self { capacity, entry, .. } = self;
        let [own, total] = capacity.excess(entry);
        if own.is_zero() && total.is_zero() {
            return Ok(());
        }
        let (now, refused_until) = (now(), &entry.client.refused_until);
        if capacity.micros(now) >= refused_until.load(Relaxed) && !entry.evicted.is_cancelled() {
            if capacity.make_room(entry, now) {
                return Ok(());
            }
            refused_until.store(capacity.micros(now + REFUSAL_PERIOD), Relaxed);
        }
        let reason = match (own.connections, own.bytes, total.connections) {
            (1.., _, _) => "the client has reached its connection limit (Clients.MaxConnections)",
            (_, 1.., _) => "the client uses its share of the gateway's memory",
            (_, _, 1..) => "the gateway has reached its connection limit (--max-connections)",
            _ => "the gateway's memory is in use; raise its memory limit",
        };
        Err(Outcome::because(Class::TooMany, reason))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut table = self.capacity.lock();
        table.connections.remove(&self.id);
        self.capacity.total.connections.fetch_sub(1, Relaxed);
        if self.entry.client.usage.connections.fetch_sub(1, Relaxed) == 1 {
            table.clients.remove(&self.address);
        }
    }
}

impl Charge {
    pub fn connection(&self) -> &Arc<Connection> {
        &self.connection
    }

    /// Changes the amount. After an error, the owner must drop the charge.
    pub fn resize(&mut self, bytes: usize, now: impl FnOnce() -> Instant) -> Result<(), Outcome> {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes != before {
            // Atomic additions wrap, so this also subtracts.
            for counter in self.connection.byte_counters() {
                counter.fetch_add(bytes.wrapping_sub(before), Relaxed);
            }
        }
        if bytes > before { self.connection.enforce_limits(now) } else { Ok(()) }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        for counter in self.connection.byte_counters() {
            counter.fetch_sub(self.bytes, Relaxed);
        }
    }
}
