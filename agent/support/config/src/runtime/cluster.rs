//! Join, gossip, Raft, autopilot, snapshot and blocking query settings.

use std::{fmt, net::IpAddr, path::PathBuf, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use lictor_api::{auto_join::is_auto_join, types::operator::AutopilotConfiguration};

use super::Network;

/// Settings for joining the LAN and WAN gossip pools.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Join {
    /// Agents of this datacenter. `key: retry_join, start_join`
    pub lan: JoinPool,
    /// Servers of other datacenters. `key: retry_join_wan, start_join_wan`
    pub wan: JoinPool,
    /// Whether to rejoin previously known members after a graceful leave. `key: rejoin_after_leave`
    pub rejoin_after_leave: bool,
    /// Maximum downtime after which a server may still start, if there is a limit.
    /// `key: server_rejoin_age_max`
    pub server_rejoin_age_max: Option<Duration>,
}

/// Join targets and retry settings for one gossip pool.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinPool {
    /// Each target is `host`, `host:port`, an IP address or an auto-join entry (`provider=…`),
    /// which may contain secrets. Targets are resolved again on every attempt.
    pub targets: Vec<String>,
    /// Maximum delay between attempts. `key: retry_interval(_wan)`
    pub interval: Duration,
    /// The agent exits if it has not joined after `max` times `interval`. With 0, it retries
    /// forever. `key: retry_max(_wan)`
    pub max: u32,
}

impl fmt::Debug for JoinPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let targets = self.targets.iter().map(String::as_str);
        let targets: Vec<_> =
            targets.map(|it| if is_auto_join(it) { "<redacted>" } else { it }).collect();
        f.debug_struct("JoinPool")
            .field("targets", &targets)
            .field("interval", &self.interval)
            .field("max", &self.max)
            .finish()
    }
}

/// Encryption, timeouts and allowlists of the LAN and WAN gossip pools.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gossip {
    /// Initial encryption key. An existing keyring file takes precedence. `key: encrypt`
    pub encrypt: Option<GossipKey>,
    /// Whether to reject plaintext gossip when a key is set. `key: encrypt_verify_incoming`
    pub verify_incoming: bool,
    /// Whether to encrypt outgoing gossip when a key is set. `key: encrypt_verify_outgoing`
    pub verify_outgoing: bool,
    /// Whether the keyring is in memory only. `key: disable_keyring_file`
    pub disable_keyring_file: bool,
    /// How long to try reconnecting to a failed LAN member before reaping it.
    /// `key: reconnect_timeout`
    pub reconnect_timeout: Duration,
    /// How long to try reconnecting to a failed WAN member before reaping it.
    /// `key: reconnect_timeout_wan`
    pub reconnect_timeout_wan: Duration,
    /// Timing of the LAN pool. `key: gossip_lan`
    pub timing_lan: GossipTiming,
    /// Timing of the WAN pool. `key: gossip_wan`
    pub timing_wan: GossipTiming,
    /// Networks allowed in the LAN pool. Empty allows all. `key: serf_lan_allowed_cidrs`
    pub allowed_lan: Vec<Network>,
    /// Networks allowed in the WAN pool. Empty allows all. `key: serf_wan_allowed_cidrs`
    pub allowed_wan: Vec<Network>,
}

/// Failure detection and gossip timing of one pool. `None` selects the pool's default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GossipTiming {
    pub probe_interval: Option<Duration>,
    pub probe_timeout: Option<Duration>,
    pub suspicion_mult: Option<usize>,
    pub gossip_interval: Option<Duration>,
    pub gossip_nodes: Option<usize>,
    pub retransmit_mult: Option<usize>,
}

/// A gossip encryption key: 16, 24 or 32 bytes; prints as `<redacted>`.
#[derive(Clone, PartialEq, Eq)]
pub struct GossipKey(Vec<u8>);

/// Error returned for a malformed gossip key. It never contains the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidGossipKey {
    #[error("is not base64")]
    Base64,
    /// The key has an unsupported length, given in bytes.
    #[error("holds {0} bytes; a key has 16, 24 or 32")]
    Size(usize),
}

impl GossipKey {
    /// Creates a key from 16, 24 or 32 bytes.
    pub fn new(bytes: Vec<u8>) -> Result<Self, InvalidGossipKey> {
        match bytes.len() {
            16 | 24 | 32 => Ok(Self(bytes)),
            size => Err(InvalidGossipKey::Size(size)),
        }
    }

