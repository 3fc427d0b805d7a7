//! The mesh proxy of one workload. It opens a local port for each upstream, uses mutual TLS between
//! sidecars, and enforces intentions at the destination. It forwards TCP connections, and routes the
//! requests of HTTP and gRPC services. The same proxy runs as an ingress gateway or an API gateway.
//!
//! To embed the proxy, call [`Sidecar::new`] and observe it through the returned [`Handle`]. The
//! `lictor-sidecar` binary, `lictor connect proxy` and `lictor demo` all do this.
//!
//! The modules are listed by layer, highest first. A module imports only from lower layers. A good
//! reading order is [`config`], `app`, `control`, `outbound`, `upstream`, `inbound`, and then
//! [`lictor_copy`], which copies the bytes, and [`lictor_l7`], which forwards HTTP.

#![forbid(unsafe_code)]

// Top layer: starts and stops all components.
mod app;

// Layer: serves the clients of a gateway through `outbound`.
mod gateway;

// Layer: serves the linked services of a terminating gateway through `inbound`.
mod terminating;

// Layer: inbound and outbound proxying, hot restart, and Kubernetes support.
pub mod cni;
pub mod handover;
mod inbound;
mod outbound;
pub mod pod;

// Layer: connects the HTTP engine, `lictor_l7`, to this crate.
mod l7;

// Layer: `admin` serves HTTP endpoints for operators, `authorization` decides inbound requests, and
// `upstream` balances connections across instances.
mod admin;
mod authorization;
mod upstream;

// Layer: the control plane client, the shared state, and their supporting modules.
mod control;

mod routes;

mod telemetry;
mod virtual_host;

mod access_log;
pub mod config;
mod error;
mod protocol;

pub mod metrics;

mod net;
mod traffic;

// Lowest layer: modules that import no other module of this crate.
pub mod bootstrap;
mod memory;
mod pem_file;
mod policy;
pub mod state_file;
mod target;
mod tls;

#[cfg(test)]
mod tests;

pub use admin::{probe, readiness::Handle};
pub use app::{Running, Sidecar};
pub use config::Config;
pub use error::Error;
use lictor_sidecar_base::outcome;
pub use memory::limit_memory;
pub use net::{ports::raise_file_limit, redirect};
pub use pod::{annotations, token};
pub use policy::Policy;
pub use protocol::{frame, proxy_protocol};
pub use target::{
    Balancing, Bind, Ejection, Endpoint, ExternalDestination, GatewayHop, PodEndpoint,
    ServerErrorEjection, ServicePort, ServiceSubset, Target,
};
pub use telemetry::trace_context;
pub use tls::material::{CertificateError, Leaf, LeafSummary, Roots};
