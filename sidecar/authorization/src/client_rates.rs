//! Limits the request rate of each client of a gateway, with the generic cell rate algorithm.
//!
//! INVARIANT: a full table never admits more requests. Only clients whose allowance is whole again
//! are forgotten, and the clients without room share a few allowances.

use std::{
    collections::HashMap,
    hash::BuildHasher as _,
    net::IpAddr,
    time::{Duration, Instant},
};

use lictor_api::mesh::v1;
use lictor_sidecar_base::capacity::client_network;
use parking_lot::Mutex;

const SHARED_ALLOWANCES: usize = 256;
/// Minimum time between two searches for clients to forget.
const SWEEP_INTERVAL_NANOS: u64 = 1_000_000_000;

pub(super) struct ClientRates {
    pub(super) limit: v1::ClientRateLimit,
    start: Instant,
    nanos_per_request: u64,
    table: Mutex<Table>,
}

/// Holds the times at which allowances are whole again, in nanoseconds since the start.
#[derive(Default)]
struct Table {
    clients: HashMap<IpAddr, u64>,
    /// Empty until `clients` has been full.
    shared: Vec<u64>,
    next_sweep: u64,
}

impl ClientRates {
    pub(super) fn new(limit: v1::ClientRateLimit, now: Instant) -> Self {
        let nanos =
            limit.period_ms.saturating_mul(1_000_000).div_ceil(limit.requests.max(1).into());
        Self { limit, start: now, nanos_per_request: nanos, table: Mutex::default() }
    }

    /// Counts a request.
    ///
    /// # Errors
    /// The time until the client may send its next request.
    pub(super) fn charge(
        &self,
        client: IpAddr,
        max_clients: usize,
        now: Instant,
    ) -> Result<(), Duration> {
        let now = u64::try_from(now.duration_since(self.start).as_nanos()).unwrap_or(u64::MAX);
        let (client, mut table) = (client_network(client), self.table.lock());
        let whole_at = match table.clients.get_mut(&client) {
            Some(whole_at) => whole_at,
            None => table.add(client, max_clients, now),
        };
        let next = now.max(*whole_at).saturating_add(self.nanos_per_request);
        let tolerance = self.nanos_per_request.saturating_mul(self.limit.burst.into());
        match (next - now).checked_sub(tolerance) {
            Some(wait @ 1..) => return Err(Duration::from_nanos(wait)),
            _ => *whole_at = next,
        }
        Ok(())
    }
}

impl Table {
    fn add(&mut self, client: IpAddr, max_clients: usize, now: u64) -> &mut u64 {
        if now >= self.next_sweep {
            self.clients.retain(|_, whole_at| *whole_at > now);
            self.clients.shrink_to(2 * self.clients.len());
            self.next_sweep = now.saturating_add(SWEEP_INTERVAL_NANOS);
        }
        let position = self.clients.hasher().hash_one(client) as usize % SHARED_ALLOWANCES;
        if self.clients.len() >= max_clients {
            self.shared.resize(SHARED_ALLOWANCES, 0);
            return &mut self.shared[position];
        }
        // The client may have used the shared allowance until now.
        self.clients.entry(client).or_insert(self.shared.get(position).copied().unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn rates(requests: u32, period_ms: u64, burst: u32) -> ClientRates {
        ClientRates::new(v1::ClientRateLimit { requests, period_ms, burst }, Instant::now())
    }

    fn count_admitted(
        rates: &ClientRates,
        client: IpAddr,
        max_clients: usize,
        millis: u64,
    ) -> usize {
        let now = rates.start + Duration::from_millis(millis);
        (0..100).filter(|_| rates.charge(client, max_clients, now).is_ok()).count()
    }

    #[test]
    fn each_client_has_a_burst_that_refills_at_the_rate() {
        let rates = rates(10, 1000, 3);
        for (client, millis, expected) in [
            ("10.0.0.1", 0, 3),
            ("::ffff:10.0.0.1", 0, 0),
            ("10.0.0.2", 0, 3),
            ("10.0.0.1", 250, 2),
            ("10.0.0.1", 60_000, 3),
            ("2001:db8::1", 60_000, 3),
            ("2001:db8::ffff:2", 60_000, 0),
            ("2001:db8:0:1::1", 60_000, 3),
        ] {
            let admitted = count_admitted(&rates, client.parse().unwrap(), 100, millis);
            assert_eq!(admitted, expected, "{client} at {millis}");
        }
        let now = rates.start + Duration::from_millis(60_040);
        assert_eq!(
            rates.charge("2001:db8::1".parse().unwrap(), 100, now),
            Err(Duration::from_millis(60))
        );
    }

    #[test]
    fn flood_of_clients_stays_bounded_and_resets_no_allowance() {
        let rates = rates(1, 60_000, 2);
        let client = |number: u32| IpAddr::from(Ipv4Addr::from_bits(number));
        let admitted: usize = (0..5000).map(|it| count_admitted(&rates, client(it), 10, 0)).sum();
        assert!(admitted <= 2 * (10 + SHARED_ALLOWANCES), "{admitted}");
        assert_eq!(rates.table.lock().clients.len(), 10);
        // The second limit gives the clients of a shared allowance their own entries.
        for max_clients in [10, 10_000] {
            let again = (0..5000).map(|it| count_admitted(&rates, client(it), max_clients, 2000));
            assert_eq!(again.sum::<usize>(), 0);
        }
        assert_eq!(count_admitted(&rates, client(9999), 10, 120_000), 2);
        assert_eq!(rates.table.lock().clients.len(), 1);
    }
}
