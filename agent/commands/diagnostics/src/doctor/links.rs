//! The check of `lictor doctor` for linked services that a terminating gateway cannot serve.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use lictor_api::{
    client::{Client, escape},
    types::{catalog::ServiceKind, health::CheckServiceNode},
};
use serde::Deserialize;

use crate::diagnosis::{
    Finding, Verdict, fetch,
    gateway::GATEWAY,
    links::unusable_link_finding,
    reports::{ConnectionFailure, fetch_gateway_reports},
};

/// Maximum number of gateways whose status reports are read.
const MAX_GATEWAYS: usize = 16;

/// The status reports of the terminating gateways that the token may read.
#[derive(Debug, Default)]
pub(super) struct LinkReports {
    /// Each gateway's name, and the failures of its reporting instances.
    gateways: Vec<(String, Vec<Vec<ConnectionFailure>>)>,
    unchecked: usize,
}

#[derive(Deserialize)]
struct NamedEntry {
    #[serde(rename = "Name")]
    name: String,
}

impl LinkReports {
    /// The cluster must have a leader. Other checks report unresponsive servers.
    pub(super) async fn fetch(client: &Client) -> Self {
        let entries: Vec<NamedEntry> =
            fetch(client, "/v1/config/terminating-gateway", &[], "").await.unwrap_or_default();
        let unchecked = entries.len().saturating_sub(MAX_GATEWAYS);
        let checked = entries.into_iter().take(MAX_GATEWAYS);
        let gateways = join_all(checked.map(|entry| examine(client, entry.name))).await;
        Self { gateways, unchecked }
    }

    /// These are warnings, because a link may be unused. Failing calls have their own check.
    pub(super) fn warnings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (gateway, reports) in &self.gateways {
            let problems = reports.iter().flatten().filter(|it| it.is_unusable_link());
            let services = BTreeSet::from_iter(problems.map(|it| it.service.as_str()));
            findings.extend(
                services.into_iter().filter_map(|it| unusable_link_finding(gateway, it, reports)),
            );
        }
        if self.unchecked > 0 {
            let text =
                format!("the links of {} terminating gateways are not checked", self.unchecked);
            let mend = "check each linked service with lictor explain";
            findings.push(Finding::new(Verdict::Warning, GATEWAY, text, mend));
        }
        findings
    }
}

async fn examine(client: &Client, gateway: String) -> (String, Vec<Vec<ConnectionFailure>>) {
    let path = format!("/v1/health/service/{}", escape(&gateway));
    let mut instances: Vec<CheckServiceNode> =
        fetch(client, &path, &[], "").await.unwrap_or_default();
    instances.retain(|row| row.service.kind == ServiceKind::TerminatingGateway);
    (gateway, fetch_gateway_reports(client, &instances).await)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_unusable_link_is_reported_once() {
        let unusable = json!({"Service": "db", "Result": "link_unusable", "Error": "bad CAFile"});
        let other = json!({"Service": "mail", "Result": "dial_failed"});
        let reports = serde_json::from_value(json!([[unusable, other], [unusable]])).unwrap();
        let links = LinkReports { gateways: vec![("egress".to_owned(), reports)], unchecked: 0 };
        let texts = Vec::from_iter(links.warnings().into_iter().map(|it| it.text));
        assert_eq!(texts, ["the terminating gateway egress cannot serve db: bad CAFile"]);
    }
}
