//! Compares xDS with the mesh stream: the time until the last affected stream has a health change.
//!
//! Both kinds of streams stay open on the same servers. Each kind has its own probes, so a change
//! affects only one kind.

use std::{
    env,
    num::NonZeroUsize,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use lictor_api::client::Client;
use serde::Deserialize;
use tokio::{task::JoinSet, time::sleep};

use crate::{
    cluster::Cluster,
    envoy,
    fleet::Fleet,
    health::{self, CHANGE_TIMEOUT},
    plan::{PROBES, Plan},
    row,
    sidecar::{Settings, Sidecar},
};

const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Covers the first status report of each Envoy.
const SETTLING_TIME: Duration = Duration::from_secs(2);
/// In the order of [`Plan::probes`].
const UPSTREAMS: [&str; PROBES] = ["Most used upstream", "Typical upstream"];

#[derive(Deserialize)]
pub(crate) struct Plans {
    envoys: Plan,
    sidecars: Plan,
}

/// One kind of stream and its results.
struct Series {
    name: &'static str,
    fleet: Arc<Fleet>,
    /// Per probe, the delay of the last affected stream in each round.
    delays: [Vec<Duration>; PROBES],
    /// The responses to streams during their own upstream's change.
    expected_responses: usize,
}

pub(crate) async fn run(
    cluster: &Cluster,
    settings: &Arc<Settings>,
    plans: Plans,
) -> anyhow::Result<()> {
    let rounds = env::var("ROUNDS").unwrap_or_default();
    let rounds: NonZeroUsize = rounds.parse().context("set ROUNDS to a positive whole number")?;
    let mut xds = Series::new("xDS", plans.envoys);
    let mut mesh = Series::new("mesh stream", plans.sidecars);
    let streams = xds.fleet.plan.sidecars.len();

    sleep(SETTLING_TIME).await;
    let baseline_kib = cluster.anonymous_memory_kib()? as f64;
    let mut envoys = JoinSet::new();
    for index in 0..streams {
        envoys.spawn(Box::pin(envoy::run(Arc::clone(&xds.fleet), Arc::clone(settings), index)));
    }
    let measurement = Box::pin(async {
        xds.wait_until_configured().await?;
        let per_stream = (cluster.anonymous_memory_kib()? as f64 - baseline_kib) / streams as f64;
        row::print("Server memory (RssAnon) per xDS stream", format!("{per_stream:.1} KiB"));
        for index in 0..mesh.fleet.plan.sidecars.len() {
            tokio::spawn(Sidecar::new(Arc::clone(&mesh.fleet), Arc::clone(settings), index).run());
        }
        mesh.wait_until_configured().await?;
        compare(cluster, [&mut xds, &mut mesh], rounds.get()).await
    });
    tokio::select! {
        result = measurement => result,
        Some(ended) = envoys.join_next() => ended?.map(|_| ()).context("an xDS stream failed"),
    }
}

async fn compare(cluster: &Cluster, kinds: [&mut Series; 2], rounds: usize) -> anyhow::Result<()> {
    let leader = cluster.leader().await?;
    let [xds, mesh] = kinds;
    let responses_before = [xds.responses(), mesh.responses()];
    for round in 0..rounds {
        let is_passing = !round.is_multiple_of(2);
        for position in 0..PROBES {
            xds.time_change(&leader.server.client, position, is_passing).await?;
            mesh.time_change(&leader.server.client, position, is_passing).await?;
        }
    }
    for (position, upstream) in UPSTREAMS.into_iter().enumerate() {
        let affected = xds.fleet.plan.probes[position].callers.len();
        row::print(&format!("{upstream}: affected streams of each kind"), affected);
        let (xds_median, xds_max) = xds.print_delays(position);
        let (mesh_median, mesh_max) = mesh.print_delays(position);
        let (median, max) = (xds_median / mesh_median, xds_max / mesh_max);
        let label = format!("{upstream}: ratio of xDS to mesh stream, median / max");
        row::print(&label, format!("{median:.2} / {max:.2}"));
    }
    for (series, before) in [xds, mesh].into_iter().zip(responses_before) {
        let count = series.responses() - before - series.expected_responses;
        row::print(&format!("Responses to unaffected streams: {}", series.name), count);
    }
    Ok(())
}

impl Series {
    fn new(name: &'static str, plan: Plan) -> Self {
        let fleet = Arc::new(Fleet::new(plan));
        Self { name, fleet, delays: Default::default(), expected_responses: 0 }
    }

    async fn wait_until_configured(&self) -> anyhow::Result<()> {
        let started = Instant::now();
        ensure!(
            self.fleet.wait_for_all(START_TIMEOUT, |status| status.server.is_some()).await,
            "{}: only {} of {} proxies were configured within {START_TIMEOUT:?}; last error: {}",
            self.name,
            self.fleet.count(|status| status.server.is_some()),
            self.fleet.plan.sidecars.len(),
            self.fleet.last_error(),
        );
        let label = format!("Until all proxies are configured: {}", self.name);
        row::print_seconds(&label, started.elapsed());
        sleep(SETTLING_TIME).await;
        Ok(())
    }

    fn responses(&self) -> usize {
        self.fleet.sum(|status| status.responses)
    }

    fn responses_to_callers(&self, position: usize) -> usize {
        let statuses = self.fleet.statuses();
        let callers = &self.fleet.plan.probes[position].callers;
        callers.iter().map(|caller| statuses[*caller].responses).sum()
    }

    async fn time_change(
        &mut self,
        client: &Client,
        position: usize,
        is_passing: bool,
    ) -> anyhow::Result<()> {
        let (started, before) = (Instant::now(), self.responses_to_callers(position));
        let delays = health::time_change(client, &self.fleet, position, is_passing).await?;
        let probe = &self.fleet.plan.probes[position];
        ensure!(
            delays.len() == probe.callers.len(),
            "{}: only {} of {} proxies got the change of {} within {CHANGE_TIMEOUT:?}",
            self.name,
            delays.len(),
            probe.callers.len(),
            probe.service,
        );
        self.delays[position].push(delays.into_iter().max().unwrap_or_default());
        health::pause_after_change(started).await;
        self.expected_responses += self.responses_to_callers(position) - before;
        Ok(())
    }

    /// Returns the median and the maximum in milliseconds.
    fn print_delays(&self, position: usize) -> (f64, f64) {
        let mut delays = self.delays[position].clone();
        delays.sort();
        let millis = |percent: usize| health::percentile(&delays, percent).as_secs_f64() * 1000.0;
        let (median, max) = (millis(50), millis(100));
        let label = format!("{}: {}, median / max", UPSTREAMS[position], self.name);
        row::print(&label, format!("{median:.1} / {max:.1} ms"));
        (median, max)
    }
}
