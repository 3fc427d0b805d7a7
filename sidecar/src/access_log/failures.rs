//! Remembers the last failed connection or request between this service and each other service, for
//! `lictor explain` and the web UI.
//!
//! The list names peers, so it goes only to the admin listener and, in status reports, to the
//! servers.
//!
//! INVARIANT: all unauthenticated peers share one entry, so they cannot evict the failures of other
//! peers.

use std::{
    collections::VecDeque,
    net::SocketAddr,
    time::{SystemTime, UNIX_EPOCH},
};

use lictor_api::SpiffeId;
use lictor_runtime::log_throttle::LogThrottle;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::outcome::{Class, Outcome, Side};

/// Maximum number of entries. The oldest is evicted first.
const MAX_FAILURES: usize = 64;

/// One failed connection or request.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) unix_seconds: u64,
    pub(crate) side: Side,
    /// The destination service. For inbound connections, this is the sidecar's own service.
    pub(crate) service: String,
    /// The address of the other sidecar, if known.
    peer: Option<SocketAddr>,
    /// The SPIFFE ID of the other sidecar, or an empty string if it is unknown.
    pub(crate) identity: String,
    /// The datacenter of the other service, or an empty string for the sidecar's own.
    datacenter: String,
    pub(crate) class: Class,
    pub(crate) error: String,
}

/// The known properties of the other side of a failed call.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FailedPeer<'a> {
    pub(crate) address: Option<SocketAddr>,
    pub(crate) identity: Option<&'a SpiffeId>,
    /// `None` for the sidecar's own datacenter.
    pub(crate) datacenter: Option<&'a str>,
}

impl Failure {
    /// Returns the fields that identify an entry. A new failure replaces an older failure with the
    /// same key.
    fn key(&self) -> (Side, &str, &str, &str) {
        (self.side, &self.service, &self.identity, &self.datacenter)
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
        })
    }
}

/// Recent failures, and the throttle for their log lines.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    /// Ordered from oldest to newest.
    last: watch::Sender<VecDeque<Failure>>,
    /// Limits the rate of log lines separately for each result.
    pub(crate) log_throttle: LogThrottle,
}

impl Failures {
    /// Stores `outcome` if it is a failure.
    pub(crate) fn record_failure(
        &self,
        side: Side,
        service: &str,
        peer: FailedPeer<'_>,
        outcome: &Outcome,
    ) {
        if !outcome.class.is_failure() {
            return;
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let failure = Failure {
            unix_seconds: now.as_secs(),
            side,
            service: service.to_owned(),
            peer: peer.address,
            identity: peer.identity.map(ToString::to_string).unwrap_or_default(),
            datacenter: peer.datacenter.unwrap_or_default().to_owned(),
            class: outcome.class,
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

    /// Subscribes to the list of failures, which is ordered from oldest to newest.
    pub(crate) fn subscribe(&self) -> watch::Receiver<VecDeque<Failure>> {
        self.last.subscribe()
    }

    /// Returns the failures as a JSON array. `reporter` is the sidecar's own service.
    pub(crate) fn to_json(&self, reporter: &str) -> String {
        let failures = Value::from_iter(self.last.borrow().iter().map(|it| it.to_json(reporter)));
        failures.to_string()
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
        failures.record_failure(Side::Outbound, "db", remote_db, &refused("other"));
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
}
