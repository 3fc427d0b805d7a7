//! Mesh decisions: intentions, discovery chains, config entry validation and proxy configuration.
//!
//! INVARIANT: this crate uses no clock, randomness or I/O. Its functions read a
//! [`lictor_core::state::State`]. They record which parts they read in a
//! [`lictor_core::state::WatchSet`], so that the caller can wait for those parts to change.

#![forbid(unsafe_code)]

pub mod attached_report;
mod attached_routes;
pub mod central;
pub mod chain;
pub mod empty_targets;
pub mod explain;
mod extensions;
#[cfg(test)]
mod fixtures;
pub mod gateway;
pub mod gateway_names;
pub mod inspection;
pub mod intention;
pub mod locality;
pub mod mesh_gateway;
mod normalization;
pub mod peer_report;
pub mod peering;
mod permissive;
pub mod plaintext;
pub mod proxy;
pub mod qualification;
pub mod rebuild;
pub mod remote;
pub mod routing;
pub mod security;
pub mod security_records;
pub mod selection;
pub mod server_name;
pub mod stream;
mod targets;
mod upstream_name;
pub mod validation;
