//! The state shared by the components of a sidecar.
//!
//! Discovery and identity write it, and listeners and connections read it. Each value is a watch
//! channel, so a reader can take the latest value or wait for the first. The policy has its own
//! channel, because every open connection waits for policy changes and should not wake for other
//! changes.

use std::{
    collections::BTreeMap,
    mem,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use lictor_api::upstream::Upstream;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    access_log::failures::Failures,
    control::snapshot::Snapshot,
    net::dial::DnsCache,
    policy::Policy,
    target::{Bind, UpstreamKey},
    telemetry::Telemetry,
    tls::{certs::Certs, material::Leaf},
    traffic::Traffic,
};

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) certs: Certs,
    /// The mesh certificate with the host names of an ingress gateway.
    pub(crate) listener_leaf: watch::Sender<Option<Leaf>>,
    pub(crate) dns: DnsCache,
    pub(crate) snapshot: watch::Sender<Arc<Snapshot>>,
    pub(crate) policy: watch::Sender<Option<Arc<Policy>>>,
    /// Upstreams from flags or annotations.
    pub(crate) local_upstreams: watch::Sender<Arc<Vec<Upstream>>>,
    pub(crate) listeners: watch::Sender<Listeners>,
    /// Recent connection failures, shared by all proxies in this sidecar.
    pub(crate) failures: Arc<Failures>,
    pub(crate) telemetry: Arc<Telemetry>,
    pub(crate) traffic: Arc<Traffic>,
    pub(crate) delivery: watch::Sender<Delivery>,
    /// The reason why the latest upstream annotation was rejected, if it was.
    pub(crate) upstreams_error: watch::Sender<Option<String>>,
    /// The error of the last request to the servers, if it failed.
    pub(crate) server_failure: watch::Sender<Option<String>>,
    /// Whether the sidecar has ever been ready.
    pub(crate) was_ready: AtomicBool,
    /// Whether shutdown has begun.
    pub(crate) is_shutting_down: AtomicBool,
    /// Canceled when the drain has ended.
    pub(crate) drained: CancellationToken,
    /// Canceled when a new process has taken over the ports. Shared by the proxies of all services.
    pub(crate) replaced: CancellationToken,
    /// The proxies of the application's other services.
    pub(crate) others: Vec<Arc<Self>>,
}

/// The progress of the traffic reports, which a shutdown waits for.
#[derive(Debug, Default)]
pub(crate) struct Delivery {
    /// Whether a report stream is open or opening.
    pub(crate) has_stream: bool,
    /// Whether an unacknowledged report has calls.
    pub(crate) has_calls_in_flight: bool,
}

/// The bound address or bind error of each configured listener.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Listeners {
    /// Whether the list includes the configuration from the servers, and not just local upstreams.
    pub(crate) are_configured: bool,
    pub(crate) public: Option<Result<Bind, String>>,
    /// The listeners for redirected connections, one per IP family.
    pub(crate) redirected: Vec<Result<Bind, String>>,
    /// The listener for inbound connections without mTLS, in permissive mode.
    pub(crate) plaintext: Option<Result<Bind, String>>,
    pub(crate) upstreams: BTreeMap<UpstreamKey, Result<Bind, String>>,
    pub(crate) gateway: GatewayStatus,
}

/// The problems of a gateway's listeners. A sidecar has none.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct GatewayStatus {
    /// The first listener that cannot serve yet. It keeps the gateway from becoming ready.
    pub(crate) listener_error: Option<String>,
    /// The first certificate that cannot be used.
    pub(crate) certificate_error: Option<String>,
}

impl State {
    pub(crate) fn new(local_upstreams: Vec<Upstream>, post_quantum: bool) -> Self {
        Self {
            certs: Certs::new(post_quantum),
            listener_leaf: watch::Sender::default(),
            dns: DnsCache::default(),
            snapshot: watch::Sender::default(),
            policy: watch::Sender::default(),
            local_upstreams: watch::Sender::new(Arc::new(local_upstreams)),
            listeners: watch::Sender::default(),
            failures: Arc::default(),
            telemetry: Arc::default(),
            traffic: Arc::default(),
            delivery: watch::Sender::default(),
            upstreams_error: watch::Sender::default(),
            server_failure: watch::Sender::default(),
            was_ready: AtomicBool::default(),
            is_shutting_down: AtomicBool::default(),
            drained: CancellationToken::new(),
            replaced: CancellationToken::new(),
            others: Vec::new(),
        }
    }

    /// Publishes a new configuration to all components.
    pub(crate) fn publish(&self, snapshot: Snapshot) {
        if let Some(roots) = &snapshot.roots {
            self.certs.set_roots(Arc::clone(roots));
        }
        if let Some(proxy) = &snapshot.proxy {
            self.telemetry.configure(&proxy.service, proxy.http.as_ref());
        }
        // Publish the policy last. Connections wait for it, and then need the proxy's settings.
        let policy = snapshot.policy.clone();
        self.snapshot.send_replace(Arc::new(snapshot));
        self.policy.send_if_modified(|current| mem::replace(current, policy) != *current);
    }

    pub(crate) fn has_no_identity(&self) -> bool {
        self.snapshot.borrow().has_no_identity()
    }

    /// Returns the configured limit for the headers of a request, or 0 for the default.
    pub(crate) fn max_header_bytes(&self) -> u32 {
        let snapshot = self.snapshot.borrow();
        snapshot.proxy.as_ref().and_then(|it| it.http.as_ref()).map_or(0, |it| it.max_header_bytes)
    }
}

/// Waits up to `limit` for `watch` to have a value. Returns `None` on timeout.
pub(crate) async fn wait_until_set<T: Clone>(
    watch: &watch::Sender<Option<T>>,
    limit: Duration,
) -> Option<T> {
    if let Some(value) = &*watch.borrow() {
        return Some(value.clone());
    }
    let mut changes = watch.subscribe();
    let value = tokio::time::timeout(limit, changes.wait_for(Option::is_some)).await;
    value.ok()?.ok()?.clone()
}
