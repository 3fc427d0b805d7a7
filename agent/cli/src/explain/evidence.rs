//! Fetches live traffic and the sidecars' status reports from the leader, for `lictor explain`.

use std::time::Duration;

use futures_util::future::join_all;
use lictor_api::{
    client::{Client, escape},
    types::{
        health::CheckServiceNode,
        traffic::{TRAFFIC_PATH, TrafficStatus, TrafficSummary},
    },
};
use serde::Deserialize;

use super::{
    facts::{ConnectionFailure, ExplainFacts},
    rows::{SECOND_READ_DELAY_SECONDS, destination_rows, needs_second_read},
};
use crate::diagnosis::{
    Fetched, fetch, now,
    traffic::{Evidence, fetch_evidence},
};

/// Maximum number of proxies per service whose status report is read.
const MAX_REPORTS_PER_SERVICE: usize = 8;

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct SidecarReport {
    failures: Vec<ReportedFailure>,
}

#[derive(Deserialize)]
struct ReportedFailure {
    #[serde(rename = "Time")]
    time: String,
    #[serde(flatten)]
    failure: ConnectionFailure,
}

/// Adds the traffic and the reported failures to `facts`. The cluster must have a leader.
pub(super) async fn gather(client: &Client, facts: &mut ExplainFacts) {
    facts.traffic = fetch_traffic(client, facts).await;
    if needs_second_read(facts) {
        tokio::time::sleep(Duration::from_secs(SECOND_READ_DELAY_SECONDS)).await;
        let later = fetch_traffic(client, facts).await;
        if matches!(later, Ok(Some(_))) {
            facts.earlier_rows = Some(facts.traffic_rows().to_vec());
            facts.traffic = later;
        }
    }
    facts.reported = fetch_reported_failures(client, facts).await;
    facts.now = now();
}

async fn fetch_traffic(client: &Client, facts: &ExplainFacts) -> Evidence<TrafficSummary> {
    fetch_evidence(client, TRAFFIC_PATH, &[("service", facts.destination.name.as_str())]).await
}

/// Returns the outbound failures of the source, and the inbound failures of the destination and of
/// the target with the most errors.
async fn fetch_reported_failures(client: &Client, facts: &ExplainFacts) -> Vec<ConnectionFailure> {
    let target = async {
        let failing = destination_rows(facts)
            .filter(|row| row.status >= TrafficStatus::Denied)
            .filter(|row| !facts.is_destination(&row.destination))
            .max_by_key(|row| (facts.is_source(&row.source), row.recent.errors));
        let Some(row) = failing else { return Vec::new() };
        let path = format!("/v1/health/connect/{}", escape(&row.destination));
        let proxies = fetch(client, &path, &[], "").await;
        fetch_failures(client, &proxies, Some("inbound")).await
    };
    let (outbound, inbound, target) = tokio::join!(
        fetch_failures(client, facts.source_proxies(), Some("outbound")),
        fetch_failures(client, &facts.destination.endpoints, Some("inbound")),
        Box::pin(target),
    );
    outbound.into_iter().chain(inbound).chain(target).collect()
}

/// A missing report is ignored, because reports only add error messages to the counts. `None`
/// selects both sides.
pub(super) async fn fetch_failures(
    client: &Client,
    proxies: &Fetched<Vec<CheckServiceNode>>,
    side: Option<&str>,
) -> Vec<ConnectionFailure> {
    let proxies = proxies.iter().flatten().take(MAX_REPORTS_PER_SERVICE);
    let reports = join_all(proxies.map(|proxy| fetch_report(client, proxy))).await;
    let reported = reports.into_iter().flatten().flat_map(|report| report.failures);
    let failures = reported.filter_map(|ReportedFailure { time, failure }| {
        let timestamp_seconds = time.parse::<jiff::Timestamp>().ok()?.as_second();
        Some(ConnectionFailure { timestamp_seconds, ..failure })
    });
    failures.filter(|failure| side.is_none_or(|side| failure.side == side)).collect()
}

async fn fetch_report(client: &Client, proxy: &CheckServiceNode) -> Fetched<SidecarReport> {
    let path = format!("/v1/internal/ui/sidecar/{}", escape(proxy.service.id.as_str()));
    fetch(client, &path, &[("node", proxy.node.name.as_str())], "").await
}
