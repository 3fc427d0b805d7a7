//! Builds the probes with which kubelet checks the sidecar itself.

use lictor_operator_base::{
    annotations::{self, InvalidValue, Pairs},
    config,
    contract::SIDECAR_PROGRAM,
};
use serde_json::{Value, json};

use super::{ready_action, seconds};

/// Default kubelet timeout for the sidecar's probes. It is longer than the probe command's own
/// two-second timeout.
const PROBE_TIMEOUT_SECONDS: u32 = 3;
/// Time for which one run of the startup probe waits for the sidecar.
const PROBE_WAIT_SECONDS: u32 = 10;
/// Period of the optional readiness and liveness probes.
const PROBE_PERIOD_SECONDS: u32 = 10;
const PROBE_TIMEOUT_ANNOTATION: &str = "sidecar-probe-check-timeout-seconds";
const PROBE_THRESHOLD_ANNOTATION: &str = "sidecar-probe-failure-threshold";

/// Returns how long each run of the startup probe waits for the sidecar. Returns `None` if the pod
/// has other probes for the sidecar, or sets the probe's limits itself.
pub(super) fn probe_wait_seconds(
    pairs: &Pairs,
    sidecar: &config::Sidecar,
    has_http_probes: bool,
) -> Option<u32> {
    let is_tuned = [PROBE_TIMEOUT_ANNOTATION, PROBE_THRESHOLD_ANNOTATION]
        .iter()
        .any(|name| annotations::get(pairs, name).is_some());
    let wait = sidecar.startup_failure_seconds.min(PROBE_WAIT_SECONDS);
    (wait > 0 && !is_tuned && !has_http_probes && sidecar.liveness_failure_seconds == 0)
        .then_some(wait)
}

/// Returns the sidecar's own probes, by field name.
///
/// By default there is only a startup probe. The sidecar should stay ready while the servers are
/// down. Periodic exec probes would also use more node resources than the sidecar itself, whereas
/// HTTP probes are cheap.
///
/// A `postStart` hook cannot replace the startup probe. Kubelet publishes the pod IP only after the
/// hook finishes, and the sidecar gets no certificate without that IP.
pub(super) fn sidecar_probes(
    pairs: &Pairs,
    sidecar: &config::Sidecar,
    has_http_probes: bool,
    wait_seconds: Option<u32>,
) -> Result<Vec<(&'static str, Value)>, InvalidValue> {
    let number = |name| annotations::parse(pairs, name, "a whole number", seconds);
    let period = number("sidecar-probe-period-seconds")?.unwrap_or(1).max(1);
    let timeout = number(PROBE_TIMEOUT_ANNOTATION)?;
    let wait = wait_seconds.unwrap_or_default();
    let timeout = timeout.unwrap_or(wait + PROBE_TIMEOUT_SECONDS).max(1);
    let delay = number("sidecar-initial-probe-check-delay-seconds")?.unwrap_or_default();
    let threshold = number(PROBE_THRESHOLD_ANNOTATION)?;
    let threshold = threshold.unwrap_or(sidecar.startup_failure_seconds.div_ceil(period.max(wait)));
    let probe = |period: u32, threshold: u32| {
        let mut probe = json!({
            "periodSeconds": period, "timeoutSeconds": timeout, "failureThreshold": threshold,
        });
        if has_http_probes {
            probe["httpGet"] = ready_action();
        } else {
            probe["exec"] = json!({"command": [SIDECAR_PROGRAM, "probe"]});
        }
        probe
    };
    let mut probes = Vec::new();
    if threshold > 0 {
        let mut startup = probe(period, threshold);
        if delay > 0 {
            startup["initialDelaySeconds"] = delay.into();
        }
        probes.push(("startupProbe", startup));
    }
    if has_http_probes {
        probes.push(("readinessProbe", probe(PROBE_PERIOD_SECONDS, 3)));
    }
    let liveness = sidecar.liveness_failure_seconds;
    if liveness > 0 {
        let period = liveness.min(PROBE_PERIOD_SECONDS);
        probes.push(("livenessProbe", probe(period, liveness.div_ceil(period))));
    }
    Ok(probes)
}
