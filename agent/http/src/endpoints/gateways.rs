//! `/v1/internal/gateways`: ingress and API gateways with their backends and problems, for `lictor
//! doctor` and the web UI.

use std::time::{Duration, Instant};

use lictor_core::state::{State, Topic, WatchSet};
use lictor_mesh::{
    explain::gateway_report::{Selection, report_gateways},
    inspection::Inspection,
};
use lictor_runtime::pool;

use crate::{Context, HttpError, Request, Response, ResponseExt};

/// Time after which no further gateway or backend is checked.
const MAX_REPORT_TIME: Duration = Duration::from_secs(2);

/// `GET /v1/internal/gateways`, with optional `?name=` or `?service=`. The result is filtered by
/// ACLs.
pub(super) async fn report(cx: Context, request: Request) -> Result<Response, HttpError> {
    let mut topics = WatchSet::from(Topic::ConfigEntries);
    for topic in [Topic::Mesh, Topic::Services, Topic::Checks] {
        topics.add(topic);
    }
    let (meta, state) = cx.read(&request, topics, |state| Box::new(State::clone(state))).await?;
    let (viewer, remote) = (cx.viewer()?, cx.remote_mesh());
    let datacenter = cx.agent.config.load().datacenter.clone();
    let default_allow = cx.agent.config.load().connect.default_allow;
    let selection = match (request.param("name"), request.param("service")) {
        (Some(name), _) => Selection::Gateway(name),
        (None, Some(service)) => Selection::Backend(service),
        (None, None) => Selection::All,
    };
    let (report, is_filtered) = pool::run(|| {
        let started = Instant::now();
        let inspection = Inspection {
            state: &state,
            datacenter: &datacenter,
            remote: remote.as_deref(),
            viewer: viewer.as_ref(),
            is_expired: &|| started.elapsed() >= MAX_REPORT_TIME,
        };
        report_gateways(inspection, default_allow, selection)
    })
    .await;
    Ok(Response::json(&report)?.with_meta(&meta).filtered(is_filtered))
}
