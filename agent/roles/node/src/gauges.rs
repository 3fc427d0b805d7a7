//! Gauges that are computed from the agent's state each time metrics are collected.

mod authority;
mod replication;

use std::{
    fs,
    io::{self, Write},
    thread,
    time::SystemTime,
};

use lictor_api::CONSUL_VERSION;
use lictor_core::state::State;
use lictor_membership::MemberStatus;
use lictor_runtime::panics;
use lictor_server::Server;
use lictor_telemetry::metrics;
use tokio::runtime::Handle;

use super::{Agent, certificates};

/// The file in which Linux reports the process's memory usage.
const PROC_STATUS: &str = "/proc/self/status";

impl Agent {
    /// Sets every gauge to its current value.
    pub fn update_gauges(&self) {
        update_process();
        certificates::update_gauges(self);
        metrics::RPC_QUERIES_BLOCKING.set(self.store.waiter_count() as f64);
        let datacenter = self.config.load().datacenter.clone();
        if let Some(server) = self.server() {
            update_server(server);
            let state = self.store.snapshot();
            update_state(&state, &datacenter);
            authority::update(state.ca.as_ref().and_then(|ca| ca.active_root()), SystemTime::now());
            self.update_members(&datacenter);
            self.update_peerings(&state);
            let replicates_tokens = self.config.load().acl.replicates_tokens;
            replication::update(self.replication_report().as_ref(), replicates_tokens);
        }
    }

    /// Prints all metrics to stderr. Does not wait for a slow reader.
    pub fn print_metrics(&self) {
        self.update_gauges();
        let settings = metrics::settings(&self.config.load());
        let report = metrics::report(&settings, SystemTime::now());
        // An error means that stderr is closed, so there is nowhere to report it.
        let print = move || drop(io::stderr().write_all(report.as_bytes()));
        if let Err(error) = thread::Builder::new().name("metrics".to_owned()).spawn(print) {
            tracing::warn!(target: "agent", %error, "failed to print metrics");
        }
    }

    fn update_peerings(&self, state: &State) {
        let peers = self.peers().filter(|it| it.server.is_leader());
        let unhealthy = peers.as_ref().map(|peers| peers.count_unhealthy(state) as f64);
        metrics::PEERING_UNHEALTHY.set(unhealthy);
    }

    fn update_members(&self, datacenter: &str) {
        let members = self.pools.lan.as_ref().map(|pool| pool.members()).unwrap_or_default();
        let alive = members.iter().filter(|member| member.status == MemberStatus::Alive);
        let (servers, clients): (Vec<_>, Vec<_>) =
            alive.partition(|member| member.server_port().is_some());
        metrics::MEMBERS_SERVERS.with(&[datacenter]).set(servers.len() as f64);
        metrics::MEMBERS_CLIENTS.with(&[datacenter]).set(clients.len() as f64);
    }
}

/// Returns a memory field of `/proc/self/status` in bytes, for example `VmRSS`. Returns `None` on
/// systems other than Linux.
pub fn memory(kind: &str) -> Option<f64> {
    let status = fs::read_to_string(PROC_STATUS).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(kind)?.strip_prefix(':'))?;
    Some(line.trim().strip_suffix("kB")?.trim().parse::<f64>().ok()? * 1024.0)
}

fn update_process() {
    metrics::RUNTIME_ALLOC_BYTES.set(memory("RssAnon"));
    metrics::RUNTIME_SYS_BYTES.set(memory("VmRSS"));
    let tasks = Handle::try_current().map(|runtime| runtime.metrics().num_alive_tasks() as f64);
    metrics::RUNTIME_NUM_GOROUTINES.set(tasks.ok());
    metrics::VERSION.with(&[CONSUL_VERSION]).set(1.0);
    for (task, count) in panics::panic_counts_by_task() {
        metrics::PANICS.with(&[task]).raise_to(count);
    }
}

fn update_server(server: &Server) {
    let consensus = server.consensus();
    metrics::RAFT_APPLIED_INDEX.set(consensus.applied_index() as f64);
    metrics::RAFT_LAST_INDEX.set(consensus.last_index() as f64);
    metrics::RAFT_PEERS.set(consensus.peers().len() as f64);
    metrics::SERVER_IS_LEADER.set(bool_to_gauge(server.is_leader()));
    metrics::SESSION_TTL_ACTIVE.set(server.active_session_ttl_count() as f64);
    let report = server.autopilot().load();
    metrics::AUTOPILOT_HEALTHY
        .set(report.as_ref().map(|report| bool_to_gauge(report.is_healthy())));
    metrics::AUTOPILOT_FAILURE_TOLERANCE
        .set(report.as_ref().map(|report| report.failure_tolerance() as f64));
}

fn update_state(state: &State, datacenter: &str) {
    let (catalog, labels) = (&state.catalog, &[datacenter]);
    metrics::STATE_NODES.with(labels).set(catalog.nodes().count() as f64);
    metrics::STATE_SERVICES.with(labels).set(catalog.service_names().count() as f64);
    metrics::STATE_SERVICE_INSTANCES.with(labels).set(catalog.instances().count() as f64);
    metrics::STATE_KV_ENTRIES.with(labels).set(state.kv.len() as f64);
}

fn bool_to_gauge(is: bool) -> f64 {
    if is { 1.0 } else { 0.0 }
}
