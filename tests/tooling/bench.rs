//! Tests of the arguments of `tests/bench/run.sh`.

use std::{env, process::Command};

use harness::deadline;

use crate::repository_file;

#[test]
fn invalid_arguments_are_refused() {
    // The directory has no programs, so a missing refusal cannot start a benchmark.
    let empty = tempfile::tempdir().unwrap();
    for (benchmark, variable, error) in [
        ("nonsense", None, "'nonsense' is not a benchmark; use: acl audit"),
        ("builds", None, "set BEFORE"),
        ("kv", Some(("ROUNDS", "0")), "ROUNDS is '0'"),
        ("kv", Some(("SECONDS_EACH", "0.7")), "'kv' needs whole seconds"),
        ("http", Some(("SECONDS_EACH", "0.7")), "lictor is not in"),
        ("sidecar", None, "set LOAD_BIN"),
    ] {
        let mut run = Command::new(repository_file("tests/bench/run.sh"));
        run.arg(benchmark).env_clear().env("PATH", env::var_os("PATH").unwrap());
        let output = deadline::output(run.env("BIN", empty.path()).envs(variable)).unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(2) && stderr.contains(error), "{stderr}");
    }
}
