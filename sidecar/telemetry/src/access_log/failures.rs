//! Remembers the last failed connection or request between this service and each other service, for
//! `lictor explain` and the web UI.
//!
//! The standing problems of a terminating gateway's linked services are kept apart, so that newer
//! failures cannot evict them.
//!
//! The list names peers, so it goes only to the admin listener and, in status reports, to the
//! servers.
//!
//! INVARIANT: all unauthenticated peers share one entry, so they cannot evict the failures of other
//! peers.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};

use lictor_api::{SpiffeId, failure::LINK_UNUSABLE};
use lictor_runtime::clock::unix_now;
use lictor_runtime::log_throttle::LogThrottle;
use lictor_sidecar_base::outcome::{Class, FailureCause, Outcome, Side};
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use tokio::sync::watch;

/// COMPAT: log filters select this target.
const LOG_TARGET: &str = "lictor_sidecar::access_log::failures";

/// Maximum number of entries. The oldest is evicted first.
const MAX_FAILURES: usize = 64;
/// This many plaintext callers get a log line of their own in each period.
const MAX_LOGGED_CALLERS: usize = 100;
const CALLER_LOG_PERIOD: Duration = Duration::from_secs(10);

/// Where a standing problem of a linked service was found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemSource {
    Servers,
    TlsFiles,
}

/// Standing problems by source and service name.
type LinkProblems = BTreeMap<ProblemSource, BTreeMap<String, String>>;

pub type FailureTexts = BTreeSet<(String, &'static str, String)>;

/// One failed connection or request.
#[derive(Debug)]
pub struct Failure {
    pub unix_seconds: u64,
    pub side: Side,
    /// The destination service. For inbound connections, this is the sidecar's own service.
    pub service: String,
    /// The address of the other sidecar, if known.
    peer: Option<SocketAddr>,
    /// The SPIFFE ID of the other sidecar, or an empty string if it is unknown.
    pub identity: String,
    /// The datacenter of the other service, or an empty string for the sidecar's own.
    datacenter: String,
    pub class: Class,
    pub cause: FailureCause,
    /// The TLS server name for which a gateway has no route, or an empty string.
    pub server_name: String,
    pub error: String,
}

/// The known properties of the other side of a failed call.
#[derive(Debug, Clone, Copy, Default)]
pub struct FailedPeer<'a> {
    pub address: Option<SocketAddr>,
    pub identity: Option<&'a SpiffeId>,
    /// `None` for the sidecar's own datacenter.
    pub datacenter: Option<&'a str>,
    pub server_name: Option<&'a str>,
}

impl Failure {
    /// Returns the fields that identify an entry. A new failure replaces an older failure with the
    /// same key. A degraded state has its own entry, so that failed calls do not hide it.
    fn key(&self) -> (Side, &str, &str, &str, Option<Class>) {
        (
            self.side,
            &self.service,
            &self.identity,
            &self.datacenter,
            Some(self.class).filter(|class| {
                matches!(class, Class::FailedOver | Class::InstanceAvoided | Class::NoCallerAddress)
            }),
        )
    }

    fn to_json(&self, reporter: &str) -> Value {
        json!({
            "Reporter": reporter,
            "TimestampSeconds": self.unix_seconds,
            "Side": self.side.as_str(),
            "Service": self.service,
            "Peer": self.peer.map(|peer| peer.to_string()).unwrap_or_default(),
            "Identity": self.identity,
            "PeerDatacenter": self.datacenter,
            "Result": self.class.as_str(),
            "Error": self.error,
            "Cause": self.cause.as_str(),
            "ServerName": self.server_name,
        })
    }
}

/// Recent failures, and the throttle for their log lines.
#[derive(Debug, Default)]
pub struct Failures {
    /// Ordered from oldest to newest.
    last: watch::Sender<VecDeque<Failure>>,
    link_problems: Mutex<LinkProblems>,
    /// Limits the rate of log lines separately for each result.
    pub(crate) log_throttle: LogThrottle,
    logged_callers: Mutex<Vec<(IpAddr, Instant)>>,
}

