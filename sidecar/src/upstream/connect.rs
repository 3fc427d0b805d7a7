//! Endpoint selection and failover.
//!
//! Until an application has accepted the stream, it is safe to try another instance. If an attempt
//! is slow, a second one starts in parallel. All attempts share one deadline.

use std::{
    io,
    net::IpAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant, SystemTime},
};

use lictor_api::error::chain;
use tokio::time::{Instant as Deadline, timeout, timeout_at};

use super::{
    cluster::{Attempt, Instance, PARALLEL_ATTEMPT_DELAY},
    connection::{self, Timeouts},
    handle::ClusterHandle,
    pool::Connection,
};
use crate::{
    access_log::Record,
    control::state::wait_until_set,
    metrics,
    net::race::{BoxFuture, first_completed},
    outcome::{Class, Outcome},
    tls::certs::Identity,
};

/// A TLS connection that an instance has accepted, and the `Attempt` that counts it toward that
/// instance's load.
///
/// The connection is boxed, because an async function reserves space in its future for every place
/// that the value is moved to.
pub(crate) type EstablishedStream = (Box<Connection>, Attempt);

/// Asks the remote sidecar to accept an application connection, on the TLS connection that
/// [`connect()`] has chosen.
///
/// The caller implements this step, so that it can send the application's first bytes along with
/// the request and save a round trip.
pub(crate) trait StreamOpener {
    /// Sends the `Open` frame and waits until the remote application has accepted the stream. After
    /// an error that is safe to retry, it is called again with another connection.
    fn open(
        &mut self,
        connected: &mut Connection,
        instance: &Instance,
    ) -> impl Future<Output = Result<(), OpenError>> + Send;
}

/// Error returned by [`StreamOpener::open`].
#[derive(Debug)]
pub(crate) enum OpenError {
    /// An intention denies the connection. Every other instance would deny it too.
    Denied,
    /// No data has reached an application. Safe to retry on another instance.
    Unopened(Outcome),
    /// The peer does not support connection reuse. Safe to retry.
    Unsupported,
    /// The peer is an older sidecar, which reaches only its application's default port. No data has
    /// reached the application.
    NoTargetPorts,
    /// The pooled connection is dead. Safe to retry on a new connection.
    Stale,
    /// The connection failed before the response arrived. The application may have received data.
    Unanswered(Outcome),
    /// The downstream or upstream socket failed. The application may have received data.
    Broken(io::Error),
}

/// Picks an instance of `cluster` and opens a stream to it, failing over to other instances.
///
/// First waits for the endpoints and for this sidecar's certificate, each up to the connect
/// timeout. If `only` is set, only the instances at that IP address are tried. The address and
/// identity of the last instance tried are stored in the access log `record`.
pub(crate) async fn connect(
    cluster: &ClusterHandle,
    only: Option<IpAddr>,
    opener: &mut impl StreamOpener,
    record: &mut Record,
) -> Result<EstablishedStream, Outcome> {
    let limit = cluster.limits.connect_timeout;
    let Some(current) = wait_until_set(&cluster.current, limit).await else {
        return Err(Outcome::because(Class::NotReady, "no endpoints known yet"));
    };
    if let Some(reason) = &current.target.unsupported {
        return Err(Outcome::because(Class::Unsupported, reason));
    }
    if current.vacant_since.is_some() {
        cluster.wait_for_instance().await;
    }
    let Some(identity) = wait_until_set(cluster.state.certs.current(), limit).await else {
        return Err(Outcome::because(Class::NotReady, "no certificate yet"));
    };
    let connect = current.target.connect_timeout.unwrap_or(limit);
    let timeouts = Timeouts { connect, handshake: cluster.limits.handshake_timeout };
    FailoverState::new(cluster, identity, timeouts, only).run(opener, record).await
}

/// The state of one [`connect()`] call.
struct FailoverState<'a> {
    cluster: &'a ClusterHandle,
    identity: Arc<Identity>,
    timeouts: Timeouts,
    only: Option<IpAddr>,
    limit: Duration,
    deadline: Deadline,
    tried: Vec<Arc<Instance>>,
    use_pool: bool,
    last_failure: Outcome,
}

impl<'a> FailoverState<'a> {
    fn new(
        cluster: &'a ClusterHandle,
        identity: Arc<Identity>,
        timeouts: Timeouts,
        only: Option<IpAddr>,
    ) -> Self {
        let limit = timeouts.connect + timeouts.handshake;
        Self {
            cluster,
            identity,
            timeouts,
            only,
            limit,
            deadline: Deadline::now() + limit,
            tried: Vec::new(),
            use_pool: true,
            last_failure: Outcome::because(Class::NoEndpoints, "no healthy instance"),
        }
    }

