//! The time from a health write until each caller has the changed endpoints.

use std::{
    process,
    time::{Duration, Instant},
};

use harness::usage::cpu_time;
use lictor_api::client::Client;
use tokio::time::sleep;

use crate::{
    cluster::Cluster,
    fleet::{Fleet, ProbeEndpoints, wait_until},
    row,
};

const CHANGES: u32 = 30;
/// Slow servers get fewer changes, because none starts after this time.
const MAX_SERIES_DURATION: Duration = Duration::from_secs(30);
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
const MIN_PAUSE: Duration = Duration::from_millis(300);

pub(crate) async fn run(cluster: &Cluster, fleet: &Fleet) -> anyhow::Result<()> {
    for position in 0..fleet.plan.probes.len() {
        time_changes(cluster, fleet, position).await?;
    }
    Ok(())
}

async fn time_changes(cluster: &Cluster, fleet: &Fleet, position: usize) -> anyhow::Result<()> {
    let probe = &fleet.plan.probes[position];
    let label = |what: &str| format!("Health change of {}: {what}", probe.service);
    let (delay_label, callers) = (label("delay p50 / p99 / max"), probe.callers.len());
    let leader = cluster.leader().await?;
    let (servers_before, own_before) = (cluster.cpu_time()?, cpu_time(process::id())?);
    let (series_started, mut changes, mut delays) = (Instant::now(), 0_u32, Vec::new());
    while changes < CHANGES && series_started.elapsed() < MAX_SERIES_DURATION {
        let is_passing = !changes.is_multiple_of(2);
        let started = Instant::now();
        let arrived = time_change(&leader.server.client, fleet, position, is_passing).await?;
        if arrived.len() < callers {
            row::print_timeout(&delay_label, CHANGE_TIMEOUT, arrived.len(), callers);
            return Ok(());
        }
        delays.extend(arrived);
        changes += 1;
        pause_after_change(started).await;
    }
    let servers = cluster.cpu_time()?.saturating_sub(servers_before) / changes;
    let own = cpu_time(process::id())?.saturating_sub(own_before) / changes;

    delays.sort();
    let [median, p99, max] = [50, 99, 100].map(|percent| percentile(&delays, percent).as_millis());
    row::print(&delay_label, format!("{median} / {p99} / {max} ms"));
    row::print(&label("changes and callers"), format!("{changes} and {callers}"));
    row::print(&label("CPU of all servers per change"), format!("{} ms", servers.as_millis()));
    row::print(&label("CPU of the simulator per change"), format!("{} ms", own.as_millis()));
    Ok(())
}

/// Writes one health change. Returns the delay of each caller that got it within the timeout.
pub(crate) async fn time_change(
    client: &Client,
    fleet: &Fleet,
    position: usize,
    is_passing: bool,
) -> anyhow::Result<Vec<Duration>> {
    let probe = &fleet.plan.probes[position];
    let count = probe.instances - usize::from(!is_passing);
    let expected = ProbeEndpoints { count, has_changing_instance: is_passing };
    let transaction = if is_passing { &probe.recover } else { &probe.fail };

    let started = Instant::now();
    client.put_json("/v1/txn", &[], transaction).await?;
    let arrived = || arrivals(fleet, position, expected, started);
    wait_until(CHANGE_TIMEOUT, || arrived().len() == probe.callers.len()).await;
    Ok(arrived())
}

/// A slow server may still be busy after it has sent its last update.
pub(crate) async fn pause_after_change(started: Instant) {
    sleep(MIN_PAUSE.max(started.elapsed())).await;
}

/// Returns the delay of each caller that has received the expected endpoints since `started`.
fn arrivals(
    fleet: &Fleet,
    position: usize,
    expected: ProbeEndpoints,
    started: Instant,
) -> Vec<Duration> {
    let statuses = fleet.statuses();
    let delay = |caller: &usize| {
        let (endpoints, at) = statuses[*caller].probes[position]?;
        at.checked_duration_since(started).filter(|_| endpoints == expected)
    };
    fleet.plan.probes[position].callers.iter().filter_map(delay).collect()
}

pub(crate) fn percentile(sorted: &[Duration], percent: usize) -> Duration {
    let rank = (sorted.len() * percent).div_ceil(100);
    sorted.get(rank.saturating_sub(1)).copied().unwrap_or_default()
}
