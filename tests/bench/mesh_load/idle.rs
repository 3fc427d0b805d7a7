//! The servers' memory and CPU use while nothing changes.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use crate::{cluster::Cluster, row, sidecar::PING_INTERVAL};

/// Covers one ping of every sidecar. Meanwhile, the servers release the memory of earlier work.
const DURATION: Duration = PING_INTERVAL;

pub(crate) struct Usage {
    cpu_percent: f64,
    memory_kib: f64,
}

pub(crate) async fn measure(cluster: &Cluster) -> anyhow::Result<Usage> {
    let (started, cpu_before) = (Instant::now(), cluster.cpu_time()?);
    sleep(DURATION).await;
    let cpu = cluster.cpu_time()?.saturating_sub(cpu_before);
    Ok(Usage {
        cpu_percent: 100.0 * cpu.div_duration_f64(started.elapsed()),
        memory_kib: cluster.anonymous_memory_kib()? as f64,
    })
}

pub(crate) fn print(baseline: &Usage, loaded: &Usage, streams: usize) {
    for (when, usage) in [("without streams", baseline), ("with streams", loaded)] {
        let (mib, percent) = (usage.memory_kib / 1024.0, usage.cpu_percent);
        row::print(&format!("Memory of all servers {when}"), format!("{mib:.0} MiB"));
        row::print(&format!("Idle CPU of all servers {when}"), format!("{percent:.1}% of a core"));
    }
    let per_stream = (loaded.memory_kib - baseline.memory_kib) / streams as f64;
    row::print("Server memory per stream", format!("{per_stream:.1} KiB"));
}
