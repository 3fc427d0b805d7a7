//! Decides by a client's IP address.

use std::net::IpAddr;

use ipnet::IpNet;
use lictor_api::{mesh::v1, names::prefix, network::Network};

use crate::error::InvalidRule;

/// Maximum number of networks in one list.
const MAX_NETWORKS: usize = 16_384;
const MAX_QUOTED_BYTES: usize = 64;

#[derive(Debug, Clone, Default)]
pub struct NetworkFilter {
    /// Empty allows every address.
    allowed: Networks,
    denied: Networks,
}

/// Sorted, and without overlaps.
#[derive(Debug, Clone, Default)]
struct Networks {
    ipv4: Box<[(u32, u32)]>,
    ipv6: Box<[(u128, u128)]>,
}

impl NetworkFilter {
    /// # Errors
    /// The first invalid network, or a list that is too long.
    pub fn compile(policy: &v1::AccessPolicy) -> Result<Self, InvalidRule> {
        Ok(Self {
            allowed: Networks::parse("AllowedNetworks", &policy.allowed_networks)?,
            denied: Networks::parse("DeniedNetworks", &policy.denied_networks)?,
        })
    }

    pub fn admits(&self, address: IpAddr) -> bool {
        let (address, Self { allowed, denied }) = (address.to_canonical(), self);
        let allows_all = allowed.ipv4.is_empty() && allowed.ipv6.is_empty();
        (allows_all || allowed.contains(address)) && !denied.contains(address)
    }
}

impl Networks {
    fn parse(field: &str, texts: &[String]) -> Result<Self, InvalidRule> {
        if texts.len() > MAX_NETWORKS {
            let count = texts.len();
            return Err(InvalidRule(format!(
                "{field} has {count} items: use at most {MAX_NETWORKS}"
            )));
        }
        let (mut ipv4, mut ipv6) = (Vec::new(), Vec::new());
        for (index, text) in texts.iter().enumerate() {
            let invalid = |fix| {
                InvalidRule(format!(
                    "{field}[{index}] is {:?}: {fix}",
                    prefix(text, MAX_QUOTED_BYTES)
                ))
            };
            match parse_network(text).map_err(invalid)? {
                IpNet::V4(it) => ipv4.push((it.network().to_bits(), it.broadcast().to_bits())),
                IpNet::V6(it) => ipv6.push((it.network().to_bits(), it.broadcast().to_bits())),
            }
        }
        Ok(Self { ipv4: merge(ipv4), ipv6: merge(ipv6) })
    }

    fn contains(&self, address: IpAddr) -> bool {
        match address {
            IpAddr::V4(address) => covers(&self.ipv4, &address.to_bits()),
            IpAddr::V6(address) => covers(&self.ipv6, &address.to_bits()),
        }
    }
}

/// The error is the fix.
fn parse_network(text: &str) -> Result<IpNet, String> {
    // Unlike `IpNet`, `Network` rejects leading zeros, which other programs read as octal.
    let network = text.parse::<Network>().map(IpNet::from);
    let network = network.or(Err("use an IP address, or a network such as 10.0.0.0/8"))?;
    if network.trunc() != network {
        return Err(format!(
            "use the network {} or the address {}",
            network.trunc(),
            network.addr()
        ));
    }
    Ok(network)
}

fn merge<T: Ord + Copy>(mut ranges: Vec<(T, T)>) -> Box<[(T, T)]> {
    ranges.sort_unstable();
    ranges.dedup_by(|next, kept| {
        let overlaps = next.0 <= kept.1;
        if overlaps {
            kept.1 = kept.1.max(next.1);
        }
        overlaps
    });
    ranges.into()
}

fn covers<T: Ord>(ranges: &[(T, T)], address: &T) -> bool {
    ranges
        .get(ranges.partition_point(|(_, last)| last < address))
        .is_some_and(|it| it.0 <= *address)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowing(networks: &[&str]) -> Result<NetworkFilter, InvalidRule> {
        let allowed_networks = networks.iter().map(ToString::to_string).collect();
        NetworkFilter::compile(&v1::AccessPolicy { allowed_networks, ..<_>::default() })
    }

    #[test]
    fn networks_include_both_ends() {
        let filter =
            allowing(&["10.0.0.0/8", "10.1.0.0/16", "[2001:db8::]/32", "::ffff:1.2.3.4"]).unwrap();
        let admits = |address: &&str| filter.admits(address.parse().unwrap());
        let inside =
            ["10.0.0.0", "10.255.255.255", "::ffff:10.2.0.1", "2001:db8:ffff::1", "1.2.3.4"];
        let outside = ["9.255.255.255", "11.0.0.0", "::10.0.0.1", "2001:db9::", "1.2.3.5"];
        assert!(inside.iter().all(admits) && !outside.iter().any(admits));
    }

    #[test]
    fn ambiguous_networks_are_rejected() {
        for text in ["", "10/8", "010.0.0.0/8", "10.0.0.0/33", "10.0.0.0/", " 10.0.0.1", "a.test"] {
            assert!(allowing(&[text]).is_err(), "{text:?}");
        }
        assert_eq!(
            allowing(&["::1", "10.1.2.3/8"]).unwrap_err().0,
            "AllowedNetworks[1] is \"10.1.2.3/8\": use the network 10.0.0.0/8 or the address 10.1.2.3"
        );
        assert!(allowing(&vec!["::1"; MAX_NETWORKS + 1]).is_err());
    }
}
