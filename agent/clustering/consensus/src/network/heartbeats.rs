//! Sends all heartbeats to a peer over one long-lived stream. Opening a stream costs more than a
//! heartbeat, and consistent reads wait for heartbeats.
//!
//! A heartbeat is abandoned when the next one is due, so responses to abandoned heartbeats may still
//! arrive.
//!
//! INVARIANT: responses arrive in request order, so the last pending response belongs to the newest
//! heartbeat.
//!
//! INVARIANT: responses from a peer that has lost data are never counted. The headers that let the
//! peer detect data loss are sent when the stream opens. That is sufficient, because losing data
//! involves a restart, which closes all streams.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use lictor_api::server::v1;
use lictor_transport::connections::{Connection, Connections};
use openraft::{
    errors::{NetworkError, RPCError},
    raft::{AppendEntriesRequest, AppendError, AppendResult},
};
use tokio::{sync::mpsc, time::Instant};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use uuid::Uuid;

use super::{PeerClient, RpcResult};
use crate::{quorum::SendTime, types::TypeConfig};

/// Capacity of the queue between openraft and the connection.
const MAX_QUEUED_HEARTBEATS: usize = 1;
/// Time without a response after which heartbeats move to a new connection.
const MAX_SILENCE: Duration = Duration::from_millis(1500);

/// The heartbeat state of one peer client.
#[derive(Default)]
pub(super) struct HeartbeatState {
    /// Dedicated heartbeat connections; `None` if this client does not send heartbeats.
    ///
    /// The connection for entries is used until a dedicated connection is open, because a heartbeat
    /// times out faster than a connection opens.
    own: Option<Arc<Connections>>,
    open: Option<HeartbeatStream>,
    /// When the current wait for a response started.
    silent_since: Option<Instant>,
}

/// The peer address, term and cluster ID for which a heartbeat stream was opened. A change to any
/// of them requires a new stream.
#[derive(Clone, Copy, PartialEq, Eq)]
struct HeartbeatStreamKey {
    address: SocketAddr,
    term: u64,
    /// The cluster ID. It is sent in the stream's headers, so a change requires a new stream.
    cluster: Option<Uuid>,
}

/// Both directions of a heartbeat stream.
struct HeartbeatStream {
    /// The parameters with which the stream was opened.
    call: HeartbeatStreamKey,
    /// The dedicated connection, or `None` if the stream shares the connection that replicates log
    /// entries. Such a stream is not reused, so that the next heartbeat does not queue behind
    /// entries.
    own: Option<Connection>,
    queue: mpsc::Sender<v1::AppendRequest>,
    responses: Streaming<v1::AppendResponse>,
    /// Number of heartbeats without a response, including abandoned heartbeats.
    pending: usize,
}

impl PeerClient {
    /// Sends a heartbeat and waits for its response. The caller applies the timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe: a late response is not attributed to the next heartbeat.
    pub(super) async fn heartbeat(
        &mut self,
        heartbeat: &AppendEntriesRequest<TypeConfig>,
    ) -> RpcResult<AppendResult<TypeConfig>> {
        let sent = SendTime::now(heartbeat.vote.leader_id.term);
        let cluster = self.calls.cluster.id();
        let call = HeartbeatStreamKey { address: self.address(), term: sent.term, cluster };
        let request = self.calls.advertised.encode(heartbeat)?;
        self.heartbeats.close_unusable_stream(&call);
        let is_new = self.heartbeats.open.is_none();
        let open = match &mut self.heartbeats.open {
            Some(open) => {
                open.send(request).await?;
                open
            }
            None => {
                let opened = self.open_heartbeats(call, request).await?;
                self.heartbeats.open.insert(opened)
            }
        };
        let result = match open.wait_for_newest_response(&mut self.heartbeats.silent_since).await {
            Ok(response) => self.calls.handle_append_response(self.id, sent, response),
            Err(status) => Err(to_network_error(&status)),
        };
        if !matches!(result, Ok(Ok(_))) {
            // The peer closes the stream after a rejection.
            self.heartbeats.open = None;
        }
        match result {
            // A conflict means that the peer has lost an entry that it acknowledged. openraft
            // assumes that this cannot happen, so report a network error instead.
            //
            // The peer may have acknowledged the entry after this stream was opened. The headers of
            // the next stream will name the entry, and the peer will then detect its data loss and
            // stop.
            Ok(Err(AppendError::Conflict { log_id: entry, .. })) if !is_new => {
                let lost = format!("the peer lacks entry {entry}, which it acknowledged");
                Err(NetworkError::from_string(lost).into())
            }
            result => result,
        }
    }

