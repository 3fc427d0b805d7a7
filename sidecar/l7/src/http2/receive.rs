//! Receives the body of an HTTP/2 stream.
//!
//! h2 keeps about 250 bytes for each unread frame, so a window of tiny frames takes megabytes. The
//! frames are therefore taken from h2 at once, even while the reader is stalled, and small ones are
//! joined. The window is released only when the reader takes the data.

use std::{
    collections::VecDeque,
    mem,
    sync::Arc,
    task::{Context, Poll},
    time::Instant,
};

use bytes::Bytes;
use h2::RecvStream;
use http::HeaderMap;
use hyper::body::Frame;
use lictor_copy::is_memory_tight;

use super::window::{Demand, StreamWindow};

/// Smaller frames are copied if they have to wait, because each keeps a whole read buffer alive.
const MIN_SHARED_FRAME_BYTES: usize = 8 << 10;
const MAX_JOINED_BYTES: usize = 16 << 10;

pub(crate) struct ReceivedBody {
    stream: RecvStream,
    window: StreamWindow,
    chunks: VecDeque<Bytes>,
    /// The data of the small frames that follow `chunks`.
    joined: Vec<u8>,
    buffered_bytes: usize,
    ending: Option<Ending>,
}

/// What follows the buffered data.
enum Ending {
    Trailers(Box<HeaderMap>),
    Failure(h2::Error),
    Nothing,
}

impl ReceivedBody {
    pub(crate) fn new(stream: RecvStream, demand: &Arc<Demand>) -> Self {
        Self {
            stream,
            window: StreamWindow::new(demand),
            chunks: VecDeque::new(),
            joined: Vec::new(),
            buffered_bytes: 0,
            ending: None,
        }
    }

    /// Takes the frames that have arrived, and returns the number of buffered bytes.
    pub(crate) fn receive(&mut self, cx: &mut Context<'_>) -> usize {
        while self.ending.is_none() {
            let trailers = match self.stream.poll_data(cx) {
                Poll::Pending => break,
                Poll::Ready(Some(Ok(data))) => {
                    self.push(data);
                    continue;
                }
                Poll::Ready(Some(Err(error))) => Poll::Ready(Err(error)),
                Poll::Ready(None) => self.stream.poll_trailers(cx),
            };
            self.ending = Some(match trailers {
                Poll::Pending => break,
                Poll::Ready(Ok(Some(trailers))) => Ending::Trailers(Box::new(trailers)),
                Poll::Ready(Ok(None)) => Ending::Nothing,
                Poll::Ready(Err(error)) => Ending::Failure(error),
            });
        }
        self.buffered_bytes
    }

    fn push(&mut self, data: Bytes) {
        if data.is_empty() {
            return;
        }
        let is_joined = self.buffered_bytes > 0 && data.len() < MIN_SHARED_FRAME_BYTES;
        self.buffered_bytes += data.len();
        if !self.joined.is_empty()
            && (!is_joined || self.joined.len() + data.len() > MAX_JOINED_BYTES)
        {
            self.joined.shrink_to_fit();
            self.chunks.push_back(mem::take(&mut self.joined).into());
        }
        if is_joined {
            self.joined.extend_from_slice(&data);
        } else {
            self.chunks.push_back(data);
        }
    }

    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        if self.receive(cx) > 0 {
            let data =
                self.chunks.pop_front().unwrap_or_else(|| mem::take(&mut self.joined).into());
            self.buffered_bytes -= data.len();
            let released = self.window.record_read(data.len(), is_memory_tight(), Instant::now);
            // This fails only for more bytes than were received.
            drop(self.stream.flow_control().release_capacity(released));
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        let Some(ending) = &mut self.ending else {
            self.window.record_wait(Instant::now);
            return Poll::Pending;
        };
        Poll::Ready(match mem::replace(ending, Ending::Nothing) {
            Ending::Trailers(trailers) => Some(Ok(Frame::trailers(*trailers))),
            Ending::Failure(error) => Some(Err(error)),
            Ending::Nothing => None,
        })
    }

    /// Returns whether the peer has sent the whole body.
    pub(crate) fn is_received(&self) -> bool {
        matches!(self.ending, Some(Ending::Trailers(_) | Ending::Nothing))
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        self.buffered_bytes == 0 && matches!(self.ending, Some(Ending::Nothing))
    }
}

/// h2 would keep the withheld bytes from the connection until both directions have ended.
impl Drop for ReceivedBody {
    fn drop(&mut self) {
        if let bytes @ 1.. = self.window.withheld_bytes() {
            drop(self.stream.flow_control().release_capacity(bytes));
        }
    }
}
