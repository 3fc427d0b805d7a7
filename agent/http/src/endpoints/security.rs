//! `/v1/internal/security`: the security profile and its violations, for `lictor doctor`.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use lictor_api::{
    ServiceName,
    types::security::{ALL_PARAMETER, SecurityReport},
};
use lictor_core::acl::{Access, Principal};
use lictor_mesh::{inspection::Inspection, security::stored};
use lictor_runtime::pool;
use lictor_transport::servers::KnownServer;
use tokio::time::timeout;

use crate::{Context, HttpError, Request, Response, ResponseExt};

/// Asks a server only for its own settings and recent requests.
const OWN_PARAMETER: &str = "own";
const MAX_SEARCH_TIME: Duration = Duration::from_secs(2);
const SERVER_TIMEOUT: Duration = Duration::from_millis(800);
const MAX_VIOLATIONS: usize = 4096;

/// `GET /v1/internal/security`, with optional `?all`.
pub(super) async fn report(cx: Context, request: Request) -> Result<Response, HttpError> {
    cx.authorize(&Access::Mesh { write: false })?;
    cx.authorize(&Access::read_service(&ServiceName::default()))?;
    let (state, lists_all) = (cx.current().await?, request.has(ALL_PARAMETER));
    let mut report = SecurityReport {
        settings: (*state.cluster.security).clone(),
        server_problems: Vec::from_iter(cx.agent.security_problem(&state)),
        ..SecurityReport::default()
    };
    if lists_all {
        report.observed_seconds = cx.agent.violations.observed_time().as_secs();
        report.violations =
            cx.agent.violations.recent(cx.caller()?.may(&Access::Acl { write: false }));
    }
    if !request.has(OWN_PARAMETER) {
        Box::pin(add_other_servers(&cx, request, &mut report)).await;
        pool::run(|| {
            let (started, datacenter) = (Instant::now(), cx.agent.forwarder.datacenter());
            let is_expired = &|| started.elapsed() >= MAX_SEARCH_TIME;
            let inspection =
                Inspection { state: &state, datacenter, remote: None, viewer: None, is_expired };
            let mut found = stored::in_traffic(inspection);
            match lists_all {
                true => found.extend(stored::in_catalog(inspection)),
                false => found.retain(|it| it.is_enforced),
            }
            report.violations.splice(..0, found);
            report.is_truncated = is_expired();
        })
        .await;
    }
    let is_filtered = cx.retain_visible(&mut report.violations, |caller, it| {
        caller.may(&Access::read_service(&it.service.as_str().into()))
    })?;
    report.is_truncated |= report.violations.len() > MAX_VIOLATIONS;
    report.violations.truncate(MAX_VIOLATIONS);
    Ok(Response::json(&report)?.filtered(is_filtered))
}

async fn add_other_servers(cx: &Context, mut request: Request, report: &mut SecurityReport) {
    let forwarder = &cx.agent.forwarder;
    request.set_param(OWN_PARAMETER, "");
    if cx.caller().is_ok_and(|it| *it.principal() == Principal::Local) {
        // A client of the Unix socket has no token.
        request.mark_to_leader();
    } else if let Some(token) = cx.secret(&request) {
        request.set_token(&token);
    }
    let mut servers = forwarder.servers().to_try(forwarder.datacenter());
    servers.retain(|it| it.id != cx.agent.node_id);
    let reports =
        join_all(servers.iter().map(|it| timeout(SERVER_TIMEOUT, ask(cx, it, &request)))).await;
    for (server, other) in servers.into_iter().zip(reports) {
        match other {
            Ok(Some(other)) => {
                report.violations.extend(other.violations);
                report.observed_seconds = report.observed_seconds.min(other.observed_seconds);
                report.server_problems.extend(other.server_problems);
            }
            _ => report.unanswered_servers.push(server.name),
        }
    }
}

async fn ask(cx: &Context, server: &KnownServer, request: &Request) -> Option<SecurityReport> {
    let response = cx.agent.forwarder.http_at(server.address, request).await.ok()?;
    serde_json::from_slice(&response.body).ok()
}
