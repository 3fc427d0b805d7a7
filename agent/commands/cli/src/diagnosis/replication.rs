//! Reads the replication reports of the datacenters.

use std::time::Duration;

use futures_util::future::join_all;
use http::StatusCode;
use lictor_api::{
    client::Client,
    types::replication::{REPORT_PATH, ReplicationProgress, ReplicationReport},
};
use serde::Serialize;

use super::{
    FetchError, Fetched, RESPONSE_TIMEOUT, check_status, decode, format_duration, send_within,
};

/// The subject of all findings about replication.
pub const REPLICATION: &str = "replication";
pub const STATUS_COMMAND: &str = "lictor operator replication status";
/// The note for a datacenter without the endpoint.
pub const OLDER_VERSION: &str = "its servers run an older version";

/// Timeout for the report of another datacenter.
const WAN_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of other datacenters to query. Each needs its own connection to the agent.
const MAX_OTHER_DATACENTERS: usize = 64;

/// The report of another datacenter, or the reason why it is missing.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct OtherReport {
    pub datacenter: String,
    pub report: Option<ReplicationReport>,
    /// Empty if there is a report.
    pub note: String,
}

/// Fetches the report of the client's datacenter. Returns `None` if the agent is too old.
pub async fn fetch_report(client: &Client) -> Fetched<Option<ReplicationReport>> {
    fetch_within(RESPONSE_TIMEOUT, client, &[]).await
}

/// Concurrently fetches the reports of the other datacenters that `own` lists. `client` must not
/// select a datacenter.
pub async fn fetch_other_reports(client: &Client, own: &ReplicationReport) -> Vec<OtherReport> {
    let others = own.other_datacenters.iter().enumerate();
    join_all(others.map(|(position, other)| fetch_other(client, &other.name, position))).await
}

async fn fetch_other(client: &Client, name: &str, position: usize) -> OtherReport {
    let fetched = if position < MAX_OTHER_DATACENTERS {
        fetch_within(WAN_TIMEOUT, client, &[("dc", name)]).await
    } else {
        Err(FetchError::Rejected(format!("the limit is {MAX_OTHER_DATACENTERS} datacenters")))
    };
    let (report, note) = match fetched {
        Ok(Some(report)) => (Some(report), String::new()),
        Ok(None) => (None, OLDER_VERSION.to_owned()),
        Err(FetchError::UnknownToken) => (None, "the token is not valid there".to_owned()),
        Err(error) => (None, error.to_string()),
    };
    OtherReport { datacenter: name.to_owned(), report, note }
}

async fn fetch_within(
    limit: Duration,
    client: &Client,
    query: &[(&str, &str)],
) -> Fetched<Option<ReplicationReport>> {
    let response = send_within(limit, client, REPORT_PATH, query).await?;
    if response.status == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    decode(check_status(response, "")).map(Some)
}

pub fn format_lag(progress: &ReplicationProgress) -> String {
    format_duration(progress.lag_seconds.round() as i64)
}
