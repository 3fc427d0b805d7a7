//! Counts the memory of an HTTP body whose reader has stalled, and frees it under memory pressure.
//!
//! A body is stalled from the moment it returns data until it is polled again. Stalled bodies share
//! one budget with stalled TCP connections (see [`lictor_copy::StalledConnectionGuard`]). Nobody
//! polls a stalled body, so the eviction itself drops the body's source.

use std::{
    mem,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll, Wake, Waker, ready},
    time::Instant,
};

use bytes::Bytes;
use hyper::body::{Body, Frame};
use lictor_api::error::chain;
use lictor_copy::{Group, MemoryPressure, StalledConnectionGuard};

use crate::outcome::{Class, Outcome};

/// A body that is known to have at most this many bytes is not counted.
const SMALL_BODY_BYTES: u64 = 32 << 10;
/// Estimated memory of a stalled body: the receive window or socket buffer of its source, and the
/// send buffers toward its reader.
const STALLED_BODY_BYTES: usize = 512 << 10;

/// The next frame of a body, or the reason why the body broke off.
pub(super) type NextFrame = Option<Result<Frame<Bytes>, Outcome>>;

/// A body whose source can be dropped while its reader is stalled.
pub(super) struct Evictable<B> {
    source: Source<B>,
    group: Group,
    is_small: bool,
    stall: Option<StalledConnectionGuard>,
}

enum Source<B> {
    Owned(B),
    Shared(Arc<SharedSource<B>>),
    Empty,
}

/// The source of a body that can be evicted. Waking it drops the source.
struct SharedSource<B>(Mutex<Option<B>>);

impl<B> Wake for SharedSource<B> {
    fn wake(self: Arc<Self>) {
        // If the lock is taken, the body is being polled and is no longer stalled.
        let evicted = self.0.try_lock().ok().and_then(|mut source| source.take());
        drop(evicted);
    }
}

impl<B> Evictable<B>
where
    B: Body<Data = Bytes, Error = hyper::Error> + Unpin + Send + 'static,
{
    pub(super) fn new(body: B, group: Group) -> Self {
        let is_small = body.size_hint().upper().is_some_and(|bytes| bytes <= SMALL_BODY_BYTES);
        let source = if body.is_end_stream() { Source::Empty } else { Source::Owned(body) };
        Self { source, group, is_small, stall: None }
    }

    /// Returns whether the source has ended cleanly.
    pub(super) fn has_ended(&self) -> bool {
        matches!(self.source, Source::Empty)
    }

    /// Polls the source. `class` describes a failure of the source.
    pub(super) fn poll_frame(&mut self, cx: &mut Context<'_>, class: Class) -> Poll<NextFrame> {
        self.stall = None;
        let mut poll = |body: &mut B| {
            Pin::new(&mut *body).poll_frame(cx).map(|frame| (frame, body.is_end_stream()))
        };
        let (frame, is_last) = ready!(match &mut self.source {
            Source::Empty => return Poll::Ready(None),
            Source::Owned(body) => poll(body),
            Source::Shared(shared) => {
                let mut source = shared.0.lock().unwrap_or_else(PoisonError::into_inner);
                let Some(body) = source.as_mut() else {
                    return Poll::Ready(Some(Err(Outcome::because(
                        Class::Stalled,
                        MemoryPressure,
                    ))));
                };
                poll(body)
            }
        });
        match &frame {
            Some(Err(_)) => {}
            Some(Ok(frame)) if frame.is_data() && !is_last => {
                self.begin_stall();
            }
            _ => self.source = Source::Empty,
        }
        let failed = |error: hyper::Error| Outcome::because(class, chain(&error));
        Poll::Ready(frame.map(|frame| frame.map_err(failed)))
    }

    fn begin_stall(&mut self) {
        if self.is_small {
            return;
        }
        let shared = match mem::replace(&mut self.source, Source::Empty) {
            Source::Owned(body) => Arc::new(SharedSource(Mutex::new(Some(body)))),
            Source::Shared(shared) => shared,
            Source::Empty => return,
        };
        let evict = Waker::from(Arc::clone(&shared));
        self.source = Source::Shared(shared);
        let now = Instant::now();
        self.stall =
            Some(StalledConnectionGuard::begin(self.group, STALLED_BODY_BYTES, now, &evict));
    }
}
