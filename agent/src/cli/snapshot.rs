//! `lictor snapshot`: saves, restores and inspects snapshots of the cluster state.

pub mod decode;
pub mod inspect;
pub mod restore;
pub mod save;
pub mod take_over;

use std::{fs::File, path::Path};

use anyhow::Context;
use lictor_cli::output;
use lictor_server::{
    archive::{self, UnpackedArchive},
    consul_import::ImportWarning,
};

/// Reads and verifies a snapshot file.
fn open(path: &Path) -> anyhow::Result<UnpackedArchive> {
    let file = File::open(path).with_context(|| format!("Error opening snapshot file {path:?}"))?;
    archive::unpack(file).with_context(|| format!("Error reading snapshot file {path:?}"))
}

/// Prints the records of a Consul snapshot that do not work as in Consul.
fn print_import_warnings(warnings: &[ImportWarning]) {
    for warning in warnings {
        output::print_error_line(format!("Warning: {}", warning.to_lines()));
    }
}
