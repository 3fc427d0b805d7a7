//! An empty file in memory that vouches for a state file while it exists.
//!
//! A disk that stalls or turns read-only cannot record that the state is outdated. The lease can
//! still be revoked then, without blocking. A reboot revokes it too.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

#[derive(Debug)]
pub(super) struct Lease {
    pub(super) id: u128,
    path: PathBuf,
    /// A file that is open for writing keeps its file system from turning read-only.
    file: File,
}

impl Lease {
    pub(super) fn create(directory: &Path) -> io::Result<Self> {
        let id = rand::random();
        let path = path_of(directory, id);
        match File::options().write(true).create_new(true).mode(0o600).open(&path) {
            Ok(file) => Ok(Self { id, path, file }),
            Err(error) => Err(io::Error::other(format!("{}: {error}", directory.display()))),
        }
    }

    /// Returns `None` for a lease that was revoked, or that this process could not revoke.
    pub(super) fn find(directory: &Path, id: u128) -> Option<Self> {
        let path = path_of(directory, id);
        // Any user can take the name of a revoked lease.
        let found = fs::symlink_metadata(&path).ok()?;
        let is_own = found.is_file() && found.uid() == nix::unistd::geteuid().as_raw();
        let file = is_own.then(|| File::options().write(true).open(&path).ok())??;
        Some(Self { id, path, file })
    }

    pub(super) fn is_valid(&self) -> bool {
        self.file.metadata().is_ok_and(|it| it.nlink() > 0)
    }

    pub(super) fn revoke(self) {
        // Another process of the proxy may have revoked it.
        drop(fs::remove_file(self.path));
    }
}

fn path_of(directory: &Path, id: u128) -> PathBuf {
    directory.join(format!("lictor-lease-{id:032x}"))
}
