//! The gRPC calls that carry reports.

use std::time::Duration;

use lictor_api::{
    error::chain,
    mesh::{
        PROTOCOL_VERSION,
        v1::{ReportRequest, SidecarStatus},
    },
    traffic::v1::{Instruction, Reporter, TrafficReport, traffic_client::TrafficClient},
};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming, transport::Channel};

use crate::{config::Credential, control::servers};

/// Timeout for a response or an acknowledgment. It must exceed the time that a server may wait for
/// the proxy's registration before responding.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The client of one proxy on one connection.
pub(super) struct ReportClient<'a> {
    pub(super) channel: Channel,
    pub(super) credential: &'a Credential,
    pub(super) reporter: Reporter,
}

impl ReportClient<'_> {
    /// Opens a `Traffic.Report` stream that sends `reports`.
    pub(super) async fn open_stream(
        &self,
        reports: mpsc::Receiver<TrafficReport>,
    ) -> Result<Streaming<Instruction>, Status> {
        let request = servers::request(self.credential, ReceiverStream::new(reports)).await;
        let mut request = request.map_err(unavailable)?;
        self.reporter.write_to(request.metadata_mut());
        let mut client = TrafficClient::new(self.channel.clone());
        let response = timeout(RESPONSE_TIMEOUT, client.report(request)).await;
        Ok(response.map_err(|_| timed_out())??.into_inner())
    }

    /// Calls `Mesh.Report`.
    pub(super) async fn send_status(&self, status: SidecarStatus) -> Result<(), Status> {
        let message = ReportRequest {
            protocol_version: PROTOCOL_VERSION,
            proxy_id: self.reporter.proxy_id.clone(),
            service: self.reporter.service.clone(),
            node: String::new(),
            status: Some(status),
        };
        let request = servers::request(self.credential, message).await.map_err(unavailable)?;
        let mut client = servers::mesh_client(self.channel.clone());
        timeout(RESPONSE_TIMEOUT, client.report(request)).await.map_err(|_| timed_out())??;
        Ok(())
    }
}

pub(super) fn timed_out() -> Status {
    Status::deadline_exceeded(format!("no response within {RESPONSE_TIMEOUT:?}"))
}

fn unavailable(error: servers::Error) -> Status {
    Status::unavailable(chain(&error))
}
