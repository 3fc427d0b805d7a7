//! Process logging, in Consul's text format or as JSON.
//!
//! Logs go to stdout, where scripts and tutorials expect them, and optionally to a file and to
//! syslog. Clients with `agent:read` can stream them from `/v1/agent/monitor`.

pub(crate) mod file;
mod syslog;

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
    sync::OnceLock,
    thread,
    time::Duration,
};

use lictor_config::runtime::{Log, LogRotation};
use lictor_runtime::log::{self, Format, LogHandle, LogLines, Monitor, SubscribeError};
use tracing::Level;

pub use self::file::reopen;
use self::{file::LogFile, syslog::Syslog};

/// Maps tracing target prefixes to Consul's log component names.
const LOG_COMPONENTS: &[(&str, &str)] = &[
    ("lictor::", "agent."),
    ("lictor_app::watch", "agent.watch"),
    ("lictor_app::remote_exec", "agent.remote_exec"),
    ("lictor_app", "agent.app"),
    ("lictor_auth", "agent"),
    ("lictor_cluster", "agent"),
    ("lictor_discovery", "agent"),
    ("lictor_dns", "agent.dns"),
    ("lictor_grpc", "agent.rpc"),
    ("lictor_http::endpoints", "agent.http"),
    ("lictor_http", "agent.http"),
    ("lictor_local::checks", "agent.checks"),
    ("lictor_local", "agent.local"),
    ("lictor_node", "agent"),
    ("lictor_server::archive", "agent.archive"),
    ("lictor_server::ca", "agent.ca"),
    ("lictor_server::replication", "agent.replication"),
    ("lictor_server", "agent.server"),
    ("lictor_telemetry", "agent.telemetry"),
    ("lictor_config", "agent.config"),
    ("lictor_consensus", "agent.raft"),
    ("lictor_core", "agent"),
    ("lictor_membership", "agent.gossip"),
    ("lictor_runtime", "agent.runtime"),
    ("lictor_store", "agent.state"),
    ("lictor_transport::dial", "agent.dial"),
    ("lictor_transport::servers", "agent.servers"),
    ("lictor_transport::tls", "agent.tls"),
    ("lictor_transport", "agent.rpc"),
];

/// The log formats, indexed by `is_json`.
const LOG_FORMATS: [Format; 2] = [Format::Component(LOG_COMPONENTS), Format::FlatJson];

/// Path of the local syslog socket.
const SYSLOG: &str = "/dev/log";

/// Number of syslog connection retries at startup, and the delay between them.
///
/// COMPAT: Consul retries in the same way, for agents that start before syslog.
const SYSLOG_RETRIES: (u32, Duration) = (12, Duration::from_secs(5));

/// The sources of `/v1/agent/monitor` log streams: one for text and one for JSON, regardless of the
/// configured log format.
static LOG_MONITORS: OnceLock<[Monitor; 2]> = OnceLock::new();

/// A failure to start logging.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The log file cannot be opened.
    #[error("log_file {path:?}")]
    File { path: PathBuf, source: io::Error },
    /// Syslog is not running or not reachable.
    #[error("enable_syslog: failed to connect to {SYSLOG}")]
    Syslog(#[source] io::Error),
    /// Logging has already been started in this process.
    #[error(transparent)]
    Log(#[from] log::StartError),
}

/// A failure to subscribe to the log.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    /// The requested log level does not exist. COMPAT: the message is Consul's.
    #[error("Unknown log level: {0}")]
    UnknownLevel(String),
    /// Logging has not been started in this process.
    #[error("logging has not been started")]
    NoLog,
    /// The subscriber limit has been reached.
    #[error(transparent)]
    Refused(#[from] SubscribeError),
}

/// Starts logging for this process. Call once before the agent starts, and keep the handle until
/// the process exits.
///
/// # Errors
/// Fails if the file or syslog cannot be opened, or if logging has already been started.
pub fn start(log: &Log) -> Result<LogHandle, StartError> {
    start_with_console(log, Box::new(io::stdout()))
}

/// Like [`start`], but writes to `console` in place of stdout.
pub fn start_with_console(
    log: &Log,
    console: Box<dyn Write + Send>,
) -> Result<LogHandle, StartError> {
    let mut outputs = vec![console];
    if let Some(path) = &log.file {
        let file = LogFile::open(path, log.rotation);
        let file = file.map_err(|source| StartError::File { path: path.clone(), source })?;
        outputs.push(Box::new(file));
    }
    if log.syslog {
        outputs.push(Box::new(open_syslog(log).map_err(StartError::Syslog)?));
    }
    let own = LOG_FORMATS[usize::from(log.json)];
    let (handle, monitors) = log::start_monitored(&filter(&log.level), own, outputs, LOG_FORMATS)?;
    // `LOG_MONITORS` is always unset here, because `start_monitored` fails when it is called a second
    // time.
    LOG_MONITORS.get_or_init(|| monitors);
    Ok(handle)
}

/// Opens a rotated log file, for programs other than the agent.
pub fn file_output(path: &Path, rotation: LogRotation) -> io::Result<Box<dyn Write + Send>> {
    Ok(Box::new(LogFile::open(path, rotation)?))
}

/// Connects to syslog, for programs other than the agent. `tag` is the program name.
pub fn syslog_output(facility: u8, tag: &str) -> io::Result<Box<dyn Write + Send>> {
    let mut syslog = Syslog::open(Path::new(SYSLOG), facility)?;
    tag.clone_into(&mut syslog.tag);
    Ok(Box::new(syslog))
}

#[expect(clippy::disallowed_methods, reason = "syslog has no readiness notification")]
fn open_syslog(log: &Log) -> io::Result<Syslog> {
    let open = || Syslog::open(Path::new(SYSLOG), log.syslog_facility);
    let (retries, pause) = SYSLOG_RETRIES;
    (0..retries).fold(open(), |opened, _| {
        opened.or_else(|_| {
            thread::sleep(pause);
            open()
        })
    })
}

/// Returns the filter that logs lictor's crates at `level` and libraries at `warn` or above.
pub fn filter(level: &str) -> String {
    let libraries = if level == "error" { "error" } else { "warn" };
    // Targets match by prefix, so "lictor" covers all of our crates.
    let ours = ["lictor", "agent", "connect"];
    let directives: String = ours.iter().map(|target| format!(",{target}={level}")).collect();
    // Silence the gossip libraries below debug level, because they repeat events that lictor
    // already logs once. openraft is always silenced for the same reason.
    let engines = if matches!(level, "debug" | "trace") { "warn" } else { "off" };
    format!(
        "{libraries},openraft=off,tower=off,serf_core={engines},memberlist_core={engines},memberlist_net={engines}{directives}"
    )
}

/// Subscribes to new log lines as text or JSON. `level` is independent of the configured level.
pub fn follow(level: &str, is_json: bool) -> Result<LogLines, FollowError> {
    let (level, name) = match level.to_ascii_lowercase().as_str() {
        "trace" => (Level::TRACE, "trace"),
        "debug" => (Level::DEBUG, "debug"),
        "info" => (Level::INFO, "info"),
        "warn" => (Level::WARN, "warn"),
        "err" | "error" => (Level::ERROR, "error"),
        _ => return Err(FollowError::UnknownLevel(level.to_owned())),
    };
    let monitors = LOG_MONITORS.get().ok_or(FollowError::NoLog)?;
    Ok(monitors[usize::from(is_json)].subscribe(level, &filter(name))?)
}
