//! `/v1/peering/` and `/v1/peerings` (Consul "Cluster Peering HTTP API").

use std::time::{Duration, Instant};

use http::StatusCode;
use lictor_api::types::{
    config_entry::{EXPORTED_SERVICES, unapplied::WARNING_HEADER},
    peering::{Peering, TokenRequest, TokenResponse},
};
use lictor_core::{
    acl::Access,
    fsm::{Command, PeeringCommand},
    state::{State, Topic, WatchSet},
};
use lictor_mesh::{inspection::Inspection, peer_report::find_call_problems};
use lictor_peering::Peers;
use lictor_runtime::pool;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{Context, HttpError, Request, Response, operator::forward_to_leader};
use crate::{RequestExt, ResponseExt};

/// The servers issue their peering certificates after the first token.
const CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(3);
const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time after which no further upstream or export is checked.
const MAX_SEARCH_TIME: Duration = Duration::from_secs(2);

/// `GET /v1/peerings`.
pub(super) async fn list(cx: Context, request: Request) -> Result<Response, HttpError> {
    respond_from_leader(&cx, &request, |peers, state| {
        let all: Vec<Peering> = state.peerings.list().map(|it| peers.describe(state, it)).collect();
        Response::json(&all)
    })
    .await
}

/// `GET /v1/peering/:name`.
pub(super) async fn get(cx: Context, request: Request) -> Result<Response, HttpError> {
    let name = peer_name(&request)?;
    respond_from_leader(&cx, &request, |peers, state| match state.peerings.get(name) {
        Some(row) => Response::json(&peers.describe(state, row)),
        // The response needs an index, so that a client can wait for the peering.
        None => Ok(HttpError::NoPeering(name.to_owned()).into_response()),
    })
    .await
}

/// `DELETE /v1/peering/:name`.
pub(super) async fn delete(cx: Context, request: Request) -> Result<Response, HttpError> {
    cx.authorize(&Access::Peering { write: true })?;
    let name = peer_name(&request)?.to_owned();
    if cx.current().await?.peerings.get(&name).is_some() {
        cx.propose(Command::Peering(Box::new(PeeringCommand::Delete { name }))).await?;
    }
    Ok(Response::empty(StatusCode::OK))
}

/// `POST /v1/peering/token`.
pub(super) async fn generate_token(cx: Context, request: Request) -> Result<Response, HttpError> {
    cx.authorize(&Access::Peering { write: true })?;
    let (peers, wanted) = (peers(&cx)?, request.decode::<TokenRequest>()?);
    let warning = peers.listener_warning().filter(|_| wanted.server_external_addresses.is_empty());
    let (peering_token, command) = peers.invite(wanted).await?;
    cx.propose(command).await?;
    let issued = async {
        while cx.agent.tls.peering.load().is_none() {
            sleep(CERTIFICATE_POLL_INTERVAL).await;
        }
    };
    let missing = timeout(CERTIFICATE_TIMEOUT, issued).await.err();
    let missing = missing.map(|_| "the peering certificate is not ready; run lictor doctor".into());
    let response = Response::json(&TokenResponse { peering_token })?;
    let Some(warning) = missing.or(warning) else { return Ok(response) };
    Ok(response.with_header(WARNING_HEADER, &warning))
}

/// `POST /v1/peering/establish`.
pub(super) async fn establish(cx: Context, request: Request) -> Result<Response, HttpError> {
    cx.authorize(&Access::Peering { write: true })?;
    let command = Box::pin(peers(&cx)?.establish(request.decode()?)).await?;
    cx.propose(command).await?;
    Response::json(&json!({}))
}

fn peers(cx: &Context) -> Result<Peers, HttpError> {
    cx.agent.peers().ok_or(HttpError::NoServers)
}

fn peer_name(request: &Request) -> Result<&str, HttpError> {
    Some(request.tail()).filter(|name| !name.is_empty()).ok_or(HttpError::MissingPeerName)
}

/// Only the leader has the status of the streams. A blocking query first waits on this server.
async fn respond_from_leader(
    cx: &Context,
    request: &Request,
    respond: impl FnOnce(&Peers, &State) -> Result<Response, HttpError>,
) -> Result<Response, HttpError> {
    cx.authorize(&Access::Peering { write: false })?;
    let mut topics = WatchSet::from(Topic::Peerings);
    topics.add(Topic::ConfigKind(EXPORTED_SERVICES.into()));
    let (meta, state) = cx.read(request, topics, State::clone).await?;
    cx.authorize(&Access::Peering { write: false })?;
    let mut unblocked = request.clone();
    unblocked.unblock();
    match Box::pin(forward_to_leader(cx, &unblocked)).await? {
        Some(response) => Ok(response),
        None => Ok(respond(&peers(cx)?, &state)?.with_meta(&meta)),
    }
}

/// `GET /v1/internal/peer-call-problems`. Omits the services that the caller may not read.
pub(super) async fn list_call_problems(
    cx: Context,
    request: Request,
) -> Result<Response, HttpError> {
    cx.authorize(&Access::Peering { write: false })?;
    let mut topics = WatchSet::from(Topic::Mesh);
    topics.add(Topic::ConfigEntries);
    topics.add(Topic::Peerings);
    let (meta, state) = cx.read(&request, topics, |state| Box::new(State::clone(state))).await?;
    let (viewer, policies) = (cx.viewer()?, cx.agent.default_policies());
    let (config, started) = (cx.agent.config.load_full(), Instant::now());
    let problems = pool::run(|| {
        let inspection = Inspection {
            state: &state,
            datacenter: &config.datacenter,
            remote: None,
            viewer: viewer.as_ref(),
            is_expired: &|| started.elapsed() >= MAX_SEARCH_TIME,
        };
        find_call_problems(inspection, &policies, !config.is_secondary_server())
    })
    .await;
    Ok(Response::json(&problems)?.with_meta(&meta))
}
