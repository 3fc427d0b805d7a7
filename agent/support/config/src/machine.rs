//! The IP addresses of this machine.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use lictor_api::local_address::is_link_local;

/// The flags `IFA_F_TEMPORARY`, `IFA_F_DADFAILED` and `IFA_F_DEPRECATED` of Linux.
const UNSTABLE_FLAGS: u32 = 0x01 | 0x08 | 0x20;

/// Returns the distinct addresses of all interfaces, except loopback, link-local and unstable ones.
pub(crate) fn addresses() -> Vec<IpAddr> {
    let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
    let mut all = Vec::from_iter(interfaces.filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
        v4.or(address.as_sockaddr_in6().map(|it| IpAddr::V6(it.ip())))
    }));
    let unstable = unstable_addresses();
    all.retain(|ip| !ip.is_loopback() && !is_link_local(*ip) && !unstable.contains(ip));
    all.sort_unstable();
    all.dedup();
    all
}

/// Returns the IPv6 addresses that will expire or cannot be used. Only Linux lists them.
fn unstable_addresses() -> Vec<IpAddr> {
    let table = fs::read_to_string("/proc/thread-self/net/if_inet6").unwrap_or_default();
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
    if is_ipv6_only(&addresses()) {
        Ipv6Addr::UNSPECIFIED.into()
    } else {
        Ipv4Addr::UNSPECIFIED.into()
    }
}

/// Returns the loopback address in the family of [`wildcard`].
pub fn loopback() -> IpAddr {
    if wildcard().is_ipv6() { Ipv6Addr::LOCALHOST.into() } else { Ipv4Addr::LOCALHOST.into() }
}
