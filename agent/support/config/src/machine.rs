//! The IP addresses of this machine.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use lictor_api::local_address::is_link_local;

/// The flags `IFA_F_TEMPORARY`, `IFA_F_DADFAILED` and `IFA_F_DEPRECATED` of Linux.
const UNSTABLE_FLAGS: u32 = 0x01 | 0x08 | 0x20;

/// Names of the bridges that container and VM tools create, without a final number.
const CONTAINER_BRIDGES: [&str; 7] =
    ["docker", "podman", "cni-podman", "nomad", "virbr", "lxcbr", "lxdbr"];

/// Returns each address with the name of its interface.
fn interface_addresses() -> impl Iterator<Item = (String, IpAddr)> {
    nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
        let ip = v4.or(address.as_sockaddr_in6().map(|it| IpAddr::V6(it.ip())))?;
        Some((interface.interface_name, ip))
    })
}

/// Returns whether an interface has `ip`. Loopback and link-local addresses do not count.
pub fn has_address(ip: IpAddr) -> bool {
    !ip.is_loopback() && !is_link_local(ip) && interface_addresses().any(|(_, own)| own == ip)
}

/// Omits the addresses of container bridges, which other machines normally cannot reach.
pub(crate) fn addresses_without_bridges() -> Vec<IpAddr> {
    let is_bridge = |name: &str| {
        // Docker names the bridge of a custom network after the network's ID.
        let is_id = |id: &str| id.len() == 12 && id.bytes().all(|it| it.is_ascii_hexdigit());
        name.strip_prefix("br-").is_some_and(is_id)
            || CONTAINER_BRIDGES.contains(&name.trim_end_matches(|it: char| it.is_ascii_digit()))
    };
    let bridges = interface_addresses().filter(|(name, _)| is_bridge(name));
    let bridges = Vec::from_iter(bridges.map(|(_, ip)| ip));
    Vec::from_iter(addresses().into_iter().filter(|ip| !bridges.contains(ip)))
}

/// Returns the distinct addresses of all interfaces, except loopback, link-local and unstable ones.
pub(crate) fn addresses() -> Vec<IpAddr> {
    let mut all = Vec::from_iter(interface_addresses().map(|(_, ip)| ip));
    let table = fs::read_to_string("/proc/thread-self/net/if_inet6").unwrap_or_default();
    let unstable = unstable_addresses(&table);
    all.retain(|ip| !ip.is_loopback() && !is_link_local(*ip) && !unstable.contains(ip));
    all.sort_unstable();
    all.dedup();
    all
}

/// Returns the IPv6 addresses that will expire or cannot be used. Only Linux has this table.
pub fn unstable_addresses(table: &str) -> Vec<IpAddr> {
    Vec::from_iter(table.lines().filter_map(|line| {
        let mut columns = line.split_whitespace();
        let address = Ipv6Addr::from_bits(u128::from_str_radix(columns.next()?, 16).ok()?);
        let flags = u32::from_str_radix(columns.nth(3)?, 16).ok()?;
        (flags & UNSTABLE_FLAGS != 0).then_some(IpAddr::V6(address))
    }))
}

pub fn has_ipv6() -> bool {
    addresses().iter().any(IpAddr::is_ipv6)
}

pub(crate) fn is_ipv6_only(addresses: &[IpAddr]) -> bool {
    !addresses.is_empty() && addresses.iter().all(IpAddr::is_ipv6)
}

/// Returns `::` on an IPv6-only machine. Elsewhere it is `0.0.0.0`, because the firewall of a
/// machine with IPv4 may not cover IPv6.
pub fn wildcard() -> IpAddr {
    if is_ipv6_only(&addresses_without_bridges()) {
        Ipv6Addr::UNSPECIFIED.into()
    } else {
        Ipv4Addr::UNSPECIFIED.into()
    }
}

/// Returns the loopback address in the family of [`wildcard`].
pub fn loopback() -> IpAddr {
    if wildcard().is_ipv6() { Ipv6Addr::LOCALHOST.into() } else { Ipv4Addr::LOCALHOST.into() }
}
