//! Builds the join, gossip, Raft, autopilot, snapshot and blocking query settings.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use lictor_api::{
    GoDuration,
    auto_join::{AutoJoin, is_auto_join},
};

use super::{
    ConfigError, addresses,
    dns::networks,
    gossip_timing,
    runtime::{
        Autopilot, Gossip, GossipKey, Join, JoinPool, Network, Performance, Queries, Raft,
        Snapshots,
    },
    source::{AutopilotSource, PerformanceSource, Secret, SnapshotSource, Source},
};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);
/// Consul's minimum `reconnect_timeout`. We accept shorter values with a warning.
const MIN_SAFE_RECONNECT_TIMEOUT: Duration = Duration::from_secs(8 * 3600);

/// Returns the bind address of a gossip pool, which defaults to `bind`.
pub(super) fn pool_address(
    key: &str,
    given: Option<&str>,
    bind: IpAddr,
) -> Result<IpAddr, ConfigError> {
    match given.filter(|text| !text.is_empty()) {
        Some(text) => addresses::parse_ip(key, text),
        None => Ok(bind),
    }
}

/// Returns the WAN gossip port, or 0 on client agents, which do not join the WAN pool.
pub(super) fn wan_port(given: Option<i32>, server: bool) -> Result<u16, ConfigError> {
    let port = addresses::port("ports.serf_wan", given, 8302)?.unwrap_or(0);
    Ok(if server { port } else { 0 })
}

pub(super) fn join(source: &Source, warnings: &mut Vec<String>) -> Result<Join, ConfigError> {
    let mut pool = |suffix: &str,
                    lists: [&Vec<String>; 2],
                    interval: Option<GoDuration>,
                    max: Option<i64>|
     -> Result<JoinPool, ConfigError> {
        let targets: Vec<String> =
            lists.into_iter().flatten().map(|target| target.trim().to_owned()).collect();
        for (position, target) in (1..).zip(&targets) {
            warnings.extend(check_target(&format!("retry_join{suffix}"), position, target)?);
        }
        Ok(JoinPool {
            targets,
            interval: interval.map_or(30 * SECOND, |time| time.0),
            max: count(&format!("retry_max{suffix}"), max, 0)?,
        })
    };
    Ok(Join {
        lan: pool(
            "",
            [&source.retry_join, &source.start_join],
            source.retry_interval,
            source.retry_max,
        )?,
        wan: pool(
            "_wan",
            [&source.retry_join_wan, &source.start_join_wan],
            source.retry_interval_wan,
            source.retry_max_wan,
        )?,
        rejoin_after_leave: source.rejoin_after_leave.unwrap_or(false),
        server_rejoin_age_max: source
            .server_rejoin_age_max
            .map(|age| at_least("server_rejoin_age_max", None, age.0, 6 * HOUR))
            .transpose()?,
    })
}

/// Checks that a join target is a single host or an auto-join entry, and returns its warnings.
/// Text with arguments is identified by its position, because it may contain a secret.
///
/// COMPAT: Consul starts with any auto-join entry, so an unusable one is only a warning.
fn check_target(key: &str, position: usize, target: &str) -> Result<Vec<String>, ConfigError> {
    if is_auto_join(target) {
        let name_entry = |warning: &String| format!("{key} entry {position}: {warning}");
        return Ok(match AutoJoin::parse(target) {
            Ok(entry) => entry.warnings.iter().map(name_entry).collect(),
            Err(problem) => vec![format!("{key} entry {position} is ignored: {problem}")],
        });
    }
    if target.contains('=') {
        let problem = format!("entry {position} has arguments but no provider=…");
        return Err(ConfigError::invalid(key, problem));
    }
    if target.contains(|c: char| c.is_whitespace() || c == ',') {
        let problem = format!("{target:?} is neither a single address nor provider=…");
        return Err(ConfigError::invalid(key, problem));
    }
    Ok(Vec::new())
}

pub(super) fn gossip(
    source: &Source,
    dev: bool,
    own: &addresses::Advertised,
    warnings: &mut Vec<String>,
) -> Result<Gossip, ConfigError> {
    let server = source.server.unwrap_or(dev);
    let (lan, wan) = (&source.serf_lan_allowed_cidrs, &source.serf_wan_allowed_cidrs);
    let verify_incoming = source.encrypt_verify_incoming.unwrap_or(true);
    let verify_outgoing = source.encrypt_verify_outgoing.unwrap_or(true);
    if source.encrypt.is_some() && verify_incoming && !verify_outgoing {
        warnings.push(
            "encrypt_verify_outgoing is false while encrypt_verify_incoming is true: this agent \
             sends plain text gossip but rejects it, so agents with these settings cannot join \
             each other; set encrypt_verify_incoming to false until all agents encrypt"
                .to_owned(),
        );
    }
    let mut reconnect = |key: &str, given| {
        let timeout = at_least(key, given, 72 * HOUR, SECOND)?;
        if timeout < MIN_SAFE_RECONNECT_TIMEOUT {
            warnings.push(format!(
                "{key} is {}: agents that are unreachable for longer are removed from the pool and \
                 must rejoin; 8h or more is safe",
                GoDuration(timeout)
            ));
        }
        Ok(timeout)
    };
    Ok(Gossip {
        encrypt: gossip_key(source.encrypt.as_ref())?,
        verify_incoming,
        verify_outgoing,
        disable_keyring_file: source.disable_keyring_file.unwrap_or(dev),
        reconnect_timeout: reconnect("reconnect_timeout", source.reconnect_timeout)?,
        reconnect_timeout_wan: reconnect("reconnect_timeout_wan", source.reconnect_timeout_wan)?,
        timing_lan: gossip_timing::build("gossip_lan", &source.gossip_lan)?,
        timing_wan: gossip_timing::build("gossip_wan", &source.gossip_wan)?,
        allowed_lan: allowed("serf_lan_allowed_cidrs", lan, Some(own.lan))?,
        // Client agents do not join the WAN pool.
        allowed_wan: allowed("serf_wan_allowed_cidrs", wan, server.then_some(own.wan))?,
    })
}

