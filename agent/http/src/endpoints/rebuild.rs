//! `/v1/internal/rebuild`: lets the Kubernetes operator detect and repair lost state. This API is a
//! lictor extension.

use lictor_api::{
    query::Consistency,
    types::rebuild::{NameOwners, RebuildStatus, StatePosition, heartbeat_node},
    wire,
};
use lictor_core::{
    acl::Access,
    fsm::{ClaimCommand, Command},
};
use lictor_mesh::rebuild;

use super::{
    Context, HttpError, Request, Response,
    claim::{authorize_kubernetes_operator, current_timestamp},
};
use crate::{RequestExt, ResponseExt};

/// `GET /v1/internal/rebuild`.
pub(super) async fn status(cx: Context, _: Request) -> Result<Response, HttpError> {
    let state = cx.current().await?;
    let mut clusters = Vec::from_iter(rebuild::clusters(&state));
    let filtered = cx.retain_visible(&mut clusters, |caller, (name, _)| {
        caller.may(&Access::read_node(&heartbeat_node(name).into()))
    })?;
    let position = authorize_kubernetes_operator(&cx).is_ok().then(|| rebuild::position(&state));
    let role =
        cx.agent.role.as_ref().filter(|_| cx.authorize(&Access::Operator { write: false }).is_ok());
    let risks = role.map(|role| role.rebuild.risks()).unwrap_or_default();
    let status = RebuildStatus { position, risks, clusters: clusters.into_iter().collect() };
    Ok(Response::json(&status)?.filtered(filtered))
}

/// `PUT /v1/internal/rebuild`.
pub(super) async fn restore_claims(cx: Context, request: Request) -> Result<Response, HttpError> {
    authorize_kubernetes_operator(&cx)?;
    let owners: NameOwners = request.decode()?;
    let changes = rebuild::restore_claims(&*cx.current().await?, owners, &current_timestamp());
    Response::json(&cx.propose(Command::Claim(ClaimCommand::Update(changes))).await?)
}

/// Rejects a request whose sender has cached a state that no longer exists.
pub(crate) async fn check_position(cx: Context, json: &str) -> Result<(), HttpError> {
    authorize_kubernetes_operator(&cx)?;
    let server = cx.server()?;
    let earlier: StatePosition = wire::from_slice(json.as_bytes()).map_err(HttpError::Decode)?;
    let continues = || rebuild::position(&server.store().snapshot()).continues(&earlier);
    if !continues() {
        // This server may only lag behind the leader.
        server.barrier(Consistency::Default).await?;
    }
    continues().then_some(()).ok_or(HttpError::StateReplaced)
}