    /// Parses a base64 key, as printed by `lictor keygen`.
    pub fn from_base64(text: &str) -> Result<Self, InvalidGossipKey> {
        Self::new(STANDARD.decode(text.trim()).map_err(|_| InvalidGossipKey::Base64)?)
    }

    /// Returns the secret key bytes.
    pub fn expose(&self) -> &[u8] {
        &self.0
    }

    /// Returns the key in base64, for the keyring and its file.
    pub fn expose_base64(&self) -> String {
        STANDARD.encode(&self.0)
    }
}

impl fmt::Debug for GossipKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<redacted>")
    }
}

/// Server timing settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Performance {
    /// Scales the election and heartbeat timeouts, from 1 to 10. `key: performance.raft_multiplier`
    pub raft_multiplier: u32,
    /// How long a leaving server waits for in-flight requests. `key: performance.leave_drain_time`
    pub leave_drain_time: Duration,
    /// How long a request waits for a leader. `key: performance.rpc_hold_timeout`
    pub rpc_hold_timeout: Duration,
}

/// Raft snapshot and log compaction settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Raft {
    /// Number of log entries between snapshots. `key: raft_snapshot_threshold`
    pub snapshot_threshold: u64,
    /// Minimum time between snapshots. `key: raft_snapshot_interval`
    pub snapshot_interval: Duration,
    /// Number of log entries retained after a snapshot. `key: raft_trailing_logs`
    pub trailing_logs: u64,
}

/// Initial autopilot settings, used until an operator changes them through the API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Autopilot {
    /// Whether failed servers are removed. `key: autopilot.cleanup_dead_servers`
    pub cleanup_dead_servers: bool,
    /// Maximum time since a server's last contact with the leader before it is unhealthy.
    /// `key: autopilot.last_contact_threshold`
    pub last_contact_threshold: Duration,
    /// Maximum number of entries that a server's log may lag before it is unhealthy.
    /// `key: autopilot.max_trailing_logs`
    pub max_trailing_logs: u64,
    /// Minimum number of servers that dead server cleanup keeps. `key: autopilot.min_quorum`
    pub min_quorum: u32,
    /// How long a new server must be healthy before it becomes a voter.
    /// `key: autopilot.server_stabilization_time`
    pub server_stabilization_time: Duration,
}

impl From<Autopilot> for AutopilotConfiguration {
    fn from(autopilot: Autopilot) -> Self {
        Self {
            cleanup_dead_servers: autopilot.cleanup_dead_servers,
            last_contact_threshold: autopilot.last_contact_threshold.into(),
            max_trailing_logs: autopilot.max_trailing_logs,
            min_quorum: autopilot.min_quorum,
            server_stabilization_time: autopilot.server_stabilization_time.into(),
            ..Self::default()
        }
    }
}

/// Snapshots on a schedule, taken by the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshots {
    /// Time between two snapshots. `key: snapshot.interval`
    pub interval: Duration,
    /// Number of snapshots to keep, at least 1. `key: snapshot.retain`
    pub retain: usize,
    /// Directory in which snapshots are saved. `key: snapshot.path`
    pub path: PathBuf,
}

/// Wait times of blocking queries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Queries {
    /// Wait time of a query that specifies none. At most `max_wait`. `key: default_query_time`
    pub default_wait: Duration,
    /// Maximum wait time of any query. `key: max_query_time`
    pub max_wait: Duration,
}

/// Settings for client agent certificates that the mesh CA issues automatically.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AutoEncrypt {
    /// Whether this client gets its certificate from the servers. `key: auto_encrypt.tls`
    pub tls: bool,
    /// Whether this server issues certificates to client agents. `key: auto_encrypt.allow_tls`
    pub allow_tls: bool,
    /// Whether this server admits agents with join tokens. `key: auto_encrypt.allow_join`
    pub allow_join: bool,
    /// Maximum lifetime of the agents' certificates. `key: auto_encrypt.cert_ttl`
    pub cert_ttl: Option<Duration>,
    /// How long a joined client may be off, if configured. `key: auto_encrypt.node_token_ttl`
    pub node_token_ttl: Option<Duration>,
    /// Extra DNS names in the certificate. `key: auto_encrypt.dns_san`
    pub dns_san: Vec<String>,
    /// Permitted domains of clients' DNS names, in lower case. `key: auto_encrypt.dns_suffixes`
    pub dns_suffixes: Vec<String>,
    /// Extra addresses in the certificate. `key: auto_encrypt.ip_san`
    pub ip_san: Vec<IpAddr>,
}
