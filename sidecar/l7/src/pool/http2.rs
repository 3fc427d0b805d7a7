//! An HTTP/2 client connection, which concurrent requests share.

use std::{
    future::{pending, poll_fn, ready},
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::future::Either;
use h2::{Reason, client::SendRequest};
use http::{Request, Response};
use hyper::body::Body as _;
use lictor_api::error::chain;
use lictor_sidecar_base::wake_filter::poll_when_woken;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::timeout;

use super::{
    ConnectionOrigin, LATE_UPLOAD_TIMEOUT, MAX_RESPONSE_HEADER_BYTES, SendError, SendResult,
    UpstreamBody,
    liveness::{Liveness, send_ping},
};
use crate::{
    grpc,
    headers::{LICTOR_PEER, remove_illegal_http2_headers},
    http2::{
        MAX_STREAMS, client_builder,
        filter::FrameFilter,
        hpack::exclude_unique_values,
        send::BodySender,
        window::{Demand, Windows},
        wrap_socket,
    },
    incoming::{IncomingBody, peer_reset},
    request_body::RequestBody,
    transport::{Socket, Transport},
};

/// Each running request holds a reference to its connection, and so does the pool.
pub(super) struct Http2Connection {
    pub(super) origin: ConnectionOrigin,
    /// Requests use clones, because a sender takes no request while its last one is queued.
    sender: Mutex<SendRequest<Bytes>>,
    /// Whether the peer has announced that it accepts no further streams.
    is_going_away: AtomicBool,
    /// Whether a request has started since the last call of [`Self::was_used`].
    has_new_request: AtomicBool,
    has_sent: AtomicBool,
    liveness: Arc<Liveness>,
    demand: Arc<Demand>,
}

/// A request on an HTTP/2 connection.
pub(super) struct Http2Stream {
    connection: Arc<Http2Connection>,
    /// The part of the request that has not been sent.
    upload: Option<Box<(BodySender, RequestBody)>>,
}

impl Http2Connection {
    /// Starts the connection, and waits for the peer's first frame. A peer that rejects this proxy
    /// therefore fails here, before a request has been sent.
    pub(super) async fn open(
        socket: Socket,
        origin: ConnectionOrigin,
        greeting_timeout: Duration,
    ) -> io::Result<Arc<Self>> {
        let is_to_sidecar = socket.is_to_sidecar();
        let (transport, first_read) = Transport::for_http2(socket);
        let progress = Arc::clone(&transport.progress);
        let socket = wrap_socket(transport, FrameFilter::for_server_frames());
        let handshake = client_builder(MAX_RESPONSE_HEADER_BYTES).handshake(socket);
        let (sender, mut driver) = handshake.await.map_err(io::Error::other)?;
        let liveness = Arc::<Liveness>::default();
        let (pings, watched) =
            (driver.ping_pong().filter(|_| is_to_sidecar), Arc::clone(&liveness));
        let dead = async move {
            let Some(mut pings) = pings else { return pending().await };
            watched.wait_until_dead(|| progress.check_silence(), || send_ping(&mut pings)).await;
        };
        let mut windows = Windows::default();
        let demand = Arc::clone(&windows.demand);
        let mut driver = poll_fn(move |cx| {
            if let Some(bytes) = windows.resize_connection() {
                driver.set_target_window_size(bytes);
            }
            Pin::new(&mut driver).poll(cx)
        });
        origin.drain.connections.spawn(async move {
            tokio::select! {
                biased;
                // Ignore the driver's error, because the running requests fail with the same error.
                _ = &mut driver => {}
                () = poll_when_woken(dead) => {}
            }
        });
        let no_greeting = |kind| io::Error::new(kind, "the peer did not respond to HTTP/2");
        match timeout(greeting_timeout, first_read).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(no_greeting(io::ErrorKind::UnexpectedEof)),
            Err(_) => return Err(no_greeting(io::ErrorKind::TimedOut)),
        }
        let (is_going_away, has_new_request) = (AtomicBool::new(false), AtomicBool::new(true));
        Ok(Arc::new(Self {
            origin,
            sender: Mutex::new(sender),
            is_going_away,
            has_new_request,
            has_sent: AtomicBool::new(false),
            liveness,
            demand,
        }))
    }

    fn sender(&self) -> MutexGuard<'_, SendRequest<Bytes>> {
        self.sender.lock()
    }

    pub(super) fn is_open(&self) -> bool {
        let ready = self.sender().poll_ready(&mut Context::from_waker(Waker::noop()));
        matches!(ready, Poll::Ready(Ok(())))
            && !self.is_going_away.load(Relaxed)
            && !self.liveness.is_silent()
    }

    /// Returns whether the connection has room for another stream. The caller must hold the pool's
    /// lock until it has cloned the reference.
    pub(super) fn reserve_stream(connection: &Arc<Self>) -> bool {
        let limit = connection.sender().current_max_send_streams().clamp(1, MAX_STREAMS as usize);
        let has_room = Arc::strong_count(connection) <= limit;
        connection.has_new_request.fetch_or(has_room, Relaxed);
        has_room
    }

    /// Returns whether the connection has carried a request since the last call.
    pub(super) fn was_used(connection: &Arc<Self>) -> bool {
        connection.has_new_request.swap(false, Relaxed) || Arc::strong_count(connection) > 1
    }

    pub(super) fn send(
        self: Arc<Self>,
        request: Request<RequestBody>,
    ) -> impl Future<Output = SendResult> {
        let (mut head, body) = request.into_parts();
        remove_illegal_http2_headers(&mut head.headers);
        // The first request adds the names to the HPACK table, so that later ones can refer to them.
        if self.has_sent.load(Relaxed) {
            exclude_unique_values(&mut head.headers);
        } else {
            self.has_sent.store(true, Relaxed);
        }
        let is_grpc = grpc::is_grpc(&head.headers);
        let deadline =
            is_grpc.then(|| Instant::now().checked_add(grpc::request_timeout(&head.headers)?));
        let (mut sender, is_empty) = (self.sender().clone(), body.is_end_stream());
        let sent = sender.send_request(Request::from_parts(head, ()), is_empty);
        let (mut response, upload) = match sent {
            Ok(sent) => sent,
            Err(error) => return Either::Left(ready(Err(self.describe_failure(&error, true)))),
        };
        let upload = (!is_empty).then(|| Box::new((BodySender::new(upload), body)));
        let mut stream = Http2Stream { connection: self, upload };
        Either::Right(async move {
            let response = poll_fn(|cx| {
                stream.drive_upload(cx);
                Pin::new(&mut response).poll(cx)
            });
            let response = match (response.await, deadline) {
                (Ok(mut response), _) => {
                    let marker = response.headers_mut().remove(LICTOR_PEER);
                    stream.connection.liveness.record_response(marker.is_some());
                    response.map(|it| IncomingBody::from_http2(it, &stream.connection.demand))
                }
                (Err(error), Some(deadline)) if peer_reset(&error) == Some(Reason::CANCEL) => {
                    canceled_call_response(deadline)
                }
                (Err(error), _) => return Err(stream.connection.describe_failure(&error, false)),
            };
            Ok(response.map(|body| UpstreamBody::from_http2(body, stream)))
        })
    }

    /// Also retires the connection, unless the failure affects only one stream.
    fn describe_failure(&self, error: &h2::Error, is_unsent: bool) -> SendError {
        // RFC 9113, section 8.7: the peer has not processed such a stream.
        let is_refused = peer_reset(error) == Some(Reason::REFUSED_STREAM)
            || error.is_remote() && error.is_go_away();
        if is_refused || error.is_go_away() || error.is_io() {
            self.is_going_away.store(true, Relaxed);
        }
        let reason = match error.is_go_away() && error.is_remote() {
            true => {
                format!("the peer sent GOAWAY ({:?})", error.reason().unwrap_or(Reason::NO_ERROR))
            }
            false if self.liveness.is_silent() => "no response to an HTTP/2 PING".to_owned(),
            false => chain(error),
        };
        SendError { is_unreached: is_unsent || is_refused, reason }
    }
}

