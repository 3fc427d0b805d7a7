//! Streams a request body to its destination, and keeps a copy so that the request can be retried.
//!
//! INVARIANT: only the latest attempt reads the client's body. An earlier attempt gets an error, so
//! its destination never mistakes a partial body for a whole one.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use http::HeaderMap;
use hyper::body::{Body, Frame, Incoming};
use lictor_copy::{Group, memory_limit};
use tokio::time::Instant;

use super::{eviction::Evictable, headers::remove_reserved_trailers};
use crate::outcome::{Class, Outcome};

/// Maximum size of a body that can be sent again. Envoy has the same limit.
const MAX_REPLAY_BYTES: usize = 1 << 20;
/// Maximum size of all kept copies together. A sixteenth of the memory limit applies if it is less.
const MAX_TOTAL_REPLAY_BYTES: usize = 64 << 20;
/// Smaller chunks are copied, because each would otherwise keep a whole read buffer alive.
const MIN_SHARED_CHUNK_BYTES: usize = 4096;

/// The memory of all kept copies in this process.
static TOTAL_REPLAY_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The error of a body that did not reach its end. It has no source, so that hyper never copies an
/// HTTP/2 error code such as `NO_ERROR` from one stream to another.
#[derive(Debug, thiserror::Error)]
#[error("the body broke off")]
pub(crate) struct BrokenBody;

/// The body of a client's request. Dropping it aborts the upload, unless it was detached.
pub(crate) struct ClientBody(Option<Arc<Mutex<Upload>>>);

/// The body of one attempt to forward a request.
pub(crate) struct RequestBody {
    upload: Option<Arc<Mutex<Upload>>>,
    attempt: u32,
    /// The frames that an earlier attempt has read from the client, and this one has not yet sent.
    replayed: VecDeque<Frame<Bytes>>,
}

struct Upload {
    source: Evictable<Incoming>,
    /// The number of the only attempt that may read `source`.
    attempt: u32,
    /// Wakes that attempt when it is replaced.
    waker: Option<Waker>,
    /// Everything that was read from `source`, or `None` if the request cannot be retried.
    copy: Option<BodyCopy>,
    failure: Option<Outcome>,
    last_read: Option<Instant>,
}

#[derive(Default)]
struct BodyCopy {
    chunks: Vec<Bytes>,
    trailers: Option<HeaderMap>,
    data_bytes: usize,
    /// This copy's part of [`TOTAL_REPLAY_BYTES`].
    memory_bytes: usize,
}

impl ClientBody {
    pub(super) fn new(body: Incoming, group: Group) -> Self {
        Self((!body.is_end_stream()).then(|| {
            Arc::new(Mutex::new(Upload {
                source: Evictable::new(body, group),
                attempt: 0,
                waker: None,
                copy: Some(BodyCopy::default()),
                failure: None,
                last_read: None,
            }))
        }))
    }

    /// Returns the body for a new attempt, or `None` if the request cannot be sent again.
    pub(crate) fn begin_attempt(&self) -> Option<RequestBody> {
        let Some(mut upload) = self.lock() else {
            return Some(RequestBody { upload: None, attempt: 0, replayed: VecDeque::new() });
        };
        let copy = upload.copy.as_ref()?;
        let chunks = copy.chunks.iter().cloned().map(Frame::data);
        let replayed = chunks.chain(copy.trailers.clone().map(Frame::trailers)).collect();
        upload.abort_attempt();
        Some(RequestBody { upload: self.0.clone(), attempt: upload.attempt, replayed })
    }

    /// If the request can be sent again and `may_retry` agrees, aborts the current attempt and
    /// returns true. Otherwise the current attempt continues.
    pub(crate) fn abort_for_retry(&self, may_retry: impl FnOnce() -> bool) -> bool {
        let Some(mut upload) = self.lock() else { return may_retry() };
        let retries = upload.copy.is_some() && may_retry();
        if retries {
            upload.abort_attempt();
        }
        retries
    }

    /// Frees the copy, because the request has its final response.
    pub(super) fn stop_copying(&self) {
        if let Some(mut upload) = self.lock() {
            upload.copy = None;
        }
    }

    /// Aborts the current attempt, and stops reading the client's body.
    pub(super) fn abort(&mut self) {
        if let Some(upload) = self.0.take() {
            lock_upload(&upload).abort_attempt();
        }
    }

    /// Lets the upload continue after the response has ended.
    pub(super) fn detach(&mut self) {
        self.0 = None;
    }

    /// Returns the reason why the client's body broke off, if it did.
    pub(crate) fn take_failure(&self) -> Option<Outcome> {
        self.lock()?.failure.take()
    }

    pub(super) fn last_read(&self) -> Option<Instant> {
        self.lock()?.last_read
    }

    fn lock(&self) -> Option<MutexGuard<'_, Upload>> {
        self.0.as_deref().map(lock_upload)
    }
}

impl Drop for ClientBody {
    fn drop(&mut self) {
        self.abort();
    }
}

fn lock_upload(upload: &Mutex<Upload>) -> MutexGuard<'_, Upload> {
    upload.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Upload {
    fn abort_attempt(&mut self) {
        self.attempt += 1;
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl BodyCopy {
    /// Adds a frame. Returns false if the copy has become too large.
    fn add(&mut self, frame: &Frame<Bytes>) -> bool {
        let Some(data) = frame.data_ref() else {
            self.trailers = frame.trailers_ref().cloned();
            return true;
        };
        let is_small = data.len() < MIN_SHARED_CHUNK_BYTES;
        self.chunks.push(if is_small { Bytes::copy_from_slice(data) } else { data.clone() });
        let memory = data.len() + 2 * size_of::<Bytes>();
        self.data_bytes += data.len();
        self.memory_bytes += memory;
        let total = TOTAL_REPLAY_BYTES.fetch_add(memory, Relaxed) + memory;
        self.data_bytes <= MAX_REPLAY_BYTES
            && total <= MAX_TOTAL_REPLAY_BYTES.min(memory_limit() / 16)
    }
}

impl Drop for BodyCopy {
    fn drop(&mut self) {
        TOTAL_REPLAY_BYTES.fetch_sub(self.memory_bytes, Relaxed);
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BrokenBody;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BrokenBody>>> {
        let body = self.get_mut();
        let Some(mut upload) = body.upload.as_deref().map(lock_upload) else {
            return Poll::Ready(None);
        };
        if upload.attempt != body.attempt {
            return Poll::Ready(Some(Err(BrokenBody)));
        }
        if let Some(frame) = body.replayed.pop_front() {
            return Poll::Ready(Some(Ok(frame)));
        }
        match upload.source.poll_frame(cx, Class::BadRequest) {
            Poll::Pending => {
                upload.waker = Some(cx.waker().clone());
                Poll::Pending
            }
            Poll::Ready(None) => Poll::Ready(None),
            Poll::Ready(Some(Ok(mut frame))) => {
                if let Some(trailers) = frame.trailers_mut() {
                    remove_reserved_trailers(trailers);
                }
                upload.last_read = Some(Instant::now());
                upload.copy.take_if(|copy| !copy.add(&frame));
                Poll::Ready(Some(Ok(frame)))
            }
            Poll::Ready(Some(Err(failure))) => {
                (upload.failure, upload.copy) = (Some(failure), None);
                upload.abort_attempt();
                Poll::Ready(Some(Err(BrokenBody)))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        let Some(upload) = self.upload.as_deref().map(lock_upload) else { return true };
        upload.attempt == self.attempt && self.replayed.is_empty() && upload.source.has_ended()
    }
}
