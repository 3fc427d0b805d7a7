//! Implements `lictor.server.v1.Replication`, which the servers of other datacenters call.
//!
//! INVARIANT: the stream of config entries is never filtered by ACLs, because its receiver deletes
//! every entry that is missing. A token either gets all entries or an error.

mod acl_stream;
mod holders;
mod shared_ca;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream};
use lictor_api::{
    query::Consistency,
    server::v1::{self, replication_server},
    types::security::Rule,
};
use lictor_cluster::{acl, federation};
use lictor_core::{
    acl::Access,
    state::{ConfigEntries, State, Topic, WatchSet, acl::SecretHash, view::View},
};
use lictor_mesh::rebuild::Awaited;
use lictor_node::{Agent, violations};
use lictor_runtime::{
    accept::{ConnectionLimiter, Slot},
    pool,
};
use lictor_server::{
    Server,
    rebuild::secondaries,
    replication::{entries::HEARTBEAT_INTERVAL, wire},
};
use lictor_transport::{listener::Caller, tls::Role};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::{Request, Response, Status};

use super::{
    ResponseFuture, ResponseStream,
    forward::secret_hash,
    view_stream::{self, Subscriber},
};

/// Maximum wait for a leader. It is below the caller's timeout, so that the caller keeps the
/// connection.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of concurrent streams. A secondary needs three, and another during a review.
const MAX_STREAMS: usize = 1536;

#[derive(Clone)]
pub(super) struct Replication {
    agent: Arc<Agent>,
    server: Arc<Server>,
    streams: Arc<ConnectionLimiter>,
}

impl Replication {
    pub(super) fn new(agent: Arc<Agent>, server: Arc<Server>) -> Self {
        Self { agent, server, streams: ConnectionLimiter::with_connection_limits(MAX_STREAMS, 0) }
    }

    /// Checks `verified-federation` before each message, so that changed settings end open streams.
    fn recheck_federation<'a, T: Send + 'static>(
        &self,
        peer: Result<SocketAddr, Status>,
        opened: ResponseFuture<'a, ResponseStream<T>>,
    ) -> ResponseFuture<'a, ResponseStream<T>> {
        let agent = self.agent.clone();
        Box::pin(async move {
            let peer = peer?;
            let messages = opened.await?.into_inner();
            let checked = messages.map(move |message| check_federation(&agent, peer).and(message));
            Ok(Response::new(checked.boxed()))
        })
    }

    fn handle_describe(
        &self,
        request: Request<v1::DescribeRequest>,
    ) -> ResponseFuture<'_, v1::Description> {
        Box::pin(async move {
            require_server(&self.agent, &request)?;
            // An index below the caller's copy halts replication, so it must never be stale.
            let state = current_state(&self.agent, &self.server, Consistency::Consistent).await?;
            if state.cluster.id.is_empty() {
                return Err(Status::failed_precondition("the cluster has no ID yet"));
            }
            let (config, followed) =
                (self.agent.config.load_full(), state.replication.followed_datacenter());
            let custom_resources = match request.get_ref().with_custom_resources {
                true => pool::run(|| secondaries::describe_own(&state, &config.datacenter)).await,
                false => None,
            };
            Ok(Response::new(v1::Description {
                custom_resources,
                datacenter: config.datacenter.clone(),
                primary_datacenter: config.primary_datacenter.clone(),
                followed_datacenter: followed.unwrap_or_default().to_owned(),
                cluster_id: state.cluster.id.to_string(),
                entries_index: state.entries_index(),
                acl_index: state.topic_index(&Topic::Acl),
                copied_entries_epoch: state
                    .cluster
                    .epoch_of(request.get_ref().copied_entries_index),
                trust_domain: state.ca.as_ref().map(|ca| ca.trust_domain()).unwrap_or_default(),
                copied_acl_epoch: state.cluster.epoch_of(request.get_ref().copied_acl_index),
            }))
        })
    }

    fn handle_follow(
        &self,
        request: Request<v1::FollowRequest>,
    ) -> ResponseFuture<'_, ResponseStream<v1::FollowResponse>> {
        Box::pin(async move {
            let address = require_server(&self.agent, &request)?.address.ip();
            let request = request.into_inner();
            let token = secret_hash(&request.secret_hash)?;
            let state = current_state(&self.agent, &self.server, Consistency::Default).await?;
            authorize(&self.agent, &state, &token)?;
            let slot = self.streams.try_take_connection_slot(address);
            let is_current = request.entries_index == state.entries_index();
            let entries = EntryStream {
                agent: self.agent.clone(),
                server: self.server.clone(),
                token,
                sent: is_current.then(|| (request.entries_index, state.config_entries.clone())),
                heartbeat_at: Instant::now(),
                _slot: slot.ok_or_else(|| Status::resource_exhausted("too many streams"))?,
            };
            let messages = stream::unfold(Some(entries), async |entries| {
                let mut entries = entries?;
                let message = entries.next().await;
                let rest = message.is_ok().then_some(entries);
                Some((message, rest))
            });
            Ok(Response::new(messages.boxed()))
        })
    }

    fn handle_resolve(
        &self,
        request: Request<v1::ResolveTokenRequest>,
    ) -> ResponseFuture<'_, v1::ResolveTokenResponse> {
        Box::pin(async move {
            require_server(&self.agent, &request)?;
            let hash = secret_hash(&request.get_ref().secret_hash)?;
            let state = current_state(&self.agent, &self.server, Consistency::Default).await?;
            let token = acl::stored(&state, &hash);
            let token = token.filter(|stored| self.agent.acl.is_enabled() && !stored.token.local);
            let encoded = token.map(|token| state.of_token(&token).to_snapshot()).transpose();
            let encoded = encoded.map_err(|error| Status::internal(error.to_string()))?;
            Ok(Response::new(v1::ResolveTokenResponse {
                state: encoded.map(Into::into),
                client_rules: Vec::new(),
            }))
        })
    }

    fn handle_watch_endpoints(
        &self,
        request: Request<v1::EndpointsRequest>,
    ) -> ResponseFuture<'_, ResponseStream<v1::WatchResponse>> {
        Box::pin(async move {
            require_server(&self.agent, &request)?;
            let v1::EndpointsRequest { service, trust_domain, .. } = request.into_inner();
            let (view, server) = (View::connect(&service.into()), self.server.clone());
            let subscriber = Subscriber::Datacenter { trust_domain };
            Ok(Response::new(view_stream::open(&self.agent, server, view, subscriber, true)))
        })
    }
}

