//! Raft RPC client: sends openraft's requests as `lictor.server.v1.Raft` calls.
//!
//! Servers may restart with new addresses, so each call looks up the peer's address by node ID. The
//! newer of the gossip address and the address in the peer's last vote request is used. The Raft
//! membership is the fallback.
//!
//! INVARIANT: every call carries the target's node ID, because another server may have taken over
//! the address. For example, a server that lost its data and has a new ID must not acknowledge
//! entries for its old ID. Calls also carry the cluster ID once there is one. A call that times out
//! drops its connection, so that the next call reconnects.
//!
//! Heartbeats and snapshots use separate connections, so that a leader keeps its lease while
//! entries saturate the link. Entries and votes do not share connections with request handlers
//! either. A connection runs on the runtime that opened it, and the handlers' runtime may be busy.

mod append;
mod heartbeats;

use std::{
    future::Future,
    io,
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use http::{HeaderMap, HeaderName, HeaderValue};
use lictor_api::server::{
    PROTOCOL_VERSION,
    v1::{self, raft_client::RaftClient},
};
use lictor_core::fault_injection::{Bug, is_planted};
use lictor_transport::{
    MAX_COMMAND_BYTES,
    connections::{Connection, Connections},
    servers::{CLUSTER_ID_HEADER, Servers},
};
use openraft::{
    RaftNetworkFactory, RaftNetworkV2, alias,
    async_runtime::watch::WatchReceiver,
    base::BoxFuture,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    metrics::RaftServerMetrics,
    network::{RPCOption, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tonic::Code;

use super::{
    cluster::{AcknowledgedEntry, MemberReports},
    identity::ClusterIdentity,
    log_store::MAX_REPLICATED_BYTES,
    promise::NoVotePeriod,
    quorum::{QuorumAckTracker, SendTime},
    snapshot::{self, OutgoingSnapshots, SnapshotSource},
    space::DiskPressure,
    types::{ServerEndpoint, ServerId, ServerNode, TypeConfig, Vote},
    wire,
};
use append::Responses;
use heartbeats::HeartbeatState;

/// Maximum size of a Raft message. Entries are added to a message until it reaches 1 MiB, and the
/// last added entry may hold a command of the maximum size.
pub(super) const MAX_MESSAGE_BYTES: usize = MAX_COMMAND_BYTES + 2 * MAX_REPLICATED_BYTES;
/// Header with the node ID of the target server.
pub(super) const TARGET_SERVER_HEADER: &str = "lictor-server-id";
/// Header that is set if the target is a voter in the caller's cluster.
pub(super) const VOTER_HEADER: &str = "lictor-voter";
/// Header with the term and index of the target's last acknowledgement, for example `3 42`.
pub(super) const ACKNOWLEDGED_HEADER: &str = "lictor-acknowledged";
/// Header that marks an append stream as carrying only heartbeats.
pub(super) const HEARTBEATS_HEADER: &str = "lictor-heartbeats";
/// How long a snapshot transfer may make no progress.
const SNAPSHOT_STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a peer may take to verify and load a snapshot that it has received.
const SNAPSHOT_LOAD_TIMEOUT: Duration = Duration::from_secs(600);

/// Finds the addresses of peers and connects to them.
#[derive(Clone)]
pub struct PeerDirectory {
    /// Connections, shared with all other calls to servers.
    pub connections: Arc<Connections>,
    /// Current addresses of the servers, learned from gossip and from vote requests.
    pub servers: Arc<Servers>,
    /// The servers' datacenter.
    pub datacenter: String,
}

impl PeerDirectory {
    /// Returns a directory for `datacenter` with no known peers and no TLS.
    pub fn none(datacenter: &str) -> Self {
        Self {
            connections: Arc::new(Connections::new(Arc::default())),
            servers: Arc::default(),
            datacenter: datacenter.to_owned(),
        }
    }

    /// Returns whether server `id` is running at `address`. The test request has no side effects on
    /// that server.
    pub(super) async fn is_running_at(&self, id: ServerId, address: SocketAddr) -> bool {
        // Use a temporary connection pool, because the server at `address` is not a Raft peer.
        let connections = self.connections.separate();
        let Ok(connection) = connections.connect(address, &self.datacenter).await else {
            return false;
        };
        let id = HeaderValue::try_from(id.to_string()).expect("a UUID is ASCII");
        let headers = HeaderMap::from_iter([(HeaderName::from_static(TARGET_SERVER_HEADER), id)]);
        let mut client = RaftClient::new(connection.with_headers(headers));
        // Send an empty append stream addressed to `id`. The call succeeds only if the server has
        // that node ID.
        client.append(stream::empty::<v1::AppendRequest>()).await.is_ok()
    }
}

/// The highest commit index that this server has sent to followers as the leader.
///
/// INVARIANT: the index is raised before the message is sent. A follower may apply and serve these
/// entries before the leader has applied them. From then on, the leader must not serve older state.
#[derive(Debug, Clone, Default)]
pub(super) struct AdvertisedCommit(Arc<AtomicU64>);

impl AdvertisedCommit {
    pub(super) fn index(&self) -> u64 {
        if is_planted(Bug::FollowerAhead) { 0 } else { self.0.load(Ordering::SeqCst) }
    }

    /// Encodes an append request, and records its commit index as sent to a follower.
    fn encode(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<v1::AppendRequest, NetworkError<TypeConfig>> {
        if let Some(committed) = &request.leader_commit {
            self.0.fetch_max(committed.index, Ordering::SeqCst);
        }
        wire::append_request(request).map_err(|error| NetworkError::new(&error))
    }
}

/// State shared by the RPC clients of all Raft peers. It holds the values to send in requests and
/// the status that peers report in their responses.
pub(super) struct SharedPeerState {
    pub(super) this: ServerEndpoint,
    pub(super) advertised: AdvertisedCommit,
    /// The highest index that a follower is waiting to apply.
    pub(super) awaited: watch::Sender<u64>,
    pub(super) cluster: Arc<ClusterIdentity>,
    pub(super) members: Arc<MemberReports>,
    pub(super) quorum: QuorumAckTracker,
    /// Tracks whether the current leader's lease may still be valid. This server requests no votes
    /// during that time.
    pub(super) promise: Arc<NoVotePeriod>,
    /// Snapshots that are being sent to followers.
    pub(super) snapshots: Arc<OutgoingSnapshots>,
    /// openraft's view of the cluster. Set right after openraft starts, before any peer is called.
    server: OnceLock<ServerMetrics>,
}

type ServerMetrics = alias::WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>;

/// Creates peer clients for openraft.
pub(super) struct PeerNetwork {
    pub(super) calls: Arc<SharedPeerState>,
    /// Connections for entries and votes.
    pub(super) peers: PeerDirectory,
    heartbeats: Arc<Connections>,
    snapshots: PeerDirectory,
}

/// The RPC client for one peer.
pub(super) struct PeerClient {
    peers: PeerDirectory,
    heartbeats: HeartbeatState,
    calls: Arc<SharedPeerState>,
    id: ServerId,
    node: ServerNode,
}

type Client = RaftClient<Connection>;
type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

impl RaftNetworkFactory<TypeConfig> for PeerNetwork {
    type Network = PeerClient;

    async fn new_client(&mut self, target: ServerId, node: &ServerNode) -> PeerClient {
        self.client(&self.peers, target, node)
    }

    async fn new_heartbeat_client(&mut self, target: ServerId, node: &ServerNode) -> PeerClient {
        let heartbeats = HeartbeatState::with_connections(self.heartbeats.clone());
        PeerClient { heartbeats, ..self.client(&self.peers, target, node) }
    }

    async fn new_snapshot_client(&mut self, target: ServerId, node: &ServerNode) -> PeerClient {
        self.client(&self.snapshots, target, node)
    }
}

impl SharedPeerState {
    /// Creates the shared state, and records the current time as this server's start time.
    pub(super) fn new(
        address: SocketAddr,
        cluster: Arc<ClusterIdentity>,
        promise: Arc<NoVotePeriod>,
    ) -> Self {
        let started = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let started = u64::try_from(started.as_millis()).unwrap_or(u64::MAX);
        Self {
            this: ServerEndpoint { address, started },
            advertised: AdvertisedCommit::default(),
            awaited: watch::Sender::new(0),
            cluster,
            members: Arc::default(),
            quorum: QuorumAckTracker::default(),
            promise,
            snapshots: Arc::default(),
            server: OnceLock::new(),
        }
    }

    /// Stores the receiver of openraft's metrics, from which the current set of voters is read.
    pub(super) fn set_server_metrics(&self, server: ServerMetrics) {
        self.server.get_or_init(|| server);
    }

    fn is_voter(&self, id: &ServerId) -> bool {
        let Some(server) = self.server.get() else { return false };
        server.borrow_watched().membership_config.voter_ids().any(|voter| voter == *id)
    }

    /// Decodes an append response, and records the member's reported status and acknowledgement.
    fn handle_append_response(
        &self,
        member: ServerId,
        request: SendTime,
        response: v1::AppendResponse,
    ) -> RpcResult<AppendResult<TypeConfig>> {
        let level = response.feature_level;
        // Responses can arrive after a member's removal. Its full disk must not block writes then.
        let is_member =
            |it: &ServerMetrics| it.borrow_watched().membership_config.get_node(&member).is_some();
        if self.server.get().is_none_or(is_member) {
            self.members.record_pressure(member, DiskPressure::from_wire(response.disk_pressure));
        }
        let result = wire::to_append_result(response).map_err(|error| NetworkError::new(&error))?;
        if let Ok(Some(last)) = result {
            let acknowledged = AcknowledgedEntry { term: request.term, index: last.index };
            self.members.record_report(member, level, acknowledged);
        }
        if let (Ok(_), Some(server)) = (&result, self.server.get()) {
            let server = server.borrow_watched().clone();
            let voters = server.membership_config.get_joint_config();
            self.quorum.record(member, request, server.id, voters);
        }
        Ok(result)
    }
}

impl PeerNetwork {
    pub(super) fn new(peers: PeerDirectory, calls: Arc<SharedPeerState>) -> Self {
        let separate = || Arc::new(peers.connections.separate());
        let snapshots = PeerDirectory { connections: separate(), ..peers.clone() };
        let entries = PeerDirectory { connections: separate(), ..peers.clone() };
        Self { heartbeats: separate(), snapshots, peers: entries, calls }
    }

    fn client(&self, peers: &PeerDirectory, id: ServerId, node: &ServerNode) -> PeerClient {
        PeerClient {
            peers: peers.clone(),
            heartbeats: HeartbeatState::default(),
            calls: self.calls.clone(),
            id,
            node: node.clone(),
        }
    }
}

impl PeerClient {
    fn headers(&self) -> HeaderMap {
        let text = |text: String| HeaderValue::try_from(text).expect("numbers are ASCII");
        let mut headers = HeaderMap::from_iter([(
            HeaderName::from_static(TARGET_SERVER_HEADER),
            text(self.id.to_string()),
        )]);
        if self.heartbeats.is_enabled() {
            headers.insert(HEARTBEATS_HEADER, HeaderValue::from_static("1"));
        }
        if let Some(cluster) = self.calls.cluster.id() {
            headers.insert(CLUSTER_ID_HEADER, text(cluster.to_string()));
            if self.calls.is_voter(&self.id) {
                headers.insert(VOTER_HEADER, HeaderValue::from_static("1"));
            }
            if let Some(AcknowledgedEntry { term, index }) =
                self.calls.members.last_acknowledgement(&self.id)
            {
                headers.insert(ACKNOWLEDGED_HEADER, text(format!("{term} {index}")));
            }
        }
        headers
    }

    fn address(&self) -> SocketAddr {
        self.peers.servers.address_of(&self.id.to_string()).unwrap_or(self.node.address)
    }

    /// Connects to the peer's current address. On error, no request was sent.
    async fn connect(&self) -> Result<(SocketAddr, Connection), Unreachable<TypeConfig>> {
        let (address, datacenter) = (self.address(), &self.peers.datacenter);
        let connection = self.peers.connections.connect(address, datacenter).await;
        Ok((address, connection.map_err(|error| Unreachable::new(&error))?))
    }

    /// Like [`Self::connect`], but returns a client for the connection.
    async fn client(&self) -> Result<(SocketAddr, Client), Unreachable<TypeConfig>> {
        let (address, connection) = self.connect().await?;
        Ok((address, self.client_for_connection(connection)))
    }

    fn client_for_connection(&self, connection: Connection) -> Client {
        RaftClient::new(connection.with_headers(self.headers()))
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES)
    }

    /// Waits up to `limit` for a response. Drops the connection on failure.
    async fn await_response<T>(
        &self,
        address: SocketAddr,
        limit: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> Result<T, NetworkError<TypeConfig>> {
        let error = match timeout(limit, call).await {
            Ok(Ok(response)) => return Ok(response.into_inner()),
            Ok(Err(status)) => io::Error::other(status),
            Err(_) => io::Error::new(io::ErrorKind::TimedOut, "response timed out"),
        };
        self.peers.connections.forget(address);
        Err(NetworkError::new(&error))
    }

    async fn request_vote(
        &self,
        request: &VoteRequest<TypeConfig>,
        option: &RPCOption,
        pre: bool,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        // A candidate votes for itself, so it must not request votes while the current leader's
        // lease may be valid. Pre-votes are allowed: they elect no leader, and they announce the
        // address of a restarted server.
        if !pre && request.leadership_transfer_from.is_none() && self.calls.promise.is_active() {
            return Err(
                Unreachable::from_string("the current leader's lease has not expired").into()
            );
        }
        let (address, mut client) = self.client().await?;
        let message = wire::vote_request(request, &self.calls.this);
        let call =
            async { if pre { client.pre_vote(message).await } else { client.vote(message).await } };
        let response = self.await_response(address, option.soft_ttl(), call).await?;
        let response = wire::to_vote_response(response);
        let mut response = response.map_err(|error| NetworkError::new(&error))?;
        // Report a granted pre-vote as denied while the current leader's lease may be valid.
        // Otherwise openraft would start a new term. This server may not request votes yet, so the
        // new term would only depose a live leader.
        response.vote_granted &= !(pre && self.calls.promise.is_active());
        Ok(response)
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: alias::SnapshotOf<TypeConfig, SnapshotSource>,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let last = snapshot.meta.last_log_id.map_or(0, |last| last.index);
        let _outgoing = self.calls.snapshots.add(last);
        let (address, mut client) = self.client().await?;
        let read = snapshot::stream_chunks(snapshot.snapshot).await;
        let (length, parts) = read.map_err(|error| {
            self.calls.snapshots.damaged.notify_one();
            NetworkError::new(&error)
        })?;
        let head = v1::SnapshotHead {
            protocol_version: PROTOCOL_VERSION,
            vote: Some(wire::vote(&vote)),
            length,
        };
        let head = v1::SnapshotPart { head: Some(head), bytes: Bytes::new() };
        let (sent, progress) = watch::channel(0);
        let parts = parts.map(move |bytes| {
            sent.send_modify(|sent| *sent += bytes.len() as u64);
            v1::SnapshotPart { head: None, bytes }
        });
        let call = client.install_snapshot(stream::iter([head]).chain(parts));
        let call = async {
            let response = tokio::select! {
                response = call => response,
                () = wait_for_transfer_stall(progress, length) => Err(tonic::Status::deadline_exceeded("no progress")),
            };
            if response.as_ref().is_err_and(|status| status.code() == Code::DataLoss) {
                self.calls.snapshots.damaged.notify_one();
            }
            response
        };
        let response = self.await_response(address, Duration::MAX, call).await?;
        let vote = wire::to_vote(response.vote).map_err(|error| NetworkError::new(&error))?;
        Ok(SnapshotResponse { vote })
    }
}

/// Returns when a snapshot transfer of `length` bytes stalls, or when the response is overdue.
/// There is no overall deadline, so large snapshots can cross slow links.
async fn wait_for_transfer_stall(mut sent: watch::Receiver<u64>, length: u64) {
    while *sent.borrow_and_update() < length {
        match timeout(SNAPSHOT_STALL_TIMEOUT, sent.changed()).await {
            Ok(Ok(())) => {}
            // The outgoing stream of snapshot chunks was dropped, so the peer's response is about
            // to arrive.
            Ok(Err(_)) => break,
            Err(_) => return,
        }
    }
    sleep(SNAPSHOT_LOAD_TIMEOUT).await;
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotSource;

    /// Sends a heartbeat. openraft sends entries through `stream_append` instead.
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<AppendResult<TypeConfig>> {
        // openraft sends the next heartbeat only after this call has returned.
        timeout(option.hard_ttl(), self.heartbeat(&request))
            .await
            .unwrap_or_else(|elapsed| Err(NetworkError::new(&elapsed).into()))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<Responses<'s>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        if self.heartbeats.is_enabled() {
            return stream_append_sequential(self, input, option);
        }
        Box::pin(async move { Ok(append::stream(self, input, option.soft_ttl())) })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        self.request_vote(&request, &option, false).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        self.request_vote(&request, &option, true).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: alias::SnapshotOf<TypeConfig, SnapshotSource>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot) => sent,
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        let (address, mut client) = self.client().await?;
        let call = client.transfer_leader(wire::transfer_request(&request));
        let response = self.await_response(address, option.soft_ttl(), call).await?;
        if response.refusal.is_empty() {
            return Ok(Ok(()));
        }
        Err(NetworkError::from_string(response.refusal).into())
    }
}
