//! Sends one HTTP request to the instances of a cluster, with failover and retries.
//!
//! INVARIANT: a request that may have reached an application is sent again only if its route has a
//! matching retry condition.
//!
//! INVARIANT: a response in plaintext or in a backend's own TLS comes from an application, so it
//! loses the sidecars' markers.

use std::{
    net::SocketAddr,
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use http::{HeaderMap, Response, StatusCode, request::Parts};
use lictor_l7::{
    deadlines::{Deadlines, RequestTimeouts},
    headers::{REASON, UNREACHED, build_request, remove_sidecar_markers, set_https_scheme},
    pool::{Lease, SendError, UpstreamBody},
    request_body::ClientBody,
    transport::{InstanceSocket, Socket},
};
use lictor_rules::{RetryConditions, RetryFailure};
use lictor_sidecar_base::{
    drain::Drain,
    outcome::{Class, Outcome},
};
use lictor_sidecar_net::{
    protocol::frame::Stream,
    tls::{Alpn, certs::Identity},
};
use lictor_sidecar_telemetry::requests::RequestRecord;
use rand::RngExt as _;

use super::router::HttpCluster;
use crate::{
    control::state::State,
    l7::InstanceTrust,
    upstream::{
        Failover,
        cluster::{Attempt, Instance, Reply, Selection},
        connection::{self, Connected, Purpose, Timeouts},
        origin::{BackendTls, HttpVersion},
        pool::Connection,
        request_result::{ClosedConnection, GRPC_STATUS, StaleConnections},
    },
};

/// One request on its way to a cluster.
pub(super) struct Forwarding<'a> {
    pub(super) head: &'a Parts,
    pub(super) upload: &'a ClientBody,
    pub(super) record: &'a mut RequestRecord,
    /// The attempt that is running, or that has produced the response.
    pub(super) attempt: &'a mut Option<Attempt>,
    pub(super) cluster: &'a HttpCluster,
    pub(super) selection: Selection,
    pub(super) is_http2: bool,
    pub(super) drain: &'a Drain,
    /// The timeout of the last attempt, which also covers its response body.
    pub(super) attempt_deadlines: Option<Box<Deadlines>>,
}

type Forwarded = Result<Response<UpstreamBody>, Outcome>;

