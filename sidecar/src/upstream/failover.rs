//! Picks the instances for one connection or request, and connects to the first that responds.
//!
//! If an attempt is slow, a second one starts in parallel. All attempts share one deadline.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use lictor_api::error::chain;
use tokio::time::{Instant as Deadline, timeout, timeout_at};

use super::{
    cluster::{Attempt, Instance, PARALLEL_ATTEMPT_DELAY, Selection},
    connection::{self, Timeouts},
    handle::ClusterHandle,
};
use crate::{
    control::state::wait_until_set,
    metrics,
    net::race::{BoxFuture, first_completed},
    outcome::{Class, Outcome},
    tls::certs::Identity,
};

/// A pending connection to one instance.
pub(crate) type Dialing<'a, T> = BoxFuture<'a, Result<T, connection::Error>>;

/// The attempts of one connection or request.
pub(crate) struct Failover<'a> {
    cluster: &'a ClusterHandle,
    pub(crate) identity: Arc<Identity>,
    pub(crate) timeouts: Timeouts,
    pub(super) deadline: Deadline,
    selection: Selection,
    tried: Vec<Arc<Instance>>,
    /// Instances that are picked only if no other is ready.
    avoided: Vec<Arc<Instance>>,
    last_failure: Option<Outcome>,
}

impl<'a> Failover<'a> {
    /// Waits for the endpoints and for this sidecar's certificate, each up to the connect timeout.
    pub(crate) async fn begin(
        cluster: &'a ClusterHandle,
        selection: Selection,
    ) -> Result<Self, Outcome> {
        let limit = cluster.limits.connect_timeout;
        let Some(mut current) = wait_until_set(&cluster.current, limit).await else {
            return Err(Outcome::because(Class::NotReady, "no endpoints known yet"));
        };
        if !current.pending_wait_left(Instant::now()).is_zero() {
            Box::pin(cluster.wait_for_pending_targets()).await;
            current = cluster.current().unwrap_or(current);
        }
        if let Some(reason) = &current.target.unsupported {
            return Err(Outcome::because(Class::Unsupported, reason));
        }
        if current.vacant_since.is_some() {
            Box::pin(cluster.wait_for_instance()).await;
        }
        let Some(identity) = wait_until_set(cluster.state.certs.current(), limit).await else {
            return Err(Outcome::because(Class::NotReady, "no certificate yet"));
        };
        // COMPAT: as in Envoy, an upstream's connect timeout also limits the TLS handshake.
        let own = current.target.connect_timeout;
        let response = cluster.limits.handshake_timeout;
        let handshake = response.min(own.unwrap_or(Duration::MAX));
        let timeouts = Timeouts { connect: own.unwrap_or(limit), handshake, response };
        let deadline = Deadline::now() + timeouts.total();
        let (tried, avoided, last_failure) = (Vec::new(), Vec::new(), None);
        Ok(Self { cluster, identity, timeouts, deadline, selection, tried, avoided, last_failure })
    }

    /// Prefers other instances to those that have already failed this request.
    pub(crate) fn avoid(&mut self, failed: &[Arc<Instance>]) {
        self.avoided = failed.to_vec();
    }

    /// Starts an attempt at the next instance. Returns `None` if none is left to try.
    pub(crate) fn pick(&mut self) -> Option<Attempt> {
        let other = self.cluster.pick_other(&self.tried, &self.avoided, self.selection);
        let attempt = other.or_else(|| self.cluster.pick(&self.tried, self.selection))?;
        self.tried.push(Arc::clone(&attempt.instance));
        Some(attempt)
    }

