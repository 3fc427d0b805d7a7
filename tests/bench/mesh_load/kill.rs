//! The time from the leader's death until the other servers serve all streams.

use std::time::{Duration, Instant};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::{
    cluster::Cluster,
    fleet::{Fleet, Status},
    row,
};

const TIMEOUT: Duration = Duration::from_secs(90);
/// The followers can end their streams later, so no snapshot may have arrived for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(5);

pub(crate) async fn run(cluster: &Cluster, fleet: &Fleet) -> anyhow::Result<()> {
    let leader = cluster.leader().await?;
    let on_leader = fleet.count(|status| status.server == Some(leader.position));
    let failed_before = fleet.sum(|status| status.failed_opens);

    let started = Instant::now();
    kill(Pid::from_raw(i32::try_from(leader.server.pid)?), Signal::SIGKILL)?;
    let is_served = |status: &Status| status.server.is_some_and(|it| it != leader.position);
    let is_settled = |status: &Status| {
        is_served(status)
            && status.snapshot_at.is_some_and(|at| at.max(started).elapsed() >= QUIET_PERIOD)
    };
    let label = "Leader killed: until all streams are served";
    if fleet.wait_for_all(TIMEOUT + QUIET_PERIOD, is_settled).await {
        let last = fleet.statuses().iter().filter_map(|status| status.snapshot_at).max();
        row::print_seconds(label, last.unwrap_or(started).duration_since(started));
    } else {
        row::print_timeout(label, TIMEOUT, fleet.count(is_settled), fleet.plan.sidecars.len());
        row::print("Leader killed: last error of a sidecar", fleet.last_error());
    }
    let ended = fleet.count(|status| !is_served(status) || status.snapshot_at > Some(started));
    let failed = fleet.sum(|status| status.failed_opens) - failed_before;
    row::print("Leader killed: streams on the leader", on_leader);
    row::print("Leader killed: ended streams", ended);
    row::print("Leader killed: failed attempts to reopen", failed);
    row::print("Leader killed: elections", cluster.elections_since(&leader).await?);
    Ok(())
}
