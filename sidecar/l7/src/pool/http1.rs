//! An HTTP/1.1 client connection that has no task of its own.
//!
//! The request that uses the connection also drives it. Only that request can then produce the
//! response and its body, so both are polled without a waker.
//!
//! hyper never shrinks its buffers. An idle connection frees them by dropping its hyper state.

use std::{
    future::poll_fn,
    mem,
    pin::{Pin, pin},
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, Waker, ready},
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{Request, Response};
use hyper::{
    body::{Body, Frame, Incoming},
    client::conn::http1::{Builder, Connection, SendRequest},
};
use hyper_util::rt::TokioIo;
use lictor_api::error::chain;
use lictor_copy::memory_limit;
use lictor_sidecar_base::{
    count::{ConnectionCounter, ConnectionGuard},
    wake_filter::WakeSignal,
};
use tokio::{
    io::{AsyncRead as _, ReadBuf},
    task::coop::unconstrained,
    time::timeout,
};

use super::{
    ConnectionOrigin, HttpPool, LATE_UPLOAD_TIMEOUT, MAX_RESPONSE_HEADER_BYTES, SendError,
    SendResult, UpstreamBody,
};
use crate::{
    broken_body::BrokenBody,
    buffers::ReadLimit,
    headers::LICTOR_PEER,
    http2::send::StallingBody as _,
    request_body::{RequestBody, UploadHandle},
    target::restore_query,
    transport::{Progress, Socket, Transport},
};

const MAX_RESPONSE_HEADERS: usize = 256;
/// Estimated memory of hyper's buffers after a large request and response.
const GROWN_BUFFER_BYTES: usize = 256 << 10;
/// Maximum memory of the grown buffers of all idle connections. A sixty-fourth of the memory limit
/// applies if it is less.
const MAX_IDLE_BUFFER_BYTES: usize = 32 << 20;

static IDLE_GROWN_BUFFERS: ConnectionCounter = ConnectionCounter::new();

pub(super) struct Http1Connection {
    pub(super) origin: ConnectionOrigin,
    state: State,
    pub(super) progress: Arc<Progress>,
    read_signal: Arc<WakeSignal>,
    upload: UploadHandle,
    /// Counts the grown buffers of an idle connection.
    idle_buffers: Option<ConnectionGuard<'static>>,
    is_lictor_peer: bool,
    has_error_status: bool,
}

enum State {
    /// The connection waits for a request, and has no buffers.
    Bare(Transport),
    Active(Box<Active>),
    /// HTTP has ended. The bytes were read after a 101 response.
    Ended(Transport, Bytes),
    Lost,
}

struct Active {
    sender: SendRequest<PacedBody>,
    driver: Connection<TokioIo<Transport>, PacedBody>,
}

/// A request body that pauses until the socket has taken its earlier data.
struct PacedBody {
    body: RequestBody,
    progress: Arc<Progress>,
}

impl Body for PacedBody {
    type Data = Bytes;
    type Error = BrokenBody;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BrokenBody>>> {
        if self.progress.backlog().is_full() {
            ready!(self.body.poll_stalled(cx));
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx)?);
        self.progress.backlog().add(frame.as_ref().and_then(Frame::data_ref).map_or(0, Bytes::len));
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

impl Http1Connection {
    pub(super) fn new(socket: Socket, origin: ConnectionOrigin) -> Box<Self> {
        let transport = Transport::for_http1(socket);
        Box::new(Self {
            origin,
            progress: Arc::clone(&transport.progress),
            read_signal: Arc::clone(transport.read_signal()),
            state: State::Bare(transport),
            upload: UploadHandle::default(),
            idle_buffers: None,
            is_lictor_peer: false,
            has_error_status: false,
        })
    }

    /// Reads and writes as much as possible without blocking.
    pub(super) fn drive(&mut self, cx: &mut Context<'_>) {
        // An error needs no handling here, because hyper passes it to the response or its body.
        if let State::Active(active) = &mut self.state
            && active.driver.poll_without_shutdown(cx).is_ready()
            && let Some((transport, unread)) = self.take_transport()
        {
            self.state = State::Ended(transport, unread);
        }
    }

    fn take_transport(&mut self) -> Option<(Transport, Bytes)> {
        match mem::replace(&mut self.state, State::Lost) {
            State::Bare(transport) => Some((transport, Bytes::new())),
            State::Active(active) => {
                let parts = active.driver.into_parts();
                Some((parts.io.into_inner(), parts.read_buf))
            }
            State::Ended(transport, unread) => Some((transport, unread)),
            State::Lost => None,
        }
    }

