//! The server's CPU and memory use during a phase.

use std::time::Instant;

use harness::usage::{cpu_time, memory_kib};

pub(crate) struct Sample {
    time: Instant,
    reports: u64,
    cpu_seconds: f64,
    rss_mib: f64,
}

impl Sample {
    pub(crate) fn take(pid: u32, reports: u64) -> anyhow::Result<Self> {
        let cpu_seconds = cpu_time(pid)?.as_secs_f64();
        let rss_mib = memory_kib(pid, "VmRSS")? as f64 / 1024.0;
        Ok(Self { time: Instant::now(), reports, cpu_seconds, rss_mib })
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
