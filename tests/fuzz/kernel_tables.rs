//! Fuzz targets for the kernel's tables of TCP sockets and routes.

use std::net::{IpAddr, SocketAddr};

use lictor_cli_base::listeners::parse_socket_table;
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
