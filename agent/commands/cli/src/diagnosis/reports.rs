//! Reads the status reports of sidecars and gateways from the leader.

use futures_util::future::join_all;
use lictor_api::{
    SpiffeId,
    client::{Client, escape},
    failure::{Class, FailureCause, LINK_UNUSABLE},
    mesh::{ENVOY_VERSION_PREFIX, is_config_problem},
    names::fold,
    types::health::{CheckServiceNode, CheckStatus},
};
use serde::Deserialize;

use super::fetch;

/// Maximum number of proxies per service whose status report is read.
pub const MAX_REPORTS_PER_SERVICE: usize = 8;

/// The status report of one proxy.
#[derive(Debug)]
pub struct ProxyReport {
    pub node: String,
    pub proxy_id: String,
    pub is_envoy: bool,
    /// Excludes Envoy's configuration problems, which [`super::envoy`] reads.
    pub failures: Vec<ConnectionFailure>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct SidecarReport {
    version: String,
    failures: Vec<ReportedFailure>,
}

#[derive(Deserialize)]
struct ReportedFailure {
    #[serde(rename = "Time")]
    time: String,
    #[serde(flatten)]
    failure: ConnectionFailure,
}

/// A connection failure recorded by a sidecar.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConnectionFailure {
    /// The service of the sidecar. Empty in status reports, and on an older sidecar's admin port.
    pub reporter: String,
    pub timestamp_seconds: i64,
    /// Direction of the failed connection as seen by the sidecar: `inbound` or `outbound`.
    pub side: String,
    /// The destination service.
    pub service: String,
    /// Address of the other sidecar, or empty.
    pub peer: String,
    /// Empty for the sidecar's own datacenter. Status reports and older sidecars omit it.
    pub peer_datacenter: Option<String>,
    /// SPIFFE ID of the other sidecar, or empty.
    pub identity: String,
    pub result: String,
    pub error: String,
    pub cause: FailureCause,
    /// The TLS server name for which a gateway has no route, or empty.
    pub server_name: String,
}

impl ConnectionFailure {
    pub fn is_inbound(&self) -> bool {
        self.side == "inbound"
    }

    /// Returns whether the other sidecar has the identity of `service`.
    pub fn is_from(&self, service: &str) -> bool {
        let identity: Option<SpiffeId> = self.identity.parse().ok();
        let name = identity.as_ref().and_then(SpiffeId::service_name);
        name.is_some_and(|name| name.eq_ignore_ascii_case(service))
    }

    /// Returns whether a mesh gateway has refused a server name of `service`.
    pub fn is_missing_route_to(&self, service: &str) -> bool {
        let name = match self.server_name.as_str() {
            // COMPAT: older gateways only quote the name in the message.
            "" => self.error.split('"').nth(1).unwrap_or_default(),
            name => name,
        };
        self.result == Class::NoRoute.as_str()
            && format!(".{name}").contains(&format!(".{}.default.", fold(service)))
    }

    /// For an ext-authz denial, returns whether the service gave no decision.
    pub fn is_authorizer_failure(&self) -> bool {
        match self.cause {
            // COMPAT: older sidecars and servers report no cause.
            FailureCause::Unknown => !self.error.starts_with("denied by"),
            cause => cause == FailureCause::AuthorizerFailed,
        }
    }

    /// Returns whether a terminating gateway cannot serve `self.service` at all. The gateway reports
    /// this until it is fixed, so its age does not matter.
    pub fn is_unusable_link(&self) -> bool {
        self.result == LINK_UNUSABLE
    }

    fn is_config_problem(&self) -> bool {
        is_config_problem(&self.result)
    }
}

/// Returns the report of each proxy that has one.
pub async fn fetch_reports(client: &Client, proxies: &[CheckServiceNode]) -> Vec<ProxyReport> {
    let proxies = proxies.iter().take(MAX_REPORTS_PER_SERVICE);
    let reports = join_all(proxies.map(|proxy| fetch_report(client, proxy))).await;
    reports.into_iter().flatten().collect()
}

/// Returns the failures of each reporting instance. Skips critical instances, which get no
/// connections.
pub async fn fetch_gateway_reports(
    client: &Client,
    instances: &[CheckServiceNode],
) -> Vec<Vec<ConnectionFailure>> {
    let mut healthy = instances.to_vec();
    healthy.retain(|row| row.checks.iter().all(|check| check.status != CheckStatus::Critical));
    fetch_reports(client, &healthy).await.into_iter().map(|report| report.failures).collect()
}

async fn fetch_report(client: &Client, proxy: &CheckServiceNode) -> Option<ProxyReport> {
    let path = format!("/v1/internal/ui/sidecar/{}", escape(proxy.service.id.as_str()));
    let report: SidecarReport =
        fetch(client, &path, &[("node", proxy.node.name.as_str())], "").await.ok()?;
    let failures = report.failures.into_iter().filter_map(|ReportedFailure { time, failure }| {
        let timestamp_seconds = time.parse::<jiff::Timestamp>().ok()?.as_second();
        Some(ConnectionFailure { timestamp_seconds, ..failure })
    });
    Some(ProxyReport {
        node: proxy.node.name.as_str().to_owned(),
        proxy_id: proxy.service.id.as_str().to_owned(),
        is_envoy: report.version.starts_with(ENVOY_VERSION_PREFIX),
        failures: failures.filter(|failure| !failure.is_config_problem()).collect(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn cause_takes_precedence_over_the_message() {
        for (cause, error, is_failure) in [
            ("authorizer_denied", "reworded", false),
            ("authorizer_failed", "denied by default", true),
            ("", "denied by the ext-authz service", false),
            ("", "the ext-authz service failed", true),
        ] {
            let body = json!({"Time": "", "Cause": cause, "Error": error});
            let reported: ReportedFailure = from_value(body).unwrap();
            assert_eq!(reported.failure.is_authorizer_failure(), is_failure, "{error}");
        }
    }

    #[test]
    fn missing_route_is_found_without_a_message() {
        let body = json!({"Result": "no_route", "ServerName": "db.default.dc1.internal.x"});
        let failure: ConnectionFailure = from_value(body).unwrap();
        assert!(failure.is_missing_route_to("db") && !failure.is_missing_route_to("b"));
    }
}
