use std::{
    collections::BTreeSet,
    env,
    fmt::Write,
    fs,
    path::{Path, PathBuf},
};

use lictor_config::Source;
use lictor_runtime::metrics::Unit;
use tokio::net::UdpSocket;

use super::*;

const PAGE_INTRODUCTION: &str = "# Metrics

<!-- Generated from the table of metrics in the code; UPDATE_GOLDEN=1 in its tests writes it again. -->

## Agents

`GET /v1/agent/metrics` returns the last complete ten-second interval as JSON. If
`telemetry.prometheus_retention_time` is set, `?format=prometheus` returns the totals since startup.
The agent sends metrics to `telemetry.statsd_address` and `telemetry.dogstatsd_addr` every ten
seconds, and prints them to stderr on SIGUSR1. See also [Monitoring](../operations/monitoring.md).

Full names start with `telemetry.metrics_prefix`, as in `consul.raft.apply`. Gauges also include the
host name unless `telemetry.disable_hostname` is set, as in `consul.host-1.runtime.alloc_bytes`. The
Prometheus format replaces dots and hyphens with `_`, and reports samples as summaries with
quantiles over the last ten seconds.

Names are Consul's where Consul has the metric; those that begin with `lictor` are our own.

| Name | Kind | Unit | Labels | Meaning |
|---|---|---|---|---|
";

const SIDECAR_AND_OPERATOR_SECTIONS: &str = "
## Sidecars

`lictor-sidecar --metrics ADDR:PORT` shows them to Prometheus at `/metrics`; in a pod they are at
port 20200. `side` is `inbound` for connections from the mesh, `outbound` for the application's.

