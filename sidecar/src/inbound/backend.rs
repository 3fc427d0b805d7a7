//! The instances outside the mesh that one server name of a terminating gateway selects. At a mesh
//! gateway, a backend has the routes of an exported service instead.
//!
//! INVARIANT: the address and port come from the backend's endpoints, never from a client.
//!
//! INVARIANT: a failure to reach any instance has the class [`Class::DialFailed`]. The caller's
//! sidecar then tries another gateway, as it does if an application is down.

mod dialer;
mod forward;
mod tls;

use std::{net::IpAddr, pin::pin, sync::Arc, time::Instant};

use http::{Response, header, request::Parts};
use lictor_l7::{
    headers::remove_sidecar_markers,
    limits::{RequestLimiter, RequestLimits, RequestPermit},
    pool::UpstreamBody,
};
use lictor_sidecar_base::{
    drain::Drain,
    outcome::{Class, Outcome},
    target::Target,
};
use lictor_sidecar_net::dial::AddressScope;
use parking_lot::Mutex;
use rand::RngExt as _;
use tokio_util::sync::CancellationToken;

pub(crate) use self::tls::OriginTls;
use self::{
    dialer::{Dialer, as_dial_failure},
    forward::Forwarding,
};
use super::stream::ApplicationStream;
use crate::{
    config::Limits,
    control::state::State,
    l7::Exchange,
    outbound::Outbound,
    routes::Routes,
    upstream::{
        ClusterHandle, Failover,
        cluster::{Attempt, CallKind, Reply, Selection},
    },
};

/// Default for the number of requests that may wait for a connection. Envoy uses the same value.
const MAX_PENDING_REQUESTS: usize = 1024;

#[derive(Debug)]
pub(crate) struct Backend {
    cluster: Arc<ClusterHandle>,
    /// Set at a mesh gateway.
    pub(crate) export: Option<Arc<Outbound>>,
    settings: Mutex<BackendSettings>,
    /// Counts the HTTP requests or the TCP connections.
    limiter: Arc<RequestLimiter>,
    drain: Drain,
    /// Canceled when the server name is removed. Its mesh connections are then not reused.
    pub(crate) retired: CancellationToken,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct BackendSettings {
    /// `None` for plaintext.
    pub(crate) tls: Option<Arc<OriginTls>>,
    pub(crate) rewrites_host: bool,
    pub(crate) scope: AddressScope,
    /// Only the hash policies apply. The caller's sidecar has applied the rest.
    pub(crate) routes: Option<Arc<Routes>>,
}

/// Counts a TCP connection toward its backend's limit and its instance's load until it is dropped.
pub(super) struct BackendLoad {
    _permit: RequestPermit,
    _attempt: Attempt,
}

impl Backend {
    /// `state` is that of the linked service.
    pub(crate) fn new(service: &str, state: Arc<State>, limits: Limits, drain: Drain) -> Self {
        Self {
            cluster: Arc::new(ClusterHandle::new(service, state, limits, drain.tasks.clone())),
            export: None,
            settings: Mutex::default(),
            limiter: RequestLimiter::new(),
            drain,
            retired: CancellationToken::new(),
        }
    }

    pub(crate) fn for_export(
        service: &str,
        state: Arc<State>,
        limits: Limits,
        drain: Drain,
    ) -> Self {
        let backend = Self::new(service, state, limits, drain.clone());
        let export = Outbound::of_cluster(Arc::clone(&backend.cluster), drain);
        Self { export: Some(Arc::new(export)), ..backend }
    }

    /// Replaces the endpoints and settings. Open connections and running requests are not affected.
    pub(crate) fn update(&self, target: &Arc<Target>, settings: BackendSettings) {
        *self.settings.lock() = settings;
        self.cluster.update(Some(target));
    }

    fn settings(&self) -> BackendSettings {
        self.settings.lock().clone()
    }

