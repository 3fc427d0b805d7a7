//! The file in which a proxy saves its configuration and its keys: a SHA-256 checksum, followed by
//! a [`SavedState`]. All functions block.
//!
//! INVARIANT: while a proxy runs, a second file ties the state to the current boot. A disk that turns
//! read-only cannot record that the state is outdated, so only a clean stop removes that tie.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use aws_lc_rs::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use lictor_api::{mesh::v1::SavedState, names::prefix};
use lictor_runtime::files;
use prost::Message as _;

/// Twice the limit of a configuration.
const MAX_FILE_BYTES: u64 = 128 << 20;
/// A file that cannot be deleted gets a marker in each of these, which may be on other disks.
const MARKER_DIRECTORIES: [&str; 2] = ["/var/tmp", "/dev/shm"];
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

#[derive(Debug, Clone)]
pub struct StateFile(PathBuf);

impl StateFile {
    /// Creates the directory if necessary. `proxy` distinguishes the proxies that share it.
    pub fn new(directory: &Path, proxy: &str) -> io::Result<Self> {
        files::create_private_directory(directory)?;
        rustix::fs::access(directory, rustix::fs::Access::WRITE_OK)?;
        Ok(Self(directory.join(file_name(proxy))))
    }

    /// Uses `given`, or else the first directory of systemd's `StateDirectory=`. Only an unusable
    /// `given` is an error, because the variable may be meant for another program.
    pub fn select(given: Option<&Path>, proxy: &str) -> io::Result<Option<Self>> {
        if let Some(directory) = given {
            return (!directory.as_os_str().is_empty())
                .then(|| Self::new(directory, proxy))
                .transpose();
        }
        let listed = std::env::var_os("STATE_DIRECTORY").unwrap_or_default();
        let first = std::env::split_paths(&listed).find(|it| it.is_absolute());
        Ok(first.and_then(|directory| {
            // A file in a read-only directory must still be marked when it becomes outdated.
            let existing =
                || Some(Self(directory.join(file_name(proxy)))).filter(|it| it.0.exists());
            Self::new(&directory, proxy).ok().or_else(existing)
        }))
    }

    /// Returns the file of another proxy in the same directory.
    #[must_use]
    pub fn sibling(&self, proxy: &str) -> Self {
        Self(self.0.with_file_name(file_name(proxy)))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub fn read(&self) -> io::Result<Option<SavedState>> {
        let found = match fs::symlink_metadata(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            found => found?,
        };
        // Whoever writes the file decides who may call the service.
        if found.uid() != nix::unistd::geteuid().as_raw() {
            return Err(io::Error::other("it belongs to another user"));
        }
        let is_plausible = found.is_file() && found.len() <= MAX_FILE_BYTES;
        let bytes = if is_plausible { fs::read(&self.0)? } else { Vec::new() };
        let state = decode(&bytes).ok_or_else(|| io::Error::other("it is damaged"))?;
        if self.markers()?.iter().any(|it| it.exists()) {
            return Err(io::Error::other("it is outdated, and could not be deleted"));
        }
        if self.tied_boot()?.is_some_and(|it| Some(it) != fs::read(BOOT_ID).ok()) {
            return Err(io::Error::other(
                "it may be outdated, because no clean stop preceded the reboot",
            ));
        }
        Ok(Some(state))
    }

    /// Returns the size. A failed write deletes the file, which is outdated then.
    pub(crate) fn write(&self, state: &SavedState) -> io::Result<usize> {
        let bytes = encode(state);
        let write = || {
            if self.tied_boot()? != Some(fs::read(BOOT_ID)?) {
                self.remove()?;
                self.tie_to_boot()?;
            }
            files::write_atomically(&self.0, &bytes)
        };
        write().map(|()| bytes.len()).or_else(|error| self.remove().and(Err(error)))
    }

    /// Call this before the proxy gets any update. An error means that it must not start.
    pub(crate) fn open(&self) -> io::Result<()> {
        match self.0.exists() && !self.boot_file().exists() {
            true => self.tie_to_boot().or_else(|_| fs::remove_file(&self.0)),
            false => Ok(()),
        }
    }

    /// Makes a valid state usable after a reboot. The proxy must apply no more updates.
    pub(crate) fn close(&self) -> io::Result<()> {
        if matches!(self.read(), Ok(Some(_))) && self.tied_boot()?.is_some() {
            fs::remove_file(self.boot_file())?;
        }
        Ok(())
    }

    fn boot_file(&self) -> PathBuf {
        self.0.with_extension("boot")
    }

    fn tie_to_boot(&self) -> io::Result<()> {
        files::write_atomically(&self.boot_file(), &fs::read(BOOT_ID)?)
    }

    fn tied_boot(&self) -> io::Result<Option<Vec<u8>>> {
        match fs::read(self.boot_file()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some),
        }
    }

