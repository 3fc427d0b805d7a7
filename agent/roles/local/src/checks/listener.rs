//! Extends the default check of a sidecar or gateway to the addresses that its callers use.
//!
//! COMPAT: that check connects to loopback if the proxy has no address of its own. Callers use the
//! node's addresses, which a `bind_address` can exclude.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use lictor_api::{
    contract::SIDECAR_LISTENING_CHECK,
    ip,
    proxy_config::{
        GATEWAY_BIND_ADDRESSES, GATEWAY_BIND_TAGGED_ADDRESSES, GATEWAY_NO_DEFAULT_BIND, blocks,
        read_flag,
    },
    types::{
        agent::CheckDefinition,
        catalog::{NodeService, ServiceKind},
        gateway::is_gateway,
        health::CheckStatus,
    },
    wire::same_key,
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
    if outcome.status != CheckStatus::Passing {
        return outcome;
    }
    let Some(port) = proxy_port(local, check) else {
        return check_gateway_addresses(local, check).unwrap_or(outcome);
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
            let output = format!(
                "the proxy accepts connections on loopback, but not on the node's {} address; \
                 check its bind address: {}",
                family(ip),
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

fn family(ip: IpAddr) -> &'static str {
    if ip.is_ipv6() { "IPv6" } else { "IPv4" }
}

/// Fails an ingress gateway or an API gateway whose listeners accept none of its addresses. Its
/// default check connects to a health listener, which ignores the bind addresses.
fn check_gateway_addresses(local: &LocalState, check: &LocalCheck) -> Option<Outcome> {
    let table = local.snapshot();
    let service = &table.service(&check.check.service_id)?.service;
    if !is_gateway(service.kind) || !check.definition.name.ends_with("-gateway listening") {
        return None;
    }
    let (bound, node) = (exclusive_addresses(service)?, local.node());
    let advertised = match service.address.is_empty() {
        true => Vec::from_iter(IpAddresses::of_node(&node).each()),
        false => Vec::from_iter(ip::parse(&service.address)),
    };
    // Any other address of the same family can be the target of NAT.
    let accepts = |bound: &IpAddr, ip: &IpAddr| {
        (ip.is_loopback() || !bound.is_loopback())
            && (bound.is_ipv6() == ip.is_ipv6() || *bound == Ipv6Addr::UNSPECIFIED)
    };
    let is_reachable = advertised.iter().any(|ip| bound.iter().any(|it| accepts(it, ip)));
    let ip = *advertised.first().filter(|_| !is_reachable)?;
    let output = format!(
        "no bind address of the gateway accepts connections to its {} address {ip}; correct \
         -bind-address or {GATEWAY_BIND_ADDRESSES}",
        family(ip)
    );
    Some(Outcome { status: CheckStatus::Critical, output })
}

/// Returns the bind addresses, if the registration replaces the default with a list of IP addresses.
fn exclusive_addresses(gateway: &NodeService) -> Option<Vec<IpAddr>> {
    let config = &gateway.proxy.config;
    let is_set = |key: &str| config.get(key).and_then(read_flag) == Some(true);
    if !is_set(GATEWAY_NO_DEFAULT_BIND) || is_set(GATEWAY_BIND_TAGGED_ADDRESSES) {
        return None;
    }
    let named = blocks(config.get(GATEWAY_BIND_ADDRESSES)?).iter().filter_map(|it| it.as_object());
    let sockets = named.flat_map(|it| it.values()).flat_map(blocks);
    let addresses = sockets.map(|socket| {
        let (_, address) = socket.as_object()?.iter().find(|it| same_key(it.0, "address"))?;
        ip::parse(address.as_str()?)
    });
    addresses.collect()
}
