//! The IP family of a test network.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Tests number their machines with IPv4 addresses. An IPv6 network uses only the derived addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    Ipv4,
    Ipv6,
}

impl Family {
    /// Returns `number`, or its IPv6 address in `fd00::/96`.
    pub fn address(self, number: Ipv4Addr) -> IpAddr {
        let [a, b, c, d] = number.octets();
        match self {
            Self::Ipv4 => number.into(),
            Self::Ipv6 => [0xfd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, a, b, c, d].into(),
        }
    }

    /// Like [`Self::address`], for a network in CIDR notation.
    pub fn network(self, number: Ipv4Addr, bits: u8) -> String {
        format!("{}/{}", self.address(number), if self == Self::Ipv6 { bits + 96 } else { bits })
    }

    pub fn wildcard(self) -> IpAddr {
        match self {
            Self::Ipv4 => Ipv4Addr::UNSPECIFIED.into(),
            Self::Ipv6 => Ipv6Addr::UNSPECIFIED.into(),
        }
    }

    /// Returns the option of `ip`.
    pub fn ip_option(self) -> &'static str {
        if self == Self::Ipv6 { "-6" } else { "-4" }
    }

    /// Returns the protocol's name in nftables.
    pub fn nft_name(self) -> &'static str {
        if self == Self::Ipv6 { "ip6" } else { "ip" }
    }
}
