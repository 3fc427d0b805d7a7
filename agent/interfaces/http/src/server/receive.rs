//! Receives request bodies within the shared budget, then dispatches the requests.

use std::{net::IpAddr, sync::Arc};

use bytes::Bytes;
use futures_util::stream;
use http::{Method, header::EXPECT, request::Parts};
use http_body_util::{Either, Full, StreamBody};
use hyper::body::{Body as _, Frame, Incoming};
use lictor_api::{
    traffic::{MAX_REPORT_BYTES, REPORT_PATH},
    types::{kv::MAX_VALUE_BYTES, peering::MAX_PEER_MESSAGE_BYTES},
};
use lictor_core::acl::Access;
use lictor_telemetry::audit::{Event, note};
use tokio::sync::SemaphorePermit;
use tonic::{Status, codegen::Service, service::Routes};

use super::{MAX_XDS_REQUEST_BYTES, Server, XDS_SERVICE};
use crate::{
    Context, HttpError, Peer, Request, Response, audit,
    body::{self, Reservation, SizeLimits},
    connection::Body,
    routes::{Route, RouteMatch},
};

/// The resource that a request holds until it has been handled: either the permit to upload a
/// snapshot archive, or the memory reserved for its body.
type BodyReservation<'a> = (Option<SemaphorePermit<'a>>, Option<Reservation<'a>>);

/// Returns the address under which a client's bodies count against the budget.
fn budget_address(peer: Peer) -> Option<IpAddr> {
    match peer {
        Peer::Tcp(address) => Some(address.ip()),
        Peer::Unix | Peer::Forwarded { .. } => None,
    }
}

impl Server {
    /// Drains an unneeded request body in the background.
    pub(super) fn discard(&self, incoming: Incoming) {
        let shutdown = self.shutdown.clone();
        self.connections.spawn(async move {
            shutdown.run_until_cancelled(body::discard(incoming)).await;
        });
    }

    /// Receives the request body, then dispatches the request.
    pub(super) async fn handle_with_body(
        &self,
        request: http::Request<Incoming>,
        found: RouteMatch,
        peer: Peer,
    ) -> Response {
        let will_send_body = will_send_body(&request);
        let (head, mut incoming) = request.into_parts();
        match self.receive(head, &mut incoming, found.route(), peer).await {
            Ok((request, _held)) => {
                drop(incoming);
                self.handle(found, request).await
            }
            Err(error) => {
                if will_send_body {
                    self.discard(incoming);
                }
                error.into_response()
            }
        }
    }

    /// Receives the body into memory, or into a file for an archive. The caller must hold the
    /// returned reservation until the request has been handled.
    async fn receive(
        &self,
        head: Parts,
        incoming: &mut Incoming,
        route: Option<&Route>,
        peer: Peer,
    ) -> Result<(Request, BodyReservation<'_>), HttpError> {
        if self.uploads_archive(&head, route, peer).await? {
            let held = self.archive_upload.acquire().await.ok();
            let directory = self.agent.config.load().data_dir.clone();
            let archive = body::receive_archive(incoming, directory.as_deref()).await?;
            let mut request = Request::new(head, Bytes::new(), peer)?;
            request.archive = Some(Arc::new(archive));
            return Ok((request, (held, None)));
        }
        let (body, share) = self.receive_body(incoming, peer).await?;
        Ok((Request::new(head, body, peer)?, (None, Some(share))))
    }

    /// Receives a body into memory.
    async fn receive_body(
        &self,
        incoming: &mut Incoming,
        peer: Peer,
    ) -> Result<(Bytes, Reservation<'_>), HttpError> {
        let limit = self.agent.config.load().limits.txn_max_bytes.max(MAX_VALUE_BYTES);
        let size = SizeLimits { limit, tolerated: (limit as u64).saturating_mul(4) };
        self.bodies.receive(budget_address(peer), incoming, size).await
    }

    /// Returns the body of a gRPC stream. It is read only when the service polls it.
    fn stream_body(
        self: Arc<Self>,
        incoming: Incoming,
        peer: Peer,
        limit: usize,
    ) -> tonic::body::Body {
        let address = budget_address(peer);
        let frames =
            stream::try_unfold((self, incoming), move |(server, mut incoming)| async move {
                let received = server.bodies.receive_grpc_messages(address, &mut incoming, limit);
                match received.await {
                    Ok(messages) => Ok(messages.map(|it| (Frame::data(it), (server, incoming)))),
                    Err(error) => Err(Status::resource_exhausted(error.to_string())),
                }
            });
        tonic::body::Body::new(StreamBody::new(frames))
    }

    /// Passes a request to a gRPC service. Its messages are buffered here with the same time and
    /// memory limits as HTTP bodies. The gRPC service itself would accept unlimited concurrent
    /// uploads without a timeout.
    pub(super) async fn call_grpc(
        self: Arc<Self>,
        mut services: Routes,
        request: http::Request<Incoming>,
        peer: Peer,
    ) -> http::Response<Body> {
        let (mut head, mut incoming) = request.into_parts();
        head.extensions.insert(peer);
        head.extensions.insert(self.streams);
        let path = head.uri.path();
        let stream_limit = match path {
            _ if path.split('/').nth(1) == Some(XDS_SERVICE) => Some(MAX_XDS_REQUEST_BYTES),
            REPORT_PATH => Some(MAX_REPORT_BYTES),
            lictor_peering::wire::STREAM_PATH => Some(MAX_PEER_MESSAGE_BYTES),
            _ => None,
        };
        let (body, _share) = if let Some(limit) = stream_limit {
            (self.clone().stream_body(incoming, peer, limit), None)
        } else {
            match self.receive_body(&mut incoming, peer).await {
                Ok((message, share)) => (tonic::body::Body::new(Full::new(message)), Some(share)),
                Err(error) => {
                    let refusal = Status::resource_exhausted(error.to_string());
                    return refusal.into_http::<tonic::body::Body>().map(Either::Right);
                }
            }
        };
        match services.call(http::Request::from_parts(head, body)).await {
            Ok(response) => response.map(Either::Right),
            Err(never) => match never {},
        }
    }

    /// Returns whether the request uploads a snapshot archive.
    ///
    /// # Errors
    /// Fails if the caller may not restore snapshots, so that unauthorized uploads are never
    /// stored.
    async fn uploads_archive(
        &self,
        head: &Parts,
        route: Option<&Route>,
        peer: Peer,
    ) -> Result<bool, HttpError> {
        if head.method != Method::PUT || !route.is_some_and(|route| route.takes_archive) {
            return Ok(false);
        }
        let request = Request::new(head.clone(), Bytes::new(), peer)?;
        let check = async {
            let context = Context::identify(&self.agent, &request).await;
            let result = context.and_then(|it| it.authorize(&Access::Snapshot));
            if let Err(error) = &result {
                note(|it| it.event = Event::Write);
                audit::note_denial(error);
            }
            result.map(|()| true)
        };
        Box::pin(self.agent.audit.scope(audit::begin(&self.agent, &request), check)).await
    }
}

/// Returns whether the client will send body data regardless of the response.
pub(super) fn will_send_body(request: &http::Request<Incoming>) -> bool {
    // With `Expect: 100-continue`, the client only sends the body once the server starts reading
    // it.
    !request.body().is_end_stream() && !request.headers().contains_key(EXPECT)
}
