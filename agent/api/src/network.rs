//! IP networks in CIDR notation (RFC 4632, RFC 4291 section 2.3).

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
};

use ipnet::IpNet;

/// The length of the prefix `::ffff:0:0`, below which IPv6 has the IPv4 addresses.
const MAPPED_PREFIX_BITS: u8 = 96;

/// An IPv4 or IPv6 network, such as `10.0.0.0/8`.
///
/// Host bits are preserved: `10.1.2.3/8` is displayed as written and is not equal to `10.0.0.0/8`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Network(IpNet);

/// Error for a string that is neither an IP address nor a CIDR network.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is neither an IP address nor a network such as 10.0.0.0/8")]
pub struct InvalidNetwork(pub String);

impl Network {
    /// Networks that are not routable on the Internet: loopback, private (RFC 1918, RFC 4193),
    /// shared (RFC 6598) and link-local (RFC 3927, RFC 4291).
    pub const LOCAL: [Self; 9] = [
        Self::v4([127, 0, 0, 0], 8),
        Self::v4([10, 0, 0, 0], 8),
        Self::v4([172, 16, 0, 0], 12),
        Self::v4([192, 168, 0, 0], 16),
        Self::v4([100, 64, 0, 0], 10),
        Self::v4([169, 254, 0, 0], 16),
        Self::v6([0, 0, 0, 0, 0, 0, 0, 1], 128),
        Self::v6([0xfc00, 0, 0, 0, 0, 0, 0, 0], 7),
        Self::v6([0xfe80, 0, 0, 0, 0, 0, 0, 0], 10),
    ];

    const fn v4([a, b, c, d]: [u8; 4], prefix: u8) -> Self {
        Self(IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(a, b, c, d)), prefix))
    }

    const fn v6([a, b, c, d, e, f, g, h]: [u16; 8], prefix: u8) -> Self {
        Self(IpNet::new_assert(IpAddr::V6(Ipv6Addr::new(a, b, c, d, e, f, g, h)), prefix))
    }

    /// Returns whether the network contains `ip`. An IPv4-mapped IPv6 address is treated as IPv4.
    pub fn contains(&self, ip: IpAddr) -> bool {
        self.0.contains(&ip.to_canonical())
    }

    /// Returns the address as written, including host bits, and the prefix length.
    pub fn parts(&self) -> (IpAddr, u8) {
        (self.0.addr(), self.0.prefix_len())
    }

    /// Returns the network as text. An IPv4 network is followed by its IPv4-mapped form.
    pub fn spellings(&self) -> impl Iterator<Item = String> + use<> {
        let (address, bits) = self.parts();
        let mapped =
            address.is_ipv4().then(|| format!("::ffff:{address}/{}", bits + MAPPED_PREFIX_BITS));
        [self.to_string()].into_iter().chain(mapped)
    }

    /// Returns whether `ip` is in one of the [`Network::LOCAL`] networks.
    pub fn is_local(ip: IpAddr) -> bool {
        Self::LOCAL.iter().any(|network| network.contains(ip))
    }
}

impl FromStr for Network {
    type Err = InvalidNetwork;

    /// Parses `ADDRESS/BITS`. A bare address is a network that contains only that address.
    fn from_str(text: &str) -> Result<Self, InvalidNetwork> {
        // `IpNet` has its own parser, which requires a prefix length and rejects brackets.
        let parse = || {
            let Some((address, prefix)) = text.split_once('/') else {
                return crate::ip::parse(text).map(IpNet::from);
            };
            let (ip, prefix) = (crate::ip::parse(address)?, prefix.parse::<u8>().ok()?);
            // `::ffff:10.0.0.0/104` is `10.0.0.0/8`.
            match (ip, prefix.checked_sub(MAPPED_PREFIX_BITS)) {
                (IpAddr::V4(_), Some(bits)) if address.contains(':') => IpNet::new(ip, bits),
                (IpAddr::V4(v4), None) if address.contains(':') => {
                    IpNet::new(v4.to_ipv6_mapped().into(), prefix)
                }
                _ => IpNet::new(ip, prefix),
            }
            .ok()
        };
        parse().map(Self).ok_or_else(|| InvalidNetwork(text.to_owned()))
    }
}

impl From<Network> for IpNet {
    fn from(network: Network) -> Self {
        network.0
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contains_addresses_with_matching_prefix() {
        for (network, inside, outside) in [
            ("10.0.0.0/8", "10.255.0.1", "11.0.0.0"),
            ("192.0.2.1", "192.0.2.1", "192.0.2.2"),
            ("192.0.2.128/25", "::ffff:192.0.2.129", "192.0.2.127"),
            ("0.0.0.0/0", "198.51.100.1", "::1"),
            ("2001:db8::/33", "2001:db8:7fff::1", "2001:db8:8000::1"),
            ("::/0", "2001:db8::1", "192.0.2.1"),
        ] {
            let parsed: Network = network.parse().unwrap();
            assert!(parsed.contains(inside.parse().unwrap()), "{network} {inside}");
            assert!(!parsed.contains(outside.parse().unwrap()), "{network} {outside}");
        }
    }

    #[test]
    fn display_keeps_host_bits_and_adds_prefix_length() {
        for (text, displayed) in [
            ("10.1.2.3/8", "10.1.2.3/8"),
            ("10.0.0.0/008", "10.0.0.0/8"),
            ("::ffff:10.0.0.0/104", "10.0.0.0/8"),
            ("::ffff:10.0.0.0/64", "::ffff:10.0.0.0/64"),
            ("[fd00::]/8", "fd00::/8"),
            ("192.0.2.1", "192.0.2.1/32"),
            ("2001:DB8:0::1", "2001:db8::1/128"),
        ] {
            assert_eq!(text.parse::<Network>().unwrap().to_string(), displayed);
        }
    }

    #[test]
    fn error_for_invalid_network_includes_the_input() {
        for text in ["", "10.0.0.0/33", "::/129", "10.0.0.0/", "10.0.0/8", "10.0.0.0/-1", "all"] {
            let error = text.parse::<Network>().unwrap_err().to_string();
            assert!(error.starts_with(&format!("{text:?} is neither")), "{error}");
        }
    }

    #[test]
    fn public_addresses_are_not_local() {
        for local in [
            "127.9.0.1",
            "10.1.2.3",
            "172.31.0.1",
            "192.168.1.1",
            "100.127.0.1",
            "169.254.1.1",
            "::1",
            "fd00::1",
            "fe80::1",
            "::ffff:10.0.0.1",
        ] {
            assert!(Network::is_local(local.parse().unwrap()), "{local}");
        }
        for public in [
            "8.8.8.8",
            "172.32.0.1",
            "100.128.0.1",
            "0.0.0.0",
            "::",
            "::2",
            "2001:db8::1",
            "::ffff:198.51.100.1",
        ] {
            assert!(!Network::is_local(public.parse().unwrap()), "{public}");
        }
    }
}