/// Parses the CIDR allowlist of a gossip pool. A non-empty list must contain this agent's `own`
/// address, or the gossip layer would reject the agent from its own pool.
fn allowed(key: &str, given: &[String], own: Option<IpAddr>) -> Result<Vec<Network>, ConfigError> {
    let networks = networks(key, given)?;
    let is_in = |own: IpAddr| networks.iter().any(|network| network.contains(own));
    match own.filter(|own| !networks.is_empty() && !is_in(*own)) {
        Some(own) => Err(ConfigError::invalid(
            key,
            format!("does not include this agent's own address {own}"),
        )),
        None => Ok(networks),
    }
}

/// Parses the gossip key. The error never includes the key.
fn gossip_key(given: Option<&Secret>) -> Result<Option<GossipKey>, ConfigError> {
    given
        .map(Secret::expose)
        .filter(|text| !text.is_empty())
        .map(GossipKey::from_base64)
        .transpose()
        .map_err(|error| ConfigError::invalid("encrypt", format!("has invalid key: it {error}")))
}

pub(super) fn performance(source: &PerformanceSource) -> Result<Performance, ConfigError> {
    let given = source.raft_multiplier.unwrap_or(1);
    let raft_multiplier = u32::try_from(given)
        .ok()
        .filter(|multiplier| (1..=10).contains(multiplier))
        .ok_or_else(|| {
            ConfigError::invalid(
                "performance.raft_multiplier",
                format!("cannot be {given}. Must be between 1 and 10"),
            )
        })?;
    Ok(Performance {
        raft_multiplier,
        leave_drain_time: source.leave_drain_time.map_or(5 * SECOND, |time| time.0),
        rpc_hold_timeout: source.rpc_hold_timeout.map_or(7 * SECOND, |time| time.0),
    })
}

pub(super) fn raft(source: &Source) -> Result<Raft, ConfigError> {
    let threshold = count("raft_snapshot_threshold", source.raft_snapshot_threshold, 8192)?;
    Ok(Raft {
        snapshot_threshold: threshold,
        snapshot_interval: source.raft_snapshot_interval.map_or(30 * SECOND, |time| time.0),
        trailing_logs: count("raft_trailing_logs", source.raft_trailing_logs, 10240)?,
    })
}

pub(super) fn autopilot(source: &AutopilotSource) -> Result<Autopilot, ConfigError> {
    Ok(Autopilot {
        cleanup_dead_servers: source.cleanup_dead_servers.unwrap_or(true),
        last_contact_threshold: source
            .last_contact_threshold
            .map_or(Duration::from_millis(200), |time| time.0),
        max_trailing_logs: count("autopilot.max_trailing_logs", source.max_trailing_logs, 250)?,
        min_quorum: count("autopilot.min_quorum", source.min_quorum, 0)?,
        server_stabilization_time: source
            .server_stabilization_time
            .map_or(10 * SECOND, |time| time.0),
    })
}

pub(super) fn snapshots(
    source: Option<&SnapshotSource>,
    data_dir: Option<&Path>,
) -> Result<Option<Snapshots>, ConfigError> {
    let Some(source) = source.filter(|source| **source != SnapshotSource::default()) else {
        return Ok(None);
    };
    let path = match source.path.as_deref().filter(|path| !path.is_empty()) {
        Some(path) => PathBuf::from(path),
        None => data_dir
            .map(|dir| dir.join("snapshots"))
            .ok_or_else(|| ConfigError::invalid("snapshot.path", "is required without data_dir"))?,
    };
    let retain = count("snapshot.retain", source.retain, 30)?;
    if retain == 0 {
        return Err(ConfigError::invalid("snapshot.retain", "is 0; at least 1 must be kept"));
    }
    Ok(Some(Snapshots {
        interval: at_least("snapshot.interval", source.interval, HOUR, SECOND)?,
        retain,
        path,
    }))
}

pub(super) fn queries(source: &Source) -> Queries {
    let max_wait = source.max_query_time.map_or(600 * SECOND, |time| time.0);
    let default_wait = source.default_query_time.map_or(300 * SECOND, |time| time.0);
    Queries { default_wait: default_wait.min(max_wait), max_wait }
}

/// Returns the configured or default duration. Fails if it is shorter than `bound`.
fn at_least(
    key: &str,
    given: Option<GoDuration>,
    default: Duration,
    bound: Duration,
) -> Result<Duration, ConfigError> {
    let value = given.map_or(default, |time| time.0);
    if value < bound {
        let (value, bound) = (GoDuration(value), GoDuration(bound));
        return Err(ConfigError::invalid(key, format!("is {value}; it must be at least {bound}")));
    }
    Ok(value)
}

/// Returns the configured or default count. Fails if it is negative or does not fit in `T`.
fn count<T: TryFrom<i64>>(key: &str, given: Option<i64>, default: i64) -> Result<T, ConfigError> {
    let value = given.unwrap_or(default);
    T::try_from(value).map_err(|_| {
        ConfigError::invalid(
            key,
            format!("cannot be {value}. Must be greater than or equal to zero"),
        )
    })
}
