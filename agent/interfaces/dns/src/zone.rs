//! The DNS configuration of an agent: its parsed domains and settings.
//!
//! A configuration reload replaces the whole `Zone` atomically, so a query never sees a mix of old
//! and new settings.

use std::{net::IpAddr, time::Duration};

use hickory_proto::rr::Name;
use lictor_api::server::v1;
use lictor_config::{RuntimeConfig, runtime::Dns};

use super::settings;

/// Maximum TTL in seconds. A TTL with the top bit set would be treated as 0 (RFC 2181 section 8).
const MAX_TTL: u32 = i32::MAX.unsigned_abs();

/// Error returned when a configured domain is not a valid DNS name.
#[derive(Debug, thiserror::Error)]
#[error("reading {key} {value:?} as a DNS name")]
pub struct ZoneError {
    /// The configuration key: `domain` or `alt_domain`.
    pub key: &'static str,
    pub value: String,
    #[source]
    pub source: hickory_proto::ProtoError,
}

/// The domains that an agent serves, and its DNS settings.
#[derive(Debug, Clone)]
pub struct Zone {
    /// The fully qualified domain.
    pub domain: Name,
    /// An alternative domain that serves the same records.
    pub alt_domain: Option<Name>,
    /// The datacenter used in the names of responses.
    pub datacenter: String,
    /// Whether this agent is a server, which has the whole catalog. Client agents cache only the
    /// names that were queried.
    pub server: bool,
    /// Whether to request WAN addresses from other datacenters.
    pub wan: bool,
    /// Whether virtual IPs have AAAA records. Some clients would try them without an IPv6 route.
    pub has_ipv6: bool,
    pub settings: Dns,
}

impl Zone {
    /// Builds the zone from the agent configuration.
    pub fn new(config: &RuntimeConfig) -> Result<Self, ZoneError> {
        Ok(Self {
            domain: parse_fqdn("domain", &config.domain)?,
            alt_domain: match config.alt_domain.as_str() {
                "" => None,
                alt => Some(parse_fqdn("alt_domain", alt)?),
            },
            datacenter: config.datacenter.clone(),
            server: config.server,
            wan: config.translate_wan_addrs,
            has_ipv6: config.advertise_addr.is_ipv6()
                || config.tagged_addresses.contains_key("lan_ipv6"),
            settings: config.dns.clone(),
        })
    }

    /// Returns the served domain (`domain` or `alt_domain`) that contains `name`. If both contain
    /// it, returns the longer one.
    pub fn matching_domain(&self, name: &Name) -> Option<&Name> {
        let mut domains = [Some(&self.domain), self.alt_domain.as_ref()];
        domains.sort_by_key(|domain| domain.map_or(0, Name::num_labels));
        domains.into_iter().rev().flatten().find(|domain| domain.zone_of(name))
    }

    /// Returns a copy of the zone without recursors.
    pub fn without_recursors(&self) -> Self {
        Self { settings: Dns { recursors: Vec::new(), ..self.settings.clone() }, ..self.clone() }
    }

    /// Returns the DNS configuration for a query that another agent forwarded. It has that agent's
    /// domain and settings. It has no recursors, because the forwarding agent handles recursion
    /// itself.
    pub fn for_forwarded_query(&self, domain: &str, settings: Option<v1::DnsSettings>) -> Self {
        let mut zone = self.without_recursors();
        // Keep this agent's settings if none were sent, because older agents do not send them.
        if let Some(sent) = settings {
            zone.settings = settings::from_wire(sent, zone.settings);
        }
        match parse_fqdn("domain", domain) {
            // Use the forwarding agent's domain unless it is empty, which is what older agents
            // send. Test the string and not the parsed name, because the root (`.`) is a valid
            // domain.
            Ok(name) if !domain.is_empty() => Self { domain: name, alt_domain: None, ..zone },
            _ => zone,
        }
    }

    /// Returns whether `allow_recursion_from` permits recursion for `client`. Also returns true if
    /// there are no recursors. If the result is false, serve the client with
    /// [`Self::without_recursors`].
    pub fn may_recurse(&self, client: IpAddr) -> bool {
        let allowed = &self.settings.allow_recursion_from;
        !self.has_recursors() || allowed.iter().any(|network| network.contains(client))
    }

    /// Returns whether any recursors are configured, so that names outside the served domain are
    /// forwarded.
    pub fn has_recursors(&self) -> bool {
        !self.settings.recursors.is_empty()
    }

    /// Returns how long negative answers may be cached, in seconds.
    pub fn negative_ttl(&self) -> u32 {
        self.settings.soa.min_ttl.min(MAX_TTL)
    }

    /// Returns the TTL of answers about nodes, in seconds.
    pub fn node_ttl(&self) -> u32 {
        ttl_seconds(self.settings.node_ttl)
    }

    /// Returns a service's TTL in seconds. An exact, case-insensitive match takes precedence over
    /// the longest `prefix*` match.
    pub fn service_ttl(&self, service: &str) -> u32 {
        let is_for = |key: &str| match key.strip_suffix('*') {
            None => key.eq_ignore_ascii_case(service),
            Some(prefix) => {
                let start = service.get(..prefix.len());
                start.is_some_and(|start| start.eq_ignore_ascii_case(prefix))
            }
        };
        let ttls = self.settings.service_ttl.iter().filter(|(key, _)| is_for(key));
        let closest = ttls.max_by_key(|(key, _)| (!key.ends_with('*'), key.len()));
        closest.map_or(0, |(_, ttl)| ttl_seconds(*ttl))
    }
}

fn parse_fqdn(key: &'static str, value: &str) -> Result<Name, ZoneError> {
    let mut name = Name::from_ascii(value).map_err(|source| ZoneError {
        key,
        value: value.to_owned(),
        source,
    })?;
    name.set_fqdn(true);
    Ok(name)
}

fn ttl_seconds(ttl: Duration) -> u32 {
    u32::try_from(ttl.as_secs()).unwrap_or(MAX_TTL).min(MAX_TTL)
}
