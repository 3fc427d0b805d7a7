//! Renders the Helm chart with a real `helm`, without a cluster.
//!
//! INVARIANT: a render depends only on the values. Golden renders are in `deploy/kubernetes` and
//! `tests/golden/chart`. `UPDATE_GOLDEN=1` rewrites them and the chart's generated JSON files. The
//! suite in `tests/kubernetes` checks that the chart works on a cluster.

mod consistency;
mod consul;
mod docs;
mod federation;
mod gateway_api;
mod gateways;
mod goldens;
mod lifecycle;
mod monitoring;
mod namespaces;
mod notes;
mod objects;
mod peering;
mod platforms;
mod pod_security;
mod profile;
mod protection;
mod released;
mod request_alert;
mod rights;
mod schema;
mod schema_file;
mod ui;
mod versions;

use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// The sets of chart values under test. Each set except `default` has a file in
/// `tests/chart/values`.
const VALUE_SETS: [&str; 6] = ["default", "ha", "everything", "external", "consul", "secondary"];

/// Returns the repository root.
fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("this crate is inside the workspace")
}

/// Reads a file by its path from the repository root.
fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Finds `helm` on `PATH` or in the cache of `tests/kubernetes/tools.sh`. Panics if it is missing.
fn helm() -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let cache = std::env::var_os("XDG_CACHE_HOME").map_or_else(
        || PathBuf::from(std::env::var_os("HOME").unwrap_or_default()).join(".cache"),
        PathBuf::from,
    );
    let cached = std::fs::read_dir(cache.join("lictor"))
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let found = std::env::split_paths(&path)
        .chain(cached)
        .map(|dir| dir.join("helm"))
        .find(|helm| helm.is_file());
    found.expect("this test needs helm; run tests/kubernetes/tools.sh to build it")
}

/// Runs a helm subcommand on the chart. `set` names a values file in `tests/chart/values`, or is
/// `default`. Returns stdout on success and stderr on failure.
fn run(helm: &Path, verb: &str, set: &str, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(helm);
    command.arg(verb).arg(root().join("charts/lictor"));
    if verb == "template" {
        command.args(["--name-template=lictor", "--namespace=mesh-system"]);
        command.arg("--kube-version=1.33.0");
    }
    if set != "default" {
        command.arg("--values").arg(root().join(format!("tests/chart/values/{set}.yaml")));
    }
    let output = command.args(arguments).output().expect("helm can be started");
    let text = |bytes| String::from_utf8(bytes).expect("helm writes UTF-8");
    if !output.status.success() {
        return Err(text(output.stderr));
    }
    // Remove the empty line that Helm 4 adds after some YAML documents, so that the output does not
    // depend on the Helm version.
    let text = text(output.stdout).replace("\n\n---\n", "\n---\n");
    Ok(text.trim_end().to_owned() + "\n")
}

/// Renders the chart with values in YAML. Returns stdout on success and stderr on failure.
fn render_values(helm: &Path, values: &str) -> Result<String, String> {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, values).expect("the file is writable");
    run(helm, "template", "default", &[&format!("--values={}", file.path().display())])
}

/// Renders with `--set-json` settings that must be rejected, and returns helm's error.
fn rejection(helm: &Path, settings: &[&str]) -> String {
    let arguments = settings.iter().map(|setting| format!("--set-json={setting}"));
    let arguments: Vec<String> = arguments.collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    run(helm, "template", "default", &arguments).expect_err(&settings.join(" "))
}

#[test]
#[ignore = "needs helm"]
fn helm_lint_passes() {
    let helm = helm();
    for set in VALUE_SETS {
        let output = run(&helm, "lint", set, &["--strict", "--quiet"]);
        assert!(output.is_ok(), "{set}: {output:?}");
    }
}
