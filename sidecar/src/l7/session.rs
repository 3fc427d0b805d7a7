//! The state that a client connection shares with its requests.

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst},
    },
};

use bytes::Bytes;
use lictor_copy::Group;
use tokio::sync::Notify;

use super::{telemetry::RequestSource, transport::Socket};

/// One HTTP connection of a client.
pub(crate) struct Session {
    pub(crate) source: Arc<RequestSource>,
    /// The address that the client connected to.
    pub(crate) local_address: SocketAddr,
    pub(crate) group: Group,
    started_requests: AtomicU64,
    running_requests: AtomicUsize,
    /// The number of the first request with both `Content-Length` and `Transfer-Encoding`.
    pub(super) first_ambiguous_request: AtomicU64,
    /// Whether all responses have been written completely.
    is_between_requests: AtomicBool,
    /// Whether a part of the response to the latest request has been written.
    has_responded: AtomicBool,
    is_http10: AtomicBool,
    pub(super) close_requested: Notify,
    /// The destination's socket and its first bytes, after a WebSocket upgrade.
    tunnel: Mutex<Option<(Socket, Bytes)>>,
}

/// Counts a request as running until it is dropped.
pub(super) struct RunningRequest {
    pub(super) session: Arc<Session>,
    /// The position of the request on its connection, counted from 0.
    pub(super) number: u64,
}

impl Session {
    pub(crate) fn new(source: RequestSource, local_address: SocketAddr, group: Group) -> Arc<Self> {
        Arc::new(Self {
            source: Arc::new(source),
            local_address,
            group,
            started_requests: AtomicU64::new(0),
            running_requests: AtomicUsize::new(0),
            first_ambiguous_request: AtomicU64::new(u64::MAX),
            is_between_requests: AtomicBool::new(true),
            has_responded: AtomicBool::new(false),
            is_http10: AtomicBool::new(false),
            close_requested: Notify::new(),
            tunnel: Mutex::default(),
        })
    }

    pub(super) fn begin_request(self: &Arc<Self>, is_http10: bool) -> RunningRequest {
        self.running_requests.fetch_add(1, SeqCst);
        self.is_between_requests.store(false, SeqCst);
        self.has_responded.store(false, SeqCst);
        self.is_http10.store(is_http10, SeqCst);
        RunningRequest {
            session: Arc::clone(self),
            number: self.started_requests.fetch_add(1, SeqCst),
        }
    }

    pub(crate) fn has_running_requests(&self) -> bool {
        self.running_requests.load(SeqCst) > 0
    }

    /// Closes the connection gracefully, after the running requests.
    pub(crate) fn close(&self) {
        self.close_requested.notify_one();
    }

    pub(super) fn is_between_requests(&self) -> bool {
        self.is_between_requests.load(SeqCst)
    }

    /// Returns whether the client would recognize a truncated response without a reset.
    pub(super) fn can_truncate(&self) -> bool {
        self.has_responded.load(SeqCst) && !self.is_http10.load(SeqCst)
    }

    /// Records that an HTTP/1 connection has written a part of a response.
    pub(super) fn note_response_written(&self) {
        self.has_responded.store(true, SeqCst);
    }

    /// Records that an HTTP/1 connection has written everything that it had buffered.
    pub(super) fn note_flushed(&self) {
        if !self.has_running_requests() && self.has_responded.load(SeqCst) {
            self.is_between_requests.store(true, SeqCst);
        }
    }

    pub(super) fn replace_tunnel(
        &self,
        tunnel: Option<(Socket, Bytes)>,
    ) -> Option<(Socket, Bytes)> {
        let mut slot = self.tunnel.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut slot, tunnel)
    }
}

impl Drop for RunningRequest {
    fn drop(&mut self) {
        self.session.running_requests.fetch_sub(1, SeqCst);
    }
}
