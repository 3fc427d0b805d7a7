//! Persists HTTP API registrations as one JSON file each, in Consul's layout:
//! `<data_dir>/services/<hash of the ID>` and `<data_dir>/checks/<hash of the ID>`.
//!
//! INVARIANT: every change is atomic. A single file is written with a temporary file, fsync and
//! rename. A change to several files is first written to `<data_dir>/registrations.journal`, which
//! commits the change. Steps that fail afterwards are retried before the next change and at
//! startup.
//!
//! An error therefore means that nothing changed, and a crash loses no acknowledged change. As an
//! exception, either version may survive if the fsync after a rename fails.
//!
//! Only the agent's user can read the files, because they contain tokens.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use lictor_api::{CheckId, ServiceId, error::chain, types::agent::CheckDefinition, wire};
use lictor_runtime::files::{create_private_directory, write_atomically};
use serde::{Serialize, de::DeserializeOwned};

pub use super::error::PersistError;
use super::{
    registration::Source,
    state::{LocalRegistrations, Registration},
};

/// An idempotent write or removal of the file that persists one service or check.
#[derive(Debug, Clone, PartialEq, Serialize, serde::Deserialize)]
#[serde(try_from = "JournalEntry")]
pub enum FileOperation {
    /// Writes a service with its sidecar.
    StoreService(Box<Registration>),
    /// Removes a service's file, if there is one.
    RemoveService(ServiceId),
    /// Writes a check.
    StoreCheck(Box<PersistedCheck>),
    /// Removes a check's file, if there is one.
    RemoveCheck(CheckId),
}

/// The JSON form of a file operation in the journal, such as `{"RemoveCheck": "id"}`. Exactly one
/// field is set.
#[derive(Default, serde::Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct JournalEntry {
    store_service: Option<Box<Registration>>,
    remove_service: Option<ServiceId>,
    store_check: Option<Box<PersistedCheck>>,
    remove_check: Option<CheckId>,
}

impl TryFrom<JournalEntry> for FileOperation {
    type Error = &'static str;

    fn try_from(written: JournalEntry) -> Result<Self, Self::Error> {
        let services = written.store_service.map(Self::StoreService);
        let services = services.or(written.remove_service.map(Self::RemoveService));
        let checks = written.store_check.map(Self::StoreCheck);
        let checks = checks.or(written.remove_check.map(Self::RemoveCheck));
        services.or(checks).ok_or("unknown journal step")
    }
}

/// A standalone check registered over HTTP, or a maintenance mode entry.
#[derive(Debug, Clone, PartialEq, Serialize, serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PersistedCheck {
    /// The definition, with defaults filled in.
    pub check: CheckDefinition,
    /// Whether this entry records that maintenance mode is enabled, instead of defining a real
    /// health check.
    #[serde(default)]
    pub maintenance: bool,
}

/// The paths where registrations are persisted: the service and check directories, and the journal.
#[derive(Debug, Clone)]
pub struct RegistrationFiles {
    services: PathBuf,
    checks: PathBuf,
    journal: PathBuf,
}

impl RegistrationFiles {
    /// Creates the directories and completes any interrupted change.
    pub fn open(data_dir: &Path) -> Result<Self, PersistError> {
        let files = Self {
            services: data_dir.join("services"),
            checks: data_dir.join("checks"),
            journal: data_dir.join("registrations.journal"),
        };
        for directory in [&files.services, &files.checks] {
            create_private_directory(directory)
                .map_err(io_error("creating directory", directory))?;
        }
        files.replay_journal()?;
        Ok(files)
    }

    /// Reads all registrations. Logs and skips a file that cannot be read.
    ///
    /// # Errors
    /// [`PersistError::Io`] when a directory cannot be listed.
    pub fn load(&self) -> Result<(Vec<Registration>, Vec<PersistedCheck>), PersistError> {
        Ok((load_all(&self.services)?, load_all(&self.checks)?))
    }

    /// Durably commits a change to one or more files. On error, nothing is changed.
    pub fn commit(&self, mut steps: Vec<FileOperation>) -> Result<(), PersistError> {
        self.replay_journal()?;
        steps.retain(|step| self.is_operation_needed(step));
        match &steps[..] {
            [] => Ok(()),
            [step] => self.apply(step),
            steps => {
                write(&self.journal, steps)?;
                if let Err(error) = self.replay_journal() {
                    let error = chain(&error);
                    tracing::warn!(target: "agent", error, "failed to apply the registration journal; retrying at the next registration or restart");
                }
                Ok(())
            }
        }
    }

