//! Reads the server's CPU time and memory from `/proc`.

use std::{fs, time::Instant};

use anyhow::Context;

/// The unit of the times in `/proc/PID/stat`, which Linux calls `USER_HZ`.
const TICKS_PER_SECOND: f64 = 100.0;
/// The position of `utime` among the fields after the command name. `stime` follows it.
const USER_TIME_FIELD: usize = 11;

pub(crate) struct Sample {
    time: Instant,
    reports: u64,
    cpu_seconds: f64,
    rss_mib: f64,
}

impl Sample {
    pub(crate) fn take(pid: u32, reports: u64) -> anyhow::Result<Self> {
        let read = |name: &str| {
            let path = format!("/proc/{pid}/{name}");
            fs::read_to_string(&path).with_context(|| format!("reading {path}"))
        };
        let (stat, status) = (read("stat")?, read("status")?);
        let (_, fields) = stat.rsplit_once(") ").context("the process has no name")?;
        let mut ticks = 0.0;
        for field in fields.split(' ').skip(USER_TIME_FIELD).take(2) {
            ticks += field.parse::<f64>()?;
        }
        let rss = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let rss = rss.context("the server has exited")?;
        let rss_mib = rss.trim_end_matches("kB").trim().parse::<f64>()? / 1024.0;
        Ok(Self { time: Instant::now(), reports, cpu_seconds: ticks / TICKS_PER_SECOND, rss_mib })
    }
}

/// The average rates of a phase, and the memory at its end.
pub(crate) struct Usage {
    reports_per_second: f64,
    cpu_percent: f64,
    rss_mib: f64,
}

impl Usage {
    pub(crate) fn between(start: &Sample, end: &Sample) -> Self {
        let seconds = (end.time - start.time).as_secs_f64();
        Self {
            reports_per_second: (end.reports - start.reports) as f64 / seconds,
            cpu_percent: 100.0 * (end.cpu_seconds - start.cpu_seconds) / seconds,
            rss_mib: end.rss_mib,
        }
    }

    pub(crate) fn table_row(&self, phase: &str, baseline: &Self) -> String {
        format!(
            "| {phase} | {:.0} | {:.1} | {:+.1} | {:.0} | {:+.0} |",
            self.reports_per_second,
            self.cpu_percent,
            self.cpu_percent - baseline.cpu_percent,
            self.rss_mib,
            self.rss_mib - baseline.rss_mib,
        )
    }
}