    /// Returns whether the connection is open and waits for a request. This needs no system call
    /// unless the socket has become readable.
    pub(super) fn is_idle(&mut self) -> bool {
        let cx = &mut Context::from_waker(Waker::noop());
        self.drive(cx);
        match &mut self.state {
            State::Active(active) => active.sender.is_ready(),
            State::Bare(transport) => {
                Pin::new(transport).poll_read(cx, &mut ReadBuf::new(&mut [0])).is_pending()
            }
            State::Ended(..) | State::Lost => false,
        }
    }

    /// Like [`Self::is_idle`], for a pooled connection. Only its socket can end that state.
    pub(super) fn is_still_idle(&mut self) -> bool {
        let is_open = matches!(self.state, State::Active(_) | State::Bare(_));
        is_open && !self.read_signal.may_be_ready() || self.is_idle()
    }

    pub(super) fn has_upload(&self) -> bool {
        !self.upload.is_empty()
    }

    /// Frees the buffers of an idle connection if they have grown, and too many others have too.
    pub(super) fn limit_idle_buffers(&mut self) {
        self.upload = UploadHandle::default();
        if self.idle_buffers.is_none() && self.progress.has_grown_buffers.load(Relaxed) {
            let limit = MAX_IDLE_BUFFER_BYTES.min(memory_limit() / 64) / GROWN_BUFFER_BYTES;
            self.idle_buffers = IDLE_GROWN_BUFFERS.add(limit);
            if self.idle_buffers.is_none() {
                self.free_buffers();
            }
        }
    }

    /// Frees the buffers of an idle connection.
    pub(super) fn free_buffers(&mut self) {
        self.idle_buffers = None;
        self.progress.has_grown_buffers.store(false, Relaxed);
        if matches!(self.state, State::Active(_))
            && let Some((mut transport, unread)) = self.take_transport()
            && unread.is_empty()
        {
            transport.read_limit = ReadLimit::default();
            self.state = State::Bare(transport);
        }
    }

    /// Gives a bare connection its hyper state. hyper's handshake does no I/O, and never waits.
    fn activate(&mut self) {
        let Some((transport, _)) = self.take_transport() else { return };
        let handshake = Builder::new()
            .max_buf_size(MAX_RESPONSE_HEADER_BYTES)
            .max_headers(MAX_RESPONSE_HEADERS)
            .allow_obsolete_multiline_headers_in_responses(true)
            .allow_spaces_after_header_name_in_responses(true)
            .handshake(TokioIo::new(transport));
        if let Some(Ok((sender, driver))) = handshake.now_or_never() {
            self.state = State::Active(Box::new(Active { sender, driver }));
        }
    }

    /// Passes a request to hyper. Returns `None` if the connection has closed.
    fn queue(
        &mut self,
        request: Request<RequestBody>,
    ) -> Option<impl Future<Output = hyper::Result<Response<Incoming>>> + use<>> {
        if matches!(self.state, State::Bare(_)) {
            self.activate();
        }
        let State::Active(active) = &mut self.state else { return None };
        (self.upload, self.idle_buffers) = (request.body().handle().clone(), None);
        self.progress.begin_request(!request.body().is_end_stream(), restore_query(&request));
        let request = request.map(|body| PacedBody { body, progress: Arc::clone(&self.progress) });
        // Exempt the response from tokio's cooperative scheduling, which needs a real waker.
        Some(unconstrained(active.sender.send_request(request)))
    }

    pub(super) fn send(
        mut self: Box<Self>,
        request: Request<RequestBody>,
    ) -> impl Future<Output = SendResult> {
        let response = self.queue(request);
        async move {
            let response = pin!(response);
            let Some(response) = response.as_pin_mut() else {
                let reason = "connection closed".to_owned();
                return Err(SendError { is_unreached: true, reason });
            };
            let reason = match self.wait_for_response(response).await {
                Ok(mut response) => {
                    self.is_lictor_peer |= response.headers_mut().remove(LICTOR_PEER).is_some();
                    self.has_error_status = response.status().as_u16() >= 400;
                    return Ok(response.map(|body| UpstreamBody::from_http1(body, self)));
                }
                Err(error) => chain(&error),
            };
            let is_lictor_peer = self.is_lictor_peer;
            let confirming = self
                .take_transport()
                .map(|(transport, _)| Box::pin(transport.confirm_unreached(is_lictor_peer)));
            let is_unreached = match confirming {
                Some(confirming) => confirming.await,
                None => false,
            };
            Err(SendError { is_unreached, reason })
        }
    }