impl replication_server::Replication for Replication {
    type FollowStream = ResponseStream<v1::FollowResponse>;
    type FollowAclsStream = ResponseStream<v1::FollowAclsResponse>;
    type FollowHoldersStream = ResponseStream<v1::HoldersResponse>;
    type WatchEndpointsStream = ResponseStream<v1::WatchResponse>;

    fn describe<'a: 'b, 'b>(
        &'a self,
        request: Request<v1::DescribeRequest>,
    ) -> ResponseFuture<'b, v1::Description> {
        self.handle_describe(request)
    }

    fn follow<'a: 'b, 'b>(
        &'a self,
        request: Request<v1::FollowRequest>,
    ) -> ResponseFuture<'b, Self::FollowStream> {
        self.recheck_federation(peer(&request), self.handle_follow(request))
    }

    fn follow_acls<'a: 'b, 'b>(
        &'a self,
        request: Request<v1::FollowAclsRequest>,
    ) -> ResponseFuture<'b, Self::FollowAclsStream> {
        self.recheck_federation(peer(&request), self.handle_follow_acls(request))
    }

    fn resolve_global_token<'a: 'b, 'b>(
        &'a self,
        request: Request<v1::ResolveTokenRequest>,
    ) -> ResponseFuture<'b, v1::ResolveTokenResponse> {
        self.handle_resolve(request)
    }

    fn get_roots<'a: 'b, 'b>(
        &'a self,
        request: Request<v1::RootsRequest>,
    ) -> ResponseFuture<'b, v1::RootsResponse> {
        self.handle_get_roots(request)
    }

    fn sign_intermediate<'a: 'b, 'b>(
        &'a self,
        request: Request<v1::IntermediateRequest>,
    ) -> ResponseFuture<'b, v1::IntermediateResponse> {
        self.handle_sign_intermediate(request)
    }

    fn follow_holders<'a: 'b, 'b>(
        &'a self,
        request: Request<v1::HoldersRequest>,
    ) -> ResponseFuture<'b, Self::FollowHoldersStream> {
        self.recheck_federation(peer(&request), self.handle_follow_holders(request))
    }

    fn share_holders<'a: 'b, 'b>(
        &'a self,
        request: Request<v1::HoldersRequest>,
    ) -> ResponseFuture<'b, v1::HoldersResponse> {
        self.handle_share_holders(request)
    }

    fn watch_endpoints<'a: 'b, 'b>(
        &'a self,
        request: Request<v1::EndpointsRequest>,
    ) -> ResponseFuture<'b, Self::WatchEndpointsStream> {
        self.recheck_federation(peer(&request), self.handle_watch_endpoints(request))
    }
}

