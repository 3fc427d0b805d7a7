//! Replication to one peer over a bidirectional stream. Responses arrive in request order.
//!
//! The commit index is normally sent with the next entries. A commit-only request costs as much CPU
//! as a request with entries, and competes with the client's next write. Commit-only requests are
//! therefore rate-limited, unless a follower is waiting for the index.

use std::{collections::VecDeque, io, net::SocketAddr, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    Stream, StreamExt,
    stream::{self, Fuse},
};
use lictor_api::server::v1;
use lictor_transport::connections::Connections;
use openraft::{
    base::BoxStream,
    errors::{NetworkError, RPCError},
    raft::{AppendEntriesRequest, AppendResult},
};
use tokio::{
    sync::{mpsc, watch},
    time::{self, Instant, Sleep},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::{PeerClient, RpcResult, SharedPeerState};
use crate::{
    log_store::MAX_REPLICATED_BYTES,
    quorum::SendTime,
    types::{ServerId, TypeConfig},
};

/// Capacity of the queue between openraft and the connection.
const MAX_QUEUED_REQUESTS: usize = 1;
/// Minimum time between any request with a new commit index and the next commit-only request.
const COMMIT_INDEX_SEND_INTERVAL: Duration = Duration::from_millis(5);
/// Lower limit for the response timeout.
const MIN_RESPONSE_TIMEOUT: Duration = Duration::from_millis(1500);

/// Responses of a peer, in the order of the requests.
pub(super) type Responses<'a> = BoxStream<'a, RpcResult<AppendResult<TypeConfig>>>;

/// Sends openraft's requests to a peer. The call starts when the first response is polled.
///
/// INVARIANT: the responses end soon after the requests, even if the peer is silent. openraft polls
/// a cancelled stream to its end.
pub(super) fn stream<S>(peer: &PeerClient, input: S, soft_ttl: Duration) -> Responses<'_>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    let responses = stream::once(async move {
        open_append_stream(peer, input, soft_ttl).await.unwrap_or_else(|error| {
            let response: Responses<'_> = Box::pin(stream::once(async { Err(error) }));
            response
        })
    });
    Box::pin(responses.flatten())
}

/// Waits for the first append request, then opens the stream. openraft delays that request after
/// errors, so reconnects follow openraft's backoff.
async fn open_append_stream<S>(
    peer: &PeerClient,
    mut input: S,
    soft_ttl: Duration,
) -> RpcResult<Responses<'static>>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    let Some(first) = input.next().await else { return Ok(Box::pin(stream::empty())) };
    let (address, connection) = peer.connect().await?;
    // End the stream in order before its connection expires. openraft then opens the next one.
    let input = input.take_until(connection.replaced());
    let mut client = peer.client_for_connection(connection);
    let (term, input) = (first.vote.leader_id.term, MergedAppendRequests::new(&first, input));
    let first = peer.calls.advertised.encode(&first)?;
    let (queue, queued) = mpsc::channel(MAX_QUEUED_REQUESTS);
    let response_timeout = soft_ttl.max(MIN_RESPONSE_TIMEOUT);
    let pending = PendingRequest::for_request(&first, term, response_timeout);
    let requests = stream::once(async { first }).chain(ReceiverStream::new(queued));
    let responses = peer.await_response(address, response_timeout, client.append(requests)).await?;
    let append = AppendStreamState {
        input: Some((input, queue)),
        responses,
        calls: peer.calls.clone(),
        peer: peer.id,
        deadline: Instant::now() + pending.timeout,
        pending: VecDeque::from([pending]),
        response_timeout,
        address,
        connections: peer.peers.connections.clone(),
    };
    Ok(Box::pin(stream::unfold(Some(append), next_response)))
}

/// Wraps openraft's stream of append requests. Merges consecutive requests that carry only a new
/// commit index and no entries.
struct MergedAppendRequests<S> {
    engine: Fuse<S>,
    /// An append request that carries only a new commit index. It is delayed until the rate limit
    /// allows it or a newer request replaces it.
    held: Option<AppendEntriesRequest<TypeConfig>>,
    /// Timer for the rate limit on append requests without entries. The timer is reused, because
    /// creating a timer with the earliest deadline would wake a runtime thread.
    pause: Pin<Box<Sleep>>,
    /// The last commit index sent to the peer.
    sent_commit: u64,
}

impl<S> MergedAppendRequests<S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    fn new(first: &AppendEntriesRequest<TypeConfig>, engine: S) -> Self {
        let pause = Box::pin(time::sleep(Duration::ZERO));
        Self { engine: engine.fuse(), held: None, pause, sent_commit: commit_index(first) }
    }

    /// Returns the next request to send, or `None` at the end of the stream. `awaited` is the
    /// highest index that a follower is waiting for.
    ///
    /// # Cancel safety
    /// Cancel-safe: no request is lost.
    async fn next(
        &mut self,
        awaited: &watch::Sender<u64>,
    ) -> Option<AppendEntriesRequest<TypeConfig>> {
        let request = loop {
            tokio::select! {
                biased;
                () = wait_until_commit_is_due(self.pause.as_mut(), self.sent_commit, awaited), if self.held.is_some() => {
                    self.pause.as_mut().reset(Instant::now() + COMMIT_INDEX_SEND_INTERVAL);
                    break self.held.take()?;
                }
                request = self.engine.next() => match request {
                    Some(request) if request.entries.is_empty() => self.held = Some(request),
                    Some(request) => {
                        self.held = None;
                        // During a series of writes, each request carries the commit index of the
                        // previous write. The series then needs no commit-only requests.
                        if commit_index(&request) > self.sent_commit {
                            self.pause.as_mut().reset(Instant::now() + COMMIT_INDEX_SEND_INTERVAL);
                        }
                        break request;
                    }
                    None => break self.held.take()?,
                },
            }
        };
        self.sent_commit = commit_index(&request);
        Some(request)
    }
}

