//! Reads live traffic for `lictor explain` and `lictor doctor`, and describes it in words.

use std::{borrow::Cow, time::Duration};

use http::StatusCode;
use lictor_api::{
    client::Client,
    failure::Class,
    peer_name,
    traffic::{ABANDONED_REASON, MAX_ROUND_REUSE, NO_RESPONSE_REASON},
    types::{
        proxy_problem::{ProxyProblem, ProxyProblemCode},
        traffic::{FailureCount, TRAFFIC_PATH, TrafficRow, TrafficSummary},
    },
};
use serde::de::DeserializeOwned;

use super::{
    FetchError, Fetched, Finding, Verdict, check_status, decode, format_duration, is_filtered,
    send_within,
};

/// The subject of all findings about live traffic.
pub const TRAFFIC: &str = "traffic";

/// The leader waits up to two seconds for the reports of the sidecars.
const EVIDENCE_TIMEOUT: Duration = Duration::from_secs(4);

/// The part of a response that the token may read.
#[derive(Debug, Default)]
pub struct Visible<T> {
    pub value: T,
    pub is_filtered: bool,
}

/// `Ok(None)` means that the agent is too old to have the endpoint.
pub type Evidence<T> = Fetched<Option<Visible<T>>>;

/// Returns the evidence of a cluster without a leader.
pub fn no_leader<T>() -> Evidence<T> {
    Err(FetchError::Rejected("the cluster has no leader".to_owned()))
}

/// Reads an endpoint that needs a leader. Without one, the request would wait until its timeout.
pub async fn fetch_evidence<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    query: &[(&str, &str)],
) -> Evidence<T> {
    let response = send_within(EVIDENCE_TIMEOUT, client, path, query).await?;
    if response.status == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    let is_filtered = is_filtered(&response);
    let value = decode(check_status(response, "'service:read'"))?;
    Ok(Some(Visible { value, is_filtered }))
}

/// A proxy can start after a round of reports, so it counts as disconnected only if it misses two.
pub async fn fetch_traffic(client: &Client, query: &[(&str, &str)]) -> Evidence<TrafficSummary> {
    let is_disconnected = |problem: &ProxyProblem| problem.code == ProxyProblemCode::Disconnected;
    let first = fetch_evidence::<TrafficSummary>(client, TRAFFIC_PATH, query).await?;
    let suspects = match first {
        Some(first) if first.value.problems.iter().any(is_disconnected) => first.value.problems,
        first => return Ok(first),
    };
    tokio::time::sleep(MAX_ROUND_REUSE).await;
    let mut second = fetch_evidence::<TrafficSummary>(client, TRAFFIC_PATH, query).await?;
    if let Some(second) = &mut second {
        second
            .value
            .problems
            .retain(|it| !is_disconnected(it) || suspects.binary_search(it).is_ok());
    }
    Ok(second)
}

pub fn visible<T>(evidence: &Evidence<T>) -> Option<&T> {
    Some(&evidence.as_ref().ok()?.as_ref()?.value)
}

/// Reports why evidence is missing. An older agent causes only a warning, so that exit codes do not
/// change during an upgrade.
pub fn unchecked_finding<T>(evidence: &Evidence<T>) -> Option<Finding> {
    match evidence {
        Ok(Some(_)) => None,
        Ok(None) => {
            let text = "live traffic is not checked, because the agent does not count it";
            Some(Finding::new(Verdict::Warning, TRAFFIC, text, "upgrade the agents and sidecars"))
        }
        Err(missing) => {
            let text = format!("live traffic is not checked: {missing}");
            let mend = Finding::unknown(TRAFFIC, missing).mend;
            let mend = if mend.is_empty() { "try again when the leader responds" } else { &mend };
            Some(Finding::new(Verdict::Unknown, TRAFFIC, text, mend))
        }
    }
}

/// Returns the service that the caller dialed.
pub fn dialed_service(row: &TrafficRow) -> &str {
    if row.upstream.is_empty() { &row.destination } else { &row.upstream }
}

pub fn describe_subset(service: &str, subset: &str) -> String {
    if subset.is_empty() { service.to_owned() } else { format!("subset {subset} of {service}") }
}

pub fn describe_route(name: &str) -> String {
    if name == "default" { "the default route".to_owned() } else { format!("route {name}") }
}

/// Returns a phrase such as `from web to subset v2 of api over route 1`.
pub fn describe_path(row: &TrafficRow) -> String {
    let dialed = dialed_service(row);
    let way = match (row.route.as_str(), dialed.eq_ignore_ascii_case(&row.destination)) {
        _ if row.is_plaintext => " without mTLS".to_owned(),
        ("", true) => String::new(),
        ("", false) => format!(" over the upstream {dialed}"),
        (route, true) => format!(" over {}", describe_route(route)),
        (route, false) => format!(" over {} of {dialed}", describe_route(route)),
    };
    let source = with_datacenter(&row.source, &row.source_datacenter);
    let target = describe_subset(&row.destination, &row.subset);
    format!("from {source} to {}{way}", with_datacenter(&target, &row.destination_datacenter))
}

