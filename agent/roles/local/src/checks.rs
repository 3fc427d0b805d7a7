//! Health check runners. Each runner determines the status of one registered check.
//!
//! INVARIANT: exactly one task runs per registered check and generation. A reload does not restart
//! the task of an unchanged check. Outputs are truncated before they are stored.
//!
//! Source: Consul's "Health checks" page.

pub mod alias;
pub mod docker;
pub mod grpc;
pub mod h2ping;
pub mod http;
pub mod interval;
mod listener;
pub mod os_service;
pub mod script;
pub mod tcp;
pub mod ttl;
pub mod udp;

use std::{collections::HashMap, sync::Arc, time::Duration};

use lictor_api::{
    CheckId,
    error::chain,
    types::{agent::CheckDefinition, health::CheckStatus},
};
use lictor_runtime::Tasks;
use lictor_transport::dial::{Dialer, guard::Own};
use tokio::time::{Instant, interval_at};
use tokio_util::sync::DropGuard;

use crate::{LocalCheck, LocalRegistrations, LocalState, check_kind::CheckKind};

/// Interval between scans for instances that have been critical long enough to be deregistered.
const CRITICAL_SERVICE_SCAN_INTERVAL: Duration = Duration::from_secs(30);
/// Default timeout of network checks.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// The name of the tasks that run health checks.
const RUNNER_TASK_NAME: &str = "checks.runner";

/// The result of running a health check once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    pub status: CheckStatus,
    pub output: String,
}

impl Outcome {
    /// Returns a critical result with the reason in `output`.
    pub fn critical(output: impl Into<String>) -> Self {
        Self { status: CheckStatus::Critical, output: output.into() }
    }

    pub fn passing(output: impl Into<String>) -> Self {
        Self { status: CheckStatus::Passing, output: output.into() }
    }
}

/// A handle to the task that runs one health check. Dropping the handle cancels the task.
struct RunningCheck {
    generation: u64,
    _stop: DropGuard,
}

/// Returns the timeout for one run of a network check.
fn time_limit(definition: &CheckDefinition) -> Duration {
    if definition.timeout.is_zero() { DEFAULT_TIMEOUT } else { definition.timeout.0 }
}

/// State shared by all tasks that run health checks.
#[derive(Clone)]
struct RunnerContext {
    local: Arc<LocalState>,
    catalog: alias::Catalog,
    dialer: Arc<Dialer>,
}

/// Runs every registered check until `tasks` shuts down, and deregisters instances that stay
/// critical for too long.
///
/// Shutdown waits for the runners, so that no script is left running. `own` lists the agent's own
/// addresses, which checks must not send requests to. Alias checks read other nodes from `catalog`.
pub async fn run(local: Arc<LocalState>, catalog: alias::Catalog, own: Own, tasks: Tasks) {
    let context = RunnerContext { local, catalog, dialer: Arc::new(Dialer::new(own)) };
    let mut definitions = context.local.definitions();
    let (mut running, mut reconciled) = (HashMap::new(), LocalRegistrations::default());
    let mut reap = interval_at(
        Instant::now() + CRITICAL_SERVICE_SCAN_INTERVAL,
        CRITICAL_SERVICE_SCAN_INTERVAL,
    );
    loop {
        definitions.mark_unchanged();
        reconciled = reconcile_runners(&context, &reconciled, &mut running, &tasks);
        tokio::select! {
            () = tasks.shutdown().cancelled() => return,
            changed = definitions.changed() => if changed.is_err() { return },
            _ = reap.tick() => deregister_critical_services(&context.local).await,
        }
    }
}

/// Starts and stops the tasks of the health checks that changed since the snapshot `before`.
/// Returns a snapshot of the current services and checks, to be passed as `before` in the next
/// call.
fn reconcile_runners(
    context: &RunnerContext,
    before: &LocalRegistrations,
    running: &mut HashMap<CheckId, RunningCheck>,
    tasks: &Tasks,
) -> LocalRegistrations {
    let table = context.local.snapshot();
    for id in table.changed_checks(before) {
        let local = table.check(id).filter(|local| local.has_runner());
        let generation = local.map(|local| local.generation);
        if running.get(id).map(|task| task.generation) == generation {
            continue;
        }
        running.remove(id);
        let Some(local) = local else { continue };
        let runner = tasks.group();
        let stop = runner.shutdown().clone().drop_guard();
        running.insert(id.clone(), RunningCheck { generation: local.generation, _stop: stop });
        let (context, local) = (context.clone(), table.check_with_proxy_target(local));
        // The task is restarted after a panic. The check keeps its last status in the meantime.
        runner.restart_until_shutdown(RUNNER_TASK_NAME, move || {
            run_check_task(context.clone(), local.clone())
        });
    }
    table
}

/// Runs one check for as long as its registration is unchanged.
async fn run_check_task(context: RunnerContext, local: Arc<LocalCheck>) {
    #[cfg(test)]
    lictor_runtime::failpoint::panic_if_armed(RUNNER_TASK_NAME, local.check.check_id.as_ref());
    match CheckKind::from_definition(&local.definition) {
        CheckKind::Ttl => ttl::run(&context.local, &local).await,
        CheckKind::Alias => alias::run(&context.local, &context.catalog, &local).await,
        // Boxed so that this 10 KiB future does not enlarge the tasks of TTL and alias checks.
        CheckKind::Interval(kind) => {
            Box::pin(interval::run(&context.local, context.dialer, &local, kind)).await;
        }
    }
}

/// Deregisters instances whose check was critical for its `deregister_critical_service_after`.
async fn deregister_critical_services(local: &Arc<LocalState>) {
    let now = Instant::now();
    for check in local.snapshot().checks() {
        if !check.is_critical_too_long(now) {
            continue;
        }
        let (id, service) = (&check.check.check_id, &check.check.service_id);
        let (local, overdue) = (local.clone(), id.clone());
        // `deregister_if_critical_too_long` verifies again that the check has been critical for too
        // long, because the service may have recovered while other services were being removed.
        let removed =
            tokio::task::spawn_blocking(move || local.deregister_if_critical_too_long(&overdue))
                .await;
        match removed {
            Ok(Ok(true)) => {
                tracing::info!(target: "agent", check = %id, %service, "deregistered service that was critical for too long");
            }
            Ok(Ok(false)) => {}
            Ok(Err(error)) => {
                let error = chain(&error);
                tracing::error!(target: "agent", %service, error, "failed to deregister a service that was critical for too long");
            }
            Err(error) => {
                tracing::error!(target: "agent", %service, %error, "deregistration task failed");
            }
        }
    }
}

#[cfg(test)]
mod tests;