    /// Connects to the instance of `first`, or to a later one. Returns `None` at the deadline, if
    /// no instance is left to try, or if an intention denies the connection.
    pub(crate) async fn connect<'b, T>(
        &mut self,
        first: Option<Attempt>,
        dial: impl Fn(Arc<Instance>) -> Dialing<'b, T>,
    ) -> Option<(T, Attempt)> {
        let deadline = self.deadline;
        if let Ok(connected) = timeout_at(deadline, self.connect_in_parallel(first, dial)).await {
            return connected;
        }
        let reason = format!("no instance responded within {:?}", self.timeouts.total());
        match self.last_instance().filter(|it| it.gateway.is_some()).cloned() {
            Some(gateway) => self.set_last_failure(&gateway, Class::ConnectFailed, &reason),
            None => self.last_failure = Some(Outcome::because(Class::ConnectFailed, reason)),
        }
        None
    }

    /// Returns the first connection that succeeds. Starts another attempt every
    /// [`PARALLEL_ATTEMPT_DELAY`].
    async fn connect_in_parallel<'b, T>(
        &mut self,
        mut first: Option<Attempt>,
        dial: impl Fn(Arc<Instance>) -> Dialing<'b, T>,
    ) -> Option<(T, Attempt)> {
        let (mut attempts, mut pending) = (Vec::new(), Vec::new());
        loop {
            // A hash names one instance, so a slow attempt is no reason to choose another.
            let may_pick = pending.is_empty() || self.selection.hash.is_none();
            if let Some(attempt) = first.take().or_else(|| may_pick.then(|| self.pick())?) {
                pending.push(dial(Arc::clone(&attempt.instance)));
                attempts.push(attempt);
            } else if pending.is_empty() {
                // The upstream may have lost its last instance since this connection began.
                if self.cluster.grace_period_left(Instant::now()).is_zero() {
                    return None;
                }
                Box::pin(self.cluster.wait_for_instance()).await;
                continue;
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
                Err(error @ connection::Error::Denied) => {
                    self.last_failure = Some(Outcome::because(Class::Denied, error));
                    return None;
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
                let reason = "no response before another instance connected";
                self.count_failure_toward_ejection(attempt, reason);
            }
            self.allow_again(attempt);
        }
    }

    /// Allows an instance to be tried again, because it may be healthy although its attempt failed.
    pub(crate) fn allow_again(&mut self, attempt: &Attempt) {
        self.tried.retain(|other| !Arc::ptr_eq(other, &attempt.instance));
    }

    pub(crate) fn record_failure(&mut self, attempt: &Attempt, class: Class, reason: &str) {
        self.set_last_failure(&attempt.instance, class, reason);
        self.count_failure_toward_ejection(attempt, reason);
    }

    pub(crate) fn set_last_failure(&mut self, instance: &Instance, class: Class, reason: &str) {
        let Instance { host, port, .. } = instance;
        let reason = match instance.gateway_name() {
            Some(name) => format!("gateway {name:?} at {host}:{port}: {reason}"),
            None => format!("{host}:{port}: {reason}"),
        };
        self.last_failure = Some(Outcome { class, reason: Some(reason) });
    }

    /// Counts a failure against the instance, which may eject it from load balancing. Does nothing
    /// if this sidecar's own certificate has expired, because every sidecar would reject that
    /// certificate.
    pub(super) fn count_failure_toward_ejection(&self, attempt: &Attempt, reason: &str) {
        if !attempt.instance.is_plaintext() && self.identity.leaf().not_after <= SystemTime::now() {
            return;
        }
        let Some(pause) = attempt.failed(Instant::now()) else { return };
        let (service, instance) = (self.cluster.service(), &attempt.instance);
        tracing::warn!(
            dst.service = %service,
            dst.addr = %format_args!("{}:{}", instance.host, instance.port),
            dst.gateway = instance.gateway_name(),
            ?pause,
            error = %reason,
            "endpoint ejected"
        );
        metrics::endpoint_failed(&service);
    }

    pub(crate) fn last_instance(&self) -> Option<&Arc<Instance>> {
        self.tried.last()
    }

    /// Returns the address of the instance that was tried last.
    pub(super) fn last_address(&self) -> Option<SocketAddr> {
        let instance = self.last_instance()?;
        Some((instance.host.parse::<IpAddr>().ok()?, instance.port).into())
    }

    pub(crate) fn into_failure(self) -> Outcome {
        let no_endpoints = || Outcome::because(Class::NoEndpoints, "no healthy instance");
        self.last_failure.unwrap_or_else(no_endpoints)
    }
}
