//! Tests of heartbeats, append responses, pre-votes and commit index propagation.

use std::{
    io,
    pin::{Pin, pin},
    sync::atomic::AtomicUsize,
};

use futures_util::{Stream, StreamExt, future::BoxFuture, stream};
use lictor_api::server::{v1, v1::append_response::Outcome};
use lictor_transport::{
    connections::Connections,
    listener::{RpcLimits, serve},
    network::{Accept, Io, Listener, Network},
};
use openraft::{
    RaftNetworkFactory, RaftNetworkV2,
    entry::RaftEntry,
    network::RPCOption,
    raft::{AppendEntriesRequest, AppendError, VoteRequest, VoteResponse},
    vote::leader_id_std::CommittedLeaderId,
};
use tokio::{
    io::{DuplexStream, duplex},
    sync::{mpsc, oneshot},
};
use tonic::{Request, Status, Streaming, service::Routes};

use super::*;
use crate::{
    network::{self, PeerNetwork, SharedPeerState},
    promise::NoVotePeriod,
    quorum::SendTime,
    types::{Entry, LogId, TypeConfig, Vote},
    wire,
};

/// An in-memory network that routes every connection to one server.
struct MemoryNetwork(mpsc::UnboundedSender<DuplexStream>);

impl Network for MemoryNetwork {
    fn connect(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Io>>> {
        Box::pin(async move {
            let (near, far) = duplex(1 << 16);
            self.0.send(far).map_err(io::Error::other)?;
            Ok(Box::new(near) as Box<dyn Io>)
        })
    }
}

/// An in-memory listener that survives server restarts.
#[derive(Clone)]
pub(super) struct MemoryListener(
    pub(super) Arc<tokio::sync::Mutex<mpsc::UnboundedReceiver<DuplexStream>>>,
);

impl Accept for MemoryListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Io>, SocketAddr)>> {
        Box::pin(async move {
            match self.0.lock().await.recv().await {
                Some(stream) => Ok((Box::new(stream) as Box<dyn Io>, address())),
                None => std::future::pending().await,
            }
        })
    }
}

fn address() -> SocketAddr {
    ([127, 0, 0, 1], 8300).into()
}

/// A request received by the mock follower. The test supplies the response.
struct ReceivedAppendRequest {
    /// The sequence number of the gRPC stream that carried the request.
    stream: usize,
    /// The request's commit index.
    committed: Option<u64>,
    reply: oneshot::Sender<Outcome>,
}

/// A follower whose responses the test controls.
#[derive(Clone)]
struct MockFollower {
    streams: Arc<AtomicUsize>,
    received: mpsc::UnboundedSender<ReceivedAppendRequest>,
}

#[tonic::async_trait]
impl raft_server::Raft for MockFollower {
    type AppendStream = Pin<Box<dyn Stream<Item = Result<v1::AppendResponse, Status>> + Send>>;

    async fn append(
        &self,
        request: Request<Streaming<v1::AppendRequest>>,
    ) -> Result<tonic::Response<Self::AppendStream>, Status> {
        let stream = self.streams.fetch_add(1, Ordering::Relaxed);
        let received = self.received.clone();
        let responses = request.into_inner().then(move |request| {
            let committed = request.ok().and_then(|request| Some(request.committed?.index));
            let (reply, replied) = oneshot::channel();
            received.send(ReceivedAppendRequest { stream, committed, reply }).ok();
            async move {
                let outcome = replied.await.map_err(|_| Status::cancelled("the test is over"));
                outcome.map(|it| v1::AppendResponse { outcome: Some(it), ..Default::default() })
            }
        });
        Ok(tonic::Response::new(Box::pin(responses)))
    }

    async fn vote(
        &self,
        _: Request<v1::VoteRequest>,
    ) -> Result<tonic::Response<v1::VoteResponse>, Status> {
        Err(Status::unimplemented("vote"))
    }

    async fn pre_vote(
        &self,
        _: Request<v1::VoteRequest>,
    ) -> Result<tonic::Response<v1::VoteResponse>, Status> {
        let granted = VoteResponse::new(Vote::new(1, ServerId::from(2)), None, true);
        Ok(tonic::Response::new(wire::vote_response(&granted)))
    }

