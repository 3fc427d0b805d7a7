//! `/v1/health/`: checks, and instances with their checks (Consul "Health HTTP API").

use std::sync::Arc;

use lictor_api::{
    NodeName, ServiceName,
    contract::SERF_CHECK_ID,
    go::parse_bool,
    types::health::{CheckServiceNode, CheckStatus, HealthCheck},
};
use lictor_core::{
    acl::Access,
    state::{Instance, State, Topic, WatchSet, catalog::fold},
};
use lictor_telemetry::metrics;

use super::{
    Context, HttpError, Request, Response,
    catalog::{InstanceListKind, InstanceQuery, has_meta, node_meta},
    near::ProximitySort,
};
use crate::{RequestExt, ResponseExt, query::requested_peer, request::retain_visible};

/// `GET /v1/health/node/:node`: the checks on a node.
pub(super) async fn list_node_checks(cx: Context, request: Request) -> Result<Response, HttpError> {
    let name = NodeName::from(request.tail());
    if name.is_empty() {
        return Err(HttpError::MissingNodeName);
    }
    respond_with_checks(cx, request, Topic::Node(fold(&name)), |state| {
        state.catalog.node_checks(&name).cloned().collect()
    })
    .await
}

/// `GET /v1/health/checks/:service`: the checks of a service's instances.
pub(super) async fn list_service_checks(
    cx: Context,
    request: Request,
) -> Result<Response, HttpError> {
    let name = ServiceName::from(request.tail());
    if name.is_empty() {
        return Err(HttpError::MissingServiceName);
    }
    let node_meta = node_meta(&request);
    respond_with_checks(cx, request, Topic::Service(fold(&name)), |state| {
        state
            .catalog
            .service_instances(&name)
            .filter(|instance| has_meta(instance.node, &node_meta))
            .flat_map(|instance| instance.checks())
            .filter(|check| !check.service_id.is_empty())
            .cloned()
            .collect()
    })
    .await
}

/// `GET /v1/health/state/:state`: all checks in a state, or in `any` state. Service checks on a
/// dead node do not count as passing, consistent with DNS and `?passing`.
pub(super) async fn list_checks_in_state(
    cx: Context,
    request: Request,
) -> Result<Response, HttpError> {
    let wanted = request.tail().to_owned();
    if wanted.is_empty() {
        return Err(HttpError::MissingCheckState);
    }
    let node_meta = node_meta(&request);
    let mut topics = WatchSet::from(Topic::Checks);
    if !node_meta.is_empty() {
        topics.add(Topic::Nodes);
    }
    respond_with_checks(cx, request, topics, |state| {
        let in_state =
            |check: &Arc<HealthCheck>| wanted == "any" || wanted == check.status.as_str();
        let on_node = |check: &Arc<HealthCheck>| {
            node_meta.is_empty()
                || state.catalog.node(&check.node).is_some_and(|node| has_meta(node, &node_meta))
        };
        // A service check on a dead node has a stale status, so it is not listed as passing. Consul
        // does list such checks.
        let is_alive = |check: &Arc<HealthCheck>| {
            wanted != CheckStatus::Passing.as_str()
                || check.service_id.is_empty()
                || state
                    .catalog
                    .check(&check.node, SERF_CHECK_ID)
                    .is_none_or(|serf| serf.status == CheckStatus::Passing)
        };
        let checks = state.catalog.checks();
        checks
            .filter(|check| in_state(check) && on_node(check) && is_alive(check))
            .cloned()
            .collect()
    })
    .await
}

async fn respond_with_checks(
    cx: Context,
    request: Request,
    topics: impl Into<WatchSet>,
    read: impl Fn(&State) -> Vec<Arc<HealthCheck>> + Sync,
) -> Result<Response, HttpError> {
    let filter = request.filter::<HealthCheck>().await?;
    let near = ProximitySort::new(&cx, &request);
    cx.respond_from_catalog(&request, topics.into(), &|state, viewer| {
        let mut checks = read(state);
        near.sort(state, &mut checks, |check| &check.node);
        let filtered = retain_visible(viewer, &mut checks, |caller, check| {
            caller.may(&Access::read_node(&check.node))
                && (check.service_name.is_empty()
                    || caller.may(&Access::read_service(&check.service_name)))
        });
        Ok(Response::json(&filter.apply(checks)?)?.filtered(filtered))
    })
    .await
}

/// `GET /v1/health/service/:service`: instances with their checks. `?passing` returns only healthy
/// instances.
pub(super) async fn list_service_health(
    cx: Context,
    request: Request,
) -> Result<Response, HttpError> {
    respond_with_instances(cx, request, InstanceListKind::Instances).await
}

/// `GET /v1/health/connect/:service`: the service's mesh endpoints with their checks.
pub(super) async fn list_mesh_endpoint_health(
    cx: Context,
    request: Request,
) -> Result<Response, HttpError> {
    respond_with_proxies(cx, request, InstanceListKind::Connect).await
}

/// `GET /v1/health/ingress/:service`: the ingress gateway instances that route to a service.
pub(super) async fn list_ingress_health(
    cx: Context,
    request: Request,
) -> Result<Response, HttpError> {
    respond_with_proxies(cx, request, InstanceListKind::Ingress).await
}

/// Lists the proxies or gateways of a service. Requires read access to that service.
async fn respond_with_proxies(
    cx: Context,
    request: Request,
    listed: InstanceListKind,
) -> Result<Response, HttpError> {
    let (asked, service) = (cx.clone(), ServiceName::from(request.tail()));
    if service.is_empty() {
        return Err(HttpError::MissingServiceName);
    }
    // ACL rules name only local services.
    if requested_peer(&request)?.is_some() {
        return respond_with_instances(cx, request, listed).await;
    }
    cx.authorize(&Access::read_service(&service))?;
    let response = respond_with_instances(cx, request, listed).await?;
    asked.authorize(&Access::read_service(&service))?;
    Ok(response)
}

async fn respond_with_instances(
    cx: Context,
    request: Request,
    listed: InstanceListKind,
) -> Result<Response, HttpError> {
    let queries = match listed {
        InstanceListKind::Connect => &metrics::HEALTH_CONNECT_QUERY,
        InstanceListKind::Instances | InstanceListKind::Ingress => &metrics::HEALTH_SERVICE_QUERY,
    };
    queries.increment();
    let filter = request.filter::<CheckServiceNode>().await?;
    let passing = match request.param("passing") {
        None => false,
        Some("") => true,
        Some(text) => parse_bool(text).ok_or(HttpError::InvalidPassing)?,
    };
    let query = InstanceQuery::new(&request, listed)?;
    let near = ProximitySort::new(&cx, &request);
    cx.respond_from_catalog(&request, query.topics(), &|state, viewer| {
        let row = |instance: Instance<'_>| {
            let wanted = !passing || instance.status == CheckStatus::Passing;
            wanted.then(|| instance.to_check_service_node())
        };
        let (rows, filtered) = query.select(state, viewer, row);
        let mut rows: Vec<_> = rows.into_iter().flatten().collect();
        near.sort(state, &mut rows, |row| &row.node.name);
        Ok(Response::json(&filter.apply(rows)?)?.filtered(filtered))
    })
    .await
}
