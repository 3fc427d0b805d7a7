//! Reads the IP addresses on which a gateway listens from its registration.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    slice,
};

use lictor_api::{
    contract::META_POD_UID,
    proxy_config::{
        GATEWAY_BIND_ADDRESSES, GATEWAY_BIND_TAGGED_ADDRESSES, GATEWAY_NO_DEFAULT_BIND,
    },
    types::catalog::NodeService,
};
use serde_json::Value;

use crate::proxy::settings::{OpaqueConfig, find_json_field, number};

/// Maximum number of addresses. Every listener repeats them.
const MAX_ADDRESSES: usize = 16;
const ANY_IPV4: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
const ANY_IPV6: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);

/// Returns the addresses of an ingress gateway or an API gateway, sorted. The ports in the
/// registration are unused, because each listener has its own.
pub(super) fn listen_addresses(
    registered: &NodeService,
    config: OpaqueConfig<'_>,
    wildcard: IpAddr,
) -> Vec<String> {
    let sockets = registered_sockets(registered, config, wildcard).into_iter();
    let sockets = without_overlaps(sockets.map(|it| SocketAddr::new(it.ip(), 0)).collect());
    sockets.iter().map(|socket| socket.ip().to_string()).collect()
}

/// Returns the `IP:PORT` of each socket of a terminating gateway or a mesh gateway, sorted.
pub(super) fn listen_sockets(
    registered: &NodeService,
    config: OpaqueConfig<'_>,
    wildcard: IpAddr,
) -> Vec<String> {
    let mut sockets = match is_pod(registered) {
        true => BTreeSet::from([SocketAddr::new(ANY_IPV6, registered.port)]),
        false => registered_sockets(registered, config, wildcard),
    };
    sockets.retain(|socket| socket.port() != 0);
    without_overlaps(sockets).iter().map(SocketAddr::to_string).collect()
}

pub(super) fn is_pod(registered: &NodeService) -> bool {
    registered.meta.contains_key(META_POD_UID)
}

fn registered_sockets(
    registered: &NodeService,
    config: OpaqueConfig<'_>,
    wildcard: IpAddr,
) -> BTreeSet<SocketAddr> {
    let socket = |address: &str, port: u16| {
        Some(SocketAddr::new(
            parse_address(address, wildcard)?,
            if port == 0 { registered.port } else { port },
        ))
    };
    let mut sockets = BTreeSet::new();
    if !config.is_true(GATEWAY_NO_DEFAULT_BIND) {
        sockets.extend(socket(&registered.address, 0).or_else(|| socket("", 0)));
    }
    if config.is_true(GATEWAY_BIND_TAGGED_ADDRESSES) {
        let tagged = registered.tagged_addresses.values();
        sockets.extend(tagged.filter_map(|tagged| socket(&tagged.address, tagged.port)));
    }
    // HCL decodes each block as a list of objects.
    let blocks: &[Value] = match config.0.get(GATEWAY_BIND_ADDRESSES) {
        Some(Value::Array(blocks)) => blocks,
        Some(block) => slice::from_ref(block),
        None => &[],
    };
    for named in blocks.iter().filter_map(Value::as_object).flat_map(|block| block.values()) {
        let port = number(find_json_field(named, "port")).and_then(|port| port.try_into().ok());
        let address = find_json_field(named, "address").as_str();
        sockets.extend(address.and_then(|address| socket(address, port.unwrap_or_default())));
    }
    sockets
}

/// A port cannot be bound both on a wildcard and on an address that it covers. The IPv6 wildcard
/// also accepts IPv4.
fn without_overlaps(sockets: BTreeSet<SocketAddr>) -> Vec<SocketAddr> {
    let is_covered = |socket: &&SocketAddr| {
        let has_other =
            |ip| socket.ip() != ip && sockets.contains(&SocketAddr::new(ip, socket.port()));
        has_other(ANY_IPV6) || socket.is_ipv4() && has_other(ANY_IPV4)
    };
    sockets.iter().filter(|socket| !is_covered(socket)).take(MAX_ADDRESSES).copied().collect()
}

/// A pod also listens on loopback, for `kubectl port-forward`.
pub(super) fn pod_addresses() -> Vec<String> {
    vec![ANY_IPV6.to_string()]
}

fn parse_address(text: &str, wildcard: IpAddr) -> Option<IpAddr> {
    match text {
        "" => Some(wildcard),
        "localhost" => Some(Ipv4Addr::LOCALHOST.into()),
        _ => lictor_api::ip::parse(text),
    }
}
