//! Reports a gateway that is too old for its routes. It cannot do that itself, because the servers
//! send it closed routes in their place.

use std::{future::pending, sync::Arc, time::Duration};

use lictor_api::{
    mesh::v1::{ReportedProblem, SidecarStatus, reported_problem::Code},
    server::{PROTOCOL_VERSION, v1::StoreSidecarReportRequest},
};
use lictor_server::Server;
use tokio::time::{Instant, sleep_until, timeout};

use crate::subject::Target;

/// The leader forgets the problem after three intervals.
const REPORT_INTERVAL: Duration = Duration::from_secs(15);
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct OutdatedGateway {
    /// `None` if the proxy supports its configuration.
    next_report: Option<Instant>,
}

impl OutdatedGateway {
    pub(super) fn set(&mut self, is_outdated: bool) {
        self.next_report = is_outdated.then(|| self.next_report.unwrap_or_else(Instant::now));
    }

    /// Never returns. Cancel safe.
    pub(super) async fn report(&mut self, server: &Arc<Server>, target: &Target) {
        while let Some(due) = self.next_report {
            sleep_until(due).await;
            let problem = ReportedProblem { code: Code::GatewayOutdated.into(), ..<_>::default() };
            let report = StoreSidecarReportRequest {
                protocol_version: PROTOCOL_VERSION,
                node: target.node().unwrap_or_default().to_owned(),
                proxy_id: target.registration().map(|it| it.id.to_string()).unwrap_or_default(),
                service: target.subject().service().to_owned(),
                status: Some(SidecarStatus { problems: vec![problem], ..<_>::default() }),
            };
            // The next report replaces a lost one.
            drop(Box::pin(timeout(REPORT_TIMEOUT, server.submit_sidecar_report(report))).await);
            self.next_report = Some(Instant::now() + REPORT_INTERVAL);
        }
        pending().await
    }
}
