//! Load balancing and connections to the instances of an upstream service.
//!
//! [`connect()`] is the entry point. It picks an instance of the upstream, fails over to other
//! instances, and returns an established connection. The HTTP proxy uses [`Failover`] directly,
//! once per request.

pub(crate) mod cluster;
mod connect;
pub(crate) mod connection;
mod failover;
mod handle;
mod handshake_limit;
pub(crate) mod origin;
pub(crate) mod pool;
mod probe;
pub(crate) mod request_result;

pub(crate) use self::{
    connect::{EstablishedStream, OpenError, StreamOpener, connect},
    failover::Failover,
    handle::ClusterHandle,
};
