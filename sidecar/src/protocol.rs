//! The `mesh/1` protocol, which sidecars speak inside TLS.

pub mod frame;
pub(crate) mod handshake;
pub mod proxy_protocol;
