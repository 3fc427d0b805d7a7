//! Constructors for resource records and their names.
//!
//! A catalog string that is not a valid DNS name, for example because a label is empty or too long,
//! yields `None`. The record is then omitted, so that one bad entry does not fail the whole
//! response.

use std::{borrow::Cow, net::IpAddr};

use hickory_proto::rr::{
    Name, RData, Record, RecordType,
    rdata::{CNAME, NS, PTR, SOA, SRV, TXT},
};
use lictor_api::types::catalog::Node;

use super::{
    Zone,
    name::{DATACENTER_LABEL, NAMESPACE_LABEL},
};

/// Maximum length of one character string in a TXT record (RFC 1035 section 3.3).
pub const MAX_TXT_STRING_BYTES: usize = 255;

/// Parses a catalog address as a host name. Returns `None` for an IP address or an invalid name.
pub fn parse_host_name(address: &str) -> Option<Name> {
    if address.parse::<IpAddr>().is_ok() {
        return None;
    }
    let labels = address.strip_suffix('.').unwrap_or(address).split('.');
    Name::from_labels(labels.map(str::as_bytes)).ok()
}

/// Returns whether `ip` is a valid answer for the query type.
pub fn accepts_address(qtype: RecordType, ip: IpAddr) -> bool {
    match qtype {
        RecordType::A => ip.is_ipv4(),
        RecordType::AAAA => ip.is_ipv6(),
        other => other == RecordType::ANY,
    }
}

/// Returns whether a CNAME record is a valid answer for the query type.
pub fn accepts_cname(qtype: RecordType) -> bool {
    matches!(qtype, RecordType::A | RecordType::AAAA | RecordType::ANY | RecordType::CNAME)
}

/// Returns an A or AAAA record.
pub fn address_record(owner: &Name, ttl: u32, ip: IpAddr) -> Record {
    Record::from_rdata(owner.clone(), ttl, RData::from(ip))
}

/// Returns a CNAME record.
pub fn cname_record(owner: &Name, ttl: u32, target: &Name) -> Record {
    Record::from_rdata(owner.clone(), ttl, RData::CNAME(CNAME(target.clone())))
}

/// Returns a PTR record.
pub fn ptr_record(owner: &Name, ttl: u32, target: Name) -> Record {
    Record::from_rdata(owner.clone(), ttl, RData::PTR(PTR(target)))
}

/// Returns an NS record.
pub fn ns_record(domain: &Name, ttl: u32, target: Name) -> Record {
    Record::from_rdata(domain.clone(), ttl, RData::NS(NS(target)))
}

/// Returns an SRV record (RFC 2782). The priority is always 1, as in Consul.
pub fn srv_record(owner: &Name, ttl: u32, weight: u16, port: u16, target: Name) -> Record {
    Record::from_rdata(owner.clone(), ttl, RData::SRV(SRV::new(1, weight, port, target)))
}

/// Returns the SOA record of a domain. Its serial number is the current time `now`, in Unix
/// seconds, because the catalog can change at any time.
pub fn soa_record(zone: &Zone, domain: &Name, now: u32) -> Option<Record> {
    let soa = &zone.settings.soa;
    let timer = |seconds: u32| i32::try_from(seconds).unwrap_or(i32::MAX);
    let data = SOA::new(
        domain.prepend_label(&b"ns"[..]).ok()?,
        domain.prepend_label(&b"hostmaster"[..]).ok()?,
        now,
        timer(soa.refresh),
        timer(soa.retry),
        timer(soa.expire),
        zone.negative_ttl(),
    );
    Some(Record::from_rdata(domain.clone(), zone.negative_ttl(), RData::SOA(data)))
}

/// Returns one TXT record per node metadata pair, formatted by [`format_node_meta`]. Pairs that are
/// too long for a record are omitted.
pub fn node_meta_txt_records<'a>(
    owner: &'a Name,
    ttl: u32,
    node: &'a Node,
) -> impl Iterator<Item = Record> + use<'a> {
    node.meta.iter().filter_map(move |(key, value)| {
        let data = TXT::try_new(split_txt_strings(&format_node_meta(key, value))).ok()?;
        Some(Record::from_rdata(owner.clone(), ttl, RData::TXT(data)))
    })
}

/// Formats a metadata pair as `key=value` (RFC 1464), or as the bare value if the key starts with
/// `rfc1035-`.
pub fn format_node_meta<'a>(key: &str, value: &'a str) -> Cow<'a, str> {
    let bare = key.get(..8).is_some_and(|start| start.eq_ignore_ascii_case("rfc1035-"));
    if bare { Cow::Borrowed(value) } else { Cow::Owned(format!("{key}={value}")) }
}

/// Splits text into one or more TXT character strings.
pub fn split_txt_strings(text: &str) -> impl Iterator<Item = &[u8]> {
    let empty = text.is_empty().then_some(&b""[..]);
    empty.into_iter().chain(text.as_bytes().chunks(MAX_TXT_STRING_BYTES))
}

/// Returns the DNS name of a node: `<node>.node.<dc>.<domain>.`
pub fn node_name(zone: &Zone, domain: &Name, node: &Node) -> Option<Name> {
    let labels = node.name.split('.').chain(["node"]);
    match node.peer_name.as_str() {
        "" => name_in_domain(domain, labels.chain([zone.datacenter.as_str()])),
        peer => name_in_domain(domain, labels.chain([peer, crate::name::PEER_LABEL])),
    }
}

/// Returns the DNS name of a service: `<service>.service.<dc>.<domain>.`
///
/// A service with dots stays one label, because a lookup reads further labels as a tag.
pub fn service_name(zone: &Zone, domain: &Name, service: &str) -> Option<Name> {
    name_in_domain(domain, [service, "service", zone.datacenter.as_str()])
}

/// Returns the DNS name of a service in a namespace:
/// `<service>.service.<namespace>.ns.<dc>.dc.<domain>.`
pub fn namespaced_service_name(
    zone: &Zone,
    domain: &Name,
    service: &str,
    namespace: &str,
) -> Option<Name> {
    let datacenter = zone.datacenter.as_str();
    name_in_domain(
        domain,
        [service, "service", namespace, NAMESPACE_LABEL, datacenter, DATACENTER_LABEL],
    )
}

/// Returns the DNS name that encodes an IP address in hexadecimal: `<hex>.addr.<dc>.<domain>.`
pub fn address_name(zone: &Zone, domain: &Name, ip: IpAddr) -> Option<Name> {
    let hex = match ip {
        IpAddr::V4(ip) => format!("{:08x}", ip.to_bits()),
        IpAddr::V6(ip) => format!("{:032x}", ip.to_bits()),
    };
    name_in_domain(domain, [hex.as_str(), "addr", zone.datacenter.as_str()])
}

fn name_in_domain<'a>(domain: &'a Name, labels: impl IntoIterator<Item = &'a str>) -> Option<Name> {
    Name::from_labels(labels.into_iter().map(str::as_bytes).chain(domain.iter())).ok()
}