fn commit_index(request: &AppendEntriesRequest<TypeConfig>) -> u64 {
    request.leader_commit.as_ref().map_or(0, |committed| committed.index)
}

/// Waits until a new commit index should be sent to a follower. That is when the `pause` timer
/// expires, or when a follower is waiting for an index above `sent_commit`.
async fn wait_until_commit_is_due(
    pause: Pin<&mut Sleep>,
    sent_commit: u64,
    awaited: &watch::Sender<u64>,
) {
    if pause.deadline() <= Instant::now() {
        return;
    }
    let mut awaited = awaited.subscribe();
    tokio::select! {
        () = pause => {}
        Ok(_) = awaited.wait_for(|awaited| *awaited > sent_commit) => {}
    }
}

/// Both directions of an append stream.
///
/// INVARIANT: only this stream polls openraft for requests. The HTTP/2 connection must not, because
/// it can outlive the stream until it detects a dead peer. It would then hold requests that the
/// next stream, on a new connection, is waiting for.
struct AppendStreamState<S> {
    /// openraft's requests and the queue to the connection; `None` after the last request.
    input: Option<(MergedAppendRequests<S>, mpsc::Sender<v1::AppendRequest>)>,
    responses: Streaming<v1::AppendResponse>,
    calls: Arc<SharedPeerState>,
    peer: ServerId,
    pending: VecDeque<PendingRequest>,
    response_timeout: Duration,
    /// Deadline for the next response, or for the end of the stream after the last request.
    deadline: Instant,
    address: SocketAddr,
    connections: Arc<Connections>,
}

/// A request that is waiting for its response.
struct PendingRequest {
    sent: SendTime,
    /// Time allowed between the previous response and this response.
    timeout: Duration,
}

impl PendingRequest {
    /// Records a request that is sent now, with a timeout that grows with its size.
    ///
    /// A single entry can be much larger than a normal batch. With a fixed timeout, it could time
    /// out and be resent forever.
    fn for_request(request: &v1::AppendRequest, term: u64, response_timeout: Duration) -> Self {
        let bytes: usize = request.entries.iter().map(Bytes::len).sum();
        let parts = u32::try_from(bytes / MAX_REPLICATED_BYTES).unwrap_or(u32::MAX);
        Self { sent: SendTime::now(term), timeout: response_timeout.saturating_mul(parts.max(1)) }
    }
}

type NextResponse<S> = Option<(RpcResult<AppendResult<TypeConfig>>, Option<AppendStreamState<S>>)>;

/// Forwards openraft's append requests to the peer until a response arrives, and returns that
/// response. An idle stream has no timeout.
async fn next_response<S>(append: Option<AppendStreamState<S>>) -> NextResponse<S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    let mut this = append?;
    loop {
        tokio::select! {
            message = this.responses.message() => return match message {
                Ok(Some(message)) => {
                    let Some(request) = this.pending.pop_front() else {
                        return Some((Err(drop_connection_with_error(&this, "a response without a request")), None));
                    };
                    let limit = this.pending.front().map_or(this.response_timeout, |next| next.timeout);
                    this.deadline = Instant::now() + limit;
                    let result = this.calls.handle_append_response(this.peer, request.sent, message);
                    let keep_open = matches!(result, Ok(Ok(_)));
                    Some((result, keep_open.then_some(this)))
                }
                Ok(None) => None,
                Err(status) => Some((Err(drop_connection_with_error(&this, status)), None)),
            },
            () = time::sleep_until(this.deadline), if !this.pending.is_empty() || this.input.is_none() => {
                let silence = io::Error::new(io::ErrorKind::TimedOut, "response timed out");
                return Some((Err(drop_connection_with_error(&this, silence)), None));
            }
            forwarded = forward_request(&mut this.input, &this.calls, this.response_timeout),
                if this.input.is_some() => match forwarded {
                    Some(Ok(pending)) => {
                        if this.pending.is_empty() {
                            this.deadline = Instant::now() + pending.timeout;
                        }
                        this.pending.push_back(pending);
                    }
                    Some(Err(error)) => return Some((Err(error), None)),
                    None => {
                        this.input = None;
                        this.deadline = this.deadline.max(Instant::now() + this.response_timeout);
                    }
                },
        }
    }
}

/// Forwards openraft's next request once the queue has capacity. Returns `None` after the last
/// request.
///
/// # Cancel safety
/// Cancel-safe: no request is lost.
async fn forward_request<S>(
    input: &mut Option<(MergedAppendRequests<S>, mpsc::Sender<v1::AppendRequest>)>,
    calls: &SharedPeerState,
    response_timeout: Duration,
) -> Option<RpcResult<PendingRequest>>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    let (input, queue) = input.as_mut()?;
    let room = queue.reserve().await.ok()?;
    let request = input.next(&calls.awaited).await?;
    let term = request.vote.leader_id.term;
    let forwarded = calls.advertised.encode(&request).map(|request| {
        // Take the timestamp before sending, so that it precedes the request's arrival.
        let pending = PendingRequest::for_request(&request, term, response_timeout);
        room.send(request);
        pending
    });
    Some(forwarded.map_err(Into::into))
}

fn drop_connection_with_error<S>(
    append: &AppendStreamState<S>,
    error: impl Into<Box<dyn std::error::Error + Send + Sync>>,
) -> RPCError<TypeConfig> {
    append.connections.forget(append.address);
    NetworkError::new(&io::Error::other(error)).into()
}