fn peer<T>(request: &Request<T>) -> Result<SocketAddr, Status> {
    Ok(Caller::of(request)?.address)
}

/// Avoids PERMISSION_DENIED, which a secondary reports as a problem of its replication token.
fn check_federation(agent: &Agent, peer: SocketAddr) -> Result<(), Status> {
    let state = agent.store.snapshot();
    let refusal = federation::refusal(&agent.forwarder, &state.cluster, peer);
    refusal.map_or(Ok(()), |it| Err(Status::failed_precondition(it.to_string())))
}

/// Checks that the caller is a server of any datacenter, and that this server verifies it.
fn require_server<'a, T>(agent: &Agent, request: &'a Request<T>) -> Result<&'a Caller, Status> {
    let caller = Caller::of(request)?;
    match caller.role {
        Role::Open | Role::Server { .. } => {
            check_federation(agent, caller.address).map(|()| caller)
        }
        Role::Client | Role::Unauthenticated => {
            Err(Status::permission_denied("a server certificate is required"))
        }
    }
}

async fn current_state(
    agent: &Agent,
    server: &Server,
    consistency: Consistency,
) -> Result<Arc<State>, Status> {
    if agent.leaving.is_cancelled() {
        return Err(Status::failed_precondition("this server is leaving"));
    }
    match timeout(LEADER_TIMEOUT, server.barrier(consistency)).await {
        Ok(Ok(())) => Ok(server.store().snapshot()),
        Ok(Err(_)) | Err(_) => Err(Status::failed_precondition("this server has no leader")),
    }
}

/// Checks that this datacenter is a primary, and that the token may read all of its entries.
fn authorize(agent: &Agent, state: &State, token: &SecretHash) -> Result<(), Status> {
    let caller =
        agent.acl.by_hash(token).map_err(|it| Status::permission_denied(it.to_string()))?;
    agent.audit_caller(&caller);
    if !caller.may_read_all_config_entries() {
        return Err(Status::permission_denied("the token lacks permission 'acl:write'"));
    }
    // This applies even without an inline certificate, so that the first one cannot stop replication.
    if !caller.may(&Access::Acl { write: true }) && !caller.may(&Access::Mesh { write: true }) {
        let problem = "the replication token is read-only, but config entries can hold keys";
        let result = violations::refuse([Rule::InlineKeys.violation("", problem.to_owned())]);
        result.map_err(|it| Status::permission_denied(it.to_string()))?;
    }
    require_primary(agent, state)
}

fn require_primary(agent: &Agent, state: &State) -> Result<(), Status> {
    if agent.secondary().is_some() || state.replication.followed_datacenter().is_some() {
        return Err(Status::failed_precondition("this datacenter is not a primary"));
    }
    Ok(())
}

/// The server side of one secondary's stream.
struct EntryStream {
    agent: Arc<Agent>,
    server: Arc<Server>,
    token: SecretHash,
    /// The index and the entries of the secondary's copy. `None` until it is known.
    sent: Option<(u64, ConfigEntries)>,
    heartbeat_at: Instant,
    _slot: Slot,
}

impl EntryStream {
    /// Waits for a change or the next heartbeat. A slow secondary gets several changes in one
    /// message, so nothing is queued.
    async fn next(&mut self) -> Result<v1::FollowResponse, Status> {
        let sent_index = self.sent.as_ref().map_or(0, |(index, _)| *index);
        let changed = self.server.store().wait_for(|state: &State, topics: &mut WatchSet| {
            topics.add(Topic::ConfigEntries);
            (state.entries_index() > sent_index).then(|| Arc::new(state.clone()))
        });
        let state = match timeout_at(self.heartbeat_at, changed).await {
            Ok(state) => state,
            // A server that is cut off from its leader must not confirm the copy.
            Err(_) => current_state(&self.agent, &self.server, Consistency::Default).await?,
        };
        authorize(&self.agent, &state, &self.token)?;
        // A secondary needs this stream for its own rebuild.
        if let Some(Awaited::Cluster(cluster)) =
            self.agent.awaited_source(&state, &mut WatchSet::default())
        {
            return Err(Status::unavailable(format!(
                "the operator of cluster {cluster} has not rebuilt the primary's restored state yet"
            )));
        }
        let sent = self.sent.as_ref().map(|(_, entries)| entries);
        let mut message = pool::run_if(sent.is_none(), || wire::encode(&state, sent)).await;
        message.acl_mode = self.agent.acl.mode().as_str().to_owned();
        self.sent = Some((message.entries_index, state.config_entries.clone()));
        self.heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
        Ok(message)
    }
}

#[cfg(test)]
mod tests;
