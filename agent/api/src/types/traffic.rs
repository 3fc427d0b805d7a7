//! Live traffic, for `lictor top`, `lictor explain`, `lictor doctor` and the web UI.
//!
//! A "request" of a TCP service is one connection.

use serde::{Deserialize, Serialize};

use super::proxy_problem::ProxyProblem;
use crate::{namespace::is_namespace_name, spiffe::is_service_name};

/// Path of the endpoint that returns a [`TrafficSummary`].
///
/// `?service=NAME` keeps the rows whose source, upstream, gateway or destination is this service.
/// `?history` adds [`TrafficRow::history`].
pub const TRAFFIC_PATH: &str = "/v1/internal/traffic";

/// Path of the endpoint that returns a list of [`EmptyTarget`].
pub const EMPTY_TARGETS_PATH: &str = "/v1/internal/empty-targets";

/// The name that stands for all services beyond the limit on rows. No service can have it.
pub const OVERFLOW_NAME: &str = "(other)";

/// The source of plaintext calls from an address that belongs to no known pod.
pub const UNKNOWN_CALLER: &str = "(unknown)";

/// Returns whether `name` stands for a caller without a mesh identity. Such a name is
/// `NAMESPACE/WORKLOAD` or [`UNKNOWN_CALLER`], so no service can have it.
pub fn is_unidentified_caller(name: &str) -> bool {
    let is_workload =
        |(namespace, workload)| is_namespace_name(namespace) && is_service_name(workload);
    name == UNKNOWN_CALLER || name.split_once('/').is_some_and(is_workload)
}

/// The traffic of the last 15 minutes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TrafficSummary {
    /// The start of the period, in RFC 3339 format. A new leader starts a new period.
    pub since: String,
    /// The length of the period.
    pub seconds: u64,
    /// Sorted by source, destination, their datacenters, subset, route and gateway.
    pub rows: Vec<TrafficRow>,
    pub coverage: Coverage,
    /// Sorted. Like the coverage, they do not depend on `?service`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<ProxyProblem>,
    /// Like `problems`, for the code `unanswered`. A healthy mesh can have these.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unanswered: Vec<ProxyProblem>,
}

/// The calls from one service to one subset of another service, over one route and gateway.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TrafficRow {
    pub source: String,
    /// The service that received the calls, after routes, redirects and failover.
    pub destination: String,
    /// Empty for the local datacenter, and `peer:NAME` for a peer. Unless it is empty, the
    /// destination has counted the calls.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub source_datacenter: String,
    /// Empty for the local datacenter. At most one end of a row is in another datacenter.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub destination_datacenter: String,
    /// The service that the caller dialed. Its `service-router` entry defines `route`.
    pub upstream: String,
    pub subset: String,
    /// The position in the `service-router` entry, counted from 1, or `default`. Empty for TCP, and
    /// if the destination has counted the calls.
    pub route: String,
    /// The terminating gateway or mesh gateway to which the caller connected. If the destination
    /// has counted the calls, only its terminating gateway is known.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub gateway: String,
    pub protocol: TrafficProtocol,
    pub counted_by: CountedBy,
    /// Whether a Kubernetes gateway calls a Service without mesh pods, and so without mTLS.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_outside_mesh: bool,
    /// Whether the calls went to a mesh service without mTLS. The name of the side that has not
    /// counted them is then inferred from an address.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_plaintext: bool,
    /// Whether a connection of a TCP row has started with an HTTP request.
    #[serde(rename = "CarriesHTTP", skip_serializing_if = "std::ops::Not::not")]
    pub carries_http: bool,
    pub status: TrafficStatus,
    /// The totals of the whole period.
    #[serde(flatten)]
    pub total: TrafficCounts,
    /// The totals of the last minute.
    pub recent: TrafficCounts,
    pub open_connections: u64,
    /// `None` if no call of the period has succeeded.
    pub seconds_since_success: Option<u64>,
    /// `None` if no call of the period has failed.
    pub seconds_since_failure: Option<u64>,
    /// Whether the most recent call has failed.
    pub has_last_call_failed: bool,
    /// One point per minute of the period, oldest first. The last minute is incomplete.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<TrafficPoint>,
}

