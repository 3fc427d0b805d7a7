//! A minimal HTTP server for operators, Prometheus, kubelet and the application.
//!
//! INVARIANT: unauthenticated clients can hold only limited resources. There are limits on the
//! number of connections (in total and per address), their lifetime, and the size of the request
//! head. Each connection serves one request, and the body is never read.

use std::{pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, header, request::Parts};
use http_body_util::Full;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use lictor_runtime::accept::{Accepted, ConnectionLimiter, Connections, WhenFull};
use lictor_sidecar_net::{ports::Port, protocol::proxy_protocol};
use tokio::{net::TcpStream, time::timeout};

/// Maximum size of a request head. hyper's default is 400 KiB per connection.
const MAX_HEAD_BYTES: usize = 16 << 10;
/// Timeout for receiving a request head, so that a silent client cannot hold a connection for as
/// long as a slow handler may.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// A future HTTP response.
pub(crate) type ResponseFuture = Pin<Box<dyn Future<Output = Response<Full<Bytes>>> + Send>>;
/// A request handler.
pub(crate) type RequestHandler = Arc<dyn Fn(Parts) -> ResponseFuture + Send + Sync>;

/// Returns the connection limits of a listener. A connection over `total` waits, and a connection
/// over `per_address` is closed. A `per_address` of 0 means no limit.
pub(crate) fn connection_slots(total: usize, per_address: usize) -> Arc<ConnectionLimiter> {
    let slots = ConnectionLimiter::new(total, WhenFull::Wait);
    slots.set_max_per_address(per_address);
    slots
}

/// Serves `pages` on `listener` forever. Each connection is closed after `limit`.
pub(crate) async fn serve(
    listener: &Port,
    connections: &Connections,
    slots: &Arc<ConnectionLimiter>,
    limit: Duration,
    pages: RequestHandler,
) -> ! {
    let serve = |accepted| serve_one(accepted, limit, Arc::clone(&pages));
    connections.accept(listener, slots, serve).await
}

/// Closes a connection without a slot at once.
pub(crate) async fn serve_one(
    accepted: Accepted<TcpStream>,
    limit: Duration,
    pages: RequestHandler,
) {
    let Accepted { mut stream, slot: Some(_slot), .. } = accepted else { return };
    let skipping = proxy_protocol::skip_if_present(&mut stream);
    let Ok(Ok(())) = timeout(limit.min(HEAD_TIMEOUT), skipping).await else { return };
    let service = service_fn(|request: Request<Incoming>| {
        let page = pages(request.into_parts().0);
        async move { Ok::<_, !>(page.await) }
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(MAX_HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    if let Ok(Err(error)) = timeout(limit, connection).await {
        tracing::debug!(%error, "HTTP connection failed");
    }
}

/// Returns a text response with the content type that Prometheus expects.
pub(crate) fn text_response(status: StatusCode, body: impl Into<String>) -> ResponseFuture {
    let mut response = Response::new(Full::new(Bytes::from(body.into())));
    *response.status_mut() = status;
    let text = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, text);
    Box::pin(std::future::ready(response))
}

pub(crate) fn not_found() -> ResponseFuture {
    text_response(StatusCode::NOT_FOUND, "not found\n")
}

/// Returns a 405 response that names the allowed method.
pub(crate) fn method_not_allowed(method: &str) -> ResponseFuture {
    text_response(StatusCode::METHOD_NOT_ALLOWED, format!("only {method}\n"))
}
