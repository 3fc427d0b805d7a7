//! Picks the instances for one connection or request, and connects to the first that responds.
//!
//! If an attempt is slow, another one starts in parallel. The attempts at one target share a
//! deadline.
//!
//! INVARIANT: only a failure or a timeout leads to a failover target. It may be a standby, which
//! must get no writes merely because it is closer.

use std::{
    mem,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use lictor_api::error::chain;
use lictor_sidecar_base::{
    outcome::{Class, Outcome},
    race::{BoxFuture, first_completed},
};
use lictor_sidecar_net::tls::certs::Identity;
use lictor_sidecar_telemetry::metrics;
use tokio::time::{Instant as Deadline, timeout_at};

use super::{
    cluster::{Attempt, Instance, Scope, Selection},
    connection::{self, Timeouts},
    handle::ClusterHandle,
    probe,
};
use crate::control::state::wait_until_set;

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
    scope: Scope,
    has_failed_over: bool,
    /// The number and total duration of the attempts that have found no application.
    gateway_retries: (u8, Duration),
}

/// Attempts without a result. Those that remain on drop are probed.
struct PendingAttempts<'a> {
    cluster: &'a ClusterHandle,
    timeouts: Timeouts,
    attempts: Vec<Attempt>,
}

impl Drop for PendingAttempts<'_> {
    fn drop(&mut self) {
        for attempt in &self.attempts {
            probe::after_drop(self.cluster, &attempt.instance, self.timeouts);
        }
    }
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
        Ok(Self {
            cluster,
            identity,
            timeouts,
            deadline: Deadline::now() + timeouts.total(),
            selection,
            tried: Vec::new(),
            avoided: Vec::new(),
            last_failure: None,
            scope: Scope::All,
            has_failed_over: false,
            gateway_retries: Default::default(),
        })
    }

    /// Prefers other instances to those that have already failed this request.
    pub(crate) fn avoid(&mut self, failed: &[Arc<Instance>]) {
        self.avoided = failed.to_vec();
    }

    /// Starts an attempt at the next instance. Returns `None` if none is left to try.
    pub(crate) fn pick(&mut self) -> Option<Attempt> {
        self.pick_in(self.scope)
    }

    fn pick_in(&mut self, scope: Scope) -> Option<Attempt> {
        let other = self.cluster.pick_other(&self.tried, &self.avoided, self.selection);
        let attempt = other.or_else(|| self.cluster.pick(&self.tried, self.selection, scope))?;
        if attempt.is_failover && !mem::replace(&mut self.has_failed_over, true) {
            self.deadline = Deadline::now() + self.timeouts.total();
            self.gateway_retries = Default::default();
            self.cluster.record_failover(self.last_failure.as_ref());
            if self.tried.iter().any(|instance| instance.health().awaits_probe()) {
                probe::untried_instances(self.cluster, self.timeouts);
            }
        }
        self.tried.push(Arc::clone(&attempt.instance));
        Some(attempt)
    }

    /// Starts an attempt that runs in parallel with `pending`.
    fn pick_beside(&mut self, pending: &[Attempt]) -> Option<Attempt> {
        let mut promising = pending.iter().filter(|it| !it.instance.health().awaits_probe());
        match promising.next() {
            // A hash names one instance, so a slow attempt is no reason to choose another.
            Some(_) if self.selection.hash.is_some() => None,
            Some(_) if !self.has_failed_over => self.pick_in(Scope::ActiveTarget),
            _ => self.pick(),
        }
    }

    /// Connects to the instance of `first`, or to a later one. Returns `None` at the deadline, if
    /// no instance is left to try, or if an intention denies the connection.
    pub(crate) async fn connect<'b, T>(
        &mut self,
        mut first: Option<Attempt>,
        dial: impl Fn(Arc<Instance>) -> Dialing<'b, T>,
    ) -> Option<(T, Attempt)> {
        let (cluster, timeouts) = (self.cluster, self.timeouts);
        if first.is_some() {
            // An HTTP request may have spent its time on an upload that an instance then refused.
            self.deadline = self.deadline.max(Deadline::now() + timeouts.connect);
        }
        let mut pending = PendingAttempts { cluster, timeouts, attempts: Vec::new() };
        let (attempts, mut dials) = (&mut pending.attempts, Vec::new());
        loop {
            if first.is_none() && Deadline::now() >= self.deadline {
                dials.clear();
                first = Some(self.expire(attempts)?);
            }
            if let Some(attempt) = first.take().or_else(|| self.pick_beside(attempts)) {
                dials.push(dial(Arc::clone(&attempt.instance)));
                attempts.push(attempt);
            }
            let Some(Attempt { instance, .. }) = attempts.last() else {
                // The upstream may have lost its last instance since this connection began.
                if self.cluster.grace_period_left(Instant::now()).is_zero() {
                    return None;
                }
                _ = timeout_at(self.deadline, Box::pin(self.cluster.wait_for_instance())).await;
                continue;
            };
            let late = self.deadline.min(Deadline::now() + instance.expected_response_time());
            let Ok((at, result)) = timeout_at(late, first_completed(&mut dials)).await else {
                continue;
            };
            let attempt = attempts.swap_remove(at);
            match result {
                Ok(connected) => {
                    self.abandon_attempts(attempts, &attempt);
                    return Some((connected, attempt));
                }
                Err(error @ connection::Error::Denied) => {
                    self.last_failure = Some(Outcome::because(Class::Denied, error));
                    return None;
                }
                // A refused ClientHello may have an unknown name, which is its sender's fault.
                Err(error)
                    if error.is_local() || matches!(error, connection::Error::HelloRefused) =>
                {
                    self.set_last_failure(&attempt.instance, error.class(), &chain(&error));
                }
                Err(error) => self.record_failure(&attempt, error.class(), &chain(&error)),
            }
        }
    }

    /// Fails the pending attempts at the deadline. Returns an attempt at a backup instance, unless
    /// the backup has had its own deadline.
    fn expire(&mut self, attempts: &mut Vec<Attempt>) -> Option<Attempt> {
        let reason = format!("no instance responded within {:?}", self.timeouts.total());
        for attempt in attempts.drain(..).filter(|attempt| attempt.is_late(Instant::now())) {
            self.count_failure_toward_ejection(&attempt, &reason);
        }
        match self.last_instance().filter(|it| it.gateway.is_some()).cloned() {
            Some(gateway) => self.set_last_failure(&gateway, Class::ConnectFailed, &reason),
            None => self.last_failure = Some(Outcome::because(Class::ConnectFailed, reason)),
        }
        if self.has_failed_over || mem::replace(&mut self.scope, Scope::Backup) == Scope::Backup {
            return None;
        }
        self.avoided.clear();
        self.deadline = Deadline::now() + self.timeouts.total();
        self.pick()
    }

    /// Gives up the attempts that are still pending after `winner` has succeeded. Keeps only the
    /// late ones that it has overtaken, which count as failures. All instances may be tried again.
    fn abandon_attempts(&mut self, attempts: &mut Vec<Attempt>, winner: &Attempt) {
        attempts.iter().for_each(|attempt| self.allow_again(attempt));
        attempts.retain(|attempt| attempt.began < winner.began && attempt.is_late(Instant::now()));
        for attempt in attempts {
            self.eject(attempt, "no response before another instance connected");
            probe::after_overtaking(self.cluster, &attempt.instance, self.timeouts);
        }
    }

    /// Allows an instance to be tried again, because it may be healthy although its attempt failed.
    pub(crate) fn allow_again(&mut self, attempt: &Attempt) {
        self.tried.retain(|other| !Arc::ptr_eq(other, &attempt.instance));
    }

    /// [`Class::TooMany`] means that the instance is overloaded. Its mesh gateway gets no retries,
    /// because their handshakes would add to the load.
    pub(crate) fn record_failure(&mut self, attempt: &Attempt, class: Class, reason: &str) {
        // As the result of a call, that class would blame this proxy's own limit.
        let result = if class == Class::TooMany { Class::DialFailed } else { class };
        self.set_last_failure(&attempt.instance, result, reason);
        // This class comes from an instance's sidecar, so a mesh gateway before it works.
        if class == Class::DialFailed && self.take_gateway_retry(attempt) {
            return self.allow_again(attempt);
        }
        self.count_failure_toward_ejection(attempt, reason);
    }

    /// Returns whether the call may look for another application behind the same mesh gateway. All
    /// such retries together take about the connect timeout at most.
    fn take_gateway_retry(&mut self, attempt: &Attempt) -> bool {
        let limit = attempt.avoid_instance_behind_gateway(Instant::now());
        let (count, time) = &mut self.gateway_retries;
        (*count, *time) = (count.saturating_add(1), *time + attempt.began.elapsed());
        let may_retry = *count <= limit && *time < self.timeouts.connect;
        if !may_retry {
            attempt.instance.pools.set_outage(true);
        }
        may_retry
    }

    pub(crate) fn set_last_failure(&mut self, instance: &Instance, class: Class, reason: &str) {
        self.last_failure = Some(Outcome::because(class, format_args!("{instance}: {reason}")));
    }

    pub(super) fn count_failure_toward_ejection(&self, attempt: &Attempt, reason: &str) {
        self.eject(attempt, reason);
        if self.timeouts.is_timeout(attempt.began.elapsed()) {
            probe::after_timeout(self.cluster, &attempt.instance, self.timeouts);
        }
    }

    /// Counts a failure against the instance, which may eject it from load balancing. Does nothing
    /// if this sidecar's own certificate has expired, because every sidecar would reject that
    /// certificate.
    fn eject(&self, attempt: &Attempt, reason: &str) {
        if !attempt.instance.is_plaintext() && self.identity.leaf().not_after <= SystemTime::now() {
            return;
        }
        let Some(pause) = attempt.failed(Instant::now()) else { return };
        let (service, instance) = (self.cluster.service_label(), &attempt.instance);
        tracing::warn!(
            dst.service = %service,
            dst.addr = %lictor_api::names::join_host_port(&instance.host, instance.port),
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
    pub(crate) fn last_address(&self) -> Option<SocketAddr> {
        let instance = self.last_instance()?;
        Some((instance.host.parse::<IpAddr>().ok()?, instance.port).into())
    }

    pub(crate) fn into_failure(self) -> Outcome {
        let no_endpoints = || Outcome::because(Class::NoEndpoints, "no healthy instance");
        self.last_failure.unwrap_or_else(no_endpoints)
    }
}

#[cfg(test)]
mod tests;
