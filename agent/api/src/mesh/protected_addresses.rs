//! Encodes the addresses that a transparent pod must not reach without mTLS.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use super::v1;

impl From<SocketAddr> for v1::SocketAddress {
    fn from(address: SocketAddr) -> Self {
        let ip = match address.ip() {
            IpAddr::V4(ip) => ip.octets().into(),
            IpAddr::V6(ip) => ip.octets().into(),
        };
        Self { ip, port: address.port().into() }
    }
}

impl v1::SocketAddress {
    fn parse(&self) -> Option<SocketAddr> {
        let ip = match <[u8; 4]>::try_from(&*self.ip) {
            Ok(octets) => IpAddr::from(octets),
            Err(_) => IpAddr::from(<[u8; 16]>::try_from(&*self.ip).ok()?),
        };
        Some(SocketAddr::new(ip, self.port.try_into().ok()?))
    }
}

impl v1::WatchResponse {
    pub fn changes_protected_addresses(&self) -> bool {
        !(self.protected_addresses.is_empty() && self.removed_protected_addresses.is_empty())
    }

    /// A malformed address is skipped, because no application can dial it.
    pub fn apply_protected_addresses(&self, addresses: &mut BTreeSet<SocketAddr>) {
        for removed in self.removed_protected_addresses.iter().filter_map(v1::SocketAddress::parse)
        {
            addresses.remove(&removed);
        }
        addresses.extend(self.protected_addresses.iter().filter_map(v1::SocketAddress::parse));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_both_families_survive_and_malformed_ones_are_skipped() {
        let valid: [SocketAddr; 2] = ["10.0.0.1:80", "[fd00::1]:443"].map(|it| it.parse().unwrap());
        let malformed = [(vec![10, 0, 0], 80), (vec![10, 0, 0, 2], 65_536)]
            .map(|(ip, port)| v1::SocketAddress { ip, port });
        let protected_addresses = [valid.map(Into::into), malformed].concat();
        let mut addresses = BTreeSet::new();
        v1::WatchResponse { protected_addresses, ..<_>::default() }
            .apply_protected_addresses(&mut addresses);
        assert_eq!(addresses, valid.into());
    }
}
