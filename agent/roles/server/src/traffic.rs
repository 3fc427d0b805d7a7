//! Collects the traffic reports of sidecars, and keeps 15 minutes of totals on the leader.
//!
//! Each server queues the reports of its sidecars and sends them to the leader in batches. A report
//! is acknowledged once the leader has counted it and has committed its new pairs of services. A
//! sidecar repeats an unacknowledged report, so an election loses no pair.
//!
//! Sidecars report rarely while nobody reads. A read starts a round, in which every server asks its
//! sidecars for a report. Concurrent and closely spaced reads share one round.
//!
//! Sidecars report only to their own datacenter. Each leader therefore has one side of a call
//! between datacenters.
//!
//! INVARIANT: the totals never enter the Raft log. A new leader starts without them.

mod leader;
mod pairs;
mod queue;
mod recovery;
mod revocations;
mod rounds;
mod series;
mod window;

use std::{sync::Arc, time::Duration};

use lictor_api::{
    server::{
        PROTOCOL_VERSION,
        v1::{AuthorizedTrafficReport, ReportingProxy, SummarizeTrafficRequest},
    },
    traffic::v1::{Reporter, TrafficReport},
    types::traffic::TrafficSummary,
};
use lictor_consensus::ConsensusError;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

pub use self::rounds::RoundParticipant;
use self::{leader::LeaderTotals, queue::ReportQueue, rounds::Rounds};
use crate::{Server, ServerError};

/// Minimum time between two batches, which limits the calls to the leader.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);
/// Delay before a batch is sent again.
const RETRY_DELAY: Duration = Duration::from_millis(500);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// The traffic state of one server.
#[derive(Default)]
pub(crate) struct Traffic {
    queue: ReportQueue,
    pub(crate) rounds: Arc<Rounds>,
    pub(crate) totals: LeaderTotals,
}

/// Selects the rows of a [`TrafficReading`].
#[derive(Debug, Clone, Copy, Default)]
pub struct RowSelection<'a> {
    /// If set, only the rows that involve this service.
    pub service: Option<&'a str>,
    pub with_history: bool,
}

/// The current traffic, without ACL filtering.
#[derive(Debug, Clone, Default)]
pub struct TrafficReading {
    /// Its coverage is empty, because it depends on the reader's permissions.
    pub summary: TrafficSummary,
    /// The proxies that have just reported.
    pub reporting: Vec<ReportingProxy>,
}

impl Server {
    /// Makes the stream of a sidecar take part in rounds.
    pub fn join_traffic_rounds(&self) -> RoundParticipant {
        self.traffic.rounds.join()
    }

    /// Returns once the leader has counted `report`, which can take as long as an outage. The
    /// caller must have authorized `reporter`, and the linked service of each series.
    pub async fn submit_traffic_report(&self, reporter: Reporter, report: TrafficReport) {
        self.traffic.queue.submit(reporter, report).await;
    }

    /// Asks the sidecars for their latest calls, and returns the totals. Without `rows`, it returns
    /// only the period and the reporting proxies.
    ///
    /// # Errors
    /// There is no leader, or the leader runs a release without live traffic.
    pub async fn read_traffic(
        &self,
        rows: Option<RowSelection<'_>>,
    ) -> Result<TrafficReading, ServerError> {
        let request = SummarizeTrafficRequest {
            protocol_version: PROTOCOL_VERSION,
            with_rows: rows.is_some(),
            with_history: rows.is_some_and(|rows| rows.with_history),
            service: rows.and_then(|rows| rows.service).unwrap_or_default().to_owned(),
        };
        let read = || async {
            let (summary, reporting) = match self.current_leader()? {
                leader if leader.is_self => self.traffic.totals.read(self, &request).await?,
                leader => self.leader.summarize_traffic(&leader, request.clone()).await?,
            };
            Ok(TrafficReading { summary, reporting })
        };
        Box::pin(self.retry_while_leaderless(read)).await
    }
}

/// Sends this server's queued reports to the leader, and expires old totals, until `until` is
/// cancelled. Runs on every server.
pub async fn forward_traffic_reports(server: Arc<Server>, until: CancellationToken) {
    let expire = async {
        loop {
            sleep(EXPIRY_INTERVAL).await;
            server.traffic.totals.expire(&server);
        }
    };
    tokio::select! {
        () = until.cancelled() => {}
        never = send_batches(&server) => match never {},
        () = expire => {}
    }
}

async fn send_batches(server: &Server) -> ! {
    let queue = &server.traffic.queue;
    loop {
        let batch = queue.next_batch().await;
        match store_on_leader(server, batch.reports()).await {
            Ok(()) => {
                batch.acknowledge();
                sleep(BATCH_INTERVAL).await;
            }
            Err(error) => {
                tracing::debug!(%error, "failed to send traffic reports to the leader");
                queue.put_back(batch);
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

async fn store_on_leader(
    server: &Server,
    reports: Vec<AuthorizedTrafficReport>,
) -> Result<(), ConsensusError> {
    match server.current_leader()? {
        leader if leader.is_self => server.traffic.totals.store(server, reports).await,
        leader => server.leader.store_traffic(&leader, reports).await,
    }
}
