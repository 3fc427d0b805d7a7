//! The security rule `verified-federation`: while ACLs deny by default, a server exchanges state
//! with another datacenter only if it verifies certificates in both directions. Loopback peers are
//! exempt.

use std::net::SocketAddr;

use lictor_api::types::security::{Rule, Violation};
use lictor_core::state::Cluster;

use crate::forward::Forwarder;

/// Returns the violation that forbids an exchange with `peer`.
pub fn refusal(forwarder: &Forwarder, cluster: &Cluster, peer: SocketAddr) -> Option<Violation> {
    if !cluster.denies_by_default()
        || forwarder.allows_plaintext()
        || peer.ip().to_canonical().is_loopback()
    {
        return None;
    }
    let missing = forwarder.connections().missing_verification()?;
    let (name, datacenter) = (forwarder.node_name(), forwarder.datacenter());
    let problem = format!(
        "the server {name} in {datacenter} needs {missing} to exchange replicated data, \
         intermediates and endpoints with other datacenters"
    );
    Some(Rule::VerifiedFederation.traffic_violation("", problem))
}

/// Checks the known servers of other datacenters.
pub fn violation(forwarder: &Forwarder, cluster: &Cluster) -> Option<Violation> {
    let known = forwarder.servers().known();
    let mut remote = known.iter().filter(|server| server.datacenter != forwarder.datacenter());
    remote.find_map(|server| refusal(forwarder, cluster, server.address))
}