impl Failures {
    /// Returns whether a caller is exempt from the throttle, so that a busy one cannot hide it.
    pub(super) fn take_caller_line(&self, address: IpAddr, now: Instant) -> bool {
        let mut logged = self.logged_callers.lock();
        logged.retain(|(_, at)| now < *at + CALLER_LOG_PERIOD);
        let is_due = logged.len() < MAX_LOGGED_CALLERS && logged.iter().all(|it| it.0 != address);
        logged.extend(is_due.then_some((address, now)));
        is_due
    }

    /// Stores `outcome` if it is a failure.
    pub fn record_failure(
        &self,
        side: Side,
        service: &str,
        peer: FailedPeer<'_>,
        outcome: &Outcome,
    ) {
        if !outcome.class.is_failure() {
            return;
        }
        let failure = Failure {
            unix_seconds: unix_now(),
            side,
            service: service.to_owned(),
            peer: peer.address,
            identity: peer.identity.map(ToString::to_string).unwrap_or_default(),
            datacenter: peer.datacenter.unwrap_or_default().to_owned(),
            class: outcome.class,
            cause: outcome.cause,
            server_name: peer.server_name.unwrap_or_default().to_owned(),
            error: outcome.reason.clone().unwrap_or_default(),
        };
        self.last.send_modify(|last| {
            last.retain(|other| other.key() != failure.key());
            if last.len() == MAX_FAILURES {
                last.pop_front();
            }
            last.push_back(failure);
        });
    }

    /// Returns whether an inbound call has failed with `cause` within `period`.
    pub fn has_recent_inbound(&self, cause: FailureCause, period: Duration) -> bool {
        let oldest = unix_now().saturating_sub(period.as_secs());
        let is_recent = |it: &Failure| it.side == Side::Inbound && it.unix_seconds >= oldest;
        self.last.borrow().iter().any(|it| it.cause == cause && is_recent(it))
    }

    /// Removes the inbound failures of `service`.
    pub fn forget_inbound(&self, service: &str) {
        self.last.send_if_modified(|last| {
            let count = last.len();
            last.retain(|it| it.side != Side::Inbound || it.service != service);
            last.len() != count
        });
    }

    /// Replaces the standing problems from `source`, and logs the new ones. Removes the failures
    /// that quote a resolved problem.
    pub fn set_link_problems(&self, source: ProblemSource, new: BTreeMap<String, String>) {
        let old = mem::replace(self.lock_link_problems().entry(source).or_default(), new.clone());
        if old == new {
            return;
        }
        for (service, problem) in &new {
            if old.get(service) != Some(problem) {
                tracing::warn!(
                    target: LOG_TARGET,
                    service = service.as_str(),
                    problem = problem.as_str(),
                    "linked service cannot be used, rejecting its connections"
                );
            }
        }
        let resolved = old.iter().filter(|(service, problem)| new.get(*service) != Some(*problem));
        let resolved: BTreeSet<&str> = resolved.map(|(_, problem)| problem.as_str()).collect();
        self.last.send_modify(|last| {
            last.retain(|it| !resolved.iter().any(|problem| it.error.contains(*problem)));
        });
    }

    /// Returns up to `limit` linked services with their standing problems.
    pub fn link_problems(&self, limit: usize) -> Vec<(String, String)> {
        let problems = self.lock_link_problems();
        let first = problems.values().flatten().take(limit);
        first.map(|(service, problem)| (service.clone(), problem.clone())).collect()
    }

