//! Lists the proxies with a rejected or unsupported Envoy configuration, or with a recent
//! failover, for `lictor doctor` and `lictor explain`.

use http::StatusCode;
use jiff::Timestamp;
use lictor_api::{
    NodeName, ServiceName,
    mesh::{
        FAILED_OVER, INSTANCE_AVOIDED, MAX_FAILOVER_AGE_SECONDS, NO_CALLER_ADDRESS,
        is_config_problem, v1::ConnectionFailure,
    },
};
use lictor_core::{
    acl::{Access, Caller},
    state::State,
};
use lictor_server::sidecar_reports::{ProblemReport, SidecarReport};
use serde::{Deserialize, Serialize};

use super::sidecar::{FailureBody, may_see_failure, to_failure_body};
use crate::{
    ResponseExt,
    endpoints::{Context, HttpError, Request, Response, operator::forward_to_leader},
};

/// Maximum number of proxies in a response. Each has at most about 16 KiB of text.
const MAX_LISTED_PROXIES: usize = 200;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ProblemsBody {
    /// Sorted by node and proxy ID.
    proxies: Vec<ProxyBody>,
    is_truncated: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ProxyBody {
    node: NodeName,
    #[serde(rename = "ProxyID")]
    proxy_id: String,
    service: ServiceName,
    version: String,
    /// An age instead of a time, so that the caller's clock does not matter.
    seconds_since_report: i64,
    failures: Vec<FailureBody>,
}

/// `GET /v1/internal/ui/sidecar-problems?service=&failover&caller-address`. The result is filtered by ACLs.
pub(crate) async fn sidecar_problems(cx: Context, request: Request) -> Result<Response, HttpError> {
    let mut body: ProblemsBody = match forward_to_leader(&cx, &request).await? {
        Some(response) if response.status != StatusCode::OK => return Ok(response),
        // The leader trusts a forwarding server, so this server must filter the leader's response.
        Some(response) => serde_json::from_slice(&response.body).map_err(HttpError::Encode)?,
        None => {
            let state = cx.current().await?;
            let service = request.param("service").filter(|service| !service.is_empty());
            let wants_failovers = request.param("failover").is_some();
            let oldest = Timestamp::now().as_second() - MAX_FAILOVER_AGE_SECONDS;
            let is_problem = |failure: &ConnectionFailure| match wants_failovers {
                _ if failure.result == NO_CALLER_ADDRESS => request.has("caller-address"),
                true => {
                    [FAILED_OVER, INSTANCE_AVOIDED].contains(&&*failure.result)
                        && failure.time >= oldest
                }
                false => is_config_problem(&failure.result),
            };
            let reports = cx.server()?.sidecar_problem_reports(service, is_problem).into_iter();
            let proxies = reports.filter_map(|report| to_proxy_body(&state, report)).collect();
            ProblemsBody { proxies, is_truncated: false }
        }
    };
    let mut filtered = cx.retain_visible(&mut body.proxies, may_see_proxy)?;
    for proxy in &mut body.proxies {
        filtered |= cx.retain_visible(&mut proxy.failures, may_see_failure)?;
    }
    body.proxies.retain(|proxy| !proxy.failures.is_empty());
    body.is_truncated |= body.proxies.len() > MAX_LISTED_PROXIES;
    body.proxies.truncate(MAX_LISTED_PROXIES);
    Ok(Response::json(&body)?.filtered(filtered))
}

fn may_see_proxy(caller: &Caller, proxy: &ProxyBody) -> bool {
    caller.may(&Access::read_node(&proxy.node)) && caller.may(&Access::read_service(&proxy.service))
}

/// Returns `None` unless the proxy is still registered for the service of its report.
fn to_proxy_body(state: &State, problem: ProblemReport) -> Option<ProxyBody> {
    let ProblemReport { node, proxy_id, report } = problem;
    let SidecarReport { service, reported_at, status } = report;
    if state.catalog.service(&node, &proxy_id)?.proxy_identity()? != service.as_str() {
        return None;
    }
    Some(ProxyBody {
        // The report has the lowercase name, but ACL rules apply to the registered name.
        node: state.catalog.node(&node)?.name.clone(),
        proxy_id,
        service: ServiceName::from(service),
        version: status.version,
        seconds_since_report: (Timestamp::now().as_second() - reported_at).max(0),
        failures: status.failures.into_iter().map(to_failure_body).collect(),
    })
}
