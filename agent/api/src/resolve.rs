//! Resolves host names for all outgoing connections. No other module uses hickory-resolver.
//!
//! Static binaries have no NSS, so libc's resolver is not used. Nothing is cached:
//! `/etc/resolv.conf` and `/etc/hosts` are read for every lookup, because the network may have
//! changed between connections.
//!
//! A name listed in `/etc/hosts` never causes a DNS query. hickory would query for the address
//! family that the file lacks, and would wait for a timeout if no DNS server is reachable.

mod query;
mod race;
mod system;

use std::{
    error::Error,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use futures_util::future::BoxFuture;
pub use race::connect_any;
use system::ResolverSettings;

const HOSTS_FILE: &str = "/etc/hosts";

/// A failure to resolve a host name.
#[derive(Debug, thiserror::Error)]
pub enum LookupError {
    /// The name does not exist or has no addresses. An immediate retry will not help.
    #[error("no such host: {0:?}")]
    NoSuchHost(String),
    /// No DNS server answered. May be retried.
    #[error("looking up {host:?}")]
    Failed { host: String, source: Box<dyn Error + Send + Sync> },
}

/// Returns the IPv4 and IPv6 addresses of `host`. The list is never empty.
///
/// An IP address, with or without brackets, resolves to itself. `localhost` and its subdomains
/// always resolve to the loopback addresses.
pub fn lookup(host: &str) -> BoxFuture<'_, Result<Vec<IpAddr>, LookupError>> {
    Box::pin(async move {
        if let Some(addresses) = resolve_literal(host) {
            return Ok(addresses);
        }
        let listed =
            search_hosts_file(&std::fs::read_to_string(HOSTS_FILE).unwrap_or_default(), host);
        if !listed.is_empty() {
            return Ok(listed);
        }
        match query::addresses(&ResolverSettings::read(), host).await {
            Ok(addresses) if addresses.is_empty() => Err(LookupError::NoSuchHost(host.to_owned())),
            Ok(addresses) => Ok(addresses),
            Err(error) => {
                Err(LookupError::Failed { host: host.to_owned(), source: Box::new(error) })
            }
        }
    })
}

/// Resolves `host` with [`lookup`] and adds `port` to each address.
pub async fn lookup_with_port(host: &str, port: u16) -> Result<Vec<SocketAddr>, LookupError> {
    let addresses = lookup(host).await?.into_iter();
    Ok(addresses.map(|address| SocketAddr::new(address, port)).collect())
}

/// Resolves IP literals and `localhost`, which need no lookup.
fn resolve_literal(host: &str) -> Option<Vec<IpAddr>> {
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    if let Ok(address) = bare.parse() {
        return Some(vec![address]);
    }
    let name = host.trim_end_matches('.').to_ascii_lowercase();
    (name == "localhost" || name.ends_with(".localhost"))
        .then(|| vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()])
}

/// Returns the addresses of `host` in the contents of a hosts file.
fn search_hosts_file(file: &str, host: &str) -> Vec<IpAddr> {
    let name = host.trim_end_matches('.');
    let address = |line: &str| {
        let mut words = line.split('#').next()?.split_whitespace();
        let address = words.next()?.parse().ok()?;
        words.any(|word| word.eq_ignore_ascii_case(name)).then_some(address)
    };
    file.lines().filter_map(address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn ip_literals_resolve_to_themselves() {
        assert_eq!(lookup("192.0.2.1").await.unwrap(), ["192.0.2.1".parse::<IpAddr>().unwrap()]);
        for host in ["2001:db8::1", "[2001:db8::1]"] {
            assert_eq!(lookup(host).await.unwrap(), ["2001:db8::1".parse::<IpAddr>().unwrap()]);
        }
    }

    #[tokio::test]
    async fn localhost_resolves_to_both_loopback_addresses() {
        let both: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        for host in ["localhost", "LocalHost.", "app.localhost"] {
            assert_eq!(lookup(host).await.unwrap(), both, "{host}");
        }
        assert!(resolve_literal("localhost.example").is_none());
        assert!(resolve_literal("").is_none());
    }

    #[test]
    fn hosts_file_matches_names_and_aliases_ignoring_case() {
        let file = "# comment\n10.0.0.1 db Primary.example # db2\n\nfd00::1\tdb\nnonsense db\n";
        let addresses = |host: &str| -> Vec<String> {
            search_hosts_file(file, host).iter().map(ToString::to_string).collect()
        };
        assert_eq!(addresses("db"), ["10.0.0.1", "fd00::1"]);
        assert_eq!(addresses("PRIMARY.example."), ["10.0.0.1"]);
        assert!(addresses("db2").is_empty());
        assert!(addresses("comment").is_empty());
    }
}