/// Returns the status that a gRPC client derives from the server's cancellation. Servers cancel a
/// call at its deadline.
fn canceled_call_response(deadline: Option<Instant>) -> Response<IncomingBody> {
    let status = match deadline.is_some_and(|deadline| deadline <= Instant::now()) {
        true => grpc::Status::DeadlineExceeded,
        false => grpc::Status::Canceled,
    };
    let mut response = Response::new(IncomingBody::Ended);
    grpc::set_content_type(response.headers_mut());
    grpc::set_status(response.headers_mut(), status, b"the server canceled the call");
    response
}

impl Http2Stream {
    pub(super) fn drive_upload(&mut self, cx: &mut Context<'_>) {
        self.upload.take_if(|upload| {
            let (sender, body) = &mut **upload;
            sender.poll_send(cx, body).is_ready()
        });
    }

    /// Sends the rest of the request in a task, after the response has ended.
    pub(super) fn finish_upload(mut self) {
        self.drive_upload(&mut Context::from_waker(Waker::noop()));
        let Some(upload) = self.upload.as_ref().map(|upload| upload.1.handle().clone()) else {
            return;
        };
        let connections = self.connection.origin.drain.connections.clone();
        connections.spawn(async move {
            let finished = poll_fn(|cx| {
                self.drive_upload(cx);
                let is_over = self.upload.is_none() || upload.check_stall(cx).is_err();
                if is_over { Poll::Ready(()) } else { Poll::Pending }
            });
            // After the timeout, dropping the stream cancels it.
            _ = timeout(LATE_UPLOAD_TIMEOUT, finished).await;
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Weak;

    use lictor_sidecar_base::drain::Drain;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::{TcpListener, TcpStream},
    };

    use super::*;
    use crate::request_body::ClientBody;

    const EMPTY_SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    const HEADERS: u8 = 1;

    async fn next_header_block_length(server: &mut TcpStream) -> usize {
        loop {
            let mut frame = [0; 9];
            server.read_exact(&mut frame).await.unwrap();
            let length = u32::from_be_bytes([0, frame[0], frame[1], frame[2]]) as usize;
            server.read_exact(&mut vec![0; length]).await.unwrap();
            if frame[3] == HEADERS {
                return length;
            }
        }
    }

    #[tokio::test]
    async fn request_ids_do_not_evict_a_repeated_header() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let socket = Socket::Application(TcpStream::connect(address).await.unwrap());
        let (mut server, _) = listener.accept().await.unwrap();
        server.write_all(&EMPTY_SETTINGS).await.unwrap();
        let (generation, drain) = (Arc::new(()), Drain::default());
        let origin = ConnectionOrigin { address, generation, pool: Weak::new(), drain };
        let connection = Http2Connection::open(socket, origin, Duration::from_secs(20)).await;
        let connection = connection.unwrap();
        server.read_exact(&mut [0; 24]).await.unwrap();

        let upload = ClientBody::new(IncomingBody::Ended, || unreachable!());
        for number in 0..80 {
            let request = Request::get("http://api/")
                .header("x-forwarded-client-cert", "a".repeat(2000))
                .header("x-request-id", format!("{number:036}"))
                .body(upload.begin_attempt().unwrap());
            let _response = Arc::clone(&connection).send(request.unwrap());
            let length = next_header_block_length(&mut server).await;
            // Only the ID is spelled out. Its name comes from the table.
            assert!(number == 0 || length < 36, "request {number} has {length} bytes");
        }
    }
}
