//! The state that a client connection shares with its requests.

use std::{
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst},
    },
    task::Waker,
    time::Duration,
};

use bytes::Bytes;
use hyper::body::Incoming;
use lictor_copy::Group;
use lictor_sidecar_base::{
    outcome::{Outcome, Side},
    race::BoxFuture,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::{
    buffers::{ReadMemory, WriteBacklog},
    framing::FramingScanner,
    splice::Splice,
    transport::Socket,
};

/// One HTTP connection of a client.
pub struct Session {
    pub side: Side,
    /// Whether the client is outside the mesh, and has connected to a gateway.
    is_public: bool,
    /// Whether only an `appProtocol` makes the port HTTP. Requests then have wider limits, and may
    /// upgrade to any protocol.
    pub is_lenient: bool,
    /// The address that the client connected to.
    pub local_address: SocketAddr,
    pub group: Group,
    started_requests: AtomicU64,
    running_requests: AtomicUsize,
    /// An upload can outlive the response to its request.
    open_uploads: AtomicUsize,
    /// The uploads that have neither ended nor got a response.
    awaited_uploads: AtomicUsize,
    /// Wakes a gateway's HTTP/2 connection, whose uploads end in other tasks.
    pub(crate) connection_waker: OnceLock<Waker>,
    pub(crate) read_memory: ReadMemory,
    /// The HTTP/2 requests that the client has canceled before their response.
    pub(crate) canceled_requests: AtomicU64,
    pub(crate) is_http2: AtomicBool,
    is_closing: AtomicBool,
    /// Whether the next HTTP/1 response is the last one.
    pub(crate) is_retired: AtomicBool,
    pub(crate) close_requested: Notify,
    http1: Mutex<Http1State>,
}

/// The part that this proxy plays for a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Caller,
    Destination,
    Gateway,
}

/// The state of a [`Session`] at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Activity {
    pub started_requests: u64,
    /// The HTTP/2 requests that the client has canceled before their response.
    pub canceled_requests: u64,
    pub has_running_requests: bool,
    /// Whether every running request waits for the rest of its body.
    pub awaits_uploads: bool,
    pub is_http2: bool,
}

/// What the socket, the requests and the responses of an HTTP/1 connection know about each other.
/// hyper stands between them.
#[derive(Default)]
pub(crate) struct Http1State {
    pub(crate) scanner: FramingScanner,
    /// Whether a response has not been written completely.
    pub(crate) is_responding: bool,
    /// Whether a part of the response to the latest request has been written.
    pub(crate) has_responded: bool,
    pub(crate) is_http10: bool,
    /// Whether the socket still holds written bytes, which hyper waits for.
    pub(crate) is_flushing: bool,
    /// Whether a large read or write has grown hyper's buffers.
    pub(crate) has_grown_buffers: bool,
    pub(crate) backlog: WriteBacklog,
    pub(crate) splice: Option<Splice>,
    /// Whether the body of the latest request may be discarded to keep the connection.
    pub(crate) is_body_discardable: bool,
    /// The rest of such a body, after its destination has stopped reading it.
    pub(crate) abandoned_body: Option<Incoming>,
    /// Wakes the connection's task while an upload is open.
    pub(crate) waker: Option<Waker>,
    tunnel: Option<Box<Tunnel>>,
}

/// The destination of a connection that has switched to another protocol.
pub(crate) struct Tunnel {
    pub(crate) socket: Socket,
    /// The bytes that were already read from the socket.
    pub(crate) unread: Bytes,
    /// The idle timeout of the request's route.
    pub(crate) idle_timeout: Option<Duration>,
    pub(crate) revocation: Option<BoxFuture<'static, Outcome>>,
}

/// Counts a request as running until it is dropped.
pub(crate) struct RunningRequest {
    pub(crate) session: Arc<Session>,
    /// The position of the request on its connection, counted from 0.
    pub(crate) number: u64,
}

/// Counts an upload as open until it is dropped.
pub(crate) struct OpenUpload {
    pub(crate) session: Arc<Session>,
    is_awaited: bool,
}

impl Session {
    pub fn new(side: Side, local_address: SocketAddr, group: Group) -> Arc<Self> {
        Self::with_leniency(side, false, local_address, group)
    }

    /// Like [`Self::new`]. See [`Self::is_lenient`].
    pub fn with_leniency(
        side: Side,
        is_lenient: bool,
        local_address: SocketAddr,
        group: Group,
    ) -> Arc<Self> {
        Arc::new(Self { is_lenient, ..Self::with_audience(side, false, local_address, group) })
    }