impl Forwarding<'_> {
    /// Sends the request, and retries it as `conditions` and the retry budget allow.
    pub(super) async fn send_with_retries(
        &mut self,
        conditions: Option<&RetryConditions>,
    ) -> Forwarded {
        let (mut retries, mut failed) = (0, Vec::new());
        loop {
            let (result, is_safe_timeout) =
                match conditions.and_then(RetryConditions::attempt_timeout) {
                    None => (self.send_until_delivered(&mut failed).await, false),
                    Some(limit) => Box::pin(self.send_within(limit, &mut failed)).await,
                };
            let has_budget = || self.cluster.limiter.take_retry(Instant::now());
            let Some(conditions) = conditions.filter(|conditions| {
                retries < conditions.max_retries()
                    && (is_safe_timeout || is_retriable(conditions, &result))
                    && self.upload.abort_for_retry(has_budget)
            }) else {
                return result;
            };
            if let Ok(response) = result {
                response.into_body().discard();
            }
            failed.extend(self.attempt.take().map(|attempt| Arc::clone(&attempt.instance)));
            self.record.count_retry();
            let pause = conditions.pause(retries, rand::rng().random());
            Box::pin(tokio::time::sleep(pause)).await;
            retries += 1;
        }
    }

    /// Makes one attempt with a timeout. Also returns whether the attempt has timed out although
    /// its method has no effects, so that a retry is safe.
    async fn send_within(
        &mut self,
        limit: Duration,
        failed: &mut Vec<Arc<Instance>>,
    ) -> (Forwarded, bool) {
        let (mut deadlines, upload) = (Deadlines::default(), self.upload);
        let total_setting = "timeouts.backendRequest";
        deadlines.start(RequestTimeouts { total: limit, total_setting, ..<_>::default() });
        let result = deadlines.limit(upload, pin!(self.send_until_delivered(failed))).await;
        let has_expired = result.as_ref().is_err_and(|error| error.class == Class::RequestTimeout);
        if has_expired && let Some(mut attempt) = self.attempt.take() {
            self.cluster.handle.record_response(&mut attempt, Reply::ServerError);
            failed.push(Arc::clone(&attempt.instance));
        }
        self.attempt_deadlines = Some(Box::new(deadlines));
        (result, has_expired && self.head.method.is_safe())
    }

    /// Tries instances until the request may have reached an application. `failed` has the instances
    /// that have failed this request, from first to last.
    async fn send_until_delivered(&mut self, failed: &mut Vec<Arc<Instance>>) -> Forwarded {
        let handle = &*self.cluster.handle;
        let mut failover = Failover::begin(handle, self.selection).await.map_err(|outcome| {
            // The status of an unsupported request would blame the application.
            let is_unsupported = outcome.class == Class::Unsupported;
            if is_unsupported { Outcome { class: Class::NoEndpoints, ..outcome } } else { outcome }
        })?;
        failover.avoid(failed);
        let mut stale_connections = StaleConnections::default();
        while let Some((lease, attempt)) = self.lease_connection(&mut failover).await {
            let Some(body) = self.upload.begin_attempt() else { break };
            let mut request = build_request(self.head, self.is_http2, body)?;
            if self.is_http2 && handle.tls.is_some() {
                set_https_scheme(&mut request);
            }
            let is_reused = lease.is_reused;
            self.record.set_destination(lease.address());
            self.record.set_peer(handle.peer(Some(&attempt.instance)));
            self.record.set_gateway(attempt.instance.gateway.clone());
            self.attempt.insert(attempt).send_request(Instant::now());
            let mut sent = lease.send(request).await;
            let Some(mut attempt) = self.attempt.take() else { break };
            let is_application = attempt.instance.is_plaintext() || handle.tls.is_some();
            if is_application && let Ok(response) = &mut sent {
                remove_sidecar_markers(response.headers_mut());
            }
            match sent {
                Ok(response) if response.headers().contains_key(UNREACHED) => {
                    let reason = response.headers().get(REASON).and_then(|it| it.to_str().ok());
                    let is_down = reason.is_none_or(|it| it == Class::DialFailed.as_str());
                    let class = if is_down { Class::DialFailed } else { Class::TooMany };
                    let reason =
                        format!("the request was not delivered ({})", reason.unwrap_or_default());
                    failover.record_failure(&attempt, class, &reason);
                    response.into_body().discard();
                }
                Ok(response) => {
                    attempt.succeeded(Instant::now());
                    handle.record_response(&mut attempt, Reply::of(&response));
                    *self.attempt = Some(attempt);
                    return Ok(response);
                }
                Err(SendError { is_unreached, reason }) => {
                    if let Some(failure) = self.upload.take_failure() {
                        return Err(failure);
                    }
                    failover.set_last_failure(&attempt.instance, Class::UpstreamReset, &reason);
                    if !is_unreached {
                        handle.record_response(&mut attempt, Reply::ServerError);
                        failed.push(Arc::clone(&attempt.instance));
                        break;
                    }
                    let is_http2_application = is_application && self.is_http2;
                    let closed = ClosedConnection { is_reused, is_http2_application };
                    stale_connections.record(&mut failover, &attempt, closed, &reason);
                }
            }
            if !self.upload.abort_for_retry(|| true) {
                break;
            }
        }
        self.record.set_peer(handle.peer(failover.last_instance()));
        self.record.set_gateway(failover.last_instance().and_then(|it| it.gateway.clone()));
        let failure = self.upload.take_failure().unwrap_or_else(|| failover.into_failure());
        // The record keeps its first failure, so only the log gets the longer reason.
        if let Some(logged) = handle.add_remote_problem(&failure) {
            self.record.fail(logged);
        }
        Err(failure)
    }

    /// Picks the next instance, and returns a pooled or a new connection to it.
    async fn lease_connection(&mut self, failover: &mut Failover<'_>) -> Option<(Lease, Attempt)> {
        let first = failover.pick()?;
        if let Some(lease) =
            first.instance.pools.current().http.take(self.is_http2, &failover.identity)
        {
            return Some((lease, first));
        }
        let dialer = Dialer {
            state: &self.cluster.handle.state,
            tls: self.cluster.handle.tls.as_deref(),
            identity: Arc::clone(&failover.identity),
            timeouts: failover.timeouts,
            is_http2: self.is_http2,
            drain: self.drain,
        };
        Box::pin(failover.connect(Some(first), |instance| Box::pin(dialer.lease(instance)))).await
    }
}