/// Appends the datacenter or the peer of a remote service to its name.
fn with_datacenter(name: &str, datacenter: &str) -> String {
    match peer_name::of_location(datacenter) {
        Some(peer) => format!("{name} in peer {peer}"),
        None if datacenter.is_empty() => name.to_owned(),
        None => format!("{name} in {datacenter}"),
    }
}

/// Returns the name by which `lictor explain` knows one end of a row.
pub fn explained_name<'a>(service: &'a str, datacenter: &str) -> Cow<'a, str> {
    peer_name::join(peer_name::of_location(datacenter).unwrap_or_default(), service)
}

/// Converts `SERVICE@peer:PEER`, as tables show it, to `peer:PEER/SERVICE`. Keeps any other text.
pub fn parse_label(text: &str) -> Cow<'_, str> {
    let parts = text.split_once('@').filter(|(_, at)| peer_name::of_location(at).is_some());
    parts.map_or(Cow::Borrowed(text), |(service, location)| explained_name(service, location))
}

/// Describes the errors of the last minute, and the calls among them that had one reason.
pub fn describe_errors(row: &TrafficRow, failure: Option<&FailureCount>) -> String {
    let (errors, requests, path) = (row.recent.errors, row.recent.requests, describe_path(row));
    let reason = failure
        .map(|it| format!(", {} of them with {}", it.count, describe_reason(row, &it.reason)));
    format!(
        "{errors} of {requests} calls {path} failed in the last minute{}",
        reason.unwrap_or_default()
    )
}

/// Describes a row without calls in the last minute, whose last call failed.
pub fn describe_idle_failure(row: &TrafficRow) -> String {
    let reason = row.total.failures.first();
    let reason =
        reason.map(|it| format!("; most common reason: {}", describe_reason(row, &it.reason)));
    let (path, age) = (describe_path(row), last_failure_age(row));
    format!("the last call {path} failed {age} ago{}", reason.unwrap_or_default())
}

pub fn last_failure_age(row: &TrafficRow) -> String {
    format_seconds(row.seconds_since_failure.unwrap_or_default())
}

pub fn format_seconds(seconds: u64) -> String {
    format_duration(i64::try_from(seconds).unwrap_or(i64::MAX))
}

/// Returns whether `reason` is a status of the application instead of a failure of the mesh.
pub fn is_application_error(reason: &str) -> bool {
    reason.starts_with("http_") || reason.starts_with("grpc_")
}

fn describe_reason(row: &TrafficRow, reason: &str) -> String {
    let meaning = match Class::parse(reason) {
        Some(Class::ConnectFailed | Class::DialFailed) if row.is_outside_mesh => {
            "the endpoint is unreachable"
        }
        Some(Class::HandshakeFailed) if row.is_outside_mesh => "TLS failed",
        Some(Class::ConnectFailed) if !row.gateway.is_empty() => {
            "a gateway is unreachable or refuses the connection"
        }
        Some(Class::DialFailed) if !row.gateway.is_empty() => {
            "the destination's gateway or sidecar cannot reach the application"
        }
        Some(Class::JwtRefused) => "a required JWT is missing or invalid",
        Some(Class::ExternalDenied) => "the ext-authz service denied the call or failed",
        None if matches!(reason, ABANDONED_REASON | NO_RESPONSE_REASON) => {
            "the call ended before any response"
        }
        Some(Class::NoEndpoints) => "no healthy instance",
        Some(Class::NoRoute) => "no route matches the request",
        Some(Class::InvalidRoute) => "the route is invalid, or has no usable backend",
        Some(Class::ConnectFailed) => "the destination's sidecar is unreachable",
        Some(Class::HandshakeFailed | Class::IdentityRefused) => "mTLS failed",
        Some(Class::DialFailed) => {
            "the destination's proxy cannot reach its application or service"
        }
        Some(Class::UpstreamReset) => "the destination sent no valid response",
        _ if is_application_error(reason) => "an error response of the application",
        _ => return reason.to_owned(),
    };
    format!("{reason} ({meaning})")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_through_a_gateway_does_not_blame_a_sidecar() {
        let row = TrafficRow { gateway: "egress".to_owned(), ..TrafficRow::default() };
        assert!(describe_reason(&row, "connect_failed").contains("a gateway is unreachable"));
    }

    #[test]
    fn path_names_the_other_datacenter() {
        let (source, destination) = ("web".to_owned(), "api".to_owned());
        let local = TrafficRow { source, destination, ..TrafficRow::default() };
        let inbound = TrafficRow { source_datacenter: "dc2".to_owned(), ..local.clone() };
        let outbound = TrafficRow { destination_datacenter: "dc2".to_owned(), ..local };
        assert_eq!(describe_path(&inbound), "from web in dc2 to api");
        assert_eq!(describe_path(&outbound), "from web to api in dc2");
    }
}
