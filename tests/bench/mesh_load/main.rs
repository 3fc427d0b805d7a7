//! Measures three servers that serve thousands of simulated sidecars. See `bench-mesh.sh` and
//! `bench-xds.sh`.
//!
//! All sidecars share one thread, so that the servers keep a core on a small machine. Every delay
//! therefore includes the time that this thread needs to read the messages of other sidecars.
#![forbid(unsafe_code)]

mod cluster;
mod discovery;
mod envoy;
mod fleet;
mod health;
mod idle;
mod kill;
mod plan;
mod rotation;
mod row;
mod sidecar;
mod update;
mod xds;

use std::{
    env, fs,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, bail};

use cluster::Cluster;
use fleet::Fleet;
use plan::Plan;
use sidecar::{Settings, Sidecar};

const USAGE: &str = "usage: mesh-load PLAN-FILE CA-FILE PARTS SERVER-IP=PID...";
const START_TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [plan_file, ca_file, parts, servers @ ..] = arguments.as_slice() else { bail!(USAGE) };
    let read = |path: &str| fs::read(path).with_context(|| format!("reading {path}"));
    let plan = read(plan_file)?;
    let cluster = Cluster::new(servers).context(USAGE)?;
    let settings = Arc::new(Settings::new(&cluster.addresses(), &read(ca_file)?)?);
    if parts == "xds" {
        let plans: xds::Plans = serde_json::from_slice(&plan).context("decoding the plans")?;
        return Box::pin(xds::run(&cluster, &settings, plans)).await;
    }
    let plan: Plan = serde_json::from_slice(&plan).context("decoding the plan")?;
    let fleet = Arc::new(Fleet::new(plan));
    let has_part = |name: &str| parts.split_whitespace().any(|part| part == name);

    let baseline = if has_part("memory") { Some(idle::measure(&cluster).await?) } else { None };
    if !open_streams(&fleet, &settings).await {
        return Ok(());
    }
    if let Some(baseline) = baseline {
        idle::print(&baseline, &idle::measure(&cluster).await?, fleet.plan.sidecars.len());
    }
    if has_part("health") {
        row::print_failure("Health changes", Box::pin(health::run(&cluster, &fleet)).await);
    }
    if has_part("rotation") {
        row::print_failure("Root rotation", Box::pin(rotation::run(&cluster, &fleet)).await);
    }
    if has_part("kill") {
        row::print_failure("Leader killed", Box::pin(kill::run(&cluster, &fleet)).await);
    }
    Ok(())
}

/// Starts the sidecars, and returns whether all of them got a snapshot in time.
async fn open_streams(fleet: &Arc<Fleet>, settings: &Arc<Settings>) -> bool {
    let (started, sidecars) = (Instant::now(), fleet.plan.sidecars.len());
    for index in 0..sidecars {
        tokio::spawn(Sidecar::new(Arc::clone(fleet), Arc::clone(settings), index).run());
    }
    let is_open = fleet.wait_for_all(START_TIMEOUT, |status| status.server.is_some()).await;
    let label = "Until all streams have a snapshot";
    if is_open {
        row::print_seconds(label, started.elapsed());
    } else {
        let open = fleet.count(|status| status.server.is_some());
        row::print_timeout(label, START_TIMEOUT, open, sidecars);
        row::print("Last error of a sidecar", fleet.last_error());
    }
    is_open
}