`service` is the destination's catalog name. An upstream written as `db` in the qualified namespace
`prod` has `db.prod`. A series with such a name also has the label `service_namespace`, which is the
lowercase text after the last dot. For a Kubernetes Service without sidecars, `NAME.NAMESPACE.svc`,
it is that namespace. Unqualified names and prepared queries have no such label. See
the [example query](../operations/monitoring.md#sidecar-metrics).

The series of a service disappear 15 minutes after it has left the configuration of the proxy and
its last connection has closed.

| Name | Labels | Meaning |
|---|---|---|
| `lictor_sidecar_connections_opened_total` | `side` | Connections that were accepted. |
| `lictor_sidecar_connections_closed_total` | `side`, `service`, `result` | Connections that have closed. |
| `lictor_sidecar_connections_open` | `side` | Connections that are open now. |
| `lictor_sidecar_stalled_bytes` | | Estimated memory held by stalled connections. |
| `lictor_sidecar_sent_bytes_total` | `side`, `service` | Bytes to the service. |
| `lictor_sidecar_received_bytes_total` | `side`, `service` | Bytes from the service. |
| `lictor_sidecar_endpoint_failures_total` | `service` | Instances ejected after connection failures or HTTP server errors. |
| `lictor_sidecar_listener_bind_failures_total` | | Ports that could not be opened. |
| `lictor_sidecar_certificate_expiry_timestamp_seconds` | | Expiry of the certificate, as Unix time. |
| `lictor_sidecar_problems` | `code`, `verdict` | Current [problems of the proxy](../operations/find-errors.md#problems-of-proxies). |
| `lictor_sidecar_jwks_ca_expiry_timestamp_seconds` | | Earliest expiry of a JWT provider's `TrustedCA`, as Unix time. A file is read at each download. |
| `lictor_sidecar_listener_certificate_expiry_timestamp_seconds` | | Earliest expiry among a gateway's configured certificates and their chains, as Unix time. Infinite if it has none. |
| `lictor_sidecar_certificate_requests_total` | `result` | Certificate requests. |
| `lictor_sidecar_server_connected` | | 1 while the configuration stream is open. |
| `lictor_sidecar_server_stream_failures_total` | | Failures of the configuration stream. |
| `lictor_sidecar_application_metrics_up` | | 1 while the application's metrics are merged in. |
| `lictor_sidecar_start_seconds` | `step` | Seconds from process start to each startup step. |
| `lictor_sidecar_dropped_spans_total` | | Trace spans that did not reach the collector. |

### HTTP requests

Each of these metrics has the labels `side`, `service`, `route` and `target`. Its series appear with
the first request of a route.

| Name | Further labels | Meaning |
|---|---|---|
| `lictor_sidecar_requests_total` | `code`, `result` | Finished requests. A retried request counts once. |
| `lictor_sidecar_grpc_responses_total` | `grpc_status` | gRPC responses, by status code from 0 to 16. |
| `lictor_sidecar_request_retries_total` | | Retries of requests. |
| `lictor_sidecar_request_duration_seconds` | | Histogram of the time from the request headers to the end of the response, with buckets from 1 ms to 60 s. |

| Label | Values |
|---|---|
| `route` | The route's position in its `service-router` entry, counted from 1, or `default`. `none` if the request had no route. |
| `target` | The destination, as `SERVICE` or `SUBSET.SERVICE`. `none` if the request had no route. |
| `code` | The class of the HTTP status, such as `2xx`. `none` if there was no response. |
| `result` | `ok` if the application's response was forwarded completely, whatever its status. `reset` if the client went away. Otherwise the reason for the failure, as in the `x-lictor-reason` header. |

A gateway exports the same metrics, with the side `outbound`. On an API gateway, `route` is
`ROUTE/RULE`: the name of the `http-route` and the rule's position, counted from 1. Live traffic
omits a gateway's requests that have no backend.

For an HTTPRoute or a GRPCRoute on a Kubernetes Service, `route` is `NAME.NAMESPACE/RULE`.
`target` is the backend Service, as `NAME.NAMESPACE.svc`. Only these routes and gateways have the
results `no_route`, `invalid_route` and `mirror_dropped`. The copies for a mirror have the `route`
`NAME.NAMESPACE/RULE/mirror`. Only Kubernetes Gateways have the result `misdirected`.

A sidecar has separate series for up to 500 combinations of route and target. It counts further
combinations with `other` as their route and target. The series of a removed route disappear after
15 minutes.

## Operator

Each operator pod serves these at `/metrics` on port 8080. Only the leader reports the controller
metrics.

| Name | Labels | Meaning |
|---|---|---|
| `lictor_operator_build_info` | `version` | Always 1. |
| `lictor_operator_leader` | | 1 on the replica that holds the lease. |
| `lictor_operator_admissions_total` | `result` | Pods that the webhook reviewed. |
| `lictor_operator_webhook_latency_seconds` | | Processing time of a review, without the network. |
| `lictor_operator_uninjected_pods` | | Pods that requested a sidecar and have none. |
| `lictor_operator_sidecars` | `version` | Pods with a sidecar. |
| `lictor_operator_catalog_instances` | | Service instances that the catalog should contain. |
| `lictor_operator_catalog_current_timestamp_seconds` | | Last time the catalog was in sync, as Unix time. |
| `lictor_operator_catalog_writes_total` | `result` | Catalog transactions. |
| `lictor_operator_catalog_reconcile_seconds` | | Time from a change until its writes finish. |
| `lictor_operator_controller_failures_total` | `controller` | Controller failures, which are retried. |
| `lictor_operator_server_keys_end_timestamp_seconds` | | Expiry of the CA for TLS between servers, as Unix time. |
| `lictor_operator_webhook_certificate_expiry_timestamp_seconds` | | Expiry of the webhook's certificate, as Unix time. |
";

fn render_reference_page() -> String {
    let mut page = PAGE_INTRODUCTION.to_owned();
    for row in TABLE {
        let unit = match row.unit {
            Unit::Count => "number",
            Unit::Milliseconds => "ms",
            Unit::Seconds => "s",
            Unit::Bytes => "bytes",
            Unit::Flag => "0 or 1",
        };
        let labels: Vec<_> = row.handle.labels().iter().map(|label| format!("`{label}`")).collect();
        let (name, kind, help) = (row.name, row.handle.kind(), row.help);
        writeln!(page, "| `{name}` | {kind} | {unit} | {} | {help} |", labels.join(", ")).unwrap();
    }
    page + SIDECAR_AND_OPERATOR_SECTIONS
}

#[test]
fn reference_page_is_fresh() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/metrics.md");
    if env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(&path, render_reference_page()).unwrap();
    }
    let committed = fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(
        committed,
        render_reference_page(),
        "run this test with UPDATE_GOLDEN=1 and commit {path:?}"
    );
}

