//! Checks of the sources: import cycles, pure modules, dependencies, task ownership and links.

#![expect(clippy::unwrap_used, reason = "a failed step stops the test")]

mod cycles;
mod imports;
mod members;
mod pages;
mod purity;
mod tasks;

use std::{fs, path::Path};

/// Returns the workspace's directory.
fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("this crate is inside the workspace")
}

/// Returns the `src` directory of each crate that is part of a binary, relative to the workspace.
fn product_crates() -> Vec<String> {
    let mut crates = ["agent", "operator", "sidecar", "sidecar/base", "sidecar/copy", "sidecar/l7"]
        .map(str::to_owned)
        .to_vec();
    for entry in fs::read_dir(root().join("agent")).unwrap().map(Result::unwrap) {
        if entry.path().join("Cargo.toml").exists() && entry.file_name() != "testing" {
            crates.push(format!("agent/{}", entry.file_name().display()));
        }
    }
    crates.iter().map(|directory| format!("{directory}/src")).collect()
}
