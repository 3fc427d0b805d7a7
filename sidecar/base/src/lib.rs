//! The types that the sidecar's crates share: upstreams, the outcome of a connection or request,
//! graceful shutdown, a gateway's capacity, and small helpers for counting and for futures.

#![forbid(unsafe_code)]

pub mod capacity;
pub mod count;
pub mod drain;
pub mod outcome;
pub mod race;
pub mod target;
pub mod wake_filter;