    /// Returns the session of a gateway's client. Error responses then reveal nothing about the
    /// mesh, and the handler must set `x-forwarded-proto`.
    pub fn public(local_address: SocketAddr, group: Group) -> Arc<Self> {
        Arc::new(Self::with_audience(Side::Outbound, true, local_address, group))
    }

    fn with_audience(side: Side, is_public: bool, local_address: SocketAddr, group: Group) -> Self {
        Self {
            side,
            is_public,
            is_lenient: false,
            canceled_requests: AtomicU64::new(0),
            is_http2: AtomicBool::new(false),
            local_address,
            group,
            started_requests: AtomicU64::new(0),
            running_requests: AtomicUsize::new(0),
            open_uploads: AtomicUsize::new(0),
            awaited_uploads: AtomicUsize::new(0),
            connection_waker: OnceLock::new(),
            read_memory: ReadMemory::default(),
            is_closing: AtomicBool::new(false),
            is_retired: AtomicBool::new(false),
            close_requested: Notify::new(),
            http1: Mutex::default(),
        }
    }

    pub(crate) fn role(&self) -> Role {
        match self.side {
            _ if self.is_public => Role::Gateway,
            Side::Inbound => Role::Destination,
            Side::Outbound => Role::Caller,
        }
    }

    /// Like [`Self::close`], but an HTTP/1 connection stays open until a response can announce its
    /// end. A request that crosses the close of an idle connection would fail.
    pub fn retire(&self) {
        self.is_retired.store(true, SeqCst);
        if self.is_http2.load(SeqCst) {
            self.close();
        }
    }

    pub fn activity(&self) -> Activity {
        Activity {
            started_requests: self.started_requests(),
            canceled_requests: self.canceled_requests.load(SeqCst),
            has_running_requests: self.has_running_requests(),
            awaits_uploads: self.awaited_uploads.load(SeqCst) >= self.running_requests.load(SeqCst),
            is_http2: self.is_http2.load(SeqCst),
        }
    }

    /// Returns whether an HTTP/1 client has sent bytes beyond the end of its started requests.
    pub fn has_partial_request(&self) -> bool {
        !self.http1().scanner.has_received_exactly(self.started_requests())
    }

    pub(crate) fn begin_request(self: &Arc<Self>) -> RunningRequest {
        self.running_requests.fetch_add(1, SeqCst);
        RunningRequest {
            session: Arc::clone(self),
            number: self.started_requests.fetch_add(1, SeqCst),
        }
    }

    pub(crate) fn open_upload(self: &Arc<Self>) -> OpenUpload {
        self.open_uploads.fetch_add(1, SeqCst);
        self.awaited_uploads.fetch_add(1, SeqCst);
        OpenUpload { session: Arc::clone(self), is_awaited: true }
    }

    pub(crate) fn started_requests(&self) -> u64 {
        self.started_requests.load(SeqCst)
    }

    pub fn has_running_requests(&self) -> bool {
        self.running_requests.load(SeqCst) > 0
    }

    pub(crate) fn has_open_uploads(&self) -> bool {
        self.open_uploads.load(SeqCst) > 0
    }

    /// Closes the connection gracefully, after the running requests.
    pub fn close(&self) {
        self.is_closing.store(true, SeqCst);
        self.close_requested.notify_one();
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.is_closing.load(SeqCst)
    }

    pub(crate) fn http1(&self) -> MutexGuard<'_, Http1State> {
        self.http1.lock()
    }

    pub(crate) fn replace_tunnel(&self, tunnel: Option<Box<Tunnel>>) -> Option<Box<Tunnel>> {
        std::mem::replace(&mut self.http1().tunnel, tunnel)
    }
}

impl Drop for RunningRequest {
    fn drop(&mut self) {
        self.session.running_requests.fetch_sub(1, SeqCst);
    }
}

impl OpenUpload {
    /// Records that the request no longer waits for its client.
    pub(crate) fn end_wait(&mut self) {
        if std::mem::take(&mut self.is_awaited) {
            self.session.awaited_uploads.fetch_sub(1, SeqCst);
            self.session.connection_waker.get().into_iter().for_each(Waker::wake_by_ref);
        }
    }

    /// Hands the unread rest of an HTTP/1 body to its connection.
    pub(crate) fn abandon(&self, body: Incoming) {
        let mut state = self.session.http1();
        state.abandoned_body = state.is_body_discardable.then_some(body);
        if let Some(waker) = state.waker.take() {
            waker.wake();
        }
    }
}

impl Drop for OpenUpload {
    fn drop(&mut self) {
        self.end_wait();
        self.session.open_uploads.fetch_sub(1, SeqCst);
    }
}
