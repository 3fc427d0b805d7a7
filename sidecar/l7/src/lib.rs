//! The HTTP engine of the proxy. It knows nothing about routes, intentions or instances.
//!
//! [`server`] reads the requests of a client connection, and passes each one to a handler with its
//! [`exchange::Exchange`]. The handler forwards the request over a connection from a [`pool`], and
//! returns the response with a streaming body.
//!
//! hyper implements HTTP/1, and h2 implements HTTP/2.
//!
//! INVARIANT: one task drives a request, its upload and its response. That task keeps polling the
//! timeouts, the client's cancellation and the memory budget while a reader is stalled.

#![forbid(unsafe_code)]

mod broken_body;
mod buffers;
pub mod deadlines;
pub mod detect;
pub mod exchange;
pub mod framing;
pub mod grpc;
pub mod headers;
pub mod http2;
mod incoming;
pub mod limits;
pub mod pool;
pub mod record;
mod reply;
pub mod request_body;
pub mod saved_head;
pub mod server;
pub mod session;
mod splice;
pub mod target;
pub mod transport;
