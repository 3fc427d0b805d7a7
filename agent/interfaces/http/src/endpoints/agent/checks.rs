//! `/v1/agent/check(s)`: the agent's local checks and TTL check updates.

use std::collections::BTreeMap;

use lictor_api::{
    CheckId,
    types::{
        agent::CheckDefinition,
        health::{CheckStatus, HealthCheck},
    },
};
use lictor_core::acl::Access;
use lictor_local::{RegistrationError, Source};
use lictor_telemetry::audit::{self, Action};
use serde::Deserialize;

use super::{alias_tokens, authorize_node, change, services::access};
use crate::{
    RequestExt, ResponseExt,
    endpoints::{Context, HttpError, Request, Response},
};

/// `GET /v1/agent/checks`: returns all local checks, keyed by ID.
pub(crate) async fn list(cx: Context, request: Request) -> Result<Response, HttpError> {
    let filter = request.filter::<HealthCheck>().await?;
    let table = cx.agent.local.snapshot();
    let node = cx.agent.local.node().name.clone();
    let mut own: Vec<_> = table.checks().collect();
    let filtered = cx.retain_visible(&mut own, |caller, local| {
        let service = table.service(&local.check.service_id);
        caller.may(&service.map_or(Access::read_node(&node), |of| access(&of.service, false)))
    })?;
    let rows = own.into_iter().map(|local| table.check_with_tags(local)).collect();
    let rows = request.filtering(|| filter.apply(rows)).await?;
    let rows = BTreeMap::from_iter(rows.into_iter().map(|row| (row.check_id.clone(), row)));
    Ok(Response::json(&rows)?.filtered(filtered))
}

/// `PUT /v1/agent/check/register`: registers a node check or a service check.
pub(crate) async fn register(cx: Context, request: Request) -> Result<Response, HttpError> {
    let mut definition: CheckDefinition = request.decode()?;
    authorize_owner(&cx, &definition.service_id)?;
    let presented = request.token().unwrap_or_default().into();
    let token = alias_tokens::effective(&cx, &cx.caller()?, &presented);
    alias_tokens::set_in_check(&mut definition, &token);
    // Replacing a check also requires write access to its current service or node.
    let id = if definition.id.is_empty() {
        definition.name.as_str().into()
    } else {
        definition.id.clone()
    };
    audit::note(|it| it.objects.push(Action::Set.on("check", id.as_str())));
    if let Some(old) = cx.agent.local.snapshot().check(&id) {
        authorize_owner(&cx, &old.check.service_id)?;
    }
    alias_tokens::authorize_check(&cx, &definition)?;
    cx.enforce_local_shares().await?;
    change(&cx, move |local| local.register_check(definition, Source::Http)).await
}

/// `PUT /v1/agent/check/deregister/:id`: removes a check.
pub(crate) async fn deregister(cx: Context, request: Request) -> Result<Response, HttpError> {
    let id = authorized_check_id(&cx, &request)?;
    change(&cx, move |local| local.deregister_check(&id)).await
}

/// `PUT /v1/agent/check/pass/:id`: reports a TTL check as passing.
pub(crate) async fn mark_check_passing(
    cx: Context,
    request: Request,
) -> Result<Response, HttpError> {
    report_ttl_status_with_note(&cx, &request, CheckStatus::Passing).await
}

/// `PUT /v1/agent/check/warn/:id`: reports a TTL check as warning.
pub(crate) async fn mark_check_warning(
    cx: Context,
    request: Request,
) -> Result<Response, HttpError> {
    report_ttl_status_with_note(&cx, &request, CheckStatus::Warning).await
}

/// `PUT /v1/agent/check/fail/:id`: reports a TTL check as critical.
pub(crate) async fn mark_check_critical(
    cx: Context,
    request: Request,
) -> Result<Response, HttpError> {
    report_ttl_status_with_note(&cx, &request, CheckStatus::Critical).await
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct TtlCheckUpdate {
    status: String,
    output: String,
}

/// `PUT /v1/agent/check/update/:id`: reports a TTL check with `{Status, Output}`.
pub(crate) async fn update(cx: Context, request: Request) -> Result<Response, HttpError> {
    let update: TtlCheckUpdate = request.decode()?;
    let status = update.status.parse().map_err(|_| HttpError::InvalidCheckStatus(update.status))?;
    report_ttl_status(&cx, &request, status, &update.output).await
}

async fn report_ttl_status_with_note(
    cx: &Context,
    request: &Request,
    status: CheckStatus,
) -> Result<Response, HttpError> {
    report_ttl_status(cx, request, status, request.param("note").unwrap_or_default()).await
}

/// COMPAT: as in Consul, the next catalog read shows the status. A new output alone follows after
/// `check_update_interval`.
async fn report_ttl_status(
    cx: &Context,
    request: &Request,
    status: CheckStatus,
    output: &str,
) -> Result<Response, HttpError> {
    let id = authorized_check_id(cx, request)?;
    if let Some(change) = cx.agent.local.update_ttl(&id, status, output)? {
        cx.agent.local.wait_for_sync(change).await;
    }
    Ok(Response::empty(http::StatusCode::OK))
}

/// Returns the ID in the path if the check is registered and the caller may change it.
fn authorized_check_id(cx: &Context, request: &Request) -> Result<CheckId, HttpError> {
    let id = CheckId::from(request.tail());
    if id.is_empty() {
        return Err(HttpError::MissingCheckId);
    }
    let table = cx.agent.local.snapshot();
    let local = table.check(&id).ok_or_else(|| RegistrationError::UnknownCheck(id.clone()))?;
    authorize_owner(cx, &local.check.service_id)?;
    Ok(id)
}

/// Requires write access to the check's service instance, or to the node if there is none.
fn authorize_owner(cx: &Context, service: &str) -> Result<(), HttpError> {
    match cx.agent.local.snapshot().service(service) {
        Some(local) => cx.authorize(&access(&local.service, true)),
        None => authorize_node(cx),
    }
}
