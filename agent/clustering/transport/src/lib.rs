//! Transport between agents: the directory of servers ([`servers`]), connections to them
//! ([`connections`]), the server RPC port ([`listener`]), and TLS between agents ([`tls`]).
//!
//! This crate does not define the calls. Callers use their own generated clients, and pass their
//! services to [`listener::serve`].
//!
//! INVARIANT: a peer's role is derived only from its verified certificate, before any service sees
//! a call. A connection ends when that certificate expires.

#![forbid(unsafe_code)]

#[cfg(test)]
extern crate self as lictor_transport;

pub mod connections;
pub mod dial;
mod expiry;
pub mod listener;
pub mod network;
pub mod pinned;
pub mod servers;
pub mod tls;

/// The largest request or response that one agent forwards to another, in bytes.
pub const MAX_REQUEST_BYTES: usize = 64 << 20;
/// Maximum size of a Raft log command, in bytes. Leaves room for the envelope within
/// [`MAX_REQUEST_BYTES`].
pub const MAX_COMMAND_BYTES: usize = MAX_REQUEST_BYTES - (64 << 10);
