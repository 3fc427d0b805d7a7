//! The lictor Kubernetes operator.
//!
//! ```text
//! webhook      injects the sidecar into pods that opt in (every replica)
//! controllers  pods -> catalog, custom resources -> config entries, roots -> namespaces,
//!              mesh domain -> cluster DNS, keys -> servers, Services -> catalog (leader only)
//! ```
//!
//! Four crates below this one hold the rules, and use neither tokio nor the network:
//!
//! ```text
//! gateway-api  Gateway API objects -> server records, workloads and statuses
//! injection    pod -> patch that adds the sidecar
//! crds         custom resource kinds and their schemas
//! base         configuration, annotations and service names, which the others share
//! ```
//!
//! Modules are listed by layer, highest first. A module imports only from its own and lower layers,
//! and only `main` imports [`app`] and [`check`]. [`catalog`] is pure too.
//!
//! A module's path is the target of its log lines. Moving a module that logs changes the output,
//! and the filters that match it.
//!
//! The operator is not in the data path. Traffic and DNS keep working while it is down.

#![forbid(unsafe_code)]

// Entry points.
pub mod app;
pub mod check;
pub mod server_ca;

// Cleanup after an uninstall.
pub mod cleanup;

// The leader's controllers, and the webhook that every replica serves.
pub mod controllers;
pub mod webhook;

// The Helm release's objects, and detection of other releases.
pub mod release;

// Shared state, and the client of the servers.
pub mod context;
pub mod health;
pub mod servers;

// The desired state of the catalog.
pub mod catalog;

// Utilities.
pub mod authority;
pub mod cluster;
pub mod election;
pub mod net;
pub mod watch;

// The command line and metrics.
pub mod cli;
pub mod metrics;
