//! The connections of a peering's dialer, which a TLS gRPC port recognizes by their server name.
//!
//! INVARIANT: such a connection reaches only the peering service, because it bypasses
//! `verify_incoming`. No other connection reaches that service.

use std::{net::SocketAddr, sync::Arc};

use hyper::body::Incoming;
use lictor_api::types::peering::{PEER_SERVICE, trust_domain_of};
use lictor_runtime::accept::Slot;
use tokio::{io::BufReader, time::Instant};

use super::{FIRST_HEADER_TIMEOUT, FIRST_READ_BYTES, GRPC_GROUP, Server, group::ListenerGroup};
use crate::{HttpError, Peer, connection::Stream, server::respond::RequestPlan};

/// The extension of a request that has arrived on a dialer's connection.
#[derive(Debug, Clone, Copy)]
pub struct PeerConnection;

pub(super) fn is_dialer(group: &ListenerGroup, server_name: Option<&str>) -> bool {
    // An operator's own name can look similar, but a trust domain starts with a UUID.
    let domain = server_name.and_then(trust_domain_of).and_then(|it| it.split_once('.'));
    group.name == GRPC_GROUP && domain.is_some_and(|(id, _)| uuid::Uuid::try_parse(id).is_ok())
}

impl Server {
    pub(super) async fn serve_dialer(
        self: Arc<Self>,
        stream: Box<dyn Stream>,
        address: SocketAddr,
        _slot: Slot,
    ) {
        let plan = |mut request: http::Request<Incoming>| {
            let is_allowed = request.uri().path().split('/').nth(1) == Some(PEER_SERVICE);
            let services = self.grpc.clone().filter(|_| is_allowed).ok_or(HttpError::Blocked)?;
            request.extensions_mut().insert(PeerConnection);
            Ok(RequestPlan::Grpc(services, Box::new(request), Peer::Tcp(address)))
        };
        let stream = BufReader::with_capacity(FIRST_READ_BYTES, stream);
        let deadline = Instant::now() + FIRST_HEADER_TIMEOUT;
        if let Err(error) = self.serve_http2(stream, deadline, &plan).await {
            tracing::debug!(%error, "a peer's connection ended early");
        }
    }
}
