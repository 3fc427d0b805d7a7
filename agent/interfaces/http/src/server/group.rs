//! The limits that a group of listeners shares. The HTTP listeners and the gRPC listeners are
//! separate groups, so that sidecars cannot lock out the API's clients.

use std::{net::SocketAddr, sync::Arc, time::Instant};

use lictor_runtime::{
    accept::{ConnectionLimiter, WhenFull},
    log_throttle::LogThrottle,
};
use lictor_telemetry::metrics::CONNECTIONS_REJECTED;
use tokio::{sync::Semaphore, task::yield_now};

/// Maximum number of TLS handshakes that start in one pass through the runtime's run queue.
const HANDSHAKES_PER_PASS: usize = 32;

pub(super) struct ListenerGroup {
    /// The value of the label `listener` in metrics and logs.
    pub(super) name: &'static str,
    max_connections: usize,
    pub(super) slots: Arc<ConnectionLimiter>,
    handshake_turns: Semaphore,
    rejections: LogThrottle,
}

impl ListenerGroup {
    pub(super) fn new(name: &'static str, max_connections: usize) -> Arc<Self> {
        Arc::new(Self {
            name,
            max_connections,
            slots: ConnectionLimiter::new(max_connections, WhenFull::Refuse),
            handshake_turns: Semaphore::new(HANDSHAKES_PER_PASS),
            rejections: LogThrottle::default(),
        })
    }

    /// Waits until a TLS handshake may start. A burst of handshakes waits here, because in the run
    /// queue it would delay the requests of open connections.
    ///
    /// The turn ends before the handshake does any I/O, so slow clients cannot block others.
    pub(super) async fn wait_for_handshake_turn(&self) {
        let _turn = self.handshake_turns.acquire().await;
        yield_now().await;
    }

    /// Counts and logs a connection that has just failed to get a slot.
    pub(super) fn record_rejection(&self, address: Option<SocketAddr>) {
        let (limit, reason) = match self.slots.open() >= self.max_connections {
            true => ("total", format!("the limit of {} is reached", self.max_connections)),
            false => ("address", "limits.http_max_conns_per_client is reached".to_owned()),
        };
        CONNECTIONS_REJECTED.with(&[self.name, limit]).increment();
        if let Some(connections) = self.rejections.add(limit, Instant::now()) {
            let address = address.map(tracing::field::display);
            tracing::warn!(
                listener = self.name,
                address,
                connections,
                "too many connections: {reason}"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use super::*;

    #[tokio::test]
    async fn other_tasks_run_during_a_burst_of_handshakes() {
        const BURST: usize = 1000;
        static STARTED: AtomicUsize = AtomicUsize::new(0);
        let group = ListenerGroup::new("grpc", BURST);
        for _ in 0..BURST {
            let group = group.clone();
            tokio::spawn(async move {
                group.wait_for_handshake_turn().await;
                STARTED.fetch_add(1, Relaxed);
            });
        }
        let other = tokio::spawn(async {
            let (mut seen, mut longest_wait) = (0_usize, 0_usize);
            while seen < BURST {
                yield_now().await;
                let started = STARTED.load(Relaxed);
                (seen, longest_wait) = (started, longest_wait.max(started - seen));
            }
            longest_wait
        });
        let longest_wait = other.await.unwrap();
        assert!(longest_wait <= 4 * HANDSHAKES_PER_PASS, "{longest_wait}");
    }
}
