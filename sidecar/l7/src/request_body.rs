//! Streams a request body to its destination, and keeps a copy so that the request can be retried.
//!
//! INVARIANT: only the latest attempt reads the client's body. An earlier attempt gets an error, so
//! its destination never mistakes a partial body for a whole one.

mod copy;

use std::{
    collections::VecDeque,
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use bytes::Bytes;
use h2::Reason;
use http::{HeaderMap, header::CONTENT_LENGTH};
use hyper::body::{Body, Frame};
use lictor_sidecar_base::outcome::{Class, FailureCause, Outcome};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use self::copy::{BodyCopy, BodyPrefix};
use crate::{
    broken_body::BrokenBody,
    headers::remove_reserved_trailers,
    http2::{receive::ReceivedBody, send::StallingBody},
    incoming::{IncomingBody, Stall},
    session::OpenUpload,
};

/// Maximum time that a check waits for the start of a body.
const PREFIX_TIMEOUT: Duration = Duration::from_secs(60);
const ABORTED: BrokenBody = BrokenBody { reason: Reason::CANCEL };

/// The body of a client's request. Dropping it aborts the upload, unless it was detached.
pub struct ClientBody(UploadHandle);

/// A whole request body, for a mirror.
pub struct MirrorBody(Option<BodyCopy>);

/// Access to an upload that neither reads nor aborts it. It is empty for a request without a body.
#[derive(Clone, Default)]
pub(crate) struct UploadHandle(Option<Arc<Mutex<Upload>>>);

/// The body of one attempt to forward a request.
pub struct RequestBody {
    upload: UploadHandle,
    attempt: u32,
    /// The frames that an earlier attempt has read from the client, and this one has not yet sent.
    replayed: VecDeque<Frame<Bytes>>,
}

struct Upload {
    source: IncomingBody,
    stall: Stall,
    open: OpenUpload,
    reader: Reader,
    /// The number of the only attempt that may read `source`.
    attempt: u32,
    /// Wakes that attempt when it is replaced.
    waker: Option<Waker>,
    prefix: Option<Box<BodyPrefix>>,
    /// Everything that was forwarded, or `None` if the request cannot be retried.
    copy: Option<BodyCopy>,
    /// Each gets `copy` once it is whole.
    mirrors: Vec<oneshot::Sender<BodyCopy>>,
    failure: Option<Outcome>,
    last_read: Option<Instant>,
    ended: Option<Instant>,
    read_bytes: u64,
    max_bytes: u64,
    /// Takes the unread rest of an HTTP/2 body.
    rest: Option<oneshot::Sender<Box<ReceivedBody>>>,
}

/// What the reader of the client's body is doing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reader {
    NotStarted,
    WaitsForClient,
    WaitsForDestination,
}

/// How far a request has been received.
pub(crate) enum UploadProgress {
    /// The request has no body, or nobody has asked for it yet.
    NotStarted,
    Running,
    Ended(Instant),
}

impl ClientBody {
    pub(crate) fn new(source: IncomingBody, open: impl FnOnce() -> OpenUpload) -> Self {
        let upload = (!source.has_ended()).then(|| Upload::new(source, BodyCopy::new(), open()));
        Self(UploadHandle(upload))
    }

    pub(crate) fn of_mirror(
        MirrorBody(copy): MirrorBody,
        open: impl FnOnce() -> OpenUpload,
    ) -> Self {
        Self(UploadHandle(copy.map(|copy| Upload::new(IncomingBody::Ended, copy, open()))))
    }

    /// Returns the body once it has been forwarded completely, without affecting its pace. Returns
    /// `None` if the body is too large to keep, or if the response comes first.
    pub fn copy_for_mirror(&self) -> impl Future<Output = Option<MirrorBody>> + use<> {
        let receiver = self.0.lock().map(|mut upload| {
            let (sender, receiver) = oneshot::channel();
            upload.mirrors.push(sender);
            receiver
        });
        async move {
            let Some(receiver) = receiver else { return Some(MirrorBody(None)) };
            receiver.await.ok().map(|copy| MirrorBody(Some(copy)))
        }
    }

    pub(crate) fn handle(&self) -> &UploadHandle {
        &self.0
    }

    /// Makes the body fail before its destination gets more than `max_bytes`.
    ///
    /// # Errors
    /// The request's `headers` announce a longer body.
    pub fn limit(&self, max_bytes: u64, headers: &HeaderMap) -> Result<(), Outcome> {
        let Some(mut upload) = self.0.lock() else { return Ok(()) };
        upload.max_bytes = upload.max_bytes.min(max_bytes);
        let length = headers.get(CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse().ok());
        upload.check_size(length.unwrap_or(0))
    }

    /// Returns up to `limit` bytes from the start of the body, and whether they are the whole body.
    /// The first attempt still sends the whole body.
    pub async fn read_prefix(&self, limit: usize) -> Result<(Bytes, bool), Outcome> {
        let reading = poll_fn(|cx| match self.0.lock() {
            Some(mut upload) => upload.poll_prefix(cx, limit),
            None => Poll::Ready(Ok((Bytes::new(), true))),
        });
        timeout(PREFIX_TIMEOUT, reading).await.unwrap_or_else(|_| {
            let reason = format_args!("the request body did not arrive within {PREFIX_TIMEOUT:?}");
            Err(Outcome::because(Class::RequestTimeout, reason))
        })
    }

