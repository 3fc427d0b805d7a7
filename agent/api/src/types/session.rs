//! Sessions, which hold locks on KV entries (Consul "Session HTTP API").

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::null_if_empty;
use crate::{CheckId, GoDuration, NodeName};

/// The health check of a session that names none.
pub const DEFAULT_CHECK: &str = crate::contract::SERF_CHECK_ID;
/// Default time for which a lock cannot be reacquired after its session is invalidated.
pub const DEFAULT_LOCK_DELAY: Duration = Duration::from_secs(15);
/// Longer lock delays are clamped to this value.
pub const MAX_LOCK_DELAY: Duration = Duration::from_secs(60);
pub const MIN_TTL: Duration = Duration::from_secs(10);
pub const MAX_TTL: Duration = Duration::from_secs(24 * 60 * 60);

/// The action taken on a session's locked keys when the session ends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SessionBehavior {
    /// Release the locks.
    #[default]
    Release,
    /// Delete the keys.
    Delete,
}

/// A session. It holds its locks until it releases them or ends.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Session {
    /// UUID of the session.
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    /// The session ends when this node is deregistered.
    pub node: NodeName,
    /// Time for which the session's locks cannot be reacquired after it is invalidated. Serialized
    /// as integer nanoseconds.
    #[serde(with = "lock_delay")]
    pub lock_delay: Duration,
    pub behavior: SessionBehavior,
    /// The session expires unless it is renewed within this Go duration. If empty, the session
    /// lasts as long as its node and checks.
    #[serde(rename = "TTL")]
    pub ttl: String,
    /// Node checks. The session ends if any of them becomes critical.
    pub node_checks: Vec<CheckId>,
    /// Service checks on the node. The session ends if any of them becomes critical. `null` if
    /// empty.
    #[serde(serialize_with = "null_if_empty")]
    pub service_checks: Vec<ServiceCheck>,
    pub create_index: u64,
    /// Equal to `create_index`.
    pub modify_index: u64,
}

/// A service check that a session depends on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceCheck {
    #[serde(rename = "ID")]
    pub id: CheckId,
    /// Always empty, because namespaces are not supported.
    pub namespace: String,
}

impl Session {
    /// Returns the parsed TTL, or `None` if the session needs no renewal.
    pub fn lifetime(&self) -> Option<Duration> {
        let ttl: GoDuration = self.ttl.parse().ok()?;
        (!ttl.is_zero()).then_some(ttl.0)
    }

    /// Returns all checks that the session depends on.
    pub fn checks(&self) -> impl Iterator<Item = &CheckId> {
        self.node_checks.iter().chain(self.service_checks.iter().map(|check| &check.id))
    }

    /// Returns the lock delay, clamped to [`MAX_LOCK_DELAY`].
    pub fn effective_lock_delay(&self) -> Duration {
        self.lock_delay.min(MAX_LOCK_DELAY)
    }
}

/// Serde helpers for a lock delay. Requests may use a string or a number. Responses and log entries
/// use integer nanoseconds.
///
/// COMPAT: in a request, a value below 1000 ns is read as seconds, so `15` means 15 seconds.
pub mod lock_delay {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serializer};

    use crate::GoDuration;

    /// In a request, a lock delay below this number is read as seconds instead of nanoseconds.
    const SECONDS_BELOW: u64 = 1000;

    /// Serializes the delay as integer nanoseconds.
    pub fn serialize<S: Serializer>(delay: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(u64::try_from(delay.as_nanos()).unwrap_or(u64::MAX))
    }

    /// Deserializes a duration string, nanoseconds or seconds.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
        if !deserializer.is_human_readable() {
            return u64::deserialize(deserializer).map(Duration::from_nanos);
        }
        let GoDuration(delay) = GoDuration::deserialize(deserializer)?;
        match u64::try_from(delay.as_nanos()) {
            Ok(number) if number < SECONDS_BELOW => Ok(Duration::from_secs(number)),
            _ => Ok(delay),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{contract::SERF_CHECK_ID, wire};

    #[test]
    fn json_matches_consul() {
        let session = Session {
            id: "s".to_owned(),
            node: "n".into(),
            lock_delay: DEFAULT_LOCK_DELAY,
            node_checks: vec![SERF_CHECK_ID.into()],
            ..Session::default()
        };
        assert_eq!(
            serde_json::to_string(&session).unwrap(),
            r#"{"ID":"s","Name":"","Node":"n","LockDelay":15000000000,"Behavior":"release","TTL":"","NodeChecks":["serfHealth"],"ServiceChecks":null,"CreateIndex":0,"ModifyIndex":0}"#
        );
    }

    #[test]
    fn lock_delay_accepts_string_nanoseconds_or_seconds() {
        for (json, seconds) in [
            (r#"{"LockDelay":"20s"}"#, 20),
            (r#"{"lock_delay":"15000ms"}"#, 15),
            (r#"{"LockDelay":20000000000}"#, 20),
            (r#"{"LockDelay":20}"#, 20),
            (r#"{"LockDelay":0}"#, 0),
            (r#"{"LockDelay":"0s"}"#, 0),
        ] {
            let session: Session = wire::from_slice(json.as_bytes()).unwrap();
            assert_eq!(session.lock_delay, Duration::from_secs(seconds), "{json}");
        }
        assert!(wire::from_slice::<Session>(br#"{"LockDelay":"soon"}"#).is_err());
    }

    #[test]
    fn session_without_ttl_has_no_lifetime() {
        for (ttl, lifetime) in [("", None), ("0s", None), ("10s", Some(Duration::from_secs(10)))] {
            let session = Session { ttl: ttl.to_owned(), ..Session::default() };
            assert_eq!(session.lifetime(), lifetime, "{ttl}");
        }
    }
}
