//! Memory figures and resource limits of processes.

use std::fs;

use harness::Process;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// The default limit of a sidecar in a pod.
pub(crate) const MEMORY_LIMIT_KIB: u64 = 64 * 1024;

/// Returns a field of `/proc/PID/status`, such as `VmRSS`.
pub(crate) fn status_kib(process: &Process, field: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{}/status", process.id())).ok()?;
    let value = status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?;
    value.trim().trim_end_matches(" kB").parse().ok()
}

/// Raises the limit on open files for the test and for the processes that it starts later.
pub(crate) fn raise_file_limit() {
    let (_, files) = getrlimit(Resource::RLIMIT_NOFILE).expect("the limit is readable");
    setrlimit(Resource::RLIMIT_NOFILE, files, files).expect("the soft limit can be raised");
}