    pub(crate) fn remove(&self) -> io::Result<()> {
        match fs::remove_file(&self.0) {
            Ok(()) => File::open(self.0.with_file_name("."))?.sync_all(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(_) if !self.0.exists() => Ok(()),
            Err(error) => {
                let mark =
                    |path: PathBuf| path.exists() || files::write_atomically(&path, &[]).is_ok();
                Err(match self.markers()?.map(mark).contains(&true) {
                    true => error,
                    false => io::Error::other(format!(
                        "{error}; the file is outdated, so delete it before the next start"
                    )),
                })
            }
        }
    }

    /// The names derive from the checksum, so only a reader of the file can know them.
    fn markers(&self) -> io::Result<[PathBuf; 2]> {
        let mut checksum = [0; 16];
        File::open(&self.0)?.read_exact(&mut checksum)?;
        let name = format!("lictor-outdated-{:032x}", u128::from_be_bytes(checksum));
        Ok(MARKER_DIRECTORIES.map(|directory| Path::new(directory).join(&name)))
    }

    /// Takes the right to write. Returns `None` while another process has it.
    pub(crate) fn try_lock(&self) -> io::Result<Option<File>> {
        let lock = files::create_private_file(&self.0.with_extension("lock"))?;
        match lock.try_lock() {
            Ok(()) => Ok(Some(lock)),
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            Err(fs::TryLockError::Error(error)) => Err(error),
        }
    }
}

pub fn encode(state: &SavedState) -> Vec<u8> {
    let body = state.encode_to_vec();
    [digest(&SHA256, &body).as_ref(), &body].concat()
}

/// Returns `None` for a damaged file.
pub fn decode(bytes: &[u8]) -> Option<SavedState> {
    let (checksum, body) = bytes.split_at_checked(SHA256_OUTPUT_LEN)?;
    (digest(&SHA256, body).as_ref() == checksum).then(|| SavedState::decode(body).ok())?
}

/// An ID can have any length and any character.
fn file_name(proxy: &str) -> String {
    let readable = prefix(proxy, 100).replace(|it: char| !it.is_ascii_alphanumeric(), "-");
    format!("{readable}-{:016x}.state", lictor_rules::stable_hash(proxy.as_bytes(), 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_is_private_and_detects_any_damage() {
        let directory = tempfile::tempdir().unwrap();
        let file = StateFile::new(directory.path(), &"../web".repeat(99)).unwrap();
        let state = SavedState { proxy_id: "web".to_owned(), ..<_>::default() };
        file.write(&state).unwrap();
        assert_eq!(file.read().unwrap(), Some(state));
        assert_eq!(
            (file.0.parent(), file.0.metadata().unwrap().mode() & 0o777),
            (Some(directory.path()), 0o600)
        );
        let bytes = fs::read(&file.0).unwrap();
        for at in 0..bytes.len() {
            for damaged in [&bytes[..at], &[&bytes[..at], &[!bytes[at]], &bytes[at + 1..]].concat()]
            {
                fs::write(&file.0, damaged).unwrap();
                assert!(file.read().is_err(), "{at}");
            }
        }
    }

    #[test]
    fn only_a_closed_file_survives_a_reboot() {
        for (steps, is_usable) in [
            ("write open", true),
            ("write close reboot open", true),
            ("write reboot open", false),
            ("write close reboot open reboot", false),
            ("write reboot open close", false),
            ("write reboot open write", true),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let file = StateFile::new(directory.path(), "web").unwrap();
            for step in steps.split(' ') {
                let done = match step {
                    "write" => file.write(&SavedState::default()).map(drop),
                    "open" => file.open(),
                    "close" => file.close(),
                    _ if file.boot_file().exists() => fs::write(file.boot_file(), "earlier"),
                    _ => Ok(()),
                };
                done.unwrap();
            }
            assert_eq!(matches!(file.read(), Ok(Some(_))), is_usable, "{steps}");
        }
    }

    #[test]
    fn marked_file_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let file = StateFile::new(directory.path(), "web").unwrap();
        file.write(&SavedState { proxy_id: format!("{directory:?}"), ..<_>::default() }).unwrap();
        let [_, marker] = file.markers().unwrap();
        fs::write(&marker, "").unwrap();
        let read = file.read();
        fs::remove_file(marker).unwrap();
        assert!(read.unwrap_err().to_string().contains("outdated"));
    }

    #[test]
    fn failed_write_leaves_no_outdated_state() {
        let directory = tempfile::tempdir().unwrap();
        let file = StateFile::new(directory.path(), "web").unwrap();
        file.write(&SavedState::default()).unwrap();
        fs::create_dir(file.0.with_extension("state.new")).unwrap();
        file.write(&SavedState::default()).unwrap_err();
        assert_eq!(file.read().unwrap(), None);
    }
}
