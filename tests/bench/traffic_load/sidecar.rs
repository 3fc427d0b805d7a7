//! A simulated sidecar: one connection with a `Watch` stream and a stream of traffic reports.

use std::{
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use anyhow::{Context, bail};
use lictor_api::{
    mesh::{
        PROTOCOL_VERSION,
        v1::{
            UpstreamRequest, WatchRequest, WatchResponse, mesh_client::MeshClient,
            watch_request::Subject,
        },
    },
    traffic::{
        REPORT_INTERVAL,
        v1::{FailureCount, Reporter, Series, TrafficReport, traffic_client::TrafficClient},
    },
};
use tokio::{
    sync::{Semaphore, mpsc, watch},
    time::{Instant, MissedTickBehavior, interval_at},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Request, Streaming,
    transport::{Channel, Endpoint},
};

/// The number of upstreams of each service, and also the number of its callers.
pub(crate) const PEERS: usize = 5;
/// The calls of one series in one report, by latency bucket.
const LATENCY: [u32; 7] = [0, 2, 8, 6, 2, 1, 1];
/// Limits concurrent attempts, so that the server's listen queue does not overflow.
const MAX_OPENING_STREAMS: usize = 64;
const FIRST_UPSTREAM_PORT: u32 = 5000;

/// The settings and counters that all sidecars share.
pub(crate) struct Fleet {
    endpoint: Endpoint,
    sidecars: usize,
    services: usize,
    opening: Semaphore,
    is_reporting: watch::Sender<bool>,
    has_new_calls: AtomicBool,
    /// The sidecars that have received their configuration.
    pub(crate) watching: AtomicUsize,
    /// The sidecars whose first report is acknowledged.
    pub(crate) reporting: AtomicUsize,
    pub(crate) reports: AtomicU64,
    /// The outbound calls in all reports. The inbound series describe the same calls.
    pub(crate) calls: AtomicU64,
}

impl Fleet {
    pub(crate) fn new(address: &str, sidecars: usize, services: usize) -> anyhow::Result<Self> {
        Ok(Self {
            endpoint: Endpoint::from_shared(format!("http://{address}"))?,
            sidecars,
            services,
            opening: Semaphore::new(MAX_OPENING_STREAMS),
            is_reporting: watch::Sender::new(false),
            has_new_calls: AtomicBool::new(true),
            watching: AtomicUsize::new(0),
            reporting: AtomicUsize::new(0),
            reports: AtomicU64::new(0),
            calls: AtomicU64::new(0),
        })
    }

    pub(crate) fn start_reports(&self) {
        self.is_reporting.send_replace(true);
    }

    /// The sidecars keep answering rounds, with empty reports.
    pub(crate) fn stop_calls(&self) {
        self.has_new_calls.store(false, Relaxed);
    }
}

pub(crate) struct Sidecar {
    pub(crate) fleet: Arc<Fleet>,
    pub(crate) index: usize,
}

impl Sidecar {
    /// Runs until a stream fails or ends.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let (channel, mut updates) = Box::pin(self.open_watch()).await.context("opening Watch")?;
        self.fleet.watching.fetch_add(1, Relaxed);
        let mut reports = Box::pin(self.send_reports(channel));
        loop {
            tokio::select! {
                result = &mut reports => return result.context("reporting traffic"),
                update = updates.message() => {
                    if update?.is_none() {
                        bail!("the server ended the Watch stream");
                    }
                }
            }
        }
    }

    pub(crate) fn registration(&self) -> serde_json::Value {
        let service = self.service_name(0);
        serde_json::json!({
            "Node": format!("node-{}", self.index), "Address": "127.0.0.2",
            "Service": {
                "Kind": "connect-proxy", "Service": format!("{service}-proxy"), "Port": 20_000,
                "Proxy": {"DestinationServiceName": service},
            },
        })
    }

    /// Returns the name of the service that is `offset` positions after this sidecar's service.
    fn service_name(&self, offset: usize) -> String {
        format!("service-{}", (self.index + offset) % self.fleet.services)
    }

    async fn open_watch(&self) -> anyhow::Result<(Channel, Streaming<WatchResponse>)> {
        let mut request = WatchRequest {
            protocol_version: PROTOCOL_VERSION,
            subject: Some(Subject::Service(self.service_name(0))),
            supports_http: true,
            ..WatchRequest::default()
        };
        for (offset, bind_port) in (1..=PEERS).zip(FIRST_UPSTREAM_PORT..) {
            let service = self.service_name(offset);
            request.upstreams.push(UpstreamRequest { service, bind_port, ..Default::default() });
        }
        let _permit = self.fleet.opening.acquire().await?;
        let channel = self.fleet.endpoint.connect().await?;
        let mut updates = MeshClient::new(channel.clone()).watch(request).await?.into_inner();
        updates.message().await?.context("the server sent no configuration")?;
        Ok((channel, updates))
    }

    async fn send_reports(&self, channel: Channel) -> anyhow::Result<()> {
        let fleet = &self.fleet;
        let mut is_reporting = fleet.is_reporting.subscribe();
        while !*is_reporting.borrow_and_update() {
            is_reporting.changed().await?;
        }

        let (sender, receiver) = mpsc::channel(1);
        let mut request = Request::new(ReceiverStream::new(receiver));
        let (service, sequence_id) = (self.service_name(0), rand::random());
        Reporter { service, sequence_id, ..Reporter::default() }.write_to(request.metadata_mut());
        let permit = fleet.opening.acquire().await?;
        let mut instructions = TrafficClient::new(channel).report(request).await?.into_inner();
        drop(permit);

        // Real sidecars start at different times, so their reports spread over the interval.
        let offset = REPORT_INTERVAL.mul_f64(self.index as f64 / fleet.sidecars as f64);
        let mut timer = interval_at(Instant::now() + offset, REPORT_INTERVAL);
        timer.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let (mut sequence, mut acknowledged, mut round, mut is_due) = (0_u64, 0_u64, 0_u64, true);
        loop {
            if acknowledged == sequence && (is_due || round != 0) {
                sequence += 1;
                is_due = false;
                sender.send(self.build_report(sequence, mem::take(&mut round))).await?;
            }
            tokio::select! {
                _ = timer.tick() => is_due = true,
                instruction = instructions.message() => {
                    let instruction = instruction?.context("the server ended the stream")?;
                    if acknowledged == 0 && instruction.acknowledged != 0 {
                        fleet.reporting.fetch_add(1, Relaxed);
                    }
                    acknowledged = acknowledged.max(instruction.acknowledged);
                    if instruction.round != 0 {
                        round = instruction.round;
                    }
                }
            }
        }
    }

    /// Every series has new calls in every report, also in the answer to a round.
    fn build_report(&self, sequence: u64, round: u64) -> TrafficReport {
        let mut series = Vec::new();
        if self.fleet.has_new_calls.load(Relaxed) {
            for offset in 1..=PEERS {
                let has_failure = offset == 1;
                let outbound = build_series(self.service_name(offset), has_failure);
                self.fleet.calls.fetch_add(outbound.calls.into(), Relaxed);
                series.push(Series { route: "default".to_owned(), ..outbound });
                let caller = self.service_name(self.fleet.services - offset);
                series.push(Series { is_inbound: true, ..build_series(caller, has_failure) });
            }
        }
        self.fleet.reports.fetch_add(1, Relaxed);
        // A proxy without a registration has no status to store.
        TrafficReport { sequence, round, series, ..TrafficReport::default() }
    }
}

fn build_series(peer: String, has_failure: bool) -> Series {
    let calls: u32 = LATENCY.iter().sum();
    let failure = has_failure.then(|| FailureCount { reason: "http_500".to_owned(), calls: 1 });
    Series {
        peer,
        is_http: true,
        calls,
        failures: failure.into_iter().collect(),
        latency: LATENCY.to_vec(),
        trailing_successes: calls - u32::from(has_failure),
        first_call_age_ms: 1000,
        last_success_age_ms: Some(10),
        last_failure_age_ms: has_failure.then_some(1000),
        ..Series::default()
    }
}
