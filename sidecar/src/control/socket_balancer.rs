//! Detects a network plugin that replaces Service addresses inside `connect()`, as Cilium and Calico
//! can. A transparent proxy then sees only the address of a pod.
//!
//! The evidence is this process's own connection to the Service of the servers. The plugin hides the
//! change from `getpeername()`, but the pod's connection tracking has the real destination.

use std::net::SocketAddr;

use lictor_sidecar_net::listener::original_destination;
use parking_lot::Mutex;
use tokio::net::TcpStream;

/// The dialed and the real destination of the last connection, if they differ. This is a fact about
/// the network namespace, so all proxies of the process share it.
static REWRITTEN: Mutex<Option<(SocketAddr, SocketAddr)>> = Mutex::new(None);

/// Compares the real destination of a new connection with the `dialed` one.
pub(super) fn observe(stream: &TcpStream, dialed: SocketAddr) {
    // The kernel itself replaces an unspecified address.
    let is_other = |real: &SocketAddr| {
        real.ip() != dialed.ip().to_canonical() && !dialed.ip().is_unspecified()
    };
    *REWRITTEN.lock() = original_destination(stream).filter(is_other).map(|real| (dialed, real));
}

/// Describes the evidence, if there is any.
pub(super) fn evidence() -> Option<String> {
    let (dialed, real) = (*REWRITTEN.lock())?;
    Some(format!("the network plugin changed {dialed} to {real} inside the pod"))
}