    async fn install_snapshot(
        &self,
        _: Request<Streaming<v1::SnapshotPart>>,
    ) -> Result<tonic::Response<v1::SnapshotResponse>, Status> {
        Err(Status::unimplemented("install_snapshot"))
    }

    async fn transfer_leader(
        &self,
        _: Request<v1::TransferLeaderRequest>,
    ) -> Result<tonic::Response<v1::TransferLeaderResponse>, Status> {
        Err(Status::unimplemented("transfer_leader"))
    }
}

/// A leader's heartbeat and replication clients, connected to a mock follower.
struct HeartbeatFixture {
    leader: network::PeerClient,
    entries: network::PeerClient,
    calls: Arc<SharedPeerState>,
    term: u64,
    mock: MockFollower,
    received: mpsc::UnboundedReceiver<ReceivedAppendRequest>,
    port: MemoryListener,
    server: Tasks,
}

impl HeartbeatFixture {
    async fn new() -> Self {
        let (wires, port) = mpsc::unbounded_channel();
        let connections = Arc::new(Connections::over(Arc::new(MemoryNetwork(wires))));
        let peers = PeerDirectory { connections, ..PeerDirectory::none("dc1") };
        let promise = Arc::new(NoVotePeriod::new(TEST_TIMEOUT, false));
        let calls = Arc::new(SharedPeerState::new(address(), Arc::default(), promise));
        let mut network = PeerNetwork::new(peers, calls.clone());
        let leader = network.new_heartbeat_client(ServerId::from(2), &ServerNode::default()).await;
        let entries = network.new_client(ServerId::from(2), &ServerNode::default()).await;
        let (sender, received) = mpsc::unbounded_channel();
        let mock = MockFollower { streams: Arc::default(), received: sender };
        let port = MemoryListener(Arc::new(tokio::sync::Mutex::new(port)));
        let server = Tasks::new();
        let mut fixture = Self { leader, entries, calls, term: 1, mock, received, port, server };
        fixture.serve();
        fixture
    }

    fn serve(&mut self) {
        self.server = Tasks::new();
        let serving = serve(
            Listener::Other(Box::new(self.port.clone())),
            Arc::default(),
            Routes::new(RaftServer::new(self.mock.clone())),
            RpcLimits { connections: 0, handshake: TEST_TIMEOUT, anonymous_paths: &[] },
            self.server.clone(),
        );
        self.server.spawn("test.server", serving);
    }

    /// Stops the follower abruptly and starts it again.
    async fn restart(&mut self) {
        self.server.stop(Duration::ZERO).await;
        self.serve();
    }

    /// Sends a heartbeat and responds with `outcome`. Returns the stream number if the leader
    /// accepted the response.
    async fn exchange_heartbeat(&mut self, outcome: Outcome) -> Option<usize> {
        let mut beat =
            pin!(self.leader.append_entries(heartbeat_request(self.term, None), rpc_options()));
        let received = tokio::select! {
            _ = &mut beat => return None,
            received = self.received.recv() => received?,
        };
        received.reply.send(outcome).ok()?;
        drop(beat.await.ok()?);
        Some(received.stream)
    }

    /// Sends heartbeats until a stream is reused, and returns its number. Streams are not reused
    /// until the dedicated heartbeat connection is open.
    async fn wait_for_stream_reuse(&mut self) -> usize {
        let mut last = None;
        for _ in 0..100 {
            let stream = self.exchange_heartbeat(flushed_outcome()).await;
            if let Some(stream) = stream.filter(|_| stream == last) {
                return stream;
            }
            last = stream;
        }
        panic!("heartbeats never reused a stream");
    }
}

fn heartbeat_request(term: u64, previous: Option<LogId>) -> AppendEntriesRequest<TypeConfig> {
    AppendEntriesRequest {
        vote: Vote::new_committed(term, ServerId::from(1)),
        prev_log_id: previous,
        entries: Vec::new(),
        leader_commit: None,
    }
}

fn rpc_options() -> RPCOption {
    RPCOption::new(Duration::from_millis(70))
}

fn flushed_outcome() -> Outcome {
    Outcome::Flushed(v1::Flushed { last: None })
}

