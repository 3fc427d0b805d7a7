//! `/v1/operator/join-tokens` and `/v1/operator/join-token/:id`: lictor extensions.
//!
//! A join token yields ACL tokens, so these routes need the same permissions as `/v1/acl/token`.

use lictor_api::{
    join_credential::is_id,
    types::join::{JoinRole, JoinToken, JoinTokenRequest},
};
use lictor_core::fsm::{Command, JoinCommand};
use lictor_node::join::JoinError;
use lictor_runtime::clock::unix_now;

use super::{authorize, read, up_to_date_state};
use crate::{
    RequestExt, ResponseExt,
    endpoints::{Context, HttpError, Request, Response, secrets},
};

/// `GET /v1/operator/join-tokens`: the tokens that have not expired, earliest expiry first.
pub(crate) async fn list(cx: Context, request: Request) -> Result<Response, HttpError> {
    authorize(&cx, false)?;
    let (meta, mut tokens) = read(&cx, &request, |state| -> Vec<JoinToken> {
        let valid = state.acl.join_tokens().filter(|it| it.expires > unix_now());
        valid.map(|it| it.token.clone()).collect()
    })
    .await?;
    authorize(&cx, false)?;
    tokens.sort_by(|a, b| a.expiration_time.cmp(&b.expiration_time));
    Ok(Response::json(&tokens)?.with_meta(&meta))
}

/// `PUT /v1/operator/join-tokens`.
pub(crate) async fn create(cx: Context, request: Request) -> Result<Response, HttpError> {
    authorize(&cx, true)?;
    let wanted: JoinTokenRequest = request.decode()?;
    if wanted.role != JoinRole::Client {
        // A server of a secondary receives the replication token.
        secrets::check_global_secrets(&cx, "a server's enrollment")?;
    }
    let state = up_to_date_state(&cx).await?;
    let (created, command) = cx.agent.new_join_token(&state, wanted)?;
    if !cx.propose(Command::Join(Box::new(command))).await? {
        return Err(JoinError::TooManyTokens.into());
    }
    Response::json(&created)
}

/// `DELETE /v1/operator/join-token/:id`. Agents that used the token stay in the cluster.
pub(crate) async fn delete(cx: Context, request: Request) -> Result<Response, HttpError> {
    authorize(&cx, true)?;
    let command = JoinCommand::DeleteToken(request.tail().to_owned());
    match is_id(request.tail()) && cx.propose(Command::Join(Box::new(command))).await? {
        true => Response::json(&true),
        false => Err(HttpError::NoJoinToken),
    }
}
