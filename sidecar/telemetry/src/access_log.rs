//! Writes one log line and updates the counters when a connection ends.
//!
//! Two kinds of failure are throttled to one line per second: rejections at a connection or memory
//! limit, and failures before the peer has authenticated, as with all clients of a gateway.
//!
//! The data path neither logs nor updates metrics. It only fills in a [`Record`], and
//! [`Record::track_until_idle`] publishes the byte counts every few seconds.

pub mod failures;
pub mod plaintext;

use std::{
    future::poll_fn,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::Poll,
    time::{Duration, Instant},
};

use lictor_api::SpiffeId;
use lictor_copy::Bytes;
use lictor_l7::record::ConnectionRecord;
use lictor_sidecar_base::{
    outcome::{Class, Outcome, Side},
    target::GatewayHop,
};
use tokio::time::timeout;

use self::failures::{FailedPeer, Failures};
use crate::{
    metrics,
    traffic::{Labels, OpenConnection, Traffic},
};

/// Interval at which the byte counts of an open connection are added to the metrics.
const BYTE_METRICS_INTERVAL: Duration = Duration::from_secs(5);

/// The access log entry of one connection.
#[derive(Debug)]
pub struct Record {
    side: Side,
    pub src_addr: SocketAddr,
    started: Instant,
    /// The destination service. For inbound connections, this is the sidecar's own service.
    pub service: String,
    /// The SPIFFE ID of the client (inbound) or of the chosen instance (outbound).
    pub identity: Option<SpiffeId>,
    /// The datacenter of the client (inbound) or of the target (outbound), if it is another one.
    pub peer_datacenter: Option<Arc<str>>,
    pub dst_addr: Option<SocketAddr>,
    /// The gateway at `dst_addr`, if the connection goes through one.
    pub gateway: Option<Arc<GatewayHop>>,
    pub bytes: Bytes,
    /// The sent and received bytes that are already in the metrics.
    counted: [AtomicU64; 2],
    /// Whether the traffic counters have yet to count this connection. False for a connection that
    /// carries HTTP or leaves the mesh.
    pub is_pending_call: bool,
    /// Whether the client is outside the mesh, and has connected to a gateway.
    pub is_public: bool,
    plaintext: Option<Box<plaintext::PlaintextCall>>,
    open_connection: Option<OpenConnection>,
}

impl Record {
    pub fn open(side: Side, service: impl Into<String>, src_addr: SocketAddr) -> Self {
        metrics::connection_opened(side);
        Self {
            side,
            src_addr,
            started: Instant::now(),
            service: service.into(),
            identity: None,
            peer_datacenter: None,
            dst_addr: None,
            gateway: None,
            bytes: Bytes::default(),
            counted: <_>::default(),
            is_pending_call: true,
            is_public: false,
            plaintext: None,
            open_connection: None,
        }
    }

    /// Adds the connection to the traffic counters. Only the first result counts, so the end of an
    /// established connection adds nothing.
    #[inline]
    pub fn count_call(&mut self, traffic: &Traffic, labels: &Labels<&str>, result: Class) {
        if self.is_pending_call {
            self.is_pending_call = false;
            self.open_connection = traffic.count_connection(labels, result);
        }
    }

    /// Publishes the byte counts of an open connection. Returns when the connection has been idle
    /// for `limit`. [`Duration::MAX`] disables the limit.
    ///
    /// Must be polled in the same task as the copy, and after it. It checks for new bytes whenever
    /// that task wakes, so an idle connection needs only the idle timer.
    pub async fn track_until_idle(&self, limit: Duration) -> Outcome {
        // An open connection can outlive its service, whose series must not expire yet.
        let _series = metrics::ServiceCounters::of(&self.service);
        while timeout(limit, poll_fn(|_| self.poll_new_bytes())).await.is_ok() {
            let keep_observing = poll_fn(|_| {
                self.observe_bytes();
                Poll::<()>::Pending
            });
            _ = timeout(BYTE_METRICS_INTERVAL.min(limit), keep_observing).await;
            self.update_byte_metrics();
        }
        let reason = format_args!("connection was idle for {limit:?} (local_idle_timeout_ms)");
        Outcome::because(Class::IdleTimeout, reason)
    }

    fn observe_bytes(&self) {
        if let Some(connection) = &self.open_connection {
            connection.observe(&self.bytes);
        }
    }