#[tokio::test(start_paused = true)]
async fn ignores_response_to_abandoned_heartbeat() {
    let mut fixture = HeartbeatFixture::new().await;
    let stream = fixture.wait_for_stream_reuse().await;
    let abandoned = tokio::select! {
        result = fixture.leader.append_entries(heartbeat_request(1, None), rpc_options()) => panic!("{result:?}"),
        received = fixture.received.recv() => received.unwrap(),
    };
    let follower = async {
        abandoned.reply.send(flushed_outcome()).unwrap();
        let next = fixture.received.recv().await.unwrap();
        let higher = wire::vote(&Vote::new_committed(7, ServerId::from(3)));
        next.reply.send(Outcome::HigherVote(higher)).unwrap();
        next.stream
    };
    let next = fixture.leader.append_entries(heartbeat_request(1, None), rpc_options());
    let (result, same) = tokio::join!(next, follower);
    assert!(matches!(result, Ok(Err(AppendError::HigherVote(_)))), "{result:?}");
    assert_eq!(same, stream);
}

#[tokio::test(start_paused = true)]
async fn opens_new_stream_after_peer_restart() {
    let mut fixture = HeartbeatFixture::new().await;
    let before = fixture.wait_for_stream_reuse().await;
    fixture.restart().await;
    assert!(fixture.wait_for_stream_reuse().await > before);
}

#[tokio::test(start_paused = true)]
async fn opens_new_stream_for_new_term() {
    let mut fixture = HeartbeatFixture::new().await;
    let before = fixture.wait_for_stream_reuse().await;
    fixture.term += 1;
    assert!(fixture.wait_for_stream_reuse().await > before);
}

/// After a log conflict, the leader must open a new stream. The headers of a new stream let a
/// follower detect that it was restored from an old backup.
#[tokio::test(start_paused = true)]
async fn opens_new_stream_after_conflict() {
    let mut fixture = HeartbeatFixture::new().await;
    let before = fixture.wait_for_stream_reuse().await;
    let lacks = Outcome::Conflict(v1::LogId { term: 1, index: 1 });
    assert_eq!(fixture.exchange_heartbeat(lacks).await, None);
    assert!(fixture.exchange_heartbeat(flushed_outcome()).await.unwrap() > before);
}

/// A follower's response must acknowledge only the request that it answers. openraft would count it
/// for the newest request, which the follower may never receive.
#[tokio::test]
async fn append_response_acknowledges_only_its_own_request() {
    const SHORT_DELAY: Duration = Duration::from_millis(10);
    let (consensus, _) = start(None).await;
    tokio::time::pause();
    let mut fixture = HeartbeatFixture::new().await;
    fixture.calls.set_server_metrics(consensus.engine.server_metrics());
    let mut first = heartbeat_request(1, None);
    first.entries = vec![Entry::new_normal(log_id(0), Proposal(Bytes::new()))];
    let commit_point = stream::once(async {
        tokio::time::sleep(SHORT_DELAY).await;
        heartbeat_request(1, Some(log_id(0)))
    });
    let requests = Box::pin(stream::iter([first]).chain(commit_point));
    let begun = SendTime::now(1);
    let follower = async {
        let received = fixture.received.recv().await.unwrap();
        tokio::time::sleep(2 * SHORT_DELAY).await;
        let last = Some(wire::log_id(&log_id(0)));
        received.reply.send(Outcome::Flushed(v1::Flushed { last })).unwrap();
    };
    let mut responses = fixture.entries.stream_append(requests, rpc_options()).await.unwrap();
    let (reply, ()) = timeout(TEST_TIMEOUT, async { tokio::join!(responses.next(), follower) })
        .await
        .expect("the response must not wait for a later response");
    assert_eq!(reply.unwrap().unwrap(), Ok(Some(log_id(0))));
    let accepted = fixture.calls.quorum.accepted.lock()[&ServerId::from(2)];
    assert!(accepted >= begun && accepted.at < begun.at + SHORT_DELAY, "{accepted:?}, {begun:?}");
    tokio::time::resume();
    consensus.shutdown().await;
}

