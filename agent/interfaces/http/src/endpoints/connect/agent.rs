//! `/v1/agent/connect/*`: endpoints for proxies and Connect-native applications.

use lictor_api::{
    ServiceName, SpiffeId,
    default_policy::{DEFAULT_POLICY_KEY, DefaultPolicy},
    holder::parse_serial,
    query::QueryMeta,
    types::connect::{AuthorizeRequest, AuthorizeResponse},
};
use lictor_core::acl::Access;
use lictor_mesh::{intention, security};
use lictor_server::ca::revocation::is_revoked;

use super::super::{Context, HttpError, Request, Response, secrets};
use crate::{RequestExt, ResponseExt};

/// `GET /v1/agent/connect/ca/leaf/:service`: returns a leaf certificate and key. Supports blocking
/// with `?index`.
pub(crate) async fn get_leaf_certificate(
    cx: Context,
    request: Request,
) -> Result<Response, HttpError> {
    let service = request.tail();
    if service.is_empty() {
        return Err(HttpError::MissingServiceName);
    }
    cx.authorize(&Access::Leaf { service })?;
    secrets::check_connection(&cx, &request, &format!("the private key of {service:?}"))?;
    let options = request.options()?;
    let (authority, _) = super::initialized_ca(&cx).await?;
    let enforce =
        || cx.enforce(|it| security::check_certificate(&cx.agent.store.snapshot(), it, service));
    enforce()?;
    let wait = cx.wait(options.wait);
    let leaf = authority
        .service_leaf_certificate(service, cx.token()?.as_deref(), options.index, wait)
        .await?;
    // Authorize again, because permissions may have changed while the request was blocked.
    cx.authorize(&Access::Leaf { service })?;
    if options.index > 0 {
        enforce()?;
    }
    let meta = QueryMeta {
        index: leaf.modify_index,
        known_leader: cx.server()?.known_leader(),
        ..QueryMeta::default()
    };
    Ok(Response::json(&leaf)?.with_meta(&meta))
}

/// `POST /v1/agent/connect/authorize`: whether the holder of a certificate may connect to a
/// service.
pub(crate) async fn authorize(cx: Context, request: Request) -> Result<Response, HttpError> {
    let asked: AuthorizeRequest = request.decode()?;
    if asked.target.is_empty() {
        return Err(HttpError::MissingTarget);
    }
    let target = ServiceName::from(asked.target.as_str());
    cx.authorize(&Access::Service { name: &target, write: true, of_pod: false })?;
    let (_, ca) = super::initialized_ca(&cx).await?;
    let id: SpiffeId =
        asked.client_cert_uri.parse().map_err(|_| HttpError::InvalidClientCertUri)?;
    let Some(source) = id.service_name() else { return Err(HttpError::InvalidClientCertUri) };
    if !id.trust_domain().eq_ignore_ascii_case(&ca.trust_domain()) {
        let reason = format!("Identity from an external trust domain: {}", id.trust_domain());
        return Response::json(&AuthorizeResponse { authorized: false, reason });
    }
    let client_policy = request.param(DEFAULT_POLICY_KEY).map(DefaultPolicy::from_name);
    cx.agent.wait_for_complete_state().await?;
    let own_policy = cx.agent.default_policy();
    let default_allow =
        own_policy.allows() && !client_policy.is_some_and(|policy| policy.restricts(own_policy));
    let state = cx.server()?.store().snapshot();
    cx.agent.require_intentions(&state)?;
    cx.agent.require_rebuilt(&state)?;
    if parse_serial(&asked.client_cert_serial).is_some_and(|it| is_revoked(&state, source, &it)) {
        let reason = "The client's certificate is revoked".to_owned();
        return Response::json(&AuthorizeResponse { authorized: false, reason });
    }
    let decision = intention::decide(&state, source, &asked.target, default_allow);
    Response::json(&AuthorizeResponse { authorized: decision.allow, reason: decision.reason })
}
