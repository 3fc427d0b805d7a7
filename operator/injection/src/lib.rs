//! Decides which pods get a sidecar, computes the patch, and finds the ports that it leaves open.
//!
//! These modules perform no I/O: they take a pod and return a patch or an error. The webhook runs
//! them at admission. Registration validates the pod again, because annotations can be edited
//! later.

#![forbid(unsafe_code)]

pub mod exposure;
pub mod gateway;
pub mod intentions;
pub mod limits;
pub mod mutate;
pub mod namespace;
pub mod overruled;
pub mod probes;
pub mod prometheus;
mod quantity;
mod resources;
pub mod scraping;
pub mod sidecar;
mod sysctl;
mod transparent;
pub mod validate;
