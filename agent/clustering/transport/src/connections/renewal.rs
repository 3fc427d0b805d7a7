//! Replaces a pooled connection before one of its certificates expires.
//!
//! Only a handshake shows whether the server has a new certificate. The pool therefore opens trial
//! connections at shrinking intervals, and keeps the first that lasts longer than the current one.
//! Callers never wait for a trial, and a failed trial leaves the current connection in use.

use std::{
    net::SocketAddr,
    ops::Range,
    sync::{Arc, Weak},
    time::{Duration, SystemTime},
};

use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{ConnectionSlot, Connections, SLOW_CONNECT_TIMEOUT};
use crate::expiry::sleep_until;

/// The pause before a trial, as a share of the connection's remaining lifetime. It is random,
/// because all connections to a server share the expiry of its certificate.
const PAUSE_SHARE: Range<f64> = 0.3..0.5;
const MIN_PAUSE: Duration = Duration::from_millis(250);

/// The expiry and the status of a TLS connection.
#[derive(Debug)]
pub(super) struct Lifetime {
    /// When the first certificate of either side expires.
    pub(super) end: SystemTime,
    /// Cancelled when the socket is closed.
    pub(super) closed: CancellationToken,
    /// Cancelled when long streams should move to the pool's current connection.
    pub(super) replaced: CancellationToken,
}

/// Keeps the connection in one slot of a pool valid.
pub(super) struct Renewal {
    pub(super) pool: Connections,
    pub(super) slot: Weak<ConnectionSlot>,
    pub(super) address: SocketAddr,
    pub(super) datacenter: String,
}

impl Renewal {
    /// Starts a task that runs until the slot's connection closes or leaves the pool.
    pub(super) fn start(self, first: Arc<Lifetime>) {
        self.pool.tasks.clone().spawn_transient("rpc.renew", async move {
            let mut current = first;
            while let Some(next) = current.closed.run_until_cancelled(self.replace(&current)).await
            {
                current.replaced.cancel();
                let Some(next) = next else { return };
                current = next;
            }
        });
    }

    /// Waits until the slot has a connection that outlasts `current`, and returns its lifetime.
    /// Returns `None` if the pool has dropped the current connection.
    async fn replace(&self, current: &Lifetime) -> Option<Arc<Lifetime>> {
        loop {
            let now = SystemTime::now();
            // A server may not need the certificate that has expired. The pauses then grow again.
            let distance = current.end.duration_since(now).unwrap_or_else(|past| past.duration());
            let pause = distance.mul_f64(rand::random_range(PAUSE_SHARE)).max(MIN_PAUSE);
            sleep_until(now + pause).await;
            let slot = self.slot.upgrade()?;
            let trial = self.pool.open(self.address, &self.datacenter, true);
            let new = match timeout(SLOW_CONNECT_TIMEOUT, trial)
                .await
                .unwrap_or_else(|late| Err(late.into()))
            {
                Ok(new) => new,
                Err(error) => {
                    tracing::debug!(address = %self.address, %error, "failed to renew a connection");
                    continue;
                }
            };
            let next = new.lifetime.clone();
            if next.as_ref().is_none_or(|next| next.end > current.end) {
                slot.0.lock().await.open = Some(new);
                return next;
            }
        }
    }
}
