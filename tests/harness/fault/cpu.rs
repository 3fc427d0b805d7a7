//! Throttles an agent with the `cpu` controller of cgroup v1 or v2.

use std::{fs, sync::Arc, time::Duration};

use super::{Proof, proof};
use crate::{cgroup::Cgroup, machine::Machine, wait::pause};

const PERIOD_MICROSECONDS: u32 = 100_000;

/// A small CPU quota. Dropping it lifts the limit.
#[derive(Debug)]
pub struct Starved {
    group: Arc<Cgroup>,
    /// The process that was moved to a cgroup v1.
    moved: Option<u32>,
    /// A machine's cgroup v2 also counts the periods of earlier faults.
    earlier_periods: u64,
}

impl Starved {
    /// Limits the agent to `percent` of one CPU. Fails if the `cpu` controller is unavailable.
    pub fn start(machine: &Machine, percent: u32) -> Result<Self, String> {
        let quota = PERIOD_MICROSECONDS / 100 * percent;
        let set = |group: &Cgroup, file: &str, value: String| {
            group.write(file, &value).expect("root can configure cgroups");
        };
        if let Some(group) = machine.cgroup() {
            let earlier_periods = throttled_periods(&group);
            set(&group, "cpu.max", format!("{quota} {PERIOD_MICROSECONDS}"));
            return Ok(Self { group, moved: None, earlier_periods });
        }
        let group = Cgroup::v1("cpu", machine.namespace().name())
            .ok_or("this fault needs the cpu controller of cgroup v1 or v2")?;
        set(&group, "cpu.cfs_period_us", PERIOD_MICROSECONDS.to_string());
        set(&group, "cpu.cfs_quota_us", quota.to_string());
        set(&group, "cgroup.procs", machine.pid().to_string());
        Ok(Self { group: Arc::new(group), moved: Some(machine.pid()), earlier_periods: 0 })
    }

    /// Returns how often the kernel throttled the agent. Fails if that does not happen within two
    /// seconds.
    pub fn proof(&self) -> Proof {
        let mut throttled = 0;
        for _ in 0..100 {
            throttled = throttled_periods(&self.group) - self.earlier_periods;
            if throttled > 0 {
                break;
            }
            pause(Duration::from_millis(20));
        }
        proof(throttled > 0, format!("throttled {throttled} times"))
    }
}

fn throttled_periods(group: &Cgroup) -> u64 {
    let stat = group.read("cpu.stat");
    let line = stat.lines().find_map(|line| line.strip_prefix("nr_throttled "));
    line.and_then(|count| count.parse().ok()).unwrap_or(0)
}

impl Drop for Starved {
    fn drop(&mut self) {
        match self.moved {
            Some(pid) => fs::write("/sys/fs/cgroup/cpu/cgroup.procs", pid.to_string()).ok(),
            None => self.group.write("cpu.max", "max").ok(),
        };
    }
}