    fn wait_for_response<F: Future>(
        &mut self,
        mut response: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        let mut is_first_poll = true;
        poll_fn(move |cx| {
            let without_waker = &mut Context::from_waker(Waker::noop());
            // hyper leaves its waker in the response body, so taking the first frame would wake this
            // task for nothing. Only an upload needs that waker, because a pending body drives the
            // connection again.
            if !mem::take(&mut is_first_poll) && !self.has_upload() {
                self.drive(without_waker);
                if let Poll::Ready(result) = response.as_mut().poll(without_waker) {
                    return Poll::Ready(result);
                }
            }
            self.drive(cx);
            response.as_mut().poll(without_waker)
        })
    }

    /// Returns the socket, and the bytes that were read after a 101 response.
    pub(super) fn into_upgraded(mut self) -> Option<(Socket, Bytes)> {
        self.take_transport().map(|(transport, unread)| (transport.into_socket(), unread))
    }

    /// Pools the connection after its response has ended. If the request is still being sent, a
    /// task finishes it.
    pub(super) fn release(mut self: Box<Self>) {
        // hyper can need two rounds: one to finish the exchange, and one to ask for a request.
        if self.is_idle() || self.is_idle() {
            return HttpPool::keep(self);
        }
        if !matches!(self.state, State::Active(_)) || self.has_error_status {
            return;
        }
        let connections = self.origin.drain.connections.clone();
        connections.spawn(async move {
            let finished = poll_fn(|cx| {
                self.drive(cx);
                match (self.upload.check_stall(cx), &mut self.state) {
                    (Ok(()), State::Active(active)) => {
                        active.sender.poll_ready(cx).map(|it| it.is_ok())
                    }
                    _ => Poll::Ready(false),
                }
            });
            if timeout(LATE_UPLOAD_TIMEOUT, finished).await == Ok(true) {
                HttpPool::keep(self);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{Weak, atomic::AtomicUsize},
        task::Wake,
        time::Duration,
    };

    use lictor_sidecar_base::drain::Drain;
    use tokio::{
        io::AsyncWriteExt as _,
        net::{TcpListener, TcpStream},
    };

    use super::*;
    use crate::{incoming::IncomingBody, request_body::ClientBody};

    #[derive(Default)]
    struct WakeCounter(AtomicUsize);

    impl Wake for WakeCounter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    async fn connect() -> (Box<Http1Connection>, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let socket = Socket::Application(TcpStream::connect(address).await.unwrap());
        let (generation, drain) = (Arc::new(()), Drain::default());
        let origin = ConnectionOrigin { address, generation, pool: Weak::new(), drain };
        (Http1Connection::new(socket, origin), listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn pooled_connection_notices_its_close() {
        for has_buffers in [false, true] {
            let (mut connection, application) = connect().await;
            if has_buffers {
                connection.activate();
            }
            assert!(connection.is_idle() && connection.is_still_idle());
            drop(application);
            let closing = async {
                while connection.is_still_idle() {
                    tokio::task::yield_now().await;
                }
            };
            timeout(Duration::from_secs(20), closing).await.unwrap();
        }
    }

    #[tokio::test]
    async fn reading_a_short_response_does_not_wake_the_task() {
        let (connection, mut application) = connect().await;
        let upload = ClientBody::new(IncomingBody::Ended, || unreachable!());
        let mut sending = pin!(connection.send(Request::new(upload.begin_attempt().unwrap())));

        let wakes = Arc::new(WakeCounter::default());
        let waker = Waker::from(Arc::clone(&wakes));
        let cx = &mut Context::from_waker(&waker);
        assert!(sending.as_mut().poll(cx).is_pending());
        application.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await.unwrap();
        let receiving = async {
            loop {
                tokio::task::yield_now().await;
                if let Poll::Ready(response) = sending.as_mut().poll(cx) {
                    return response.unwrap();
                }
            }
        };
        let mut body = timeout(Duration::from_secs(20), receiving).await.unwrap().into_body();

        let earlier_wakes = wakes.0.load(Relaxed);
        assert!(matches!(body.poll_frame(cx), Poll::Ready(Some(Ok(_)))));
        assert_eq!(wakes.0.load(Relaxed), earlier_wakes);
    }
}
