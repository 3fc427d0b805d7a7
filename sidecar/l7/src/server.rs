//! Serves the HTTP/1.0, HTTP/1.1 or HTTP/2 connection of a client.
//!
//! INVARIANT: a malformed or ambiguous request never reaches the [`Handler`].
//!
//! INVARIANT: an HTTP/1 connection closes cleanly only if every request that reached the handler
//! has got at least the head of its response. The calling sidecar relies on this when it retries.

mod http1;
mod http2;
mod requests;
mod socket;
mod stream;
mod tunnel;

use std::{
    future::poll_fn,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use lictor_copy::OpenConnectionGuard;
use lictor_sidecar_base::{drain::Drain, outcome::Outcome, wake_filter::poll_when_woken};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::{http1::Http1Ending, requests::Dispatcher, socket::ClientSocket};
pub use self::{
    requests::{Handler, PendingResponse},
    stream::ClientStream,
};
use crate::{
    record::{ConnectionRecord, RequestRecord},
    session::Session,
};

/// Before an idle connection is closed, it gets this long to send one more request. The response
/// then announces the close, so a busy client never sends a request into a closing connection.
const LAST_REQUEST_WAIT: Duration = Duration::from_millis(250);
/// How long a closed connection waits for the client's end.
const LINGER: Duration = Duration::from_secs(5);
/// The same wait during a graceful shutdown, which it would otherwise delay.
const SHUTDOWN_LINGER: Duration = Duration::from_millis(250);

/// The server side of one client connection.
pub struct HttpServer<'a, C, R> {
    pub session: &'a Arc<Session>,
    pub handler: Arc<dyn Handler<R>>,
    pub record: &'a C,
    pub drain: &'a Drain,
    /// Closes the connection gracefully when it is canceled.
    pub closes_on: &'a CancellationToken,
    /// The configured limit for a request's headers, or 0 for the default.
    pub max_header_bytes: u32,
    /// Maximum time without any bytes. [`Duration::MAX`] disables it.
    pub idle_timeout: Duration,
}

/// How a connection has ended, unless it must be reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// Both sides have ended cleanly.
    Complete,
    /// The client has not ended its side, or not cleanly.
    OneSided,
}

/// A step in running a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Command {
    Poll,
    /// Polls a connection whose close is due or has begun.
    PollWhileClosing,
    CloseGracefully,
}

impl<C: ConnectionRecord, R: RequestRecord> HttpServer<'_, C, R> {
    /// Serves requests until the connection ends. After an error, the caller must reset it.
    pub async fn serve(&self, stream: ClientStream<'_>) -> Result<Ending, Outcome> {
        let open = OpenConnectionGuard::count();
        let mut socket = ClientSocket::new(stream, self.record.bytes(), self.session);
        while let Some(is_http2) = self.wait_for_request(&mut socket).await {
            if is_http2 {
                Box::pin(self.serve_http2(&mut socket)).await?;
                break;
            }
            let Http1Ending::Closed(unread) = Box::pin(self.serve_http1(&mut socket)).await? else {
                continue;
            };
            let Some(destination) = self.session.replace_tunnel(None) else { break };
            // The copy counts the connection itself.
            drop(open);
            let (client, _running) = ((socket.stream, unread), self.session.begin_request());
            return Box::pin(self.copy_websocket(client, *destination))
                .await
                .map(|()| Ending::Complete);
        }
        let linger = if self.drain.begun.is_cancelled() { SHUTDOWN_LINGER } else { LINGER };
        let is_complete = Box::pin(socket.close(linger)).await;
        Ok(if is_complete { Ending::Complete } else { Ending::OneSided })
    }

    /// Waits for the client's next bytes without the buffers of a protocol. Returns whether the
    /// connection is HTTP/2, or `None` if it must be closed.
    async fn wait_for_request(&self, socket: &mut ClientSocket<'_>) -> Option<bool> {
        tokio::select! {
            biased;
            detected = socket.wait_for_input() => detected.ok(),
            () = async {
                self.wait_until_closing().await;
                sleep(LAST_REQUEST_WAIT).await;
            } => None,
            _ = self.record.track_until_idle(self.idle_timeout) => None,
        }
    }

    /// Runs a connection until it ends, and closes it gracefully when that is due. `step` polls the
    /// connection. Fails if a request has been silent for the idle timeout.
    async fn drive<T>(
        &self,
        mut step: impl FnMut(Command, &mut Context<'_>) -> Poll<T>,
    ) -> Result<T, Outcome> {
        let (mut closing, mut is_closing) =
            (pin!(poll_when_woken(self.wait_until_closing())), false);
        let mut idle = pin!(self.record.track_until_idle(self.idle_timeout));
        let mut last_request_wait = None;
        let mut has_closed = false;
        poll_fn(|cx| {
            let command = if is_closing { Command::PollWhileClosing } else { Command::Poll };
            if let Poll::Ready(ended) = step(command, cx) {
                return Poll::Ready(Ok(ended));
            }
            if let Poll::Ready(outcome) = idle.as_mut().poll(cx) {
                if has_closed || self.session.has_running_requests() {
                    return Poll::Ready(Err(outcome));
                }
                idle.set(self.record.track_until_idle(self.idle_timeout.max(LINGER)));
                cx.waker().wake_by_ref();
                is_closing = true;
            }
            is_closing = is_closing || closing.as_mut().poll(cx).is_ready();
            if !is_closing || has_closed {
                return Poll::Pending;
            }
            if !self.session.has_running_requests() {
                let wait =
                    last_request_wait.get_or_insert_with(|| Box::pin(sleep(LAST_REQUEST_WAIT)));
                ready!(wait.as_mut().poll(cx));
            }
            has_closed = true;
            step(Command::CloseGracefully, cx).map(Ok)
        })
        .await
    }

    async fn wait_until_closing(&self) {
        self.closes_on.run_until_cancelled(self.session.close_requested.notified()).await;
        // Keep the request for the next phase of the connection.
        self.session.close();
    }

    fn dispatcher(&self) -> Dispatcher<R> {
        Dispatcher::new(Arc::clone(self.session), Arc::clone(&self.handler), self.max_header_bytes)
    }
}
