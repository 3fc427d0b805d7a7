//! Serves an HTTP/2 connection with h2. Each stream has a task of its own.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{Arc, atomic::Ordering::SeqCst},
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use h2::{Reason, server::SendResponse};
use http::{Response, StatusCode, response::Parts};
use hyper::body::Body as _;
use lictor_api::error::chain;
use lictor_copy::OpenConnectionGuard;
use lictor_sidecar_base::outcome::{Outcome, Side};

use super::{Command, HttpServer, PendingResponse, socket::ClientSocket};
use crate::{
    exchange::ResponseBody,
    grpc::is_grpc,
    headers::{expects_continue, remove_hop_by_hop_headers},
    http2::{
        discard::discard, filter::FrameFilter, path_aliases::PathAliases, send::BodySender,
        server_builder, wakeup::WakingSocket, window::Windows, wrap_socket,
    },
    incoming::IncomingBody,
    record::{ConnectionRecord, RequestRecord},
    request_body::{UploadHandle, UploadProgress},
    session::{Role, Session},
};

/// h2's limit for headers is this multiple of the proxy's. h2's own rejection has no gRPC status,
/// and far larger headers make it close the connection.
const HEADER_LIMIT_FACTOR: usize = 2;

impl<C: ConnectionRecord, R: RequestRecord> HttpServer<'_, C, R> {
    pub(super) async fn serve_http2(&self, socket: &mut ClientSocket<'_>) -> Result<(), Outcome> {
        // h2 keeps its buffers, so the connection takes the memory of two others.
        let _buffers = OpenConnectionGuard::count();
        self.session.is_http2.store(true, SeqCst);
        let dispatcher = self.dispatcher();
        // A calling sidecar has already repaired its paths. Envoy leaves the authority to this side.
        let is_first_hop = self.session.side == Side::Outbound;
        let aliases = is_first_hop.then(Arc::<PathAliases>::default);
        let filter = FrameFilter::for_client_frames(is_first_hop).with_aliases(aliases.clone());
        let builder = server_builder(HEADER_LIMIT_FACTOR * dispatcher.max_header_bytes);
        let mut windows = Windows::default();
        let socket = WakingSocket::new(wrap_socket(socket, filter), &windows.demand);
        let mut handshake = builder.handshake::<_, Bytes>(socket);
        let (mut connection, mut is_closing) = (None, self.session.is_retired.load(SeqCst));
        let ended = self.drive(|command, cx| -> Poll<Result<(), h2::Error>> {
            is_closing |= command == Command::CloseGracefully;
            let connection = match &mut connection {
                Some(connection) => connection,
                None => connection.insert(ready!(Pin::new(&mut handshake).poll(cx))?),
            };
            if std::mem::take(&mut is_closing) {
                connection.graceful_shutdown();
            }
            if self.session.role() == Role::Gateway {
                self.session.connection_waker.get_or_init(|| cx.waker().clone());
                windows.resize_streams(|bytes| connection.set_initial_window_size(bytes).is_ok());
            }
            if let Some(bytes) = windows.resize_connection() {
                connection.set_target_window_size(bytes);
            }
            while let Some((request, responder)) = ready!(connection.poll_accept(cx)?) {
                let (mut head, body) = request.into_parts();
                if let Some(uri) = aliases.as_ref().and_then(|it| it.resolve(&head.uri)) {
                    head.uri = uri;
                }
                // Proxies and gRPC clients handle the reset, and stop sending.
                let discards_upload =
                    is_first_hop && !body.is_end_stream() && !is_grpc(&head.headers);
                let expects_continue = expects_continue(&head);
                let (response, upload) =
                    dispatcher.dispatch(head, IncomingBody::from_http2(body, &windows.demand));
                let stream =
                    Stream { responder, response, upload, expects_continue, discards_upload };
                self.drain.connections.spawn(stream.serve(Arc::clone(self.session)));
            }
            Poll::Ready(Ok(()))
        });
        // HTTP/2 reports an error in its own frames, which a reset could destroy.
        if let Err(error) = ended.await? {
            tracing::debug!(error = %chain(&error), "HTTP/2 connection failed");
        }
        Ok(())
    }
}

/// A request that waits for its response.
struct Stream<R> {
    responder: SendResponse<Bytes>,
    response: PendingResponse<R>,
    upload: UploadHandle,
    expects_continue: bool,
    discards_upload: bool,
}

impl<R: RequestRecord> Stream<R> {
    async fn serve(mut self, session: Arc<Session>) {
        let Some(response) = poll_fn(|cx| self.poll_response(cx)).await else {
            session.canceled_requests.fetch_add(1, SeqCst);
            return;
        };
        let Self { responder, response: handler, upload, discards_upload, .. } = self;
        drop(handler);
        let rest = discards_upload.then_some(upload).and_then(UploadHandle::into_rest);
        let (head, body) = response.into_parts();
        let mut sending = send_head(responder, head, body.is_end_stream()).zip(Some(body));
        // A client may finish its upload before it reads the response.
        let mut discarding = rest.map(|rest| Box::pin(discard(rest)));
        poll_fn(|cx| {
            sending.take_if(|(sender, body)| sender.poll_send(cx, body).is_ready());
            discarding.take_if(|it| it.as_mut().poll(cx).is_ready());
            if sending.is_none() && discarding.is_none() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Returns `None` if the client has canceled the request.
    fn poll_response(&mut self, cx: &mut Context<'_>) -> Poll<Option<Response<ResponseBody<R>>>> {
        if self.responder.poll_reset(cx).is_ready() {
            return Poll::Ready(None);
        }
        if let Poll::Ready(response) = self.response.as_mut().poll(cx) {
            return Poll::Ready(Some(response));
        }
        // The handler finds an eviction when it reads the upload.
        drop(self.upload.check_stall(cx));
        // Ask for the body only when it is needed, so that a rejected request does not send it.
        if self.expects_continue
            && (self.upload.is_empty() || matches!(self.upload.progress(), UploadProgress::Running))
        {
            self.expects_continue = false;
            let mut interim = Response::new(());
            *interim.status_mut() = StatusCode::CONTINUE;
            // This fails only on a closed stream, which the next poll detects.
            drop(self.responder.send_informational(interim));
        }
        Poll::Pending
    }
}

/// Returns `None` if no body follows.
fn send_head(
    mut responder: SendResponse<Bytes>,
    mut head: Parts,
    is_empty: bool,
) -> Option<BodySender> {
    // A route may have added such a header, which HTTP/2 forbids.
    remove_hop_by_hop_headers(&mut head.headers);
    let sent = responder.send_response(Response::from_parts(head, ()), is_empty);
    let stream = sent.inspect_err(|_| responder.send_reset(Reason::INTERNAL_ERROR)).ok()?;
    (!is_empty).then(|| BodySender::new(stream))
}
