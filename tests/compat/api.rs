//! Runs HashiCorp's tests of the Go client module `api` against our binary.
//!
//! These tests are the slowest in this test binary. Tests start in alphabetical order, so the
//! module name `api` makes them start first, and all other tests run concurrently with them.

use std::{
    collections::BTreeSet,
    os::unix::{fs::symlink, process::CommandExt},
    path::Path,
    process::{Command, Stdio},
};

use harness::{binary::binary, tools};
use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};

use crate::certificates;

/// Number of tests in the client version that `go.mod` pins.
const GO_TEST_COUNT: usize = 247;

/// The Go client tests that are expected to fail, with reasons. Remove an entry when its test
/// starts to pass.
const EXPECTED_FAILURES: [(&str, &str); 1] = [(
    "TestAPI_RawV2ExportedServices",
    "uses the experimental /api/ routes; /v1/config offers the same function",
)];

/// Runs all of the client's tests and returns their output.
fn run_go_tests() -> String {
    let dir = tempfile::tempdir().unwrap();
    certificates(dir.path());
    symlink(binary("lictor"), dir.path().join("consul")).unwrap();
    let path = format!("{}:{}", dir.path().display(), std::env::var("PATH").unwrap());
    let tests = Command::new("go")
        .args(["test", "github.com/hashicorp/consul/api", "github.com/hashicorp/consul/api/watch"])
        // High parallelism is fine, because each test mostly waits for its own agent.
        .args(["-count=1", "-timeout=10m", "-parallel=12", "-v", "-exec"])
        .arg(format!("env -C {}", dir.path().join("api").display()))
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("compat"))
        .env("PATH", path)
        // With HTTP/2, Go's client sometimes omits the reason for a rejected connection.
        .env("GODEBUG", "http2client=0")
        .process_group(0)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let group = Pid::from_raw(i32::try_from(tests.id()).unwrap());
    let output = tests.wait_with_output().unwrap();
    // A panicking test leaks its agents, which are still in the process group.
    killpg(group, Signal::SIGKILL).ok();
    [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned()).concat()
}

#[test]
#[ignore = "needs go and a download of its modules"]
fn go_client_tests_pass() {
    tools::require(&["go"]);
    let log = run_go_tests();
    let ended = |how: &str| -> BTreeSet<&str> {
        let names = log.lines().filter_map(|line| line.strip_prefix("--- ")?.strip_prefix(how));
        names.filter_map(|rest| rest.split(' ').next()).collect()
    };
    let (passed, failed) = (ended("PASS: "), ended("FAIL: "));
    let expected = BTreeSet::from(EXPECTED_FAILURES.map(|(name, _)| name));
    let (new, fixed) = (&failed - &expected, &passed & &expected);
    // Select the output of the Go tests, which is indented. Agent logs are not indented.
    let printed =
        log.lines().filter(|line| line.starts_with("    ") || line.starts_with("--- FAIL"));
    assert!(
        new.is_empty() && fixed.is_empty() && passed.len() + failed.len() == GO_TEST_COUNT,
        "{} of {GO_TEST_COUNT} passed; unexpected failures: {new:?}; unexpected passes: {fixed:?}\n{}",
        passed.len(),
        printed.collect::<Vec<_>>().join("\n")
    );
}
