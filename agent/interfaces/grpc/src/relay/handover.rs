//! Moves a relayed `Watch` stream to a new connection before a certificate ends its current one.
//!
//! The sidecar keeps its stream, and only receives another whole configuration.

use std::{future::pending, time::Duration};

use futures_util::{StreamExt as _, future::BoxFuture, stream};
use lictor_api::mesh::{
    CLUSTER_ID,
    v1::{WatchRequest, WatchResponse, mesh_client::MeshClient},
};
use lictor_transport::MAX_REQUEST_BYTES;
use tokio::time::timeout;
use tonic::{Extensions, Request, Response, Status, Streaming, metadata::MetadataMap};

use super::Relay;
use crate::ResponseStream;

/// Timeout for opening the next stream. The current stream is not read during this time, so the
/// next configuration cannot be older than the last one.
const REOPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// A sidecar's request, as it is forwarded.
struct Subscription {
    relay: Relay,
    metadata: MetadataMap,
    request: WatchRequest,
}

/// A server's response to a [`Subscription`].
struct ServerStream {
    metadata: MetadataMap,
    updates: Streaming<WatchResponse>,
    /// Completes when the stream's connection has a replacement.
    replaced: BoxFuture<'static, ()>,
}

/// Opens a `Watch` stream that outlasts the certificates of this agent and of the servers.
pub(super) async fn watch(
    relay: &Relay,
    request: Request<WatchRequest>,
) -> Result<Response<ResponseStream<WatchResponse>>, Status> {
    let (metadata, _, request) = request.into_parts();
    let subscription = Subscription { relay: relay.clone(), metadata, request };
    let first = subscription.open().await?;
    let metadata = first.metadata.clone();
    let updates = stream::unfold((subscription, first), |(subscription, mut current)| async move {
        let update = subscription.next_update(&mut current).await?;
        Some((update, (subscription, current)))
    });
    Ok(Response::from_parts(metadata, updates.boxed(), Extensions::default()))
}

impl Subscription {
    fn open(&self) -> BoxFuture<'_, Result<ServerStream, Status>> {
        Box::pin(async move {
            let connection = self.relay.connect().await?;
            let replaced = connection.replaced();
            let mut client =
                MeshClient::new(connection).max_decoding_message_size(MAX_REQUEST_BYTES);
            let mut request = Request::new(self.request.clone());
            *request.metadata_mut() = self.metadata.clone();
            let (metadata, updates, _) = client.watch(request).await?.into_parts();
            Ok(ServerStream { metadata, updates, replaced })
        })
    }

    async fn next_update(
        &self,
        current: &mut ServerStream,
    ) -> Option<Result<WatchResponse, Status>> {
        loop {
            tokio::select! {
                update = current.updates.next() => return update,
                () = &mut current.replaced => {}
            }
            match timeout(REOPEN_TIMEOUT, self.open()).await {
                Ok(Ok(next))
                    if next.metadata.get(CLUSTER_ID) == current.metadata.get(CLUSTER_ID) =>
                {
                    *current = next;
                }
                // The sidecar reconnects when the current stream ends.
                _ => current.replaced = Box::pin(pending()),
            }
        }
    }
}
