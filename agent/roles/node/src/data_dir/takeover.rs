//! Starts a client agent on the data directory of a Consul agent.
//!
//! Consul's state is converted once into the subdirectory [`STATE_DIRECTORY`], which then serves as
//! the agent's data directory.
//!
//! INVARIANT: Consul's files are never changed, so Consul can start on the directory again. The
//! subdirectory appears through one rename. After that, Consul's files are never read again, so a
//! deregistered service cannot return.

use std::{
    fs::{self, File, TryLockError},
    io::{self, Read},
    path::{Path, PathBuf},
};

use lictor_api::wire;
use lictor_config::{
    RuntimeConfig,
    runtime::{AgentTokens, TokenPersistence},
};
use lictor_local::consul_import::{ImportReport, has_consul_registrations, import_registrations};
use lictor_membership::Keyring;
use lictor_runtime::files::{create_private_directory, write_atomically};

use super::DataDirError;

/// The subdirectory of a Consul data directory that holds this agent's state.
const STATE_DIRECTORY: &str = "lictor-state";
/// Where the state is assembled before it is renamed to [`STATE_DIRECTORY`].
const STAGING_DIRECTORY: &str = "lictor-state.new";
/// The gossip member list. Consul writes lines of text, and lictor writes a JSON list.
const GOSSIP_SNAPSHOT_FILE: &str = "serf/local.snapshot";
const KEYRING_FILE: &str = "serf/local.keyring";
const NODE_ID_FILE: &str = "node-id";
const TOKENS_FILE: &str = "acl-tokens.json";

/// Returns the directory that holds the agent's state. That is `data_dir` itself, unless it was
/// taken over from Consul.
pub fn state_directory(data_dir: &Path) -> PathBuf {
    let state = data_dir.join(STATE_DIRECTORY);
    if state.is_dir() { state } else { data_dir.to_owned() }
}

pub(crate) fn is_taken_over(config: &RuntimeConfig) -> bool {
    config.data_dir.as_ref().is_some_and(|it| it.ends_with(STATE_DIRECTORY))
}

/// Converts the state in `dir` if it belongs to a Consul agent and has not been converted yet.
pub(super) fn take_over_if_needed(dir: &Path, config: &RuntimeConfig) -> Result<(), DataDirError> {
    let is_converted = dir.join(STATE_DIRECTORY).is_dir();
    let needs_conversion = !is_converted && is_consul_directory(dir);
    // A server would bootstrap an empty cluster beside Consul's data.
    if config.server && (needs_conversion || has_consul_raft_log(dir)) {
        return Err(DataDirError::OfConsul { path: dir.to_owned() });
    }
    if is_converted {
        warn_if_consul_ran_again(dir);
    } else if needs_conversion {
        take_over(dir, config)?;
    }
    Ok(())
}

fn has_consul_raft_log(dir: &Path) -> bool {
    let exists = |name: &str| dir.join("raft").join(name).exists();
    (exists("raft.db") || exists("wal")) && !exists("format")
}

fn is_consul_directory(dir: &Path) -> bool {
    // lictor creates `lock` before any other file, and Consul never creates it.
    if dir.join("lock").exists() {
        return false;
    }
    let has_consul_members = File::open(dir.join(GOSSIP_SNAPSHOT_FILE)).is_ok_and(|mut file| {
        let mut first = [0];
        file.read_exact(&mut first).is_err() || first != *b"["
    });
    has_consul_members || has_consul_raft_log(dir) || has_consul_registrations(dir)
}

fn warn_if_consul_ran_again(dir: &Path) {
    let modified = |path: PathBuf| fs::metadata(path).and_then(|it| it.modified()).ok();
    let state = dir.join(STATE_DIRECTORY);
    // Every start truncates the lock file, which updates its modification time.
    if let Some(last_start) = modified(state.join("lock"))
        && modified(dir.join(GOSSIP_SNAPSHOT_FILE)).is_some_and(|time| time > last_start)
    {
        tracing::warn!(target: "agent", path = %state.display(), "Consul has used data_dir since lictor last started, and its changes are ignored; to take over Consul's state again, check that Consul has all registrations that you need, stop the agent and move this directory aside");
    }
}

