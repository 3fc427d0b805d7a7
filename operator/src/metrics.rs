//! The operator's metrics. `docs/reference/metrics.md` documents them for users.

use std::time::Duration;

use metrics::{Unit, describe_counter, describe_gauge, describe_histogram, gauge};
use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle};

/// Pods that reached the webhook, by `result`: `injected`, `unchanged` (already injected),
/// `skipped`, `refused`, `malformed`.
pub const ADMISSIONS: &str = "lictor_operator_admissions_total";
/// Time from receiving a complete admission review to responding.
pub const WEBHOOK_LATENCY: &str = "lictor_operator_webhook_latency_seconds";
/// Catalog transactions, by `result`: `ok`, `refused` (rolled back by the servers), `error`.
pub const CATALOG_WRITES: &str = "lictor_operator_catalog_writes_total";
/// Duration of a pass of the pod controller.
pub const RECONCILE_DURATION: &str = "lictor_operator_catalog_reconcile_seconds";
/// Number of pod instances in the catalog.
pub const INSTANCES: &str = "lictor_operator_catalog_instances";
/// Unix time at which the catalog was last known to be up to date.
pub const LAST_SYNC_TIMESTAMP: &str = "lictor_operator_catalog_current_timestamp_seconds";
/// Failed controller passes, by `controller` (the module name).
pub const CONTROLLER_FAILURES: &str = "lictor_operator_controller_failures_total";
/// 1 on the leader, otherwise 0.
pub const LEADER: &str = "lictor_operator_leader";
/// Always 1, labeled with the operator's `version`.
pub const BUILD_INFO: &str = "lictor_operator_build_info";
/// Pods that should have a sidecar but have none.
pub const UNINJECTED_PODS: &str = "lictor_operator_uninjected_pods";
/// Pods with a sidecar, by `version`: the tag of its image.
pub const SIDECARS: &str = "lictor_operator_sidecars";
/// Unix time at which the server CA expires.
pub const SERVER_CA_EXPIRY: &str = "lictor_operator_server_keys_end_timestamp_seconds";
/// Unix time at which the webhook's certificate expires.
pub const WEBHOOK_EXPIRY: &str = "lictor_operator_webhook_certificate_expiry_timestamp_seconds";

/// Histogram buckets for the reconciliation duration, in seconds. The smallest fits a
/// reconciliation without writes, and the largest fits a request that nearly times out.
const RECONCILE_BUCKETS: [f64; 7] = [0.001, 0.01, 0.05, 0.1, 0.5, 2.0, 10.0];
/// Histogram buckets for the webhook, which does no I/O. The target is 5 ms at the 99th percentile.
const WEBHOOK_BUCKETS: [f64; 8] = [0.0005, 0.001, 0.002, 0.003, 0.005, 0.01, 0.1, 1.0];
/// Interval for aggregating histogram samples between scrapes.
const AGGREGATION_INTERVAL: Duration = Duration::from_secs(10);

/// Installs the global metrics recorder. Fails if one is already installed.
pub fn install() -> Result<PrometheusHandle, BuildError> {
    let handle = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Full(RECONCILE_DURATION.to_owned()), &RECONCILE_BUCKETS)?
        .set_buckets_for_metric(Matcher::Full(WEBHOOK_LATENCY.to_owned()), &WEBHOOK_BUCKETS)?
        .install_recorder()?;
    describe_counter!(ADMISSIONS, "pods that reached the webhook, by result");
    describe_histogram!(WEBHOOK_LATENCY, Unit::Seconds, "processing time of an admission review");
    describe_counter!(CATALOG_WRITES, "catalog transactions, by result");
    describe_histogram!(RECONCILE_DURATION, Unit::Seconds, "duration of a pod reconciliation pass");
    describe_gauge!(INSTANCES, "pod instances in the catalog");
    describe_gauge!(LAST_SYNC_TIMESTAMP, Unit::Seconds, "Unix time of the last catalog sync");
    describe_counter!(
        CONTROLLER_FAILURES,
        "failed passes of the leader's controllers, by controller"
    );
    describe_gauge!(LEADER, "1 on the leader, otherwise 0");
    describe_gauge!(BUILD_INFO, "always 1, labeled with the operator's version");
    describe_gauge!(UNINJECTED_PODS, "pods that should have a sidecar but have none");
    describe_gauge!(SIDECARS, "pods with a sidecar, by image tag");
    describe_gauge!(SERVER_CA_EXPIRY, Unit::Seconds, "Unix time of the server CA's expiry");
    describe_gauge!(WEBHOOK_EXPIRY, Unit::Seconds, "Unix time of the webhook certificate's expiry");
    gauge!(BUILD_INFO, "version" => env!("CARGO_PKG_VERSION")).set(1.0);
    Ok(handle)
}

/// Periodically aggregates histogram samples, which would otherwise accumulate without limit if the
/// operator is never scraped.
pub async fn aggregate_histograms(handle: PrometheusHandle) {
    loop {
        tokio::time::sleep(AGGREGATION_INTERVAL).await;
        handle.run_upkeep();
    }
}

/// Runs `work` on a new runtime, and returns the metrics that it changed as Prometheus text.
#[cfg(test)]
pub(crate) fn capture_metrics(work: impl Future<Output = ()>) -> String {
    let recorder = PrometheusBuilder::new().build_recorder();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime on this thread");
    metrics::with_local_recorder(&recorder, || runtime.block_on(work));
    recorder.handle().render()
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_metric_is_documented_for_users() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/metrics.md");
        let page = std::fs::read_to_string(page).unwrap();
        let names = include_str!("metrics.rs").split("= \"lictor_").skip(1);
        for name in names.filter_map(|rest| rest.split('"').next()) {
            assert!(page.contains(&format!("`lictor_{name}`")), "lictor_{name} is not listed");
        }
    }
}