    /// Returns `Ready` if some bytes are not in the metrics yet.
    fn poll_new_bytes(&self) -> Poll<()> {
        self.observe_bytes();
        if self.bytes.get() == self.counted.each_ref().map(|it| it.load(Relaxed)).into() {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    }

    /// Adds the new bytes to the metrics.
    fn update_byte_metrics(&self) {
        let (sent, received) = self.bytes.get();
        let new_sent = sent - self.counted[0].swap(sent, Relaxed);
        let new_received = received - self.counted[1].swap(received, Relaxed);
        metrics::add_copied_bytes(self.side, &self.service, new_sent, new_received);
    }

    /// Logs and counts the connection. If it failed, also adds it to `failures`.
    pub fn close(self, outcome: &Outcome, failures: &Failures) {
        self.close_with_server_name(outcome, None, failures);
    }

    /// Like [`Self::close`], but also reports the TLS server name that has no route.
    pub fn close_with_server_name(
        self,
        outcome: &Outcome,
        server_name: Option<&str>,
        failures: &Failures,
    ) {
        self.observe_bytes();
        self.update_byte_metrics();
        metrics::connection_closed(self.side, &self.service, outcome.class);
        let is_unauthenticated = self.side == Side::Inbound && self.identity.is_none();
        let is_throttled = match outcome.class {
            Class::TooMany | Class::TooManyHandshakes | Class::MemoryPressure => true,
            Class::Reset | Class::IdleTimeout => self.is_public,
            class => (is_unauthenticated || self.is_public) && class.is_failure(),
        };
        let mut connections = None;
        let has_own_line =
            || self.is_plaintext() && failures.take_caller_line(self.src_addr.ip(), Instant::now());
        if is_throttled && !has_own_line() {
            connections = failures.log_throttle.add(outcome.class.as_str(), Instant::now());
            if connections.is_none() {
                return;
            }
        }
        let address = match self.side {
            Side::Inbound => Some(self.src_addr),
            Side::Outbound => self.dst_addr,
        };
        let datacenter = self.peer_datacenter.as_deref();
        let peer =
            FailedPeer { address, identity: self.identity.as_ref(), datacenter, server_name };
        failures.record_failure(self.side, &self.service, peer, outcome);
        let (sent, received) = self.bytes.get();
        let inferred = self.inferred_peer().map(|peer| tracing::field::display(&peer.name));
        let inferred = inferred.as_ref();
        macro_rules! line {
            ($level:ident) => {
                tracing::$level!(
                    target: "lictor_sidecar::access",
                    side = self.side.as_str(),
                    src.addr = %self.src_addr,
                    src.identity = self.source_identity().map(tracing::field::display),
                    src.datacenter = datacenter.filter(|_| self.side == Side::Inbound),
                    src.inferred = inferred.filter(|_| self.side == Side::Inbound),
                    dst.service = %self.service,
                    dst.inferred = inferred.filter(|_| self.side == Side::Outbound),
                    dst.datacenter = datacenter.filter(|_| self.side == Side::Outbound),
                    dst.addr = self.dst_addr.map(tracing::field::display),
                    dst.gateway = self.gateway.as_ref().and_then(|gateway| gateway.gateway_name()),
                    bytes.sent = sent,
                    bytes.received = received,
                    duration_ms = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX),
                    result = outcome.class.as_str(),
                    error = outcome.reason.as_deref(),
                    connections,
                    "connection closed"
                )
            };
        }
        match outcome.class {
            Class::Ok if !self.is_public || self.identity.is_some() => line!(info),
            // The requests of a gateway's HTTP clients have lines of their own.
            Class::Ok | Class::Probe => line!(debug),
            Class::Reset | Class::IdleTimeout if self.is_public => line!(info),
            _ => line!(warn),
        }
    }

    fn source_identity(&self) -> Option<&SpiffeId> {
        self.identity.as_ref().filter(|_| self.side == Side::Inbound)
    }
}

impl ConnectionRecord for Record {
    #[inline]
    fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    fn track_until_idle(&self, limit: Duration) -> impl Future<Output = Outcome> + Send {
        Record::track_until_idle(self, limit)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[test]
    fn throttles_failures_of_unauthenticated_peers_only() {
        let failures = Failures::default();
        let fail = |identity: Option<&SpiffeId>, class, reason: &str| {
            let mut record = Record::open(Side::Inbound, "web", ([127, 0, 0, 1], 1).into());
            record.identity = identity.cloned();
            record.close(&Outcome::because(class, reason), &failures);
            failures.to_json("web").contains(reason)
        };
        assert!(fail(None, Class::HandshakeFailed, "first"));
        assert!(!fail(None, Class::HandshakeFailed, "second"));
        let api = SpiffeId::service("t", "dc1", "api");
        assert!(fail(Some(&api), Class::Denied, "third"));
        assert!(fail(Some(&api), Class::Denied, "fourth"));
    }

    #[test]
    fn each_refused_caller_gets_a_line_up_to_a_limit() {
        let (failures, now) = (Failures::default(), Instant::now());
        let is_logged = |last: u8, at| failures.take_caller_line([10, 0, 0, last].into(), at);
        assert_eq!([1, 1, 2].map(|last| is_logged(last, now)), [true, false, true]);
        assert_eq!((3..=255).filter(|last| is_logged(*last, now)).count(), 98);
        assert!(is_logged(1, now + Duration::from_secs(10)));
    }

    #[tokio::test(start_paused = true)]
    async fn idle_timeout_restarts_after_traffic() {
        let (limit, now) = (Duration::from_secs(60), tokio::time::Instant::now);
        let record = Record::open(Side::Inbound, "web", ([127, 0, 0, 1], 1).into());
        let spoken = async {
            for _ in 0..10 {
                sleep(limit * 9 / 10).await;
                record.bytes.received.fetch_add(7, Relaxed);
            }
            now()
        };
        let followed = async { (record.track_until_idle(limit).await, now()) };
        let (last, (outcome, end)) = tokio::join!(biased; spoken, followed);
        assert_eq!(outcome.class, Class::IdleTimeout);
        assert!(last + limit <= end && end <= last + limit + 2 * BYTE_METRICS_INTERVAL);
        assert_eq!(record.counted.map(AtomicU64::into_inner), [0, 70]);
    }
}