fn take_over(dir: &Path, config: &RuntimeConfig) -> Result<(), DataDirError> {
    // Lock the directory itself, because a file named `lock` would mark it as lictor's. Some
    // network file systems cannot lock directories, so other errors are ignored.
    let handle = File::open(dir).map_err(io_error(dir))?;
    if matches!(handle.try_lock(), Err(TryLockError::WouldBlock)) {
        return Err(DataDirError::InUse { path: dir.to_owned() });
    }
    let (staging, state) = (dir.join(STAGING_DIRECTORY), dir.join(STATE_DIRECTORY));
    if staging.exists() {
        fs::remove_dir_all(&staging).map_err(io_error(&staging))?;
    }
    let ImportReport { services, checks, unused } = write_state(dir, &staging, config)?;
    // Log before the rename, so that a crash cannot hide the list for good.
    for (path, reason) in unused {
        tracing::warn!(target: "agent", path = %path.display(), reason, "cannot use a file of Consul's data directory");
    }
    File::open(&staging).and_then(|it| it.sync_all()).map_err(io_error(&staging))?;
    fs::rename(&staging, &state).and_then(|()| handle.sync_all()).map_err(io_error(&state))?;
    tracing::info!(target: "agent", services, checks, path = %state.display(), "took over Consul's data directory; Consul's files are unchanged, and this agent stores its state in a subdirectory");
    Ok(())
}

/// Writes the converted state of the Consul agent in `dir` to `staging`.
fn write_state(
    dir: &Path,
    staging: &Path,
    config: &RuntimeConfig,
) -> Result<ImportReport, DataDirError> {
    create_private_directory(&staging.join("serf")).map_err(io_error(staging))?;
    let store = |name: &str, bytes: &[u8]| {
        write_atomically(&staging.join(name), bytes).map_err(io_error(staging))
    };
    // A damaged node ID or keyring stops the agent. Without them, it could not rejoin as the same
    // node, or might gossip without encryption.
    if let Some(id) = read_optional(&dir.join(NODE_ID_FILE))? {
        if uuid::Uuid::try_parse_ascii(id.trim_ascii()).is_err() {
            let problem =
                "the file is not a UUID; repair it, or move it aside to get a new node ID";
            return Err(io_error(&dir.join(NODE_ID_FILE))(io::Error::other(problem)));
        }
        store(NODE_ID_FILE, &id)?;
    }
    let keyring = dir.join(KEYRING_FILE);
    if !config.gossip.disable_keyring_file
        && let Some(keys) = read_optional(&keyring)?
    {
        Keyring::open(Some(keyring.as_path()), None)
            .map_err(io::Error::other)
            .map_err(io_error(&keyring))?;
        store(KEYRING_FILE, &keys)?;
    }
    let mut report = import_registrations(dir, staging, config).map_err(DataDirError::Takeover)?;
    let mut skip = |name: &str, reason: &str| report.unused.push((dir.join(name), reason.into()));
    if let Some(tokens) = read_optional(&dir.join(TOKENS_FILE))? {
        if wire::from_slice_lossy::<AgentTokens>(&tokens).is_err() {
            skip(TOKENS_FILE, "the file is damaged; set the agent's tokens again");
        } else {
            store(TOKENS_FILE, &tokens)?;
            if config.acl.token_persistence != TokenPersistence::OwnAndConsul {
                skip(TOKENS_FILE, "its tokens apply only with acl.enable_token_persistence = true");
            }
        }
    }
    if has_consul_raft_log(dir) {
        skip("raft", "a client agent does not use a server's data; see docs/migrate.md");
    }
    Ok(report)
}

fn read_optional(path: &Path) -> Result<Option<Vec<u8>>, DataDirError> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(io_error(path)),
    }
}

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> DataDirError + use<> {
    let path = path.to_owned();
    move |source| DataDirError::Io { path, source }
}

#[cfg(test)]
mod tests;