    pub(super) fn check_is_routed(&self) -> Result<(), Outcome> {
        // The last routes of an export still serve its closing connections.
        if self.retired.is_cancelled() && self.export.is_none() {
            let reason = "the service is no longer linked, or its subset was removed";
            return Err(Outcome::because(Class::DialFailed, reason));
        }
        Ok(())
    }

    async fn begin(&self, selection: Selection) -> Result<(Failover<'_>, Dialer<'_>), Outcome> {
        self.check_is_routed()?;
        if self.export.is_some() {
            return Err(Outcome::because(Class::Unsupported, "a routed export accepts only HTTP"));
        }
        let failover = Failover::begin(&self.cluster, selection).await.map_err(as_dial_failure)?;
        let BackendSettings { tls, scope, .. } = self.settings();
        let dialer =
            Dialer::new(&self.cluster, &failover, tls.as_deref(), scope, &self.drain).await?;
        Ok((failover, dialer))
    }

    /// Connects to an instance for a TCP stream.
    pub(super) async fn connect(&self) -> Result<(ApplicationStream, BackendLoad), Outcome> {
        let limit = self.cluster.max_connections();
        let permit = self.limiter.admit_without_waiting(limit).map_err(|_| {
            let reason = format_args!("the backend's limit of {limit} connections is reached");
            Outcome::because(Class::TooMany, reason)
        })?;
        let (mut failover, dialer) = self.begin(Selection::default()).await?;
        let connecting = failover.connect(None, |instance| Box::pin(dialer.dial(instance, None)));
        let Some(((stream, _), attempt)) = connecting.await else {
            return Err(as_dial_failure(failover.into_failure()));
        };
        attempt.succeeded(Instant::now());
        // With zero linger, dropping the socket after an error sends a reset.
        drop(stream.tcp().set_zero_linger());
        Ok((stream, BackendLoad { _permit: permit, _attempt: attempt }))
    }

    /// Forwards an authorized request from `client`, within the deadlines of `exchange`.
    pub(super) async fn forward(
        &self,
        head: &mut Parts,
        exchange: &mut Exchange,
        client: IpAddr,
        is_http2: bool,
    ) -> Result<Response<UpstreamBody>, Outcome> {
        let BackendSettings { rewrites_host, routes, .. } = self.settings();
        remove_sidecar_markers(&mut head.headers);
        let route = routes.as_ref().and_then(|routes| routes.find(head));
        let split = route.map(|route| route.draw_split(&mut rand::rng()));
        let hash = split.map(|split| split.hasher.hash(head, client, || rand::rng().random()));
        let hash = hash.unwrap_or_default();
        let selection = Selection { only: None, hash: hash.value, kind: CallKind::Request };
        let Exchange { record, upload, deadlines, permit, .. } = exchange;
        let (cluster, upload) = (&*self.cluster, &*upload);
        let mut forwarding = Forwarding { cluster, head, upload, record, is_http2, rewrites_host };
        let forwarded = {
            let sending = pin!(async {
                *permit = Some(self.limiter.admit(self.request_limits(is_http2)).await?);
                let (failover, dialer) = self.begin(selection).await?;
                forwarding.send(failover, &dialer).await
            });
            deadlines.limit(upload, sending).await
        };
        // An attempt that is still running has timed out.
        if let (Err(_), Some(attempt)) = (&forwarded, &mut forwarding.record.attempt) {
            cluster.record_response(attempt, Reply::ServerError);
        }
        let mut response = forwarded?;
        for cookie in hash.set_cookies {
            response.headers_mut().append(header::SET_COOKIE, cookie);
        }
        Ok(response)
    }

    fn request_limits(&self, is_http2: bool) -> RequestLimits {
        let (target, most) = (self.cluster.target(), self.cluster.limits.max_connections);
        let target = target.as_deref();
        RequestLimits {
            requests: target.and_then(|it| it.max_concurrent_requests).unwrap_or(most).min(most),
            connections: if is_http2 { most } else { self.cluster.max_connections() },
            pending: target.and_then(|it| it.max_pending_requests).unwrap_or(MAX_PENDING_REQUESTS),
        }
    }
}