/// openraft applies no timeout of its own.
#[tokio::test(start_paused = true)]
async fn heartbeat_to_silent_peer_times_out() {
    let mut fixture = HeartbeatFixture::new().await;
    fixture.wait_for_stream_reuse().await;
    let unanswered = fixture.leader.append_entries(heartbeat_request(1, None), rpc_options());
    let result = timeout(2 * rpc_options().hard_ttl(), unanswered).await;
    assert!(matches!(result, Ok(Err(_))), "{result:?}");
}

#[test]
fn only_the_previous_terms_leader_authorizes_a_transfer() {
    let leader = ServerId::from(1);
    let authorization = |own: Vote, leadership_transfer| {
        let vote = Some(wire::vote(&Vote::new(5, ServerId::from(2))));
        let request = v1::VoteRequest { vote, leadership_transfer, ..<_>::default() };
        wire::to_vote_request(request, own).unwrap().leadership_transfer_from
    };
    let previous = Vote::new_committed(4, leader);
    assert_eq!(authorization(previous, true), Some(previous));
    assert_eq!(authorization(previous, false), None);
    for own in
        [Vote::new_committed(3, leader), Vote::new_committed(5, leader), Vote::new(4, leader)]
    {
        assert_eq!(authorization(own, true), None, "{own}");
    }
}

/// With a raised `limits.kv_max_value_size`, one entry can take many seconds on a slow link.
#[tokio::test(start_paused = true)]
async fn large_entry_gets_longer_timeout() {
    let mut fixture = HeartbeatFixture::new().await;
    let mut request = heartbeat_request(1, None);
    request.entries = vec![Entry::new_normal(log_id(0), Proposal(vec![7_u8; 3 << 20].into()))];
    let requests = stream::iter([request]);
    let mut responses = fixture.entries.stream_append(requests, rpc_options()).await.unwrap();
    let follower = async {
        let received = fixture.received.recv().await.unwrap();
        tokio::time::sleep(Duration::from_secs(3)).await;
        received.reply.send(flushed_outcome()).unwrap();
    };
    let (reply, ()) = tokio::join!(responses.next(), follower);
    assert_eq!(reply.unwrap().unwrap(), Ok(None));
}

