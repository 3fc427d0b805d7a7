//! The operator's configuration, and the facts about pods that all of its crates share:
//! annotations, ports, protocols and service names. Also the edits to cluster DNS.
//!
//! Modules are listed by layer, highest first. Only [`config`] performs I/O.

#![forbid(unsafe_code)]

// The desired state of cluster DNS.
pub mod corefile;

// The service name of a pod, and the protocols of its ports.
pub mod claims;
pub mod identity;
pub mod protocols;

// Accessors for pods and annotations.
pub mod annotations;
pub mod pod;

// Configuration and well-known names.
pub mod config;
pub mod contract;
