//! The service that the dialer of a peering calls. `lictor_peering` authenticates it.

use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use lictor_api::types::peering::{MAX_PEER_MESSAGE_BYTES, PEER_SERVICE};
use lictor_http::server::PeerConnection;
use lictor_node::Agent;
use lictor_peering::wire::{EXCHANGE_SECRET_PATH, STREAM_PATH};
use tonic::{Status, body::Body};

use crate::{
    ResponseStream, check_request_limits,
    framing::{Handler, HttpFuture, request_messages, stream_response},
};

#[derive(Clone)]
pub(super) struct PeerService(pub(super) Arc<Agent>);

impl Handler for PeerService {
    const NAME: &'static str = PEER_SERVICE;

    fn handle(self, request: http::Request<Body>) -> HttpFuture {
        Box::pin(async move {
            Ok(self.call(request).await.map_or_else(Status::into_http, stream_response))
        })
    }
}

impl PeerService {
    async fn call(self, request: http::Request<Body>) -> Result<ResponseStream<Vec<u8>>, Status> {
        let (head, body) = request.into_parts();
        let peers = self.0.peers().filter(|_| head.extensions.get::<PeerConnection>().is_some());
        let peers = peers.ok_or_else(|| {
            Status::permission_denied("peers need the TLS gRPC port and the token's server name")
        })?;
        check_request_limits(&self.0, true)?;
        let mut messages = request_messages(body, MAX_PEER_MESSAGE_BYTES);
        match head.uri.path() {
            STREAM_PATH => peers.accept_stream(messages.boxed()).await,
            EXCHANGE_SECRET_PATH => {
                let request = messages.message().await?.unwrap_or_default();
                Ok(stream::iter([Ok(peers.exchange_secret(request).await?)]).boxed())
            }
            _ => Err(Status::unimplemented("")),
        }
    }
}
