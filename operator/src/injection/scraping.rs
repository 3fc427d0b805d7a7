//! Keeps the `prometheus.io/` annotations of transparent pods working.
//!
//! The transparent proxy closes the application's ports to a Prometheus outside the mesh. The
//! webhook therefore turns on metrics merging, which serves the application's metrics on the
//! sidecar's port. It records the outcome in the label [`SCRAPE_STATUS`]. The leader turns that
//! label into an Event, because users do not see admission warnings for the pods of a Deployment.

use std::net::Ipv4Addr;

use http::Uri;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use lictor_api::go::parse_bool;

use super::{
    prometheus::{self, PORT_ANNOTATION, SCRAPE_ANNOTATION},
    transparent,
};
use crate::{
    annotations::{self, InvalidValue, Pairs},
    config::Metrics,
    contract::{APP_METRICS_PORT, SCRAPE_STATUS},
    pod,
};

/// Prefix of the annotations that add query parameters to a scrape request.
const PARAMETER_PREFIX: &str = "prometheus.io/param_";

/// What happened to the `prometheus.io/` annotations of a transparent pod. All values except
/// `Merged` are reasons why Prometheus cannot scrape the pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Merged,
    OptedOut,
    Https,
    NoPort,
    UnsupportedUrl,
    LoopbackMetrics,
}

/// The outcome for one pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scrape {
    pub status: Status,
    /// The port that `prometheus.io/port` named before injection.
    pub port: Option<u16>,
}

impl Status {
    const ALL: [Self; 6] = [
        Self::Merged,
        Self::OptedOut,
        Self::Https,
        Self::NoPort,
        Self::UnsupportedUrl,
        Self::LoopbackMetrics,
    ];

    /// Reads the label [`SCRAPE_STATUS`].
    pub fn from_labels(labels: &Pairs) -> Option<Self> {
        let label = annotations::get(labels, SCRAPE_STATUS)?;
        Self::ALL.into_iter().find(|status| status.label() == label)
    }

    /// Returns the value of the label [`SCRAPE_STATUS`].
    pub fn label(self) -> &'static str {
        match self {
            Self::Merged => "merged",
            Self::OptedOut => "opted-out",
            Self::Https => "https",
            Self::NoPort => "no-port",
            Self::UnsupportedUrl => "unsupported-url",
            Self::LoopbackMetrics => "loopback-metrics",
        }
    }

    /// Returns the text of the admission warning and of the Event.
    pub fn message(self) -> String {
        let fix = match self {
            Self::Merged => {
                return "the prometheus.io annotations were changed to point to the sidecar, \
                        because the transparent proxy closes the application's port; the sidecar \
                        serves the application's metrics together with its own"
                    .to_owned();
            }
            Self::OptedOut => {
                "remove the value false from enable-metrics and enable-metrics-merging"
            }
            Self::Https => "serve the metrics over HTTP and remove prometheus.io/scheme",
            Self::NoPort => "set prometheus.io/port to the port of the metrics",
            Self::UnsupportedUrl => {
                "put a valid path with its query in service-metrics-path and remove \
                 prometheus.io/param_*"
            }
            Self::LoopbackMetrics => "set the chart's connectInject.metrics.address to \"::\"",
        };
        format!(
            "prometheus.io/scrape fails from outside the mesh: {fix}, so that the sidecar can \
             serve the metrics, or open the port without mTLS with \
             transparent-proxy-exclude-inbound-ports"
        )
    }
}

/// Decides how Prometheus reaches the metrics of a transparent pod. Returns `None` if the pod's
/// annotations need no help. `metrics` holds the pod's effective settings.
pub fn plan(pod: &Pod, metrics: &Metrics) -> Result<Option<Scrape>, InvalidValue> {
    let pairs = pod.annotations();
    if pairs.get(SCRAPE_ANNOTATION).and_then(|value| parse_bool(value)) != Some(true) {
        return Ok(None);
    }
    let port = pairs.get(PORT_ANNOTATION).and_then(|port| pod::resolve_port(pod, port));
    let was_merged = Status::from_labels(pod.labels()) == Some(Status::Merged);
    if !was_merged && is_reachable(pod, port, metrics)? {
        return Ok(None);
    }
    let is_off = |name| annotations::boolean(pairs, name).map(|value| value == Some(false));
    let has_port =
        port.is_some() || metrics.merging || annotations::get(pairs, APP_METRICS_PORT).is_some();
    let status = if is_off("enable-metrics-merging")? || is_off("enable-metrics")? {
        Status::OptedOut
    } else if metrics.address.is_loopback() {
        Status::LoopbackMetrics
    } else if prometheus::uses_https(pairs) {
        Status::Https
    } else {
        match prometheus::application_metrics_endpoint(pod, metrics)?.filter(|_| has_port) {
            None => Status::NoPort,
            Some((_, path)) if !is_supported_url(pairs, &path) => Status::UnsupportedUrl,
            Some(_) => Status::Merged,
        }
    };
    Ok(Some(Scrape { status, port }))
}

/// Returns whether the scraped port is open. Without a port, Prometheus scrapes every declared
/// container port.
fn is_reachable(pod: &Pod, port: Option<u16>, metrics: &Metrics) -> Result<bool, InvalidValue> {
    let excluded = transparent::excluded_inbound_ports(pod.annotations())?;
    Ok(match port {
        Some(port) if port == metrics.port => !metrics.address.is_loopback(),
        Some(port) => excluded.contains(&port),
        None => pod::ports(pod).any(|(_, port)| excluded.contains(&port)),
    })
}

/// Returns whether the sidecar can send the request that Prometheus would send.
fn is_supported_url(pairs: &Pairs, path: &str) -> bool {
    format!("http://{}{path}", Ipv4Addr::LOCALHOST).parse::<Uri>().is_ok()
        && !pairs.keys().any(|key| key.starts_with(PARAMETER_PREFIX))
}