/// Append requests that carry only a commit index are rate-limited. Each costs as much as a write,
/// and delays the next write.
#[tokio::test(start_paused = true)]
async fn rate_limits_commit_only_requests_unless_follower_waits() {
    const COMMIT_COUNT: u64 = 20;
    let mut fixture = HeartbeatFixture::new().await;
    for (awaited, expected_count) in
        [(0, 2..COMMIT_COUNT / 2 + 1), (COMMIT_COUNT, COMMIT_COUNT..COMMIT_COUNT + 1)]
    {
        fixture.calls.awaited.send_replace(awaited);
        let commits = stream::iter(1..=COMMIT_COUNT).then(|index| async move {
            tokio::time::sleep(Duration::from_millis(1)).await;
            AppendEntriesRequest {
                leader_commit: Some(log_id(index)),
                ..heartbeat_request(1, None)
            }
        });
        let mut responses =
            fixture.entries.stream_append(Box::pin(commits), rpc_options()).await.unwrap();
        let mut sent_commits = Vec::new();
        let follower = async {
            while let Some(received) = fixture.received.recv().await {
                sent_commits.extend(received.committed);
                received.reply.send(flushed_outcome()).unwrap();
            }
        };
        let leader = async { while responses.next().await.is_some() {} };
        tokio::select! {
            () = follower => {}
            () = leader => {}
        }
        assert_eq!(sent_commits.last(), Some(&COMMIT_COUNT), "the last commit index must be sent");
        assert!(expected_count.contains(&(sent_commits.len() as u64)), "{sent_commits:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn consecutive_writes_need_no_commit_only_requests() {
    const WRITE_COUNT: u64 = 20;
    let mut fixture = HeartbeatFixture::new().await;
    let with_commit = |index| AppendEntriesRequest {
        leader_commit: Some(log_id(index)),
        ..heartbeat_request(1, None)
    };
    let requests = (1..=WRITE_COUNT).flat_map(move |index| {
        let entries = vec![Entry::new_normal(log_id(index), Proposal(Bytes::new()))];
        [AppendEntriesRequest { entries, ..with_commit(index - 1) }, with_commit(index)]
    });
    let requests = stream::iter(requests).then(|request| async move {
        tokio::time::sleep(Duration::from_millis(1)).await;
        request
    });
    let mut responses =
        fixture.entries.stream_append(Box::pin(requests), rpc_options()).await.unwrap();
    let mut sent_commits = Vec::new();
    let follower = async {
        while let Some(received) = fixture.received.recv().await {
            sent_commits.extend(received.committed);
            received.reply.send(flushed_outcome()).unwrap();
        }
    };
    let leader = async { while responses.next().await.is_some() {} };
    tokio::select! {
        () = follower => {}
        () = leader => {}
    }
    assert_eq!(sent_commits.last(), Some(&WRITE_COUNT), "the last commit index must be sent");
    // Only the first and the last write are followed by a commit-only request.
    assert!(sent_commits.len() as u64 <= WRITE_COUNT + 2, "{sent_commits:?}");
}

/// While a leader's lease may be valid, this server must not request votes. A granted pre-vote must
/// be ignored during that time, because openraft would start a new term.
#[tokio::test(start_paused = true)]
async fn ignores_granted_pre_vote_during_leader_lease() {
    let mut fixture = HeartbeatFixture::new().await;
    let request = VoteRequest::<TypeConfig>::new(Vote::new(2, ServerId::from(1)), None);
    let response = fixture.entries.pre_vote(request.clone(), rpc_options()).await.unwrap();
    assert!(response.vote_granted);
    fixture.calls.promise.renew();
    let response = fixture.entries.pre_vote(request, rpc_options()).await.unwrap();
    assert!(!response.vote_granted);
}

async fn start_follower(data_dir: &Path) -> Consensus {
    let waiting = RaftSettings { bootstrap_expect: 0, ..test_settings(Some(data_dir)) };
    Consensus::start(waiting, Arc::default()).await.unwrap()
}

fn log_id(index: u64) -> LogId {
    LogId { leader_id: CommittedLeaderId::new(1), index }
}

#[tokio::test]
async fn heartbeat_response_does_not_wait_for_disk() {
    let directory = tempfile::tempdir().unwrap();
    let consensus = start_follower(directory.path()).await;
    let handler = consensus.raft_service().heartbeat_handler();
    let bytes = Bytes::from(vec![7_u8; 4 << 20]);
    // Repeat, because the disk write may occasionally finish before the heartbeat.
    let replied = async {
        for index in 0_u64.. {
            let previous = index.checked_sub(1).map(log_id);
            let mut request = heartbeat_request(1, previous);
            request.entries = vec![Entry::new_normal(log_id(index), Proposal(bytes.clone()))];
            let beat = wire::append_request(&heartbeat_request(1, previous)).unwrap();
            tokio::select! {
                biased;
                written = consensus.engine.append_entries(request) => {
                    assert!(written.unwrap().is_ok());
                }
                reply = handler.handle(beat) => return assert_eq!(reply.unwrap(), Ok(previous)),
            }
        }
    };
    timeout(TEST_TIMEOUT, replied)
        .await
        .expect("no heartbeat response arrived before its entry was durable");
    consensus.shutdown().await;
}

#[tokio::test]
async fn rejects_heartbeat_with_old_term_or_unknown_entry() {
    let directory = tempfile::tempdir().unwrap();
    let consensus = start_follower(directory.path()).await;
    let handler = consensus.raft_service().heartbeat_handler();
    let reply = async |term, previous| {
        let beat = wire::append_request(&heartbeat_request(term, previous)).unwrap();
        handler.handle(beat).await.unwrap()
    };
    assert_eq!(reply(2, None).await, Ok(None));
    let vote = Vote::new_committed(2, ServerId::from(1));
    assert_eq!(reply(1, None).await, Err(AppendError::HigherVote(vote)));
    let lacking = reply(2, Some(log_id(5))).await;
    assert!(matches!(lacking, Err(AppendError::Conflict { log_id: at, .. }) if at == log_id(5)));
    consensus.shutdown().await;
}
