//! An instance of an upstream, and the attempts that count toward its load.
//!
//! An attempt counts from its start. Otherwise an instance that drops packets would look idle.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use lictor_api::SpiffeId;
use lictor_l7::pool::HttpPool;

use super::health::InstanceHealth;
use crate::{
    target::{Endpoint, GatewayHop, PodEndpoint},
    upstream::{handshake_limit::HandshakeLimit, pool::Pool},
};

/// If a connection attempt gets no response within this time, another attempt starts in parallel.
pub(crate) const PARALLEL_ATTEMPT_DELAY: Duration = Duration::from_millis(300);

/// An instance of an upstream, with its pools, load and health.
#[derive(Debug)]
pub(crate) struct Instance {
    pub(crate) host: String,
    pub(crate) port: u16,
    /// `None` for an application without a sidecar.
    pub(crate) spiffe_id: Option<SpiffeId>,
    /// `None` for the sidecar's own datacenter.
    pub(super) datacenter: Option<Arc<str>>,
    pub(crate) pod: Option<Arc<PodEndpoint>>,
    pub(crate) gateway: Option<Arc<GatewayHop>>,
    pub(crate) handshakes: HandshakeLimit,
    /// Whether the instance has rejected a handshake that offered ALPN.
    pub(crate) refuses_alpn: AtomicBool,
    /// Whether the instance supports only one stream per connection.
    pub(crate) refuses_reuse: AtomicBool,
    /// Idle connections for TCP streams. They close when the instance is removed.
    pub(crate) pool: Arc<Pool>,
    /// Connections for HTTP requests.
    pub(crate) http_pool: Arc<HttpPool>,
    attempts: AtomicUsize,
    health: Mutex<InstanceHealth>,
}

/// One attempt to send a connection or request to an instance. The value is kept until the
/// connection or request ends, and counts toward the instance's load until it is dropped.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) instance: Arc<Instance>,
    pub(super) began: Instant,
}

/// Identifies an instance across endpoint updates. The key includes the identity, so mTLS and
/// plaintext never share an instance or its pools. Neither do two datacenters, or two server names
/// at one gateway.
pub(super) type InstanceKey<'a> =
    (&'a str, u16, &'a Option<SpiffeId>, &'a Option<Arc<PodEndpoint>>, &'a Option<Arc<GatewayHop>>);

pub(super) fn endpoint_key(endpoint: &Endpoint) -> InstanceKey<'_> {
    (&endpoint.host, endpoint.port, &endpoint.spiffe_id, &endpoint.pod, &endpoint.gateway)
}

pub(super) fn is_listed(instance: &Arc<Instance>, list: &[Arc<Instance>]) -> bool {
    list.iter().any(|other| Arc::ptr_eq(instance, other))
}

impl Instance {
    pub(super) fn new(endpoint: &Endpoint, datacenter: Option<Arc<str>>) -> Self {
        Self {
            host: endpoint.host.clone(),
            port: endpoint.port,
            spiffe_id: endpoint.spiffe_id.clone(),
            datacenter,
            pod: endpoint.pod.clone(),
            gateway: endpoint.gateway.clone(),
            handshakes: HandshakeLimit::default(),
            refuses_alpn: AtomicBool::new(false),
            refuses_reuse: AtomicBool::new(false),
            pool: Arc::default(),
            http_pool: Arc::default(),
            attempts: AtomicUsize::new(0),
            health: Mutex::default(),
        }
    }

    pub(crate) fn is_plaintext(&self) -> bool {
        self.spiffe_id.is_none()
    }

    pub(crate) fn gateway_name(&self) -> Option<&str> {
        self.gateway.as_ref().map(|gateway| gateway.name.as_str())
    }

    pub(super) fn key(&self) -> InstanceKey<'_> {
        (&self.host, self.port, &self.spiffe_id, &self.pod, &self.gateway)
    }

    /// Returns the number of connections and requests in progress.
    pub(super) fn load(&self) -> usize {
        self.attempts.load(Relaxed)
    }

    pub(super) fn health(&self) -> MutexGuard<'_, InstanceHealth> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Attempt {
    pub(super) fn begin(instance: &Arc<Instance>, now: Instant) -> Self {
        instance.attempts.fetch_add(1, Relaxed);
        instance.health().begin(now);
        Self { instance: Arc::clone(instance), began: now }
    }

    pub(crate) fn is_late(&self, now: Instant) -> bool {
        now.duration_since(self.began) >= PARALLEL_ATTEMPT_DELAY
    }

    /// Records that the attempt reached the application, which resets the instance's count of
    /// consecutive connection failures.
    pub(crate) fn succeeded(&self, now: Instant) {
        self.instance.health().succeed(now);
    }

    /// Records that the attempt failed. If this failure ejects the instance from load balancing,
    /// returns the duration of the ejection.
    pub(crate) fn failed(&self, now: Instant) -> Option<Duration> {
        self.instance.health().fail(self.began, now)
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.instance.attempts.fetch_sub(1, Relaxed);
    }
}
