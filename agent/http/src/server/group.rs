//! The limits that a group of listeners shares. The HTTP listeners and the gRPC listeners are
//! separate groups, so that sidecars cannot lock out the API's clients.

use std::{net::SocketAddr, sync::Arc, time::Instant};

use lictor_runtime::{
    accept::{ConnectionLimiter, WhenFull},
    log_throttle::LogThrottle,
};
use lictor_telemetry::metrics::CONNECTIONS_REJECTED;

pub(super) struct ListenerGroup {
    /// The value of the label `listener` in metrics and logs.
    name: &'static str,
    max_connections: usize,
    pub(super) slots: Arc<ConnectionLimiter>,
    rejections: LogThrottle,
}

impl ListenerGroup {
    pub(super) fn new(name: &'static str, max_connections: usize) -> Arc<Self> {
        Arc::new(Self {
            name,
            max_connections,
            slots: ConnectionLimiter::new(max_connections, WhenFull::Refuse),
            rejections: LogThrottle::default(),
        })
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
