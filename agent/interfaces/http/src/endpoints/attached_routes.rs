//! `/v1/internal/attached-routes`: the HTTPRoutes and GRPCRoutes of Kubernetes Services, for the
//! operator, `lictor doctor` and the web UI.

use std::time::{Duration, Instant};

use lictor_core::state::{State, Topic, WatchSet};
use lictor_mesh::{attached_report::report_routes, inspection::Inspection};
use lictor_runtime::pool;

use super::{Context, HttpError, Request, Response};
use crate::ResponseExt;

/// Time after which no further route is listed.
const MAX_REPORT_TIME: Duration = Duration::from_secs(2);

/// `GET /v1/internal/attached-routes`, with optional `?service=`. The result is filtered by ACLs.
pub(super) async fn report(cx: Context, request: Request) -> Result<Response, HttpError> {
    let mut topics = WatchSet::from(Topic::ConfigEntries);
    topics.add(Topic::Mesh);
    let (meta, state) = cx.read(&request, topics, |state| Box::new(State::clone(state))).await?;
    let (viewer, remote, started) = (cx.viewer()?, cx.remote_mesh(), Instant::now());
    let (report, is_filtered) = pool::run(|| {
        let inspection = Inspection {
            state: &state,
            datacenter: cx.agent.forwarder.datacenter(),
            remote: remote.as_deref(),
            viewer: viewer.as_ref(),
            is_expired: &|| started.elapsed() >= MAX_REPORT_TIME,
        };
        report_routes(inspection, request.param("service"))
    })
    .await;
    Ok(Response::json(&report)?.with_meta(&meta).filtered(is_filtered))
}
