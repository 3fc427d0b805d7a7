//! Fuzz targets for the kernel's tables of TCP sockets, routes and addresses.

use std::net::{IpAddr, SocketAddr};

use lictor_cli_base::listeners::parse_socket_table;
use lictor_config::machine::unstable_addresses;
use lictor_sidecar::pod::hook_clients::default_gateways;

/// The listeners of a valid table survive a round trip through the kernel's format.
pub(crate) fn check_socket_table_round_trip(input: &[u8]) {
    let Ok(listeners) = parse_socket_table(input) else { return };
    let rows = Vec::from_iter(listeners.iter().map(row));
    let table = format!("sl\n{}", rows.concat());
    assert_eq!(parse_socket_table(table.as_bytes()).ok(), Some(listeners));
}

fn row(listener: &SocketAddr) -> String {
    let bytes = match listener.ip() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let words =
        bytes.as_chunks::<4>().0.iter().map(|it| format!("{:08X}", u32::from_ne_bytes(*it)));
    format!("0: {}:{:04X} 0:0 0A\n", Vec::from_iter(words).concat(), listener.port())
}

/// The same text serves as both routing tables. Each line yields at most one next hop per table.
pub(crate) fn check_default_gateways(input: &[u8]) {
    let table = String::from_utf8_lossy(input);
    let gateways = default_gateways(&table, &table);
    assert!(gateways.len() <= 2 * table.lines().count());
    assert!(!gateways.iter().any(IpAddr::is_unspecified), "{gateways:?}");
}

/// The unstable addresses survive a round trip through the kernel's format.
pub(crate) fn check_address_table_round_trip(input: &[u8]) {
    let addresses = unstable_addresses(&String::from_utf8_lossy(input));
    let row = |ip: &IpAddr| match ip {
        IpAddr::V6(ip) => format!("{:032x} 02 40 00 20 eth0\n", ip.to_bits()),
        IpAddr::V4(_) => String::new(),
    };
    assert_eq!(unstable_addresses(&String::from_iter(addresses.iter().map(row))), addresses);
}
