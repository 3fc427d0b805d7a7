//! The parts of the HTTP proxy that inbound and outbound requests share.
//!
//! [`server`] reads the requests of a client connection, and passes each one to a handler with its
//! [`exchange::Exchange`]. The handlers are in `crate::inbound` and `crate::outbound`. They forward
//! the request over a connection from a [`pool`], and return the response with a streaming body.

pub(crate) mod authorization;
pub(crate) mod client_certificate;
mod coalesce;
pub(crate) mod deadlines;
mod eviction;
pub(crate) mod exchange;
pub(crate) mod headers;
pub(crate) mod limits;
pub(crate) mod pool;
mod reply;
pub(crate) mod request_body;
pub(crate) mod routes;
pub(crate) mod server;
mod session;
pub(crate) mod telemetry;
pub(crate) mod transport;
