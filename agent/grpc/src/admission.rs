//! Limits the streams of one gRPC service for sidecars, and authenticates their callers.

use std::{net::Ipv4Addr, sync::Arc};

use lictor_api::query::Consistency;
use lictor_http::Peer;
use lictor_node::Agent;
use lictor_runtime::accept::{ConnectionLimiter, Slot};
use lictor_server::Server;
use lictor_transport::listener;
use tonic::{Request, Status};

use super::identity::{self, Requester};

/// Maximum number of concurrent streams of one service.
const MAX_STREAMS: usize = 16_384;
/// Multiplier that turns the per-address connection limit into the per-address limit on
/// streams. A sidecar needs one stream, and a second stream while it switches servers. The limit
/// prevents one pod from using all of the server's streams.
const MAX_STREAMS_PER_CONNECTION: usize = 4;

pub(super) struct Admission {
    agent: Arc<Agent>,
    streams: Arc<ConnectionLimiter>,
}

impl Admission {
    pub(super) fn new(agent: Arc<Agent>) -> Self {
        Self { agent, streams: ConnectionLimiter::with_connection_limits(MAX_STREAMS, 0) }
    }

    /// Authenticates the caller. First waits until this server's state is current, because a
    /// lagging server may not have applied recent token changes.
    pub(super) async fn identify<T>(&self, request: &Request<T>) -> Result<Requester, Status> {
        let fresh = self.server()?.barrier(Consistency::Default).await;
        fresh.map_err(|error| Status::unavailable(error.to_string()))?;
        let peer = request.extensions().get::<Peer>().copied();
        identity::identify(&self.agent, request.metadata(), peer).await
    }

    /// Reserves capacity for one more stream. Fails with `RESOURCE_EXHAUSTED` if the
    /// server's total limit or the limit for the client's address is reached.
    pub(super) fn admit_stream<T>(&self, request: &Request<T>) -> Result<Slot, Status> {
        let address = match request.extensions().get::<Peer>() {
            Some(Peer::Tcp(address)) => address.ip(),
            Some(_) => Ipv4Addr::LOCALHOST.into(),
            // Another agent forwarded the request for one of its local sidecars.
            None => listener::Caller::of(request)?.address.ip(),
        };
        // For both the connection limit and the stream limit, 0 means unlimited. Unlimited
        // connections therefore result in unlimited streams.
        let connections = self.agent.config.load().limits.http_max_conns_per_client;
        self.streams.set_max_per_address(connections.saturating_mul(MAX_STREAMS_PER_CONNECTION));
        let full = || Status::resource_exhausted("too many streams, try again later");
        self.streams.try_take_connection_slot(address).ok_or_else(full)
    }

    pub(super) fn server(&self) -> Result<&Arc<Server>, Status> {
        self.agent.server().ok_or_else(not_a_server)
    }
}

pub(super) fn not_a_server() -> Status {
    Status::unavailable("this agent is not a server")
}
