//! An instance of an upstream, and the attempts that count toward its load.
//!
//! An attempt counts from its start. Otherwise an instance that drops packets would look idle.

use std::{
    fmt, mem,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use lictor_api::SpiffeId;
use lictor_sidecar_base::target::{Endpoint, GatewayHop, PodEndpoint};
use parking_lot::{Mutex, MutexGuard};

use super::{
    health::InstanceHealth,
    pools::Pools,
    responses::{Reply, Responses, SentRequest},
};
use crate::upstream::handshake_limit::HandshakeLimit;

/// The range of [`Instance::expected_response_time`].
pub(super) const MIN_RESPONSE_TIME: Duration = Duration::from_millis(300);
const MAX_RESPONSE_TIME: Duration = Duration::from_secs(2);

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
    /// Whether a task is probing the instance.
    pub(crate) is_probed: AtomicBool,
    pub(crate) pools: Pools,
    /// The duration of the last TCP and TLS handshake.
    connect_millis: AtomicU32,
    attempts: AtomicUsize,
    health: Mutex<InstanceHealth>,
    /// Set if the instance has joined a running service.
    pub(super) joined: Option<Instant>,
    /// Created by the first request, because most instances of a transparent proxy get none.
    responses: OnceLock<Box<Mutex<Responses>>>,
}

/// One attempt to send a connection or request to an instance. The value is kept until the
/// connection or request ends, and counts toward the instance's load until it is dropped.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) instance: Arc<Instance>,
    pub(crate) began: Instant,
    /// Whether the instance belongs to a failover target.
    pub(crate) is_failover: bool,
    /// An instance that the choice of this one has found to be lastingly slow or failing.
    pub(crate) avoided: Option<Box<AvoidedInstance>>,
    pool_turn: u8,
    request: Option<SentRequest>,
    /// Whether `request` waits for its response.
    is_waiting: bool,
}

/// An instance whose problem has outlasted a trial request.
#[derive(Debug)]
pub(crate) struct AvoidedInstance {
    pub(crate) instance: Arc<Instance>,
    pub(crate) last_trial: TrialResult,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TrialResult {
    Failed,
    Unanswered,
    Slow(Duration),
}

/// Identifies an instance across endpoint updates. The key includes the identity, so mTLS and
/// plaintext never share an instance or its pools. Neither do two datacenters, or two server names
/// at one gateway.
pub(super) type InstanceKey<'a> =
    (&'a str, u16, &'a Option<SpiffeId>, &'a Option<Arc<PodEndpoint>>, Option<HopKey<'a>>);
type HopKey<'a> = (&'a str, &'a str, &'a [SpiffeId]);

pub(super) fn endpoint_key(endpoint: &Endpoint) -> InstanceKey<'_> {
    (
        &endpoint.host,
        endpoint.port,
        &endpoint.spiffe_id,
        &endpoint.pod,
        endpoint.gateway.as_deref().map(gateway_key),
    )
}

fn gateway_key(hop: &GatewayHop) -> HopKey<'_> {
    (&hop.name, &hop.server_name, &hop.other_ids)
}

pub(super) fn is_listed(instance: &Arc<Instance>, list: &[Arc<Instance>]) -> bool {
    list.iter().any(|other| Arc::ptr_eq(instance, other))
}

