//! The check of `lictor doctor` for stored config entries that are invalid or not fully applied.

use std::time::Duration;

use lictor_api::{
    client::Client,
    types::{
        config_entry::unapplied::{REPORT_PATH, Report},
        gateway::GatewayReport,
    },
};
use tokio::time::timeout;

use crate::diagnosis::{
    FetchError, Fetched, Finding, Verdict, decode, repeats_missing_link,
    traffic::{Evidence, visible},
    unapplied_findings,
};

/// Longer than the servers' own time limit for validating entries.
const SLOW_REVIEW_TIMEOUT: Duration = Duration::from_secs(15);

/// Repeats a request that timed out, with a longer timeout. Validating large entries takes seconds.
pub(super) async fn retry_if_slow(client: &Client, report: &mut Fetched<Report>) {
    if !matches!(report, Err(FetchError::NoResponse(_))) {
        return;
    }
    let response = timeout(SLOW_REVIEW_TIMEOUT, Box::pin(client.get(REPORT_PATH, &[]))).await;
    if let Ok(Ok(answer)) = response
        && answer.status.is_success()
    {
        *report = decode(Ok(answer));
    }
}

pub(super) fn findings(
    report: &Fetched<Report>,
    gateways: &Evidence<GatewayReport>,
    has_leader: bool,
) -> Vec<Finding> {
    let incomplete = |text: String| {
        let mend = "try again when the servers are less busy, or pass a token that can read fewer \
                    services";
        Finding::new(Verdict::Unknown, "config entry", text, mend)
    };
    match report {
        Ok(Report { entries, unchecked, .. }) => {
            let problems =
                visible(gateways).map(|it| it.path_problems.as_slice()).unwrap_or_default();
            let mut findings = unapplied_findings(entries.iter().filter(|entry| {
                !problems.iter().any(|it| repeats_missing_link(entry, it.cause, &it.service))
            }));
            if *unchecked > 0 {
                findings.push(incomplete(format!(
                    "{unchecked} config entries were not validated in time"
                )));
            }
            findings
        }
        Err(FetchError::NoResponse(reason)) if has_leader => {
            vec![incomplete(format!("the config entries were not validated: {reason}"))]
        }
        // Older servers do not have the endpoint, and other checks report unresponsive servers.
        Err(_) => Vec::new(),
    }
}