#[test]
fn reference_page_lists_all_sidecar_metrics() {
    let source = concat!(
        include_str!("../../../../../sidecar/telemetry/src/metrics.rs"),
        include_str!("../../../../../sidecar/telemetry/src/metrics/requests.rs"),
    );
    let names = source.split("= \"lictor_").skip(1).filter_map(|rest| rest.split('"').next());
    let unknown: Vec<&str> = names
        .filter(|name| !SIDECAR_AND_OPERATOR_SECTIONS.contains(&format!("`lictor_{name}`")))
        .collect();
    assert!(unknown.is_empty(), "{unknown:?}");
}

#[test]
fn names_are_sorted_unique_and_documented() {
    assert!(TABLE.windows(2).all(|pair| pair[0].name < pair[1].name));
    for row in TABLE {
        assert!(
            row.help.ends_with('.') && !row.help.contains("  "),
            "{}: {:?}",
            row.name,
            row.help
        );
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        assert!(row.name.chars().all(is_plain), "{}", row.name);
    }
}

/// An unused metric would always report 0.
#[test]
fn every_metric_handle_is_used() {
    let table = include_str!("table.rs");
    let own = table.lines().filter_map(|line| line.split_once("\" => ")?.1.split_once(' '));
    let handles: Vec<&str> =
        own.map(|(handle, _)| handle).filter(|handle| !handle.starts_with('(')).collect();
    assert!(handles.len() > 40, "{handles:?}");
    let mut words = BTreeSet::new();
    let children = |directory: PathBuf| {
        fs::read_dir(directory).into_iter().flatten().map(|entry| entry.unwrap().path())
    };
    for entry in children(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")).flat_map(children) {
        if entry.join("Cargo.toml").exists() {
            collect_identifiers(&entry.join("src"), &mut words);
        }
    }
    for handle in handles {
        assert!(words.contains(handle), "{handle} is never used");
    }
}

/// Collects the identifiers in all sources under `directory`, except the table and tests.
fn collect_identifiers(directory: &Path, words: &mut BTreeSet<String>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.ends_with("tests") || path.ends_with("tests.rs") || path.ends_with("table.rs") {
            continue;
        }
        if path.is_dir() {
            collect_identifiers(&path, words);
            continue;
        }
        let source = fs::read_to_string(path).unwrap();
        let ends_word = |c: char| !c.is_ascii_alphanumeric() && c != '_';
        words.extend(source.split(ends_word).map(str::to_owned));
    }
}

#[tokio::test]
async fn sends_gauges_to_statsd_and_dogstatsd() {
    let (statsd, dogstatsd) = (
        UdpSocket::bind("127.0.0.1:0").await.unwrap(),
        UdpSocket::bind("127.0.0.1:0").await.unwrap(),
    );
    let source = Source { node_name: Some("one".into()), ..Source::default() };
    let mut config = lictor_config::build(source, true, Vec::new()).unwrap();
    config.telemetry.disable_hostname = true;
    config.telemetry.statsd_address = Some(statsd.local_addr().unwrap().to_string());
    config.telemetry.dogstatsd_address = Some(dogstatsd.local_addr().unwrap().to_string());
    config.telemetry.dogstatsd_tags = vec!["team:mesh".to_owned()];
    // Filter out all other metrics, so that the gauge is in the first packet.
    config.telemetry.filter_default = false;
    config.telemetry.prefix_filter.allowed = vec!["consul.version".to_owned()];
    VERSION.with(&["1.2.3"]).set(1.0);
    let mut receivers = Receivers::new(&config.telemetry);
    assert!(!receivers.is_empty());
    receivers.send(&settings(&config), SystemTime::now()).await;
    for (socket, expected) in [
        (&statsd, "consul.version.1.2.3:1|g"),
        (&dogstatsd, "consul.version:1|g|#team:mesh,version:1.2.3"),
    ] {
        let mut packet = [0; 2000];
        let length = socket.recv(&mut packet).await.unwrap();
        let lines: Vec<&str> = str::from_utf8(&packet[..length]).unwrap().lines().collect();
        assert!(lines.contains(&expected), "{lines:?}");
    }
}
