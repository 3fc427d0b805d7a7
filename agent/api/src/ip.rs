//! IP addresses as users write them, and the IPv6 form of virtual IPs.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A unique local /96 (RFC 4193). The last 32 bits are a service's virtual IPv4 address.
const VIRTUAL_PREFIX: Ipv6Addr = Ipv6Addr::new(0xfd6c, 0x6963, 0x746f, 0, 0, 0, 0, 0);
/// The first octet of the virtual IPv4 addresses, 240.0.0.0/4.
const FIRST_VIRTUAL_OCTET: u8 = 240;

/// Parses an address, with or without brackets. `::ffff:a.b.c.d` becomes its IPv4 address.
pub fn parse(text: &str) -> Option<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    bare.parse().ok().as_ref().map(IpAddr::to_canonical)
}

/// Rewrites an address in brackets, and `::ffff:a.b.c.d`. Every other text keeps its spelling.
pub fn normalize(host: &mut String) {
    if let Some(ip) = parse(host).filter(|ip| ip.is_ipv4() || host.starts_with('[')) {
        *host = ip.to_string();
    }
}

pub fn is_ipv6(host: &str) -> bool {
    parse(host).is_some_and(|ip| ip.is_ipv6())
}

/// Returns the IPv6 address that stands for a virtual IPv4 address, or `None` for other addresses.
pub fn virtual_ipv6(address: IpAddr) -> Option<Ipv6Addr> {
    match address {
        IpAddr::V4(v4) if v4.octets()[0] >= FIRST_VIRTUAL_OCTET => {
            Some(Ipv6Addr::from_bits(VIRTUAL_PREFIX.to_bits() | u128::from(v4.to_bits())))
        }
        _ => None,
    }
}

/// The inverse of [`virtual_ipv6`]. Other addresses are returned unchanged.
pub fn virtual_ipv4(address: IpAddr) -> IpAddr {
    let IpAddr::V6(v6) = address else { return address };
    let [.., a, b, c, d] = v6.octets();
    let v4 = IpAddr::V4(Ipv4Addr::new(a, b, c, d));
    if virtual_ipv6(v4) == Some(v6) { v4 } else { address }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_brackets_and_mapped_addresses_are_rewritten() {
        for (written, expected) in [
            ("[fd00:0::1]", "fd00::1"),
            ("::ffff:192.0.2.1", "192.0.2.1"),
            ("FD00:0::1", "FD00:0::1"),
            ("[fd00::1]:80", "[fd00::1]:80"),
            ("[db.test]", "[db.test]"),
        ] {
            let mut host = written.to_owned();
            normalize(&mut host);
            assert_eq!(host, expected);
        }
    }

    #[test]
    fn only_virtual_addresses_have_an_ipv6_form() {
        let ip = |text| parse(text).unwrap();
        let (v4, v6) = (ip("240.0.1.2"), ip("fd6c:6963:746f::f000:102"));
        assert_eq!((virtual_ipv6(v4).map(IpAddr::V6), virtual_ipv4(v6)), (Some(v6), v4));
        for other in ["fd6c:6963:746f::10.96.0.1", "fd00::240.0.1.2", "10.96.0.1"].map(ip) {
            assert_eq!((virtual_ipv6(other), virtual_ipv4(other)), (None, other));
        }
    }
}
