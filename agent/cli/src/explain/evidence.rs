//! Fetches live traffic and the sidecars' status reports from the leader, for `lictor explain`.

use std::time::Duration;

use lictor_api::{
    client::{Client, escape},
    types::{
        health::CheckServiceNode,
        traffic::{TrafficStatus, TrafficSummary},
    },
};

use super::{
    facts::{ConnectionFailure, ExplainFacts},
    rows::{SECOND_READ_DELAY_SECONDS, destination_rows, needs_second_read},
};
use crate::diagnosis::{
    Fetched, fetch, now,
    reports::fetch_reports,
    traffic::{Evidence, fetch_traffic},
};

/// Adds the traffic and the reported failures to `facts`. The cluster must have a leader.
pub(super) async fn gather(client: &Client, facts: &mut ExplainFacts) {
    facts.traffic = read_traffic(client, facts).await;
    if needs_second_read(facts) {
        tokio::time::sleep(Duration::from_secs(SECOND_READ_DELAY_SECONDS)).await;
        let later = read_traffic(client, facts).await;
        if matches!(later, Ok(Some(_))) {
            facts.earlier_rows = Some(facts.traffic_rows().to_vec());
            facts.traffic = later;
        }
    }
    facts.reported = fetch_reported_failures(client, facts).await;
    facts.now = now();
}

async fn read_traffic(client: &Client, facts: &ExplainFacts) -> Evidence<TrafficSummary> {
    fetch_traffic(client, &[("service", facts.destination.name.as_str())]).await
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
        fetch_failures(client, &proxies, "inbound").await
    };
    let (outbound, inbound, target) = tokio::join!(
        fetch_failures(client, facts.source_proxies(), "outbound"),
        fetch_failures(client, &facts.destination.endpoints, "inbound"),
        Box::pin(target),
    );
    outbound.into_iter().chain(inbound).chain(target).collect()
}

/// A missing report is ignored, because reports only add error messages to the counts.
async fn fetch_failures(
    client: &Client,
    proxies: &Fetched<Vec<CheckServiceNode>>,
    side: &str,
) -> Vec<ConnectionFailure> {
    let reports = fetch_reports(client, proxies.as_deref().unwrap_or_default()).await;
    reports.into_iter().flatten().filter(|failure| failure.side == side).collect()
}
