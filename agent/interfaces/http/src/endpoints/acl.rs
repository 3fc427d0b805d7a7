//! `/v1/acl/`: tokens, policies, roles and logins (Consul "ACL HTTP API").
//!
//! The handlers validate requests and fill in defaults. The state machine checks that names and
//! secrets are unique. A token's secret is only returned to callers with `acl:write` and to the
//! token itself.

pub(super) mod auth_method;
pub(super) mod binding_rule;
mod bootstrap;
pub(super) mod join_token;
mod link;
pub(super) mod login;
pub(super) mod permissions;
pub(super) mod policy;
pub(super) mod role;
pub(super) mod template;
pub(super) mod token;

use aws_lc_rs::digest;
use base64::{Engine, prelude::BASE64_STANDARD};
use lictor_api::{
    query::{Consistency, QueryMeta},
    types::revocation::Cause,
};
use lictor_core::{
    acl::Access,
    fsm::{self, AclCommand, Command},
    state::{State, Topic},
};
use lictor_runtime::clock::unix_now;
use serde::Serialize;

use crate::ResponseExt;

pub(super) use bootstrap::bootstrap;

use super::{Context, HttpError, Request, Response, operator::forward_to_leader};

/// UUID prefix reserved for built-in objects.
const RESERVED_UUID_PREFIX: &str = "00000000-0000-0000-0000-0000000000";

/// Checks that ACLs are enabled and that the caller has `acl:read` or `acl:write`.
fn authorize(cx: &Context, write: bool) -> Result<(), HttpError> {
    require_acls_enabled(cx)?;
    cx.authorize(&Access::Acl { write })
}

fn require_acls_enabled(cx: &Context) -> Result<(), HttpError> {
    if cx.agent.acl.is_enabled() { Ok(()) } else { Err(HttpError::AclDisabled) }
}

/// Runs a possibly blocking read of the ACL tables.
async fn read<T>(
    cx: &Context,
    request: &Request,
    read: impl FnOnce(&State) -> T,
) -> Result<(QueryMeta, T), HttpError> {
    cx.read(request, Topic::Acl, read).await
}

/// Returns a snapshot of the cluster state that includes every acknowledged write. Handlers
/// validate new writes against this snapshot.
async fn up_to_date_state(cx: &Context) -> Result<std::sync::Arc<State>, HttpError> {
    let server = cx.server()?;
    server.barrier(Consistency::Default).await?;
    Ok(server.store().snapshot())
}

/// Returns `false` if the object does not exist.
async fn propose_deletion(
    cx: &Context,
    command: AclCommand,
    cause: Cause,
) -> Result<bool, HttpError> {
    let command = command.with_revocation(&*cx.current().await?, cause, unix_now());
    cx.propose(command).await
}

/// Stores an ACL object and returns its modify index. Returns `None` if the command's precondition
/// failed, for example because the object to replace no longer exists.
///
/// INVARIANT: callers build the response from the object that they submitted, and do not read the
/// object back. This server may not have applied the write yet, and a token secret that is missing
/// from the response would be lost.
async fn store_acl_object(cx: &Context, command: AclCommand) -> Result<Option<u64>, HttpError> {
    let done = cx.commit(Command::Acl(command)).await?;
    let index = cx.server()?.store().snapshot().index_of(done.index);
    Ok((done.response != fsm::Response::Applied(false)).then_some(index))
}

/// Looks up an ACL object by ID or name and serializes it. Returns `None` if it does not exist.
type AclObjectLookup = fn(&State, &str) -> Option<Result<Response, HttpError>>;

/// Responds with the ACL object whose ID or name is in the request path.
async fn get_acl_object(
    cx: &Context,
    request: &Request,
    kind: &'static str,
    find: AclObjectLookup,
) -> Result<Response, HttpError> {
    authorize(cx, false)?;
    let id = id_in_path(kind, request, "")?;
    let (meta, found) = read(cx, request, |state| find(state, id)).await?;
    authorize(cx, false)?;
    Ok(found.ok_or(HttpError::AclNotFound(kind))??.with_meta(&meta))
}

/// Deletes the ACL object whose ID or name is in the request path.
async fn delete_acl_object(
    cx: &Context,
    request: &Request,
    kind: &'static str,
    command: fn(String) -> AclCommand,
) -> Result<Response, HttpError> {
    authorize(cx, true)?;
    let id = id_in_path(kind, request, "")?;
    match propose_deletion(cx, command(id.to_owned()), Cause::Deleted).await? {
        true => Response::json(&true),
        false => Err(HttpError::AclNothingToDelete(kind)),
    }
}

/// Returns the base64-encoded SHA-256 hash of the content's JSON.
fn content_hash(content: &impl Serialize) -> Result<String, HttpError> {
    let json = serde_json::to_vec(content).map_err(HttpError::Encode)?;
    Ok(BASE64_STANDARD.encode(digest::digest(&digest::SHA256, &json)))
}

/// `GET /v1/acl/replication`: the leader's progress in replicating from the primary datacenter.
///
/// COMPAT: requires no token, so that monitoring scripts do not have to store one.
pub(super) async fn replication(cx: Context, request: Request) -> Result<Response, HttpError> {
    require_acls_enabled(&cx)?;
    if let Some(response) = forward_to_leader(&cx, &request).await? {
        return Ok(response);
    }
    let (meta, ()) = read(&cx, &request, |_| ()).await?;
    let progress = cx.agent.replication().ok_or(HttpError::NoServers)?;
    Ok(Response::json(&progress.acl_status(&cx.agent.config.load()))?.with_meta(&meta))
}

/// Returns the ID in the path. Fails if it is empty or differs from the ID in the body.
fn id_in_path<'a>(
    kind: &'static str,
    request: &'a Request,
    in_body: &str,
) -> Result<&'a str, HttpError> {
    let id = request.tail();
    if id.is_empty() {
        return Err(HttpError::AclMissingId(kind));
    }
    if !in_body.is_empty() && in_body != id {
        return Err(HttpError::AclIdMismatch(kind));
    }
    Ok(id)
}
