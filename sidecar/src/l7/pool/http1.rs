//! An HTTP/1.1 client connection that has no task of its own.
//!
//! The request that uses the connection also drives it. Only that request can then produce the
//! response and its body, so both are polled without a waker.

use std::{
    future::poll_fn,
    io,
    pin::pin,
    sync::Arc,
    task::{Context, Waker},
    time::Duration,
};

use bytes::Bytes;
use http::{Request, Response};
use hyper::{
    body::{Body as _, Incoming},
    client::conn::http1::{Builder, Connection, Parts, SendRequest},
};
use hyper_util::rt::TokioIo;
use lictor_api::error::chain;
use tokio::{task::coop::unconstrained, time::timeout};

use super::{ConnectionOrigin, HttpPool, MAX_RESPONSE_HEADER_BYTES, SendError};
use crate::l7::{
    headers::LICTOR_PEER,
    request_body::RequestBody,
    transport::{Progress, Socket, Transport},
};

const MAX_RESPONSE_HEADERS: usize = 256;
/// How long an upload may continue after its response has ended.
const LATE_UPLOAD_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Http1Connection {
    pub(super) origin: ConnectionOrigin,
    sender: SendRequest<RequestBody>,
    /// `None` once the connection has closed or switched protocols. `remains` is then set.
    driver: Option<Connection<TokioIo<Transport>, RequestBody>>,
    remains: Option<Parts<TokioIo<Transport>>>,
    progress: Arc<Progress>,
    is_lictor_peer: bool,
    has_error_status: bool,
}

impl Http1Connection {
    pub(super) async fn open(socket: Socket, origin: ConnectionOrigin) -> io::Result<Box<Self>> {
        let transport = Transport::new(socket);
        let progress = Arc::clone(&transport.progress);
        let handshake = Builder::new()
            .max_buf_size(MAX_RESPONSE_HEADER_BYTES)
            .max_headers(MAX_RESPONSE_HEADERS)
            .allow_obsolete_multiline_headers_in_responses(true)
            .allow_spaces_after_header_name_in_responses(true)
            .handshake(TokioIo::new(transport));
        let (sender, driver) = handshake.await.map_err(io::Error::other)?;
        Ok(Box::new(Self {
            origin,
            sender,
            driver: Some(driver),
            remains: None,
            progress,
            is_lictor_peer: false,
            has_error_status: false,
        }))
    }

    /// Reads and writes as much as possible without blocking.
    pub(super) fn drive(&mut self, cx: &mut Context<'_>) {
        // An error needs no handling here, because hyper passes it to the response or its body.
        let ended = self.driver.take_if(|driver| driver.poll_without_shutdown(cx).is_ready());
        if let Some(driver) = ended {
            self.remains = Some(driver.into_parts());
        }
    }

    /// Returns whether the connection is open and waits for a request. This needs no system call
    /// unless the socket has become readable.
    pub(super) fn is_idle(&mut self) -> bool {
        self.drive(&mut Context::from_waker(Waker::noop()));
        self.driver.is_some() && self.sender.is_ready()
    }

    pub(super) async fn send(
        &mut self,
        request: Request<RequestBody>,
    ) -> Result<Response<Incoming>, SendError> {
        self.progress.begin_request(!request.body().is_end_stream());
        // Exempt the response from tokio's cooperative scheduling, which needs a real waker.
        let mut response = pin!(unconstrained(self.sender.send_request(request)));
        let response = poll_fn(|cx| {
            self.drive(cx);
            response.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        });
        match response.await {
            Ok(mut response) => {
                self.is_lictor_peer |= response.headers_mut().remove(LICTOR_PEER).is_some();
                self.has_error_status = response.status().as_u16() >= 400;
                Ok(response)
            }
            Err(error) => {
                let remains =
                    self.driver.take().map(Connection::into_parts).or(self.remains.take());
                let is_unreached =
                    remains.is_some_and(|it| it.io.inner().proves_unreached(self.is_lictor_peer));
                Err(SendError { is_unreached, reason: chain(&error) })
            }
        }
    }

    /// Returns the socket, and the bytes that were read after a 101 response.
    pub(super) fn into_upgraded(mut self) -> Option<(Socket, Bytes)> {
        let parts = self.driver.take().map(Connection::into_parts).or(self.remains)?;
        Some((parts.io.into_inner().socket, parts.read_buf))
    }

    /// Pools the connection after its response has ended. If the request is still being sent, a
    /// task finishes it.
    pub(super) fn release(mut self: Box<Self>) {
        // hyper can need two rounds: one to finish the exchange, and one to ask for a request.
        if self.is_idle() || self.is_idle() {
            return HttpPool::keep(self);
        }
        if self.driver.is_none() || self.has_error_status {
            return;
        }
        let connections = self.origin.drain.connections.clone();
        connections.spawn(async move {
            let finished = poll_fn(|cx| {
                self.drive(cx);
                self.sender.poll_ready(cx)
            });
            if let Ok(Ok(())) = timeout(LATE_UPLOAD_TIMEOUT, finished).await {
                HttpPool::keep(self);
            }
        });
    }
}
