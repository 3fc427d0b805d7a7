//! Fuzz target for the kernel's table of TCP sockets.

use std::net::{IpAddr, SocketAddr};

use lictor_cli_base::listeners::parse_socket_table;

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
