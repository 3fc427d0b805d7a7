//! Reads the IP addresses on which a gateway listens from its registration.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    slice,
};

use lictor_api::types::catalog::NodeService;
use serde_json::Value;

use crate::proxy::settings::{OpaqueConfig, find_json_field};

/// Maximum number of addresses. Every listener repeats them.
const MAX_ADDRESSES: usize = 16;
const ANY_IPV4: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
const ANY_IPV6: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);

/// Returns the addresses, sorted. The ports in the registration are unused, because each listener
/// has its own.
pub(super) fn listen_addresses(registered: &NodeService, config: OpaqueConfig<'_>) -> Vec<String> {
    let mut addresses = BTreeSet::new();
    if !config.is_true("envoy_gateway_no_default_bind") {
        addresses.insert(parse_address(&registered.address).unwrap_or(ANY_IPV4));
    }
    if config.is_true("envoy_gateway_bind_tagged_addresses") {
        let tagged = registered.tagged_addresses.values();
        addresses.extend(tagged.filter_map(|tagged| parse_address(&tagged.address)));
    }
    // HCL decodes each block as a list of objects.
    let blocks: &[Value] = match config.0.get("envoy_gateway_bind_addresses") {
        Some(Value::Array(blocks)) => blocks,
        Some(block) => slice::from_ref(block),
        None => &[],
    };
    for named in blocks.iter().filter_map(Value::as_object).flat_map(|block| block.values()) {
        addresses.extend(find_json_field(named, "address").as_str().and_then(parse_address));
    }
    // A port cannot be bound both on a wildcard and on an address that it covers. The IPv6 wildcard
    // also accepts IPv4.
    if addresses.contains(&ANY_IPV6) {
        addresses.retain(|address| *address == ANY_IPV6);
    } else if addresses.contains(&ANY_IPV4) {
        addresses.retain(|address| *address == ANY_IPV4 || address.is_ipv6());
    }
    addresses.iter().take(MAX_ADDRESSES).map(IpAddr::to_string).collect()
}

/// A pod also listens on loopback, for `kubectl port-forward`.
pub(super) fn pod_addresses() -> Vec<String> {
    vec![ANY_IPV6.to_string()]
}

fn parse_address(text: &str) -> Option<IpAddr> {
    match text {
        "" => Some(ANY_IPV4),
        "localhost" => Some(Ipv4Addr::LOCALHOST.into()),
        _ => text.trim_matches(['[', ']']).parse().ok(),
    }
}
