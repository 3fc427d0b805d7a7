//! An HTTP/2 client connection, which concurrent requests share.

use std::{
    error::Error as _,
    future::poll_fn,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use http::{Request, Response};
use hyper::{
    body::Incoming,
    client::conn::http2::{Builder, SendRequest},
};
use hyper_util::rt::TokioIo;
use lictor_api::error::chain;
use tokio::{sync::oneshot, time::timeout};

use super::{ConnectionOrigin, MAX_RESPONSE_HEADER_BYTES, SendError};
use crate::{
    l7::{
        coalesce::Coalescing,
        headers::LICTOR_PEER,
        limits::{MAX_STREAMS, SEND_BUFFER_BYTES, STREAM_WINDOW_BYTES, connection_window_bytes},
        request_body::RequestBody,
        transport::{Socket, Transport},
    },
    net::drain::ConnectionTaskExecutor,
};

/// Each running request holds a reference to its connection, and so does the pool.
pub(super) struct Http2Connection {
    pub(super) origin: ConnectionOrigin,
    sender: SendRequest<RequestBody>,
    /// The number of concurrent streams that the peer allows.
    max_streams: Arc<AtomicUsize>,
    /// Whether the peer has announced that it accepts no further streams.
    is_going_away: AtomicBool,
    /// Whether a request has started since the last call of [`Self::was_used`].
    has_new_request: AtomicBool,
}

impl Http2Connection {
    /// Starts the connection, and waits for the peer's first frame. A peer that rejects this
    /// sidecar therefore fails here, before a request has been sent.
    pub(super) async fn open(
        socket: Socket,
        origin: ConnectionOrigin,
        greeting_timeout: Duration,
    ) -> io::Result<Arc<Self>> {
        let (signal, first_read) = oneshot::channel();
        let transport = Transport { first_read: Some(signal), ..Transport::new(socket) };
        let connections = &origin.drain.connections;
        let handshake = Builder::new(ConnectionTaskExecutor(connections.clone()))
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(connection_window_bytes())
            .max_send_buf_size(SEND_BUFFER_BYTES)
            .max_header_list_size(MAX_RESPONSE_HEADER_BYTES as u32)
            .max_concurrent_reset_streams(MAX_STREAMS as usize)
            .handshake(TokioIo::new(Coalescing::new(transport)));
        let (sender, mut driver) = handshake.await.map_err(io::Error::other)?;
        let no_greeting = |kind| io::Error::new(kind, "the peer did not respond to HTTP/2");
        match timeout(greeting_timeout, first_read).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(no_greeting(io::ErrorKind::UnexpectedEof)),
            Err(_) => return Err(no_greeting(io::ErrorKind::TimedOut)),
        }
        let max_streams = Arc::new(AtomicUsize::new(driver.current_max_send_streams()));
        let published = Arc::clone(&max_streams);
        // Ignore the driver's error, because the running requests fail with the same error.
        connections.spawn(poll_fn(move |cx| {
            published.store(driver.current_max_send_streams(), Relaxed);
            Pin::new(&mut driver).poll(cx).map(drop)
        }));
        let (is_going_away, has_new_request) = (AtomicBool::new(false), AtomicBool::new(true));
        Ok(Arc::new(Self { origin, sender, max_streams, is_going_away, has_new_request }))
    }

    pub(super) fn is_open(&self) -> bool {
        !self.sender.is_closed() && !self.is_going_away.load(Relaxed)
    }

    /// Returns whether the connection has room for another stream. The caller must hold the pool's
    /// lock until it has cloned the reference.
    pub(super) fn reserve_stream(connection: &Arc<Self>) -> bool {
        let limit = connection.max_streams.load(Relaxed).clamp(1, MAX_STREAMS as usize);
        let has_room = Arc::strong_count(connection) <= limit;
        connection.has_new_request.fetch_or(has_room, Relaxed);
        has_room
    }

    /// Returns whether the connection has carried a request since the last call.
    pub(super) fn was_used(connection: &Arc<Self>) -> bool {
        connection.has_new_request.swap(false, Relaxed) || Arc::strong_count(connection) > 1
    }

    pub(super) async fn send(
        &self,
        request: Request<RequestBody>,
    ) -> Result<Response<Incoming>, SendError> {
        match self.sender.clone().try_send_request(request).await {
            Ok(mut response) => {
                response.headers_mut().remove(LICTOR_PEER);
                Ok(response)
            }
            Err(mut error) => {
                let (is_unsent, error) = (error.take_message().is_some(), error.into_error());
                let cause = error.source().and_then(|cause| cause.downcast_ref::<h2::Error>());
                // RFC 9113, section 8.7: the peer has not processed such a stream.
                let is_unreached = is_unsent
                    || cause.is_some_and(|cause| {
                        let is_refused = cause.reason() == Some(h2::Reason::REFUSED_STREAM);
                        cause.is_remote() && (cause.is_go_away() || is_refused)
                    });
                if is_unreached || cause.is_some_and(|cause| !cause.is_reset()) {
                    self.is_going_away.store(true, Relaxed);
                }
                Err(SendError { is_unreached, reason: chain(&error) })
            }
        }
    }
}