    async fn run(
        mut self,
        opener: &mut impl StreamOpener,
        record: &mut Record,
    ) -> Result<EstablishedStream, Outcome> {
        while let Some((mut connected, attempt)) = self.connect().await {
            record.dst_addr = Some(connected.address);
            record.identity = Some(attempt.instance.spiffe_id.clone());
            let opened = opener.open(&mut connected, &attempt.instance);
            let outcome = match timeout_at(self.deadline, opened).await {
                Ok(Ok(())) => {
                    attempt.succeeded(Instant::now());
                    return Ok((connected, attempt));
                }
                Ok(Err(OpenError::Unsupported)) => {
                    attempt.instance.refuses_reuse.store(true, Relaxed);
                    self.retry_without_pool(&attempt);
                    continue;
                }
                Ok(Err(OpenError::NoTargetPorts)) => {
                    let reason = "the sidecar is too old to reach this port; restart its pod";
                    self.set_last_failure(&attempt.instance, Class::Unsupported, reason);
                    continue;
                }
                Ok(Err(OpenError::Stale)) => {
                    // Stop using pooled connections. Each dead one costs a timeout, so trying
                    // several could exceed the deadline.
                    self.use_pool = false;
                    self.retry_without_pool(&attempt);
                    continue;
                }
                Ok(Err(OpenError::Unopened(outcome))) => {
                    self.record_failure(
                        &attempt,
                        outcome.class,
                        &outcome.reason.unwrap_or_default(),
                    );
                    continue;
                }
                Ok(Err(OpenError::Denied)) => {
                    attempt.succeeded(Instant::now());
                    let reason = "connection denied by intention";
                    return Err(Outcome::because(Class::Denied, reason));
                }
                Ok(Err(OpenError::Broken(error))) => {
                    return Err(Outcome::because(Class::Reset, error));
                }
                Ok(Err(OpenError::Unanswered(outcome))) => outcome,
                Err(_) => {
                    let reason = format_args!("no response within {:?}", self.limit);
                    Outcome::because(Class::ConnectFailed, reason)
                }
            };
            // Do not try another instance, because data that was already sent may have reached the
            // application.
            let reason = outcome.reason.unwrap_or_default();
            self.set_last_failure(&attempt.instance, outcome.class, &reason);
            // Eject the instance only if the connection was new. A pooled connection reaches this
            // point only if the overall deadline was about to expire, which is not the instance's
            // fault.
            if !connected.is_used {
                self.count_failure_toward_ejection(&attempt, &reason);
            }
            return Err(self.last_failure);
        }
        record.dst_addr = self.tried.last().and_then(|instance| {
            let address: IpAddr = instance.host.parse().ok()?;
            Some((address, instance.port).into())
        });
        Err(self.last_failure)
    }

    /// Connects to the next instance. Returns `None` at the deadline, or if none is left to try.
    async fn connect(&mut self) -> Option<(Box<Connection>, Attempt)> {
        let (deadline, limit) = (self.deadline, self.limit);
        if let Ok(connected) = timeout_at(deadline, self.connect_with_parallel_attempts()).await {
            return connected;
        }
        let reason = format_args!("no instance responded within {limit:?}");
        self.last_failure = Outcome::because(Class::ConnectFailed, reason);
        None
    }

    /// Returns the first connection that succeeds. Starts another attempt every
    /// [`PARALLEL_ATTEMPT_DELAY`].
    async fn connect_with_parallel_attempts(&mut self) -> Option<(Box<Connection>, Attempt)> {
        let (cluster, timeouts, use_pool) = (self.cluster, self.timeouts, self.use_pool);
        let identity = Arc::clone(&self.identity);
        let mut attempts: Vec<Attempt> = Vec::new();
        let mut pending: Vec<BoxFuture<'_, Result<Box<Connection>, connection::Error>>> =
            Vec::new();
        loop {
            if let Some(attempt) = cluster.pick(&self.tried, self.only) {
                let instance = Arc::clone(&attempt.instance);
                self.tried.push(Arc::clone(&instance));
                let dns = &cluster.state.dns;
                let connecting = connection::connect(dns, &identity, instance, timeouts, use_pool);
                pending.push(Box::pin(connecting));
                attempts.push(attempt);
            } else if pending.is_empty() {
                return None;
            }
            let Ok((at, result)) =
                timeout(PARALLEL_ATTEMPT_DELAY, first_completed(&mut pending)).await
            else {
                continue;
            };
            let attempt = attempts.swap_remove(at);
            match result {
                Ok(connected) => {
                    self.abandon_attempts(&attempts);
                    return Some((connected, attempt));
                }
                Err(error) if error.is_local() => {
                    self.set_last_failure(&attempt.instance, error.class(), &chain(&error));
                }
                Err(error) => self.record_failure(&attempt, error.class(), &chain(&error)),
            }
        }
    }

    /// Gives up the parallel attempts that were still pending when another attempt succeeded. Slow
    /// attempts count as failures. Their instances may be tried again.
    fn abandon_attempts(&mut self, attempts: &[Attempt]) {
        for attempt in attempts {
            if attempt.is_late(Instant::now()) {
                self.count_failure_toward_ejection(
                    attempt,
                    "no response before another instance connected",
                );
            }
            self.tried.retain(|other| !Arc::ptr_eq(other, &attempt.instance));
        }
    }

    /// Closes an instance's pooled connections and allows the instance to be tried again. Used when
    /// a connection failed although the instance may be healthy.
    fn retry_without_pool(&mut self, attempt: &Attempt) {
        attempt.instance.pool.clear();
        self.tried.retain(|other| !Arc::ptr_eq(other, &attempt.instance));
    }

    fn record_failure(&mut self, attempt: &Attempt, class: Class, reason: &str) {
        self.set_last_failure(&attempt.instance, class, reason);
        self.count_failure_toward_ejection(attempt, reason);
    }

    fn set_last_failure(&mut self, instance: &Instance, class: Class, reason: &str) {
        let Instance { host, port, .. } = instance;
        self.last_failure = Outcome::because(class, format_args!("{host}:{port}: {reason}"));
    }

    /// Counts a failure against the instance, which may eject it from load balancing. Does nothing
    /// if this sidecar's own certificate has expired, because every instance would reject that
    /// certificate.
    fn count_failure_toward_ejection(&self, attempt: &Attempt, reason: &str) {
        if self.identity.leaf().not_after <= SystemTime::now() {
            return;
        }
        let Some(pause) = attempt.failed(Instant::now()) else { return };
        let (service, instance) = (&self.cluster.service, &attempt.instance);
        tracing::warn!(
            dst.service = %service,
            dst.addr = %format_args!("{}:{}", instance.host, instance.port),
            ?pause,
            error = %reason,
            "endpoint ejected"
        );
        metrics::endpoint_failed(service);
    }
}
