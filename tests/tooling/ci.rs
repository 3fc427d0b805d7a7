//! Tests of `.ci/run` and its step runner.

use std::{fs, os::unix::fs::PermissionsExt, process::Command};

use harness::deadline;

use crate::repository_file;

/// Runs `plan` with fake steps. Returns whether it passed, and the table's steps with their results.
fn run_plan(plan: &str) -> (bool, Vec<String>) {
    let dir = tempfile::tempdir().unwrap();
    let steps = dir.path().join(".ci/run");
    fs::create_dir(dir.path().join(".ci")).unwrap();
    let script = "#!/bin/sh\ncase $2 in bad) exit 1;; partial) echo 'not checked: links';; esac";
    fs::write(&steps, script).unwrap();
    fs::set_permissions(&steps, fs::Permissions::from_mode(0o755)).unwrap();
    let setup = r#"source "$0"; deadlines=([good]=1 [bad]=1 [partial]=1); start_report"#;
    let mut bash = Command::new("bash");
    bash.args(["-euc", &format!("{setup}; {plan}")]).arg(repository_file(".ci/steps.sh"));
    let output =
        deadline::output(bash.current_dir(&dir).env("CARGO_TARGET_DIR", dir.path())).unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let (_, table) = text.rsplit_once(" result\n").unwrap();
    let without_times = |row: &str| {
        let cells = row.split_whitespace().filter(|cell| !cell.starts_with(char::is_numeric));
        cells.collect::<Vec<_>>().join(" ")
    };
    (output.status.success(), table.lines().map(without_times).collect())
}

#[test]
fn table_names_skipped_checks() {
    let (passed, rows) = run_plan("run good partial");
    assert!(passed);
    assert_eq!(rows, ["good ok", "partial ok; not checked: links", "total ok"]);
}

#[test]
fn failed_step_ends_the_run() {
    for plan in ["run good bad good", "side_by_side 'good bad good' ''; run good"] {
        let (passed, rows) = run_plan(plan);
        assert!(!passed, "{plan}");
        assert_eq!(rows, ["good ok", "bad FAILED", "total FAILED"], "{plan}");
    }
}

#[test]
fn old_or_missing_tool_is_refused() {
    let check = |command: &str| {
        let script = format!(r#"source "$0"; require_version Go 1.27 {command}"#);
        let mut bash = Command::new("bash");
        bash.args(["-euc", &script]).arg(repository_file(".ci/steps.sh"));
        let output = deadline::output(&mut bash).unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    for version in ["1.27", "1.27.5", "1.100.0", "2"] {
        let command = format!("echo go version go{version} linux/amd64");
        assert_eq!(check(&command), (Some(0), String::new()), "{version}");
    }
    for (command, problem) in [
        ("echo go version go1.9.7 linux/amd64", "Go has version 1.9.7"),
        ("absent-go2 version", "'absent-go2 version' prints no version"),
    ] {
        let error = format!(".ci/run: {problem}; put Go 1.27 or newer on PATH\n");
        assert_eq!(check(command), (Some(2), error));
    }
}

#[test]
fn variables_that_narrow_the_run_are_refused() {
    // The copy has no other scripts, so a missing refusal cannot start a build.
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join(".ci")).unwrap();
    for file in [".ci/run", ".ci/steps.sh"] {
        fs::copy(repository_file(file), dir.path().join(file)).unwrap();
    }
    for name in [
        "LICTOR_CLUSTER_KINDS",
        "LICTOR_CLUSTER_FAULTS",
        "LICTOR_CLUSTER_ROUNDS",
        "LICTOR_PROFILE",
        "UPDATE_GOLDEN",
    ] {
        let mut run = Command::new("bash");
        run.args([".ci/run", "full"]).current_dir(&dir).env_clear().env(name, "1");
        let output = deadline::output(&mut run).unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.starts_with(&format!(".ci/run: unset {name};")), "{error}");
        assert_eq!(output.status.code(), Some(2));
    }
}