    /// Returns the body for a new attempt, or `None` if the request cannot be sent again.
    pub fn begin_attempt(&self) -> Option<RequestBody> {
        let (attempt, replayed) = match self.0.lock() {
            None => (0, VecDeque::new()),
            Some(mut upload) => {
                let replayed = upload.copy.as_ref()?.frames().collect();
                upload.abort_attempt();
                (upload.attempt, replayed)
            }
        };
        Some(RequestBody { upload: self.0.clone(), attempt, replayed })
    }

    /// If the request can be sent again and `may_retry` agrees, aborts the current attempt and
    /// returns true. Otherwise the current attempt continues.
    pub fn abort_for_retry(&self, may_retry: impl FnOnce() -> bool) -> bool {
        let Some(mut upload) = self.0.lock() else { return may_retry() };
        let retries = upload.copy.is_some() && may_retry();
        if retries {
            upload.abort_attempt();
        }
        retries
    }

    /// Frees the copy, because the request has its final response.
    pub(crate) fn stop_copying(&self) {
        if let Some(mut upload) = self.0.lock() {
            upload.copy = None;
            upload.mirrors.clear();
            upload.open.end_wait();
        }
    }

    /// Aborts the current attempt, and stops reading the client's body.
    pub(crate) fn abort(&mut self) {
        if let Some(mut upload) = std::mem::take(&mut self.0).lock() {
            upload.abort_attempt();
        }
    }

    /// Lets the upload continue in another task after the response has ended.
    pub(crate) fn detach(&mut self) {
        if let Some(mut upload) = std::mem::take(&mut self.0).lock() {
            // An eviction would wake the wrong task.
            upload.stall.end();
        }
    }

    /// Returns the reason why the client's body broke off, if it did.
    pub fn take_failure(&self) -> Option<Outcome> {
        self.0.lock()?.failure.take()
    }

    /// Returns `None` without a body, and after [`Self::abort`] or [`Self::detach`].
    pub(crate) fn read_bytes(&self) -> Option<u64> {
        Some(self.0.lock()?.read_bytes)
    }

    pub(crate) fn last_read(&self) -> Option<Instant> {
        self.0.lock()?.last_read
    }
}

impl Drop for ClientBody {
    fn drop(&mut self) {
        self.abort();
    }
}

impl UploadHandle {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(crate) fn progress(&self) -> UploadProgress {
        match self.lock().map(|upload| (upload.ended, upload.reader)) {
            Some((Some(ended), _)) => UploadProgress::Ended(ended),
            None | Some((_, Reader::NotStarted)) => UploadProgress::NotStarted,
            Some(_) => UploadProgress::Running,
        }
    }

    /// Returns a channel for the part of a running HTTP/2 upload that its destination will not read.
    pub(crate) fn into_rest(self) -> Option<oneshot::Receiver<Box<ReceivedBody>>> {
        let mut upload = self.lock().filter(|it| it.ended.is_none())?;
        let (sender, receiver) = oneshot::channel();
        upload.rest = Some(sender);
        Some(receiver)
    }

    /// Counts the upload as stalled unless it waits for the client. Call this last in each poll of
    /// the upload's task. Fails if the upload has just been evicted to free memory.
    pub(crate) fn check_stall(&self, cx: &mut Context<'_>) -> Result<(), Outcome> {
        let Some(mut guard) = self.lock() else { return Ok(()) };
        let upload = &mut *guard;
        match (upload.reader, &upload.source) {
            // The size of an HTTP/1 body that nobody has asked for is not known.
            (Reader::WaitsForClient, _) | (Reader::NotStarted, IncomingBody::Http1(_)) => Ok(()),
            _ => {
                let session = &upload.open.session;
                let checked = upload.stall.check(
                    cx,
                    &mut upload.source,
                    Some(&session.read_memory),
                    session.group,
                );
                upload.note_end();
                checked.inspect_err(|evicted| upload.fail(evicted.clone()))
            }
        }
    }

    fn lock(&self) -> Option<MutexGuard<'_, Upload>> {
        Some(self.0.as_ref()?.lock())
    }
}

impl Upload {
    fn new(source: IncomingBody, copy: BodyCopy, open: OpenUpload) -> Arc<Mutex<Self>> {
        Arc::new(Mutex::new(Self {
            ended: source.has_ended().then(Instant::now),
            source,
            stall: Stall::default(),
            open,
            reader: Reader::NotStarted,
            attempt: 0,
            waker: None,
            prefix: None,
            copy: Some(copy),
            mirrors: Vec::new(),
            failure: None,
            last_read: None,
            read_bytes: 0,
            max_bytes: u64::MAX,
            rest: None,
        }))
    }

    fn is_forwarded(&self) -> bool {
        self.prefix.is_none() && self.source.has_ended()
    }