    fn lock_link_problems(&self) -> MutexGuard<'_, LinkProblems> {
        self.link_problems.lock()
    }

    /// Returns the service, result and error of each failure and standing problem.
    pub fn texts(&self) -> FailureTexts {
        let problems = self.link_problems(MAX_FAILURES).into_iter();
        let mut texts: FailureTexts =
            problems.map(|(service, problem)| (service, LINK_UNUSABLE, problem)).collect();
        let last = self.last.borrow();
        texts.extend(
            last.iter().map(|it| (it.service.clone(), it.class.as_str(), it.error.clone())),
        );
        texts
    }

    /// Subscribes to the list of failures, which is ordered from oldest to newest. A change of the
    /// standing problems also notifies the subscriber.
    pub fn subscribe(&self) -> watch::Receiver<VecDeque<Failure>> {
        self.last.subscribe()
    }

    /// Returns the failures as a JSON array. `reporter` is the sidecar's own service.
    pub fn to_json(&self, reporter: &str) -> String {
        let mut failures = Vec::from_iter(self.last.borrow().iter().map(|it| it.to_json(reporter)));
        for (service, error) in self.link_problems(MAX_FAILURES) {
            let problem = Failure {
                unix_seconds: unix_now(),
                side: Side::Inbound,
                service,
                peer: None,
                identity: String::new(),
                datacenter: String::new(),
                class: Class::Unsupported,
                cause: FailureCause::Unknown,
                server_name: String::new(),
                error,
            };
            let mut entry = problem.to_json(reporter);
            entry["Result"] = Value::from(LINK_UNUSABLE);
            failures.push(entry);
        }
        Value::Array(failures).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_last_failure_per_service_and_ignores_successes() {
        let failures = Failures::default();
        assert_eq!(failures.to_json("web"), "[]");
        let web = SpiffeId::service("t", "dc1", "web");
        let db = FailedPeer { address: "10.0.0.1:20000".parse().ok(), ..FailedPeer::default() };
        let remote_db = FailedPeer { datacenter: Some("dc2"), ..db };
        let refused = |reason: &str| Outcome::because(Class::ConnectFailed, reason);
        failures.record_failure(Side::Outbound, "db", db, &refused("first"));
        failures.record_failure(Side::Outbound, "db", db, &refused("second"));
        failures.record_failure(Side::Outbound, "db", db, &Outcome::new(Class::Ok));
        failures.record_failure(Side::Outbound, "db", db, &Outcome::new(Class::IdleTimeout));
        failures.record_failure(
            Side::Outbound,
            "db",
            remote_db,
            &refused("other").with_cause(FailureCause::Relayed),
        );
        failures.record_failure(
            Side::Inbound,
            "web",
            FailedPeer { identity: Some(&web), ..FailedPeer::default() },
            &Outcome::new(Class::Denied),
        );
        let last: Vec<Value> = serde_json::from_str(&failures.to_json("web")).unwrap();
        let values = |key: &str| last.iter().map(|last| last[key].clone()).collect::<Vec<_>>();
        assert_eq!(values("Result"), ["connect_failed", "connect_failed", "denied"]);
        assert_eq!(values("PeerDatacenter"), ["", "dc2", ""]);
        assert_eq!(values("Cause"), ["", "relayed", ""]);
        assert_eq!(values("Error"), ["second", "other", ""]);
        assert_eq!(values("Identity"), ["", "", "spiffe://t/ns/default/dc/dc1/svc/web"]);
    }

    #[test]
    fn unauthenticated_peers_do_not_evict_other_entries() {
        let (failures, web) = (Failures::default(), SpiffeId::service("t", "dc1", "web"));
        failures.record_failure(
            Side::Inbound,
            "db",
            FailedPeer { identity: Some(&web), ..FailedPeer::default() },
            &Outcome::new(Class::Denied),
        );
        for port in 1..200 {
            let address = Some(SocketAddr::from(([10, 0, 0, 9], port)));
            let scanner = FailedPeer { address, ..FailedPeer::default() };
            let failed = Outcome::new(Class::HandshakeFailed);
            failures.record_failure(Side::Inbound, "db", scanner, &failed);
        }
        let last: Vec<Value> = serde_json::from_str(&failures.to_json("web")).unwrap();
        let results: Vec<&Value> = last.iter().map(|last| &last["Result"]).collect();
        assert_eq!(results, ["denied", "handshake_failed"]);
    }

    #[test]
    fn failed_calls_do_not_replace_a_failover() {
        let failures = Failures::default();
        for class in [Class::FailedOver, Class::ConnectFailed, Class::UpstreamReset] {
            failures.record_failure(
                Side::Outbound,
                "db",
                FailedPeer::default(),
                &Outcome::new(class),
            );
        }
        let kept = Vec::from_iter(failures.last.borrow().iter().map(|it| it.class));
        assert_eq!(kept, [Class::FailedOver, Class::UpstreamReset]);
    }
}