/// Whether a row counts HTTP requests or TCP connections.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TrafficProtocol {
    #[default]
    Tcp,
    /// Includes HTTP/2 and gRPC.
    Http,
}

/// The side whose sidecars have counted a row.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CountedBy {
    /// A request counts once, however often it was retried.
    #[default]
    Source,
    /// The caller's proxy does not report, or is in another datacenter. Each attempt that arrives
    /// counts as a request.
    Destination,
}

/// The state of a row in the last minute. The later variants are the more severe ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TrafficStatus {
    /// There was no call, and no connection is open.
    #[default]
    Idle,
    /// Less than 1% of the calls have failed, apart from a few abandoned ones.
    Ok,
    /// Calls have failed, but enough successful calls have followed.
    Recovered,
    /// Like `Failing`, but the destination has denied all of the failed calls.
    Denied,
    /// At least 1% of the calls fail.
    Failing,
}

/// Totals over a period.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TrafficCounts {
    pub requests: u64,
    /// The requests that the mesh failed or denied, that got a server error from the application, or
    /// that were abandoned without a response.
    pub errors: u64,
    /// The errors that were denials.
    pub denied: u64,
    /// Requests per second.
    pub rate: f64,
    /// The median latency, estimated from buckets. `None` for TCP and without requests.
    pub p50_ms: Option<f64>,
    pub p99_ms: Option<f64>,
    /// The errors by reason, most common first.
    pub failures: Vec<FailureCount>,
}

/// The number of errors with one reason.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FailureCount {
    /// The access log's `result`, such as `denied`, or the application's status: `http_500`,
    /// `grpc_14`.
    pub reason: String,
    pub count: u64,
}

/// The totals of one minute.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TrafficPoint {
    pub requests: u64,
    pub errors: u64,
    pub p99_ms: Option<f64>,
}

/// The registered proxies that do and do not report. It has only proxies that the caller may read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Coverage {
    pub reporting_proxies: usize,
    /// Sorted by service, node and ID.
    pub silent_proxies: Vec<SilentProxy>,
}

/// A registered proxy that does not report: it is stopped, unreachable, older or not lictor's.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SilentProxy {
    /// The service that the proxy represents.
    pub service: String,
    pub node: String,
    #[serde(rename = "ProxyID")]
    pub proxy_id: String,
    /// Whether a health check fails, so that the proxy has probably stopped.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_critical: bool,
}

/// A target of a route that gets traffic, although neither it nor a failover target has a healthy
/// instance.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EmptyTarget {
    /// The service that callers dial.
    pub upstream: String,
    /// The position in the `service-router` entry, counted from 1, or `default`.
    pub route: String,
    /// The target's share of the route's traffic.
    pub percent: f64,
    pub service: String,
    pub subset: String,
    /// The filter of the subset.
    pub filter: String,
    /// The mesh instances of the target, whatever their health.
    pub matching_instances: usize,
    /// The mesh instances of `service` in all subsets, whatever their health.
    pub service_instances: usize,
    /// Empty for the local datacenter.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub datacenter: String,
    /// Why the servers have no current endpoints of the target or of a failover target, or why a
    /// terminating gateway provides none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub problem: String,
}

impl TrafficCounts {
    /// Returns the share of errors, from 0 to 1.
    pub fn error_share(&self) -> f64 {
        self.errors as f64 / self.requests.max(1) as f64
    }
}

impl TrafficRow {
    /// Returns the source, the upstream, the gateway and the destination, without empty names.
    pub fn services(&self) -> impl Iterator<Item = &str> {
        let names = [&self.source, &self.upstream, &self.gateway, &self.destination];
        names.into_iter().map(String::as_str).filter(|name| !name.is_empty())
    }

    /// Returns the labels that identify the row, except for [`Self::gateway`].
    pub fn route_labels(&self) -> [&str; 7] {
        [
            &self.source,
            &self.source_datacenter,
            &self.destination,
            &self.destination_datacenter,
            &self.upstream,
            &self.subset,
            &self.route,
        ]
        .map(String::as_str)
    }

    /// Returns whether `service` is one of [`Self::services`]. Ignores case.
    pub fn involves(&self, service: &str) -> bool {
        self.services().any(|name| name.eq_ignore_ascii_case(service))
    }
}
