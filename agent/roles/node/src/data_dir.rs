//! Creates and locks the data directory, and stores the node ID in it.
//!
//! INVARIANT: the agent's files, which include mesh keys, gossip keys and check tokens, are
//! readable only by their owner. An existing directory keeps the mode that the operator gave it.

mod takeover;

use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
};

use lictor_config::RuntimeConfig;
use lictor_local::error::PersistError;
use lictor_runtime::files::{
    create_private_directory, create_private_file, make_private, write_atomically,
};

pub(crate) use takeover::is_taken_over;
pub use takeover::state_directory;

/// The files and subdirectories that the agent owns in the data directory. The agent never changes
/// anything else there.
const AGENT_FILES: [&str; 9] = [
    "acl-tokens.json",
    "checks",
    "lock",
    "node-id",
    "raft",
    "registrations.journal",
    "serf",
    "server_metadata.json",
    "services",
];

/// A failure to use the data directory. Nothing in the directory was changed.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// A file or directory cannot be created, read or written.
    #[error("using data_dir {path}", path = path.display())]
    Io { path: PathBuf, source: io::Error },
    /// Another agent holds the lock.
    #[error("data_dir {path} is in use by another agent; stop it or choose another directory", path = path.display())]
    InUse { path: PathBuf },
    /// A server was started on a Consul agent's data directory.
    #[error(
        "data_dir {path} has the state of HashiCorp's Consul, which a lictor server cannot read. \
         Run `consul snapshot save` against the Consul cluster, and move this directory away. \
         Copy its node-id, acl-tokens.json and serf/*.keyring to an empty data_dir, start \
         lictor, and run `lictor snapshot restore`. See docs/migrate.md",
        path = path.display()
    )]
    OfConsul { path: PathBuf },
    /// A Consul agent's services and checks cannot be read, or their copies cannot be written.
    #[error("taking over the services and checks in Consul's data_dir")]
    Takeover(#[source] PersistError),
    #[error("node_id {0:?} is not a UUID")]
    NodeId(String),
}

/// The lock of a data directory, held while the agent runs; the kernel releases it when the process
/// exits.
pub struct Lock(#[expect(dead_code, reason = "closing the file releases the lock")] File);

/// Opens and locks the configured data directory, if there is one.
///
/// A client agent takes over a Consul data directory, and `config.data_dir` then becomes the
/// [`state_directory`]. A server rejects a Consul data directory and leaves it unchanged.
pub fn open_configured(config: &mut RuntimeConfig) -> Result<Option<Lock>, DataDirError> {
    let Some(configured) = config.data_dir.clone() else { return Ok(None) };
    takeover::take_over_if_needed(&configured, config)?;
    open(config.data_dir.insert(state_directory(&configured))).map(Some)
}

/// Creates the directory with owner-only permissions if it is missing, and locks it.
///
/// Also restricts the permissions of files that older versions left readable.
fn open(dir: &Path) -> Result<Lock, DataDirError> {
    let lock = dir.join("lock");
    let failed = |source| DataDirError::Io { path: dir.to_owned(), source };
    create_private_directory(dir).map_err(failed)?;
    let file = create_private_file(&lock).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(DataDirError::InUse { path: dir.to_owned() }),
        Err(TryLockError::Error(source)) => return Err(failed(source)),
    }
    for path in AGENT_FILES.map(|name| dir.join(name)) {
        if let Err(error) = make_private(&path) {
            // Not fatal: the file may belong to another user, and the agent has run with it before.
            tracing::warn!(path = %path.display(), %error, "failed to restrict file permissions; other users may be able to read the file");
        }
    }
    Ok(Lock(file))
}

/// Returns the node ID and stores it in the directory. Uses the configured ID if set, then the
/// stored ID, then a new random UUID.
pub fn node_id(dir: Option<&Path>, configured: Option<&str>) -> Result<String, DataDirError> {
    let valid = |text: &str| {
        uuid::Uuid::parse_str(text.trim())
            .map(|id| id.to_string())
            .map_err(|_| DataDirError::NodeId(text.trim().to_owned()))
    };
    let configured = configured.map(valid).transpose()?;
    let Some(dir) = dir else {
        return Ok(configured.unwrap_or_else(|| uuid::Uuid::new_v4().to_string()));
    };
    let path = dir.join("node-id");
    let stored = match fs::read_to_string(&path) {
        Ok(text) => Some(valid(&text)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(source) => return Err(DataDirError::Io { path, source }),
    };
    let id =
        configured.or_else(|| stored.clone()).unwrap_or_else(|| uuid::Uuid::new_v4().to_string());
    if stored.as_ref() != Some(&id) {
        write_atomically(&path, id.as_bytes())
            .map_err(|source| DataDirError::Io { path, source })?;
    }
    Ok(id)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn node_id_is_persisted() {
        let dir = tempfile::tempdir().unwrap();
        let first = node_id(Some(dir.path()), None).unwrap();
        assert_eq!(node_id(Some(dir.path()), None).unwrap(), first);
        assert!(node_id(Some(dir.path()), Some("nonsense")).is_err());
    }

    #[test]
    fn rejects_second_agent() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new/data");
        let first = open(&path).unwrap();
        assert!(matches!(open(&path), Err(DataDirError::InUse { .. })));
        drop(first);
        assert!(open(&path).is_ok());
    }

    #[test]
    fn restricts_permissions_of_existing_files() {
        let dir = tempfile::tempdir().unwrap();
        let set = |name: &str, mode| {
            fs::set_permissions(dir.path().join(name), fs::Permissions::from_mode(mode)).unwrap();
        };
        for (directory, file) in [("raft", "raft.redb"), ("services", "web"), ("own", "script")] {
            fs::create_dir(dir.path().join(directory)).unwrap();
            fs::write(dir.path().join(directory).join(file), "x").unwrap();
            set(directory, 0o755);
            set(&format!("{directory}/{file}"), 0o644);
        }
        set("", 0o750);
        let _lock = open(dir.path()).unwrap();
        let mode = |name| fs::metadata(dir.path().join(name)).unwrap().permissions().mode() & 0o777;
        let ours = ["raft", "services", "raft/raft.redb", "services/web", "lock"].map(mode);
        assert_eq!(ours, [0o700, 0o700, 0o600, 0o600, 0o600]);
        // The operator's own files and the directory itself are unchanged.
        assert_eq!(["", "own", "own/script"].map(mode), [0o750, 0o755, 0o644]);
    }
}
