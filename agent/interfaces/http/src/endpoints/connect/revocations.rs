//! The endpoints that revoke mesh certificates, and show who is affected.

use lictor_api::types::revocation::TokenProxies;
use lictor_core::acl::Access;
use lictor_runtime::pool;
use lictor_server::ca::revocation;
use lictor_telemetry::audit::{self, Action};

use super::super::other_servers::{OWN_PARAMETER, ask_other_servers};
use crate::{Context, HttpError, Request, RequestExt, Response, ResponseExt};

/// `GET /v1/connect/ca/revocations`. The list has accessor IDs.
pub(crate) async fn list(cx: Context, _: Request) -> Result<Response, HttpError> {
    cx.authorize(&Access::Operator { write: false })?;
    cx.authorize(&Access::Acl { write: false })?;
    let state = cx.current().await?;
    Response::json(&pool::run(|| revocation::list(&state)).await)
}

/// `PUT /v1/connect/ca/revocations`.
pub(crate) async fn revoke(cx: Context, request: Request) -> Result<Response, HttpError> {
    cx.authorize(&Access::Operator { write: true })?;
    let (authority, _) = super::initialized_ca(&cx).await?;
    let (wanted, state) = (request.decode()?, cx.current().await?);
    let revoked = authority.revoke(&state, &wanted).await?;
    // Before this check, the accessor ID may be a secret.
    audit::note(|it| {
        let name = [&*wanted.accessor_id, &wanted.serial_number, &wanted.intermediates_of].concat();
        it.objects.push(Action::Set.on("revocation", &name));
    });
    Response::json(&revoked)
}

/// `GET /v1/internal/token-proxies/:accessor`.
pub(crate) async fn token_proxies(cx: Context, request: Request) -> Result<Response, HttpError> {
    cx.authorize(&Access::Acl { write: false })?;
    let (authority, state) =
        (cx.agent.authority().ok_or(HttpError::NoServers)?, cx.current().await?);
    let mut found = TokenProxies {
        proxies: authority.token_streams.proxies_of(request.tail()),
        unanswered_servers: Vec::new(),
        has_certificates: state.holders.of_accessor(request.tail()).any(|it| it.cause.is_none()),
    };
    if !request.has(OWN_PARAMETER) {
        let (others, unanswered) = Box::pin(ask_other_servers::<TokenProxies>(&cx, request)).await;
        found.proxies.extend(others.into_iter().flat_map(|it| it.proxies));
        found.unanswered_servers = unanswered;
    }
    found.proxies.sort();
    found.proxies.dedup();
    Response::json(&found)
}
