//! Checks that the agent runs at an interval: all but TTL and alias checks.

use std::{sync::Arc, time::Duration};

use lictor_api::types::{agent::CheckDefinition, health::CheckStatus};
use lictor_transport::dial::Dialer;
use tokio::time::{MissedTickBehavior, sleep, timeout};

use super::{Outcome, docker, grpc, h2ping, http, listener, os_service, script, udp};
use crate::{LocalCheck, LocalState, check_kind::IntervalCheck, registration::is_any_gateway};

/// Maximum delay before a check runs for the first time. Without this limit, a healthy service
/// could stay critical for a whole check interval after registration.
const MAX_FIRST_RUN_DELAY: Duration = Duration::from_secs(1);
/// A gateway registers before it listens, so its first TCP check may fail. The check is then
/// repeated at this interval, for up to [`GATEWAY_START_TIMEOUT`].
const GATEWAY_START_INTERVAL: Duration = Duration::from_millis(500);
const GATEWAY_START_TIMEOUT: Duration = Duration::from_secs(30);

/// Counts consecutive results for the success and failure thresholds of a check.
#[derive(Debug, Default)]
struct ResultStreak {
    successes: u32,
    failures: u32,
}

impl ResultStreak {
    /// Records the result of one check run. Returns the check's new status, or `None` if the
    /// threshold for consecutive successes or failures is not reached yet.
    fn record(&mut self, definition: &CheckDefinition, result: CheckStatus) -> Option<CheckStatus> {
        if result != CheckStatus::Critical {
            self.failures = 0;
            self.successes = self.successes.saturating_add(1);
            return (self.successes >= definition.success_before_passing).then_some(result);
        }
        self.successes = 0;
        self.failures = self.failures.saturating_add(1);
        let critical = definition.failures_before_critical;
        let warning = match definition.failures_before_warning {
            0 => critical,
            warning => warning,
        };
        if self.failures >= critical {
            Some(CheckStatus::Critical)
        } else if self.failures >= warning {
            Some(CheckStatus::Warning)
        } else {
            None
        }
    }
}

/// Programs from earlier runs that timed out and are still running.
#[derive(Default)]
struct TimedOutPrograms {
    program: script::OrphanedProcess,
    /// The ID of a Docker exec instance that timed out and may still be running.
    exec: Option<String>,
}

/// Runs a health check at its configured interval until the future is dropped.
pub(super) async fn run(
    local: &LocalState,
    dialer: Arc<Dialer>,
    check: &LocalCheck,
    kind: IntervalCheck,
) {
    let definition = &check.definition;
    let every = definition.interval.0;
    let (mut streak, mut orphans) = (ResultStreak::default(), TimedOutPrograms::default());
    // Wait for a random time, so that checks registered together do not all run at once.
    sleep(every.min(MAX_FIRST_RUN_DELAY).mul_f64(rand::random::<f64>())).await;
    let outcome = run_once(kind, local, check, &dialer, &mut orphans).await;
    let is_starting = outcome.status == CheckStatus::Critical && probes_gateway(local, check, kind);
    report_outcome(local, check, &mut streak, outcome);
    if is_starting {
        let listening = Box::pin(wait_for_listener(local, &dialer, check));
        if let Ok(outcome) = timeout(GATEWAY_START_TIMEOUT, listening).await {
            report_outcome(local, check, &mut streak, outcome);
        }
    }
    sleep(every.mul_f64(rand::random_range(0.5..1.0))).await;
    let mut ticks = tokio::time::interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let outcome = run_once(kind, local, check, &dialer, &mut orphans).await;
        report_outcome(local, check, &mut streak, outcome);
    }
}

/// A check with a failure threshold is excluded, because it has to count its failures.
fn probes_gateway(local: &LocalState, check: &LocalCheck, kind: IntervalCheck) -> bool {
    let table = local.snapshot();
    let service = table.service(&check.check.service_id);
    matches!(kind, IntervalCheck::Tcp)
        && check.definition.failures_before_critical <= 1
        && service.is_some_and(|it| is_any_gateway(it.service.kind))
}

async fn wait_for_listener(local: &LocalState, dialer: &Dialer, check: &LocalCheck) -> Outcome {
    loop {
        sleep(GATEWAY_START_INTERVAL).await;
        let outcome = listener::run(local, check, dialer).await;
        if outcome.status != CheckStatus::Critical {
            return outcome;
        }
    }
}

async fn run_once(
    kind: IntervalCheck,
    local: &LocalState,
    check: &LocalCheck,
    dialer: &Dialer,
    orphans: &mut TimedOutPrograms,
) -> Outcome {
    let (definition, dialing) = (&check.definition, &*local.check_dialing());
    match kind {
        IntervalCheck::Script => script::run(definition, &mut orphans.program).await,
        IntervalCheck::Docker => docker::run(definition, &mut orphans.exec).await,
        IntervalCheck::OsService => os_service::run(definition, &mut orphans.program).await,
        IntervalCheck::Http => http::run(definition, dialer, dialing).await,
        // Boxed so that these large futures do not enlarge the tasks of other kinds of check.
        IntervalCheck::Tcp => Box::pin(listener::run(local, check, dialer)).await,
        IntervalCheck::Grpc => Box::pin(grpc::run(definition, dialer, dialing)).await,
        IntervalCheck::H2ping => h2ping::run(definition, dialer, dialing).await,
        IntervalCheck::Udp => udp::run(definition, dialer, dialing).await,
    }
}

fn report_outcome(
    local: &LocalState,
    check: &LocalCheck,
    streak: &mut ResultStreak,
    outcome: Outcome,
) {
    let id = &check.check.check_id;
    if outcome.status != CheckStatus::Passing {
        tracing::debug!(target: "agent", check = %id, status = %outcome.status, "check did not pass");
    }
    if let Some(status) = streak.record(&check.definition, outcome.status) {
        local.update_check(id, check.generation, status, &outcome.output);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn statuses_after_results(
        definition: &CheckDefinition,
        results: &[CheckStatus],
    ) -> Vec<Option<CheckStatus>> {
        let mut streak = ResultStreak::default();
        results.iter().map(|result| streak.record(definition, *result)).collect()
    }

    #[test]
    fn status_changes_only_at_consecutive_result_threshold() {
        use CheckStatus::{Critical, Passing, Warning};
        let definition = CheckDefinition {
            success_before_passing: 2,
            failures_before_warning: 2,
            failures_before_critical: 3,
            ..CheckDefinition::default()
        };
        assert_eq!(
            statuses_after_results(
                &definition,
                &[Passing, Passing, Critical, Critical, Critical, Passing]
            ),
            [None, Some(Passing), None, Some(Warning), Some(Critical), None]
        );
        assert_eq!(
            statuses_after_results(&CheckDefinition::default(), &[Critical, Passing, Warning]),
            [Some(Critical), Some(Passing), Some(Warning)]
        );
    }
}