    /// Opens a stream and sends the first heartbeat.
    async fn open_heartbeats(
        &self,
        call: HeartbeatStreamKey,
        first: v1::AppendRequest,
    ) -> RpcResult<HeartbeatStream> {
        let own = self.heartbeats.own.as_ref();
        let own = own.and_then(|own| own.connected(call.address, &self.peers.datacenter));
        let mut client = match own.clone() {
            Some(connection) => self.client_for_connection(connection),
            None => self.client().await?.1,
        };
        let (queue, queued) = mpsc::channel(MAX_QUEUED_HEARTBEATS);
        let requests = stream::once(async { first }).chain(ReceiverStream::new(queued));
        let responses =
            client.append(requests).await.map_err(|status| to_network_error(&status))?;
        Ok(HeartbeatStream { call, own, queue, responses: responses.into_inner(), pending: 1 })
    }
}

impl HeartbeatState {
    pub(super) fn with_connections(connections: Arc<Connections>) -> Self {
        Self { own: Some(connections), ..Self::default() }
    }

    /// Returns whether this is a heartbeat client.
    pub(super) fn is_enabled(&self) -> bool {
        self.own.is_some()
    }

    /// Closes the stream if it cannot be reused for the next heartbeat.
    fn close_unusable_stream(&mut self, call: &HeartbeatStreamKey) {
        let is_silent = self.silent_since.get_or_insert_with(Instant::now).elapsed() > MAX_SILENCE;
        if is_silent {
            // Drop the connection, because after a partition TCP backoff would delay its recovery
            // by seconds.
            if let Some(own) = &self.own {
                own.forget(call.address);
            }
            self.silent_since = None;
        }
        if is_silent || !self.open.as_ref().is_some_and(|open| open.is_reusable(call)) {
            self.open = None;
        }
    }
}

impl HeartbeatStream {
    fn is_reusable(&self, call: &HeartbeatStreamKey) -> bool {
        self.call == *call
            && self.own.as_ref().is_some_and(|connection| !connection.is_replaced())
            && !self.queue.is_closed()
    }

    /// Sends a heartbeat.
    ///
    /// # Cancel safety
    /// Cancel-safe: the heartbeat is either sent and counted as pending, or neither.
    async fn send(&mut self, heartbeat: v1::AppendRequest) -> RpcResult<()> {
        let sent = self.queue.send(heartbeat).await;
        sent.map_err(|_| to_network_error(&stream_ended_status()))?;
        self.pending += 1;
        Ok(())
    }

    /// Returns the response to the newest heartbeat.
    ///
    /// # Cancel safety
    /// Cancel-safe: every received response is counted.
    async fn wait_for_newest_response(
        &mut self,
        silent_since: &mut Option<Instant>,
    ) -> Result<v1::AppendResponse, Status> {
        loop {
            let response = self.responses.message().await?.ok_or_else(stream_ended_status)?;
            *silent_since = None;
            self.pending = self.pending.saturating_sub(1);
            if self.pending == 0 {
                return Ok(response);
            }
        }
    }
}

fn stream_ended_status() -> Status {
    Status::unavailable("the peer ended the stream")
}

fn to_network_error(status: &Status) -> RPCError<TypeConfig> {
    NetworkError::new(status).into()
}
