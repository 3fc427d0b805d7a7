//! Socket helpers: listeners, dialing, connection limits, draining and traffic redirection.

pub(crate) mod dial;
pub(crate) mod fetch;
pub(crate) mod http_client;
pub(crate) mod listener;
pub(crate) mod pod_ip;
pub(crate) mod ports;
pub mod redirect;
pub(crate) mod unix;
mod unverified_tls;

pub(crate) use lictor_sidecar_base::{count, drain, race};
