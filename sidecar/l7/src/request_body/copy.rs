//! The parts of request bodies that are kept in memory, each kind within a budget for the process.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use http::HeaderMap;
use hyper::body::Frame;
use lictor_copy::memory_limit;

/// Maximum size of a body that can be sent again. Envoy has the same limit.
const MAX_REPLAY_BYTES: usize = 1 << 20;
/// Maximum size of each budget. A share of the memory limit applies if it is less.
const MAX_TOTAL_BYTES: usize = 64 << 20;
/// Smaller chunks are copied, because each would otherwise keep a whole read buffer alive.
const MIN_SHARED_CHUNK_BYTES: usize = 4096;

static TOTAL_REPLAY_BYTES: AtomicUsize = AtomicUsize::new(0);
static TOTAL_MIRROR_BYTES: AtomicUsize = AtomicUsize::new(0);
static TOTAL_PREFIX_BYTES: AtomicUsize = AtomicUsize::new(0);

/// A part of a budget, which is returned on drop.
struct Reservation {
    total: &'static AtomicUsize,
    bytes: usize,
}

impl Reservation {
    /// Adds `bytes`. Returns false if the budget now exceeds `limit`.
    fn add(&mut self, bytes: usize, limit: usize) -> bool {
        self.bytes += bytes;
        self.total.fetch_add(bytes, Relaxed) + bytes <= limit.min(MAX_TOTAL_BYTES)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Relaxed);
    }
}

/// The frames that have been forwarded, for a retry.
pub(super) struct BodyCopy {
    chunks: Vec<Bytes>,
    trailers: Option<HeaderMap>,
    data_bytes: usize,
    memory: Reservation,
}

impl BodyCopy {
    pub(super) fn new() -> Self {
        let memory = Reservation { total: &TOTAL_REPLAY_BYTES, bytes: 0 };
        Self { chunks: Vec::new(), trailers: None, data_bytes: 0, memory }
    }

    /// Adds a frame. Returns false if the copy has become too large.
    pub(super) fn add(&mut self, frame: &Frame<Bytes>) -> bool {
        let Some(data) = frame.data_ref() else {
            self.trailers = frame.trailers_ref().cloned();
            return true;
        };
        let is_small = data.len() < MIN_SHARED_CHUNK_BYTES;
        self.chunks.push(if is_small { Bytes::copy_from_slice(data) } else { data.clone() });
        self.data_bytes += data.len();
        self.memory.add(data.len() + 2 * size_of::<Bytes>(), memory_limit() / 16)
            && self.data_bytes <= MAX_REPLAY_BYTES
    }

    /// Returns `None` if the mirrors' budget is used up. It is apart from that of retries, because
    /// a slow mirror holds its bodies for long.
    pub(super) fn for_mirror(&self) -> Option<Self> {
        let mut memory = Reservation { total: &TOTAL_MIRROR_BYTES, bytes: 0 };
        memory.add(self.memory.bytes, memory_limit() / 16).then(|| Self {
            chunks: self.chunks.clone(),
            trailers: self.trailers.clone(),
            data_bytes: self.data_bytes,
            memory,
        })
    }

    pub(super) fn frames(&self) -> impl Iterator<Item = Frame<Bytes>> {
        let chunks = self.chunks.iter().cloned().map(Frame::data);
        chunks.chain(self.trailers.clone().map(Frame::trailers))
    }
}

/// The start of a body, which was read for a check and has not been forwarded yet.
pub(super) struct BodyPrefix {
    data: Vec<u8>,
    trailers: Option<HeaderMap>,
    memory: Reservation,
}

impl BodyPrefix {
    pub(super) fn new() -> Self {
        let memory = Reservation { total: &TOTAL_PREFIX_BYTES, bytes: 0 };
        Self { data: Vec::new(), trailers: None, memory }
    }

    pub(super) fn data(&self) -> &[u8] {
        &self.data
    }

    /// Adds a frame. Returns false if all prefixes together have become too large.
    pub(super) fn add(&mut self, frame: Frame<Bytes>) -> bool {
        match frame.into_data() {
            Ok(data) => {
                self.data.extend_from_slice(&data);
                // The check gets a copy of the data, and encodes it in a request.
                self.memory.add(3 * data.len(), memory_limit() / 4)
            }
            Err(frame) => {
                self.trailers = frame.into_trailers().ok();
                true
            }
        }
    }

    pub(super) fn take_frame(&mut self) -> Option<Frame<Bytes>> {
        if self.data.is_empty() {
            return self.trailers.take().map(Frame::trailers);
        }
        Some(Frame::data(std::mem::take(&mut self.data).into()))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.data.is_empty() && self.trailers.is_none()
    }
}
