//! Lists the addresses of this machine's network interfaces, for address templates.

use std::{fs, net::IpAddr};

use lictor_template::InterfaceAddress;
use nix::{
    ifaddrs::getifaddrs,
    net::if_::{InterfaceFlags, if_nametoindex},
};

/// The interface flags that Go reports, with Go's names and in Go's order.
const FLAG_NAMES: [(InterfaceFlags, &str); 6] = [
    (InterfaceFlags::IFF_UP, "up"),
    (InterfaceFlags::IFF_BROADCAST, "broadcast"),
    (InterfaceFlags::IFF_LOOPBACK, "loopback"),
    (InterfaceFlags::IFF_POINTOPOINT, "pointtopoint"),
    (InterfaceFlags::IFF_MULTICAST, "multicast"),
    (InterfaceFlags::IFF_RUNNING, "running"),
];

/// Lists all IP addresses in Go's order: by interface index, with IPv4 before IPv6.
pub fn local_addresses() -> Vec<InterfaceAddress> {
    let default = default_interface();
    let addresses = getifaddrs().into_iter().flatten().filter_map(|entry| {
        let (address, mask) = (entry.address.as_ref()?, entry.netmask.as_ref()?);
        let (ip, prefix) = if let Some(address) = address.as_sockaddr_in() {
            (IpAddr::from(address.ip()), mask.as_sockaddr_in()?.ip().to_bits().count_ones())
        } else {
            let (address, mask) = (address.as_sockaddr_in6()?, mask.as_sockaddr_in6()?);
            (IpAddr::from(address.ip()), mask.ip().to_bits().count_ones())
        };
        // An alias such as `eth0:1` is an address of `eth0`.
        let interface = entry.interface_name.split(':').next()?;
        let flags = FLAG_NAMES.iter().filter(|(flag, _)| entry.flags.contains(*flag));
        Some(InterfaceAddress {
            ip,
            prefix,
            name: entry.interface_name.clone(),
            // An address can also have a label that names no interface.
            index: if_nametoindex(interface).unwrap_or(u32::MAX),
            flags: flags.map(|(_, name)| (*name).to_owned()).collect(),
            is_default: default.as_deref() == Some(interface),
        })
    });
    let mut addresses: Vec<InterfaceAddress> = addresses.collect();
    addresses.sort_by_key(|address| (address.index, address.ip.is_ipv6()));
    addresses
}

/// Returns the interface of the IPv4 default route with the lowest metric.
fn default_interface() -> Option<String> {
    // If the routing table cannot be read, assume that there is no default route.
    let table = fs::read_to_string("/proc/net/route").ok()?;
    let routes = table.lines().filter_map(|line| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        // Columns: interface, destination, gateway, flags, refcount, use, metric, mask.
        let [interface, "00000000", _, _, _, _, metric, "00000000", ..] = columns[..] else {
            return None;
        };
        Some((metric.parse::<u32>().ok()?, interface))
    });
    routes.min_by_key(|(metric, _)| *metric).map(|(_, interface)| interface.to_owned())
}