fn is_retriable(conditions: &RetryConditions, result: &Forwarded) -> bool {
    match result {
        Ok(response) => {
            let is_reset = || {
                let reason = response.headers().get(REASON);
                reason.is_some_and(|reason| reason == Class::UpstreamReset.as_str())
            };
            conditions.retries_response(response.status(), response.headers())
                || is_reset() && conditions.retries_failure(RetryFailure::Reset)
        }
        Err(outcome) => match outcome.class {
            Class::UpstreamReset => conditions.retries_failure(RetryFailure::Reset),
            Class::ConnectFailed | Class::HandshakeFailed | Class::IdentityRefused => {
                conditions.retries_failure(RetryFailure::Connect)
            }
            // COMPAT: with Envoy, an application that is down is a response of its proxy, with
            // status 503 or the gRPC status UNAVAILABLE.
            Class::DialFailed => {
                let unavailable = HeaderMap::from_iter([(GRPC_STATUS, 14.into())]);
                conditions.retries_failure(RetryFailure::Connect)
                    || conditions.retries_response(StatusCode::SERVICE_UNAVAILABLE, &unavailable)
            }
            _ => false,
        },
    }
}

/// Opens HTTP connections to instances.
struct Dialer<'a> {
    state: &'a State,
    tls: Option<&'a BackendTls>,
    identity: Arc<Identity>,
    timeouts: Timeouts,
    is_http2: bool,
    drain: &'a Drain,
}

impl Dialer<'_> {
    async fn lease(&self, instance: Arc<Instance>) -> Result<Lease, connection::Error> {
        let (dial, limit) = (self.dial(Arc::clone(&instance)), self.timeouts.response);
        instance
            .pools
            .current()
            .http
            .take_or_open(self.is_http2, &self.identity, self.drain, limit, dial)
            .await
    }

    async fn dial(
        &self,
        instance: Arc<Instance>,
    ) -> Result<(Socket, SocketAddr), connection::Error> {
        let (dns, timeouts) = (&*self.state.dns, self.timeouts);
        if let Some(tls) = self.tls {
            let version = Some(HttpVersion::new(self.is_http2));
            let dialed = Box::pin(tls.dial((dns, &self.identity), instance, timeouts, version));
            let (stream, address, sidecar) = dialed.await?;
            let trust = sidecar.map(|peer| InstanceTrust::watch(peer, self.state));
            return Ok((Socket::Origin(stream, trust), address));
        }
        let port = instance.other_port();
        let (purpose, kind) = match port {
            Some(_) => (Purpose::InStream, Stream::Http),
            None if self.is_http2 => (Purpose::Http(Alpn::Http2), Stream::Single),
            None => (Purpose::Http(Alpn::Http1), Stream::Single),
        };
        let connected = connection::connect(dns, &self.identity, instance, timeouts, purpose);
        let mut connected = match connected.await? {
            Connected::Mesh(connected) => connected,
            Connected::Plaintext(socket) => return Ok((Socket::Application(socket.0), socket.1)),
        };
        connection::open_stream(&mut connected, kind, port, timeouts).await?;
        let Connection { stream, peer, address, .. } = *connected;
        let trust = InstanceTrust::watch(peer, self.state);
        Ok((Socket::Instance(Box::new(InstanceSocket { stream, trust })), address))
    }
}
