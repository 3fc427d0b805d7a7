//! The admission webhook's endpoints and certificates.
//!
//! [`lictor_injection`] makes the decisions. The admission of a pod never involves a request to the
//! API server or the catalog.

pub mod cert_rotation;
pub mod certs;
mod constraints;
mod gateways;
mod operations;
mod pods;
mod resources;
pub mod server;
mod workloads;
