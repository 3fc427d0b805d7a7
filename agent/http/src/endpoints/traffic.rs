//! Serves the live traffic of the mesh.

use std::collections::HashMap;

use lictor_api::{
    names::fold,
    server::v1::ReportingProxy,
    types::{
        catalog::ServiceKind,
        health::CheckStatus,
        proxy_problem::{ProxyProblem, ProxyProblemCode},
        traffic::{
            Coverage, OVERFLOW_NAME, SilentProxy, TrafficRow, TrafficSummary, UNKNOWN_CALLER,
            is_unidentified_caller,
        },
    },
};
use lictor_core::{
    acl::{Access, Caller, Resource},
    feature_level::ENVOY_ROUNDS_LEVEL,
    state::State,
};
use lictor_mesh::explain::is_call_outside_mesh;
use lictor_server::traffic::{RowSelection, TrafficReading};

use crate::{
    ResponseExt,
    endpoints::{Context, HttpError, Request, Response},
};

/// `GET /v1/internal/traffic?service=&history`.
pub(crate) async fn live_traffic(cx: Context, request: Request) -> Result<Response, HttpError> {
    let service = request.param("service").filter(|service| !service.is_empty());
    let selection = RowSelection { service, with_history: request.has("history") };
    let Some(mut reading) = read_traffic(&cx, Some(selection)).await? else {
        return Ok(Response::json(&TrafficReading::default().summary)?.filtered(true));
    };
    let filtered = cx.retain_visible(&mut reading.summary.rows, may_see_row)?;
    Ok(Response::json(&reading.summary)?.filtered(filtered))
}

/// Asks the sidecars for their latest calls, and returns the proxies that do and do not report.
pub(crate) async fn current_coverage(cx: &Context) -> Result<Coverage, HttpError> {
    Ok(read_traffic(cx, None).await?.unwrap_or_default().summary.coverage)
}

/// Returns the traffic with the caller's coverage. Returns `None` if the caller may read no
/// service, because such a caller must not make every sidecar report.
async fn read_traffic(
    cx: &Context,
    rows: Option<RowSelection<'_>>,
) -> Result<Option<TrafficReading>, HttpError> {
    let (state, caller) = (cx.current().await?, cx.caller()?);
    let may_read = |name| caller.may(&Access::read_service(name));
    if !caller.may_read_all(Resource::Service) && !state.catalog.service_names().any(may_read) {
        return Ok(None);
    }
    let mut reading = cx.server()?.read_traffic(rows).await?;
    describe_proxies(&state, &caller, &reading.reporting, &mut reading.summary);
    for row in &mut reading.summary.rows {
        // The local catalog says nothing about a destination in another datacenter.
        row.is_outside_mesh = row.destination_datacenter.is_empty()
            && state.catalog.link(&row.destination).is_none()
            && is_call_outside_mesh(&state, row);
    }
    Ok(Some(reading))
}

/// Sets the coverage and the problems of the registered proxies that `caller` may read.
fn describe_proxies(
    state: &State,
    caller: &Caller,
    reporting: &[ReportingProxy],
    summary: &mut TrafficSummary,
) {
    let TrafficSummary { coverage, problems, .. } = summary;
    let may_read = |node, service: &str| {
        caller.may(&Access::read_node(node)) && may_read_service(caller, service)
    };
    problems.retain_mut(|problem| {
        // A report has the lowercase name, but ACL rules apply to the registered name.
        let Some(node) = state.catalog.node(&problem.node) else { return false };
        problem.node = node.name.to_string();
        let proxy = state.catalog.service(&node.name, &problem.proxy_id);
        proxy.and_then(|it| it.proxy_identity()) == Some(&problem.service)
            && may_read(&node.name, &problem.service)
    });
    let mut without_id = HashMap::<&str, Vec<&ReportingProxy>>::new();
    for proxy in reporting.iter().filter(|it| it.proxy_id.is_empty()) {
        without_id.entry(&proxy.service).or_default().push(proxy);
    }
    let reporting: HashMap<(&str, &str), &ReportingProxy> =
        reporting.iter().map(|it| ((it.node.as_str(), it.proxy_id.as_str()), it)).collect();
    for proxy in state.catalog.instances() {
        let (node, id) = (&proxy.node.name, proxy.service.id.as_str());
        let Some(service) = proxy.service.proxy_identity().filter(|it| may_read(node, it)) else {
            continue;
        };
        let is_critical = proxy.status == CheckStatus::Critical;
        let reporter = reporting.get(&(&*fold(node), id)).copied().or_else(|| {
            // `connect proxy -service NAME -register` reports no ID, and belongs to no instance.
            let has_no_instance = proxy.service.kind == ServiceKind::ConnectProxy
                && proxy.service.proxy.destination_service_id.is_empty();
            without_id.get_mut(service).filter(|_| has_no_instance && !is_critical)?.pop()
        });
        if reporter.is_some_and(|it| !it.is_envoy) {
            coverage.reporting_proxies += 1;
            continue;
        }
        let (service, node, proxy_id) = (service.to_owned(), node.to_string(), id.to_owned());
        if reporter.is_none() && !is_critical && state.cluster.feature_level >= ENVOY_ROUNDS_LEVEL {
            let (service, node, proxy_id) = (service.clone(), node.clone(), proxy_id.clone());
            let code = ProxyProblemCode::Disconnected;
            problems.push(ProxyProblem { code, service, node, proxy_id, ..<_>::default() });
        }
        coverage.silent_proxies.push(SilentProxy { service, node, proxy_id, is_critical });
    }
    coverage.silent_proxies.sort();
    problems.sort();
    // Two processes report for one proxy during a hot restart.
    problems.dedup();
}

fn may_see_row(caller: &Caller, row: &TrafficRow) -> bool {
    row.services().all(|name| may_read_service(caller, name))
}

pub(super) fn may_read_service(caller: &Caller, name: &str) -> bool {
    match name {
        // The overflow can have calls of any service.
        OVERFLOW_NAME => caller.may_read_all(Resource::Service),
        UNKNOWN_CALLER => true,
        _ if is_unidentified_caller(name) => caller.may_read_all(Resource::Service),
        _ => caller.may(&Access::read_service(&name.into())),
    }
}