    /// Applies the file operations in the journal, if there is a journal, and then removes the
    /// journal.
    pub(crate) fn replay_journal(&self) -> Result<(), PersistError> {
        let path = &self.journal;
        let bytes = match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            read => read.map_err(io_error("reading", path))?,
        };
        let steps: Vec<FileOperation> = wire::from_slice_lossy(&bytes)
            .map_err(|source| PersistError::Journal { path: path.clone(), source })?;
        steps.iter().try_for_each(|step| self.apply(step))?;
        remove(path)
    }

    fn path(&self, step: &FileOperation) -> PathBuf {
        match step {
            FileOperation::StoreService(registration) => {
                registration_path(&self.services, &registration.service.id)
            }
            FileOperation::RemoveService(id) => registration_path(&self.services, id),
            FileOperation::StoreCheck(check) => registration_path(&self.checks, &check.check.id),
            FileOperation::RemoveCheck(id) => registration_path(&self.checks, id),
        }
    }

    /// Returns false if the operation would remove a file that does not exist.
    fn is_operation_needed(&self, step: &FileOperation) -> bool {
        let removes =
            matches!(step, FileOperation::RemoveService(_) | FileOperation::RemoveCheck(_));
        !removes || self.path(step).symlink_metadata().is_ok()
    }

    /// Durably changes one file. Operations on different files may run concurrently. The journal
    /// must have been replayed, because a later replay could undo the operation.
    pub(crate) fn apply(&self, step: &FileOperation) -> Result<(), PersistError> {
        let path = self.path(step);
        match step {
            FileOperation::StoreService(registration) => write(&path, registration),
            FileOperation::StoreCheck(check) => write(&path, check),
            FileOperation::RemoveService(_) | FileOperation::RemoveCheck(_) => remove(&path),
        }
    }
}

/// Returns the file writes and removals that update the persisted registrations from `before` to
/// `after`. Only services and checks registered over HTTP are persisted.
pub fn steps(before: &LocalRegistrations, after: &LocalRegistrations) -> Vec<FileOperation> {
    let services = after.changed_registrations(before).into_iter().filter_map(|id| {
        match (persisted_service(before, id), persisted_service(after, id)) {
            (old, new) if old == new => None,
            (_, Some(new)) => Some(FileOperation::StoreService(Box::new(new))),
            (_, None) => Some(FileOperation::RemoveService(id.clone())),
        }
    });
    let checks = after.changed_checks(before).filter_map(|id| {
        match (persisted_check(before, id), persisted_check(after, id)) {
            (old, new) if old == new => None,
            (_, Some(new)) => Some(FileOperation::StoreCheck(Box::new(new))),
            (_, None) => Some(FileOperation::RemoveCheck(id.clone())),
        }
    });
    services.chain(checks).collect()
}

fn persisted_service(table: &LocalRegistrations, id: &ServiceId) -> Option<Registration> {
    let local = table.service(id)?;
    let is_persisted = local.source == Source::Http && local.sidecar_of.is_none();
    if is_persisted { table.registration(id) } else { None }
}

fn persisted_check(table: &LocalRegistrations, id: &CheckId) -> Option<PersistedCheck> {
    let local = table.check(id)?;
    let is_persisted = local.source == Source::Http && !local.of_service;
    is_persisted.then(|| PersistedCheck {
        check: local.definition.clone(),
        maintenance: !local.has_runner(),
    })
}

pub(crate) fn io_error(
    action: &'static str,
    path: &Path,
) -> impl FnOnce(io::Error) -> PersistError + use<> {
    let path = path.to_owned();
    move |source| PersistError::Io { action, path, source }
}

/// Returns the path of the file that persists a service or check. The file name is a hash of the
/// ID, because an ID may contain slashes.
fn registration_path(directory: &Path, id: &str) -> PathBuf {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, id.as_bytes());
    let name: String = digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    directory.join(name)
}

fn write(path: &Path, value: &(impl Serialize + ?Sized)) -> Result<(), PersistError> {
    let bytes = serde_json::to_vec(value).map_err(PersistError::Encode)?;
    write_atomically(path, &bytes).map_err(io_error("writing", path))
}

fn remove(path: &Path) -> Result<(), PersistError> {
    let remove = || match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        Ok(()) => fs::File::open(path.parent().unwrap_or(path))?.sync_all(),
    };
    remove().map_err(io_error("removing", path))
}

fn load_all<T: DeserializeOwned>(directory: &Path) -> Result<Vec<T>, PersistError> {
    let mut paths = fs::read_dir(directory)
        .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>())
        .map_err(io_error("listing", directory))?;
    paths.sort();
    let mut loaded = Vec::new();
    for path in paths {
        if path.extension().is_some_and(|extension| extension == "new") {
            continue;
        }
        let parsed = fs::read(&path)
            .map_err(|error| error.to_string())
            .and_then(|bytes| wire::from_slice_lossy(&bytes).map_err(|error| error.to_string()));
        match parsed {
            Ok(value) => loaded.push(value),
            Err(error) => {
                tracing::error!(target: "agent", ?path, %error, "skipping a persisted registration that cannot be read; register again, or move the file aside");
            }
        }
    }
    Ok(loaded)
}
