//! Writes the generated files, either all or none.

use std::{
    fs::{self, DirBuilder, OpenOptions},
    io::Write,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use anyhow::{Context, bail};

/// Folder with the CA's certificate and key.
pub(super) const CA_FOLDER: &str = "ca";
/// File with the management token's secret.
pub(super) const MANAGEMENT_TOKEN_FILE: &str = "management.token";

pub(super) struct GeneratedFile {
    /// Empty for a file at the top level of the directory.
    folder: String,
    name: String,
    text: String,
}

impl GeneratedFile {
    pub(super) fn new(folder: &str, name: &str, text: String) -> Self {
        Self { folder: folder.to_owned(), name: name.to_owned(), text }
    }
}

/// Returns the names of the CA's certificate and key files, which `tls cert create` also uses.
pub(super) fn ca_file_names(domain: &str) -> [String; 2] {
    ["", "-key"].map(|part| format!("{domain}-agent-ca{part}.pem"))
}

/// Creates `dir` with the files.
pub(super) fn create_directory(dir: &Path, files: &[GeneratedFile]) -> anyhow::Result<()> {
    if let Some(parent) = dir.parent() {
        lictor_runtime::files::create_private_directory(parent)
            .with_context(|| format!("creating {}", parent.display()))?;
    }
    create_folder(dir)?;
    write_or_clean_up(dir, files, vec![dir.to_owned()])
}

/// Adds the files to `dir`. Their folders must not exist.
pub(super) fn extend_directory(dir: &Path, files: &[GeneratedFile]) -> anyhow::Result<()> {
    for file in files {
        let path = dir.join(if file.folder.is_empty() { &file.name } else { &file.folder });
        if fs::symlink_metadata(&path).is_ok() {
            bail!(
                "{} exists already; nothing was changed. Choose another name, or move it away",
                path.display()
            );
        }
    }
    write_or_clean_up(dir, files, Vec::new())
}

/// Writes the files. After a failure, removes the paths in `created` and all new paths.
fn write_or_clean_up(
    dir: &Path,
    files: &[GeneratedFile],
    mut created: Vec<PathBuf>,
) -> anyhow::Result<()> {
    let Err(mut error) = files.iter().try_for_each(|file| write(dir, file, &mut created)) else {
        return Ok(());
    };
    for path in created.iter().rev() {
        let removed = if path.is_dir() { fs::remove_dir(path) } else { fs::remove_file(path) };
        if let Err(left) = removed {
            error =
                error.context(format!("failed to remove incomplete {} ({left})", path.display()));
        }
    }
    Err(error)
}

/// Creation fails if a path exists, so `created` never includes a path of another process.
fn write(dir: &Path, file: &GeneratedFile, created: &mut Vec<PathBuf>) -> anyhow::Result<()> {
    let folder = dir.join(&file.folder);
    let path = folder.join(&file.name);
    if !file.folder.is_empty() && !created.contains(&folder) {
        create_folder(&folder)?;
        created.push(folder);
    }
    let context = || format!("writing {}", path.display());
    let opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
    let mut opened = opened.with_context(context)?;
    created.push(path.clone());
    opened.write_all(file.text.as_bytes()).with_context(context)
}

fn create_folder(path: &Path) -> anyhow::Result<()> {
    let made = DirBuilder::new().mode(0o700).create(path);
    made.with_context(|| format!("creating {}", path.display()))
}
