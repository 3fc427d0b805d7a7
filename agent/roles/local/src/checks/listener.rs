//! Extends the default check of a sidecar or gateway to the addresses that its callers use.
//!
//! COMPAT: that check connects to loopback if the proxy has no address of its own. Callers use the
//! node's addresses, which a `bind_address` can exclude.

use std::net::SocketAddr;

use lictor_api::{
    contract::SIDECAR_LISTENING_CHECK,
    ip,
    types::{agent::CheckDefinition, catalog::ServiceKind, health::CheckStatus},
};
use lictor_config::machine;
use lictor_core::state::catalog::IpAddresses;
use lictor_transport::dial::Dialer;

use super::{Outcome, tcp};
use crate::{LocalCheck, LocalState};

/// Runs a TCP check. For a proxy's default check, also connects to the node's addresses.
pub(super) async fn run(local: &LocalState, check: &LocalCheck, dialer: &Dialer) -> Outcome {
    let dialing = local.check_dialing();
    let outcome = tcp::run(&check.definition, dialer, &dialing).await;
    let Some(port) = proxy_port(local, check).filter(|_| outcome.status == CheckStatus::Passing)
    else {
        return outcome;
    };
    let node = local.node();
    let main = ip::parse(&node.address);
    let others = IpAddresses::of_node(&node).each().filter(|ip| Some(*ip) != main);
    // An address behind NAT is skipped, because its mapping is unknown.
    for ip in main.into_iter().chain(others).filter(|ip| machine::has_address(*ip)) {
        let tcp = SocketAddr::new(ip, port).to_string();
        let definition = CheckDefinition { tcp, ..check.definition.clone() };
        let failed = tcp::run(&definition, dialer, &dialing).await;
        if failed.status != CheckStatus::Passing {
            // Sidecars use only the main address. DNS also returns the other one.
            let status = if Some(ip) == main { failed.status } else { CheckStatus::Warning };
            let family = if ip.is_ipv6() { "IPv6" } else { "IPv4" };
            let output = format!(
                "the proxy accepts connections on loopback, but not on the node's {family} \
                 address; check its bind address: {}",
                failed.output
            );
            return Outcome { status, output };
        }
    }
    outcome
}

/// Returns the proxy's port, if `check` is the default check of a proxy without its own address.
fn proxy_port(local: &LocalState, check: &LocalCheck) -> Option<u16> {
    let table = local.snapshot();
    let service = &table.service(&check.check.service_id)?.service;
    let default_name = match service.kind {
        ServiceKind::ConnectProxy => SIDECAR_LISTENING_CHECK,
        ServiceKind::MeshGateway => "mesh-gateway listening",
        ServiceKind::TerminatingGateway => "terminating-gateway listening",
        _ => return None,
    };
    let target: SocketAddr = check.definition.tcp.parse().ok()?;
    let is_default = check.definition.name == default_name
        && target.ip().is_loopback()
        && target.port() == service.port;
    (is_default && service.address.is_empty()).then_some(service.port)
}
