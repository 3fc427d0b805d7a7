//! Reads the CPU time and memory of a process from `/proc`.

use std::{fs, time::Duration};

use anyhow::Context;

/// The unit of the times in `/proc/PID/stat`, which Linux calls `USER_HZ`.
const TICK: Duration = Duration::from_millis(10);
/// The position of `utime` among the fields after the command name. `stime` follows it.
const USER_TIME_FIELD: usize = 11;

fn read(pid: u32, name: &str) -> anyhow::Result<String> {
    let path = format!("/proc/{pid}/{name}");
    fs::read_to_string(&path).with_context(|| format!("reading {path}"))
}

/// Returns the user and system time of all threads.
pub fn cpu_time(pid: u32) -> anyhow::Result<Duration> {
    let stat = read(pid, "stat")?;
    let (_, fields) = stat.rsplit_once(") ").context("the process has no name")?;
    let mut ticks = 0;
    for field in fields.split(' ').skip(USER_TIME_FIELD).take(2) {
        ticks += field.parse::<u32>()?;
    }
    Ok(TICK * ticks)
}

/// Returns a field of `/proc/PID/status`, such as `VmRSS`.
pub fn memory_kib(pid: u32, field: &str) -> anyhow::Result<u64> {
    let status = read(pid, "status")?;
    let value = status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    let value = value.with_context(|| format!("process {pid} has exited, or has no {field}"))?;
    Ok(value.trim_end_matches("kB").trim().parse()?)
}
