//! Runs real Envoys as sidecars, beside lictor's own.

mod access;
mod continuity;
mod differential;
mod grpc;
mod headers;
mod keys;
mod provider_changes;
mod rejections;
mod revocation;
mod traffic;
mod vm;

use harness::tools;

use crate::rig::mesh::{Mesh, Pair};

/// Starts a pair whose destination has an Envoy, and whose caller has lictor's sidecar.
fn start_with_envoy_destination(mut mesh: Mesh, version: &str) -> Pair {
    mesh.envoy = Some(tools::envoy_in_version(version));
    let application = mesh.start_instance("api", "api-1");
    mesh.envoy = None;
    Pair::with_application(mesh, application)
}
