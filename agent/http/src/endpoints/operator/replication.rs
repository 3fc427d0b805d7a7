//! `/v1/operator/replication`: the state of replication from the primary datacenter, and the switch
//! between an independent and a following secondary.

use std::sync::Arc;

use lictor_core::{
    acl::Access,
    fsm::{Command, ReplicationCommand},
};
use lictor_server::{ServerError, replication::Secondary};

use super::forward_to_leader;
use crate::{Context, HttpError, Request, RequestExt, Response, ResponseExt};

/// `GET /v1/operator/replication`.
pub(crate) async fn get_report(cx: Context, request: Request) -> Result<Response, HttpError> {
    cx.authorize(&Access::Operator { write: false })?;
    if let Some(response) = forward_to_leader(&cx, &request).await? {
        return Ok(response);
    }
    cx.current().await?;
    Response::json(&cx.agent.replication_report().ok_or(ServerError::NoLeader)?)
}

/// `GET /v1/operator/replication/follow`: compares the config entries with those of the primary.
pub(crate) async fn get_plan(cx: Context, _request: Request) -> Result<Response, HttpError> {
    cx.authorize(&Access::Operator { write: true })?;
    if !cx.caller()?.may_read_all_config_entries() {
        cx.authorize(&Access::Acl { write: true })?;
    }
    Response::json(&secondary(&cx)?.plan().await?)
}

/// `PUT /v1/operator/replication/follow`: replaces the config entries with those of the primary.
pub(crate) async fn follow(cx: Context, request: Request) -> Result<Response, HttpError> {
    cx.authorize(&Access::Operator { write: true })?;
    secondary(&cx)?.follow(&request.decode()?).await?;
    Response::json(&true)
}

/// `PUT /v1/operator/replication/detach`: keeps the config entries as this datacenter's own.
pub(crate) async fn detach(cx: Context, _request: Request) -> Result<Response, HttpError> {
    cx.authorize(&Access::Operator { write: true })?;
    let state = cx.current().await?;
    let is_waiting = cx.agent.require_intentions(&state).is_err();
    if is_waiting || state.replication.followed_datacenter().is_some() {
        cx.propose(Command::Replication(Box::new(ReplicationCommand::Detach))).await?;
        tracing::warn!(target: "agent.server.replication", "an administrator detached this datacenter from the primary");
    }
    Response::json(&true)
}

fn secondary(cx: &Context) -> Result<&Arc<Secondary>, HttpError> {
    let own = || HttpError::NotSecondary(cx.agent.config.load().datacenter.clone());
    cx.agent.secondary().ok_or_else(own)
}