    fn send_to_mirrors(&mut self) {
        for mirror in self.mirrors.drain(..) {
            if let Some(copy) = self.copy.as_ref().and_then(BodyCopy::for_mirror) {
                drop(mirror.send(copy));
            }
        }
    }

    fn abort_attempt(&mut self) {
        self.attempt += 1;
        if self.reader == Reader::WaitsForClient {
            self.reader = Reader::WaitsForDestination;
        }
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    fn fail(&mut self, failure: Outcome) {
        self.failure.get_or_insert(failure);
        (self.prefix, self.copy) = (None, None);
        self.abort_attempt();
    }

    fn check_size(&self, bytes: u64) -> Result<(), Outcome> {
        if bytes <= self.max_bytes {
            return Ok(());
        }
        let reason = format_args!("the request body exceeds {} bytes", self.max_bytes);
        Err(Outcome::because(Class::BadRequest, reason).with_cause(FailureCause::BodyTooLarge))
    }

    fn note_end(&mut self) {
        if self.ended.is_none() && self.source.is_received() {
            self.ended = Some(Instant::now());
            self.open.end_wait();
        }
    }

    fn poll_source(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Outcome>>> {
        self.stall.end();
        self.reader = Reader::WaitsForClient;
        let mut frame = ready!(self.source.poll_frame(cx));
        (self.reader, self.last_read) = (Reader::WaitsForDestination, Some(Instant::now()));
        self.note_end();
        let data = frame.as_ref().and_then(|it| it.as_ref().ok()?.data_ref());
        self.read_bytes += data.map_or(0, |it| it.len() as u64);
        self.check_size(self.read_bytes)?;
        if let Some(trailers) = frame.as_mut().and_then(|it| it.as_mut().ok()?.trailers_mut()) {
            remove_reserved_trailers(trailers);
        }
        Poll::Ready(frame).map_err(|failure| {
            let class = if failure.is_abandoned { Class::Reset } else { Class::BadRequest };
            Outcome::because(class, failure.text)
        })
    }

    fn poll_prefix(
        &mut self,
        cx: &mut Context<'_>,
        limit: usize,
    ) -> Poll<Result<(Bytes, bool), Outcome>> {
        loop {
            let data = self.prefix.as_deref().map_or(&[][..], BodyPrefix::data);
            if data.len() > limit || self.source.has_ended() {
                let start = Bytes::copy_from_slice(&data[..data.len().min(limit)]);
                return Poll::Ready(Ok((start, data.len() <= limit)));
            }
            if let Some(frame) = ready!(self.poll_source(cx)?)
                && !self.prefix.get_or_insert_with(|| Box::new(BodyPrefix::new())).add(frame)
            {
                self.prefix = None;
                self.source = IncomingBody::Failed;
                let reason = "request bodies that wait for authorization use too much memory";
                return Poll::Ready(Err(Outcome::because(Class::MemoryPressure, reason)));
            }
        }
    }

    fn take_prefix_frame(&mut self) -> Option<Frame<Bytes>> {
        let frame = self.prefix.as_mut()?.take_frame();
        self.prefix.take_if(|prefix| prefix.is_empty());
        frame
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        match (std::mem::replace(&mut self.source, IncomingBody::Failed), self.rest.take()) {
            (IncomingBody::Http1(body), _) => self.open.abandon(body),
            (IncomingBody::Http2(body), Some(rest)) => drop(rest.send(body)),
            _ => {}
        }
    }
}

impl RequestBody {
    pub(crate) fn handle(&self) -> &UploadHandle {
        &self.upload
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
        let Some(mut upload) = body.upload.lock() else { return Poll::Ready(None) };
        if upload.attempt != body.attempt {
            return Poll::Ready(Some(Err(ABORTED)));
        }
        if let Some(frame) = body.replayed.pop_front() {
            return Poll::Ready(Some(Ok(frame)));
        }
        let frame = match upload.take_prefix_frame() {
            Some(frame) => Poll::Ready(Some(Ok(frame))),
            None => upload.poll_source(cx),
        };
        match &frame {
            Poll::Pending => upload.waker = Some(cx.waker().clone()),
            Poll::Ready(Some(Ok(frame))) => drop(upload.copy.take_if(|copy| !copy.add(frame))),
            Poll::Ready(_) => {}
        }
        // The last frame can exceed the body limit.
        if upload.is_forwarded() && !matches!(frame, Poll::Ready(Some(Err(_)))) {
            upload.send_to_mirrors();
        }
        frame.map_err(|failure| {
            upload.fail(failure);
            ABORTED
        })
    }

    fn is_end_stream(&self) -> bool {
        let Some(upload) = self.upload.lock() else { return true };
        upload.attempt == self.attempt && self.replayed.is_empty() && upload.is_forwarded()
    }
}

impl StallingBody for RequestBody {
    fn poll_stalled(&mut self, _: &mut Context<'_>) -> Poll<()> {
        let is_aborted = self.upload.lock().is_some_and(|it| it.attempt != self.attempt);
        if is_aborted { Poll::Ready(()) } else { Poll::Pending }
    }
}