impl Instance {
    pub(super) fn new(endpoint: &Endpoint, datacenter: Option<Arc<str>>, now: Instant) -> Self {
        // COMPAT: older agents send no count, so any remote gateway may be a mesh gateway.
        let is_mesh_gateway = |hop: &&GatewayHop| hop.backend_count > 0 || datacenter.is_some();
        let pools = Pools::new(endpoint.gateway.as_deref().filter(is_mesh_gateway), now);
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
            is_probed: AtomicBool::new(false),
            pools,
            connect_millis: AtomicU32::new(0),
            attempts: AtomicUsize::new(0),
            health: Mutex::default(),
            joined: None,
            responses: OnceLock::new(),
        }
    }

    pub(crate) fn is_plaintext(&self) -> bool {
        self.spiffe_id.is_none()
    }

    /// Returns the application's port, unless it is the default port of its sidecar.
    pub(crate) fn other_port(&self) -> Option<u16> {
        self.pod.as_ref().and_then(|pod| pod.target_port.filter(|it| *it != pod.default_port))
    }

    pub(crate) fn gateway_name(&self) -> Option<&str> {
        self.gateway.as_ref().and_then(|gateway| gateway.gateway_name())
    }

    /// Returns the time after which a connection attempt is late. It grows with the distance.
    pub(crate) fn expected_response_time(&self) -> Duration {
        let last = Duration::from_millis(self.connect_millis.load(Relaxed).into());
        (2 * last).clamp(MIN_RESPONSE_TIME, MAX_RESPONSE_TIME)
    }

    pub(crate) fn record_connect_time(&self, time: Duration) {
        self.connect_millis.store(time.as_millis().try_into().unwrap_or(u32::MAX), Relaxed);
    }

    pub(super) fn key(&self) -> InstanceKey<'_> {
        (
            &self.host,
            self.port,
            &self.spiffe_id,
            &self.pod,
            self.gateway.as_deref().map(gateway_key),
        )
    }

    /// Returns the number of connections and requests in progress.
    pub(super) fn load(&self) -> usize {
        self.attempts.load(Relaxed)
    }

    pub(crate) fn health(&self) -> MutexGuard<'_, InstanceHealth> {
        self.health.lock()
    }

    /// Returns `None` before the first HTTP request.
    pub(super) fn responses(&self) -> Option<MutexGuard<'_, Responses>> {
        self.responses.get().map(|responses| responses.lock())
    }

    pub(super) fn track_responses(&self, now: Instant) -> MutexGuard<'_, Responses> {
        self.responses.get_or_init(|| Box::new(Mutex::new(Responses::new(now)))).lock()
    }

    /// Makes the instance start slowly, from `joined` on.
    pub(super) fn with_start(self, joined: Option<Instant>) -> Self {
        Self { joined, ..self }
    }
}

impl fmt::Display for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = self.gateway_name() {
            write!(f, "gateway {name:?} at ")?;
        }
        f.write_str(&lictor_api::names::join_host_port(&self.host, self.port))
    }
}

impl Attempt {
    pub(super) fn begin(instance: &Arc<Instance>, now: Instant) -> Self {
        instance.attempts.fetch_add(1, Relaxed);
        instance.health().begin(now);
        let pool_turn = instance.pools.begin_attempt(now).try_into().unwrap_or_default();
        Self {
            instance: Arc::clone(instance),
            began: now,
            is_failover: false,
            avoided: None,
            pool_turn,
            request: None,
            is_waiting: false,
        }
    }

    /// Starts to measure the response time. The time to connect is not part of it.
    pub(crate) fn send_request(&mut self, now: Instant) {
        (self.request, self.is_waiting) =
            (Some(self.instance.track_responses(now).send(now)), true);
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Ends the wait for the response's headers. `None` means that the caller has left.
    pub(crate) fn end_wait(&mut self, reply: Option<Reply>, now: Instant) {
        if let Some(request) = self.request.filter(|_| mem::take(&mut self.is_waiting)) {
            self.instance.track_responses(now).end(request, reply, now);
        }
    }

    /// Records that the trailers of a successful response report a failure of the instance.
    pub(crate) fn fail_after_headers(&self) {
        if let Some((request, mut responses)) = self.request.zip(self.instance.responses()) {
            responses.fail_after_headers(request);
        }
    }

    /// Returns the maximum number of retries at this endpoint. It is zero unless the endpoint is a
    /// mesh gateway that leads to other instances too.
    pub(crate) fn avoid_instance_behind_gateway(&self, now: Instant) -> u8 {
        self.instance.pools.avoid_instance(self.pool_turn.into(), self.began, now)
    }

    pub(crate) fn is_late(&self, now: Instant) -> bool {
        now.duration_since(self.began) >= self.instance.expected_response_time()
    }

    /// Records that the attempt reached the application, which resets the instance's count of
    /// consecutive connection failures.
    pub(crate) fn succeeded(&self, now: Instant) {
        self.instance.health().succeed(now);
        self.instance.pools.set_outage(false);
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
        // An attempt that has not reached its instance leaves no sample.
        if let Some(request) = self.request {
            self.end_wait(None, request.at);
        }
    }
}
