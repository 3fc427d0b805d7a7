//! The fast path: writes the addresses of a service or node directly into the response packet.
//!
//! Most queries are A or AAAA queries for an existing name. Their responses repeat the question and
//! refer to it with compression pointers. Building records and a message costs several times as
//! much as the lookup.
//!
//! INVARIANT: given the same randomness, [`answer_addresses`] writes exactly the same bytes as
//! [`general::answer`]. A property test compares them.

use std::net::IpAddr;

use hickory_proto::{ProtoError, rr::RecordType};
use lictor_api::types::catalog::Node;
use lictor_core::state::{Instance, IpAddresses};
use rand::Rng;

use super::{
    Zone,
    general::{self, Environment, NextStep},
    lookup::{self, LookupResult},
    name::Scope,
    query::{AddressQuery, HEADER_BYTES, Query},
    record,
    truncate::Limits,
};

/// Maximum number of service instances for which a response is written directly into the packet.
/// This code removes duplicate addresses in quadratic time, so larger services use
/// `general::answer`.
const MAX_FAST_PATH_INSTANCES: usize = 64;

const AUTHORITATIVE_FLAG: u8 = 0b100;
const RESPONSE_FLAG: u8 = 0b1000_0000;
const RECURSION_AVAILABLE_FLAG: u8 = 0b1000_0000;
const CHECKING_DISABLED_FLAG: u8 = 0b1_0000;

/// Answers a query. Simple A and AAAA queries are written directly into the packet, and all others
/// go to the `general` module. The response overwrites `out`.
///
/// # Errors
/// If the response cannot be encoded, `out` contains SERVFAIL.
pub(super) fn answer(
    query: &Query<'_>,
    scope: &Scope<'_>,
    environment: &Environment<'_>,
    rng: &mut impl Rng,
    out: &mut Vec<u8>,
) -> Result<NextStep, ProtoError> {
    match query {
        Query::Message(message) => general::answer(message, scope, environment, rng, out),
        Query::Addresses(query) => match answer_addresses(query, scope, environment, rng, out) {
            Some(()) => Ok(NextStep::Send),
            None => general::answer(&query.to_message(), scope, environment, rng, out),
        },
    }
}

/// Writes the response to an A or AAAA query directly into `out`, replacing its contents. Returns
/// `None` if the query must be answered by the `general` module instead.
pub(super) fn answer_addresses(
    query: &AddressQuery<'_>,
    scope: &Scope<'_>,
    environment: &Environment<'_>,
    rng: &mut impl Rng,
    out: &mut Vec<u8>,
) -> Option<()> {
    let Environment { state, zone, transport, viewer, .. } = *environment;
    let Scope::Inside(question) = scope else { return None };
    if zone.settings.disable_compression || zone.settings.enable_truncate {
        return None;
    }
    let limits = Limits::new(query.qtype(), query.payload(), transport, zone);
    write_header_and_question(query, zone, out);
    let (answers, additional) = match lookup::lookup(state, zone, viewer, question, rng) {
        LookupResult::Node(node) => push_node_records(node, query.qtype(), zone, out)?,
        LookupResult::Instances(instances) => {
            let ttl = zone.service_ttl(&question.catalog_name(&state.claims)?);
            (push_instance_addresses(&instances, query.qtype(), ttl, limits.answers, zone, out)?, 0)
        }
        _ => return None,
    };
    out.extend(query.opt().into_iter().flatten());
    out[6..8].copy_from_slice(&answers.to_be_bytes());
    let additional = additional + u16::from(query.opt().is_some());
    out[10..12].copy_from_slice(&additional.to_be_bytes());
    (out.len() <= usize::from(limits.bytes)).then_some(())
}

/// Writes the header and the question.
fn write_header_and_question(query: &AddressQuery<'_>, zone: &Zone, out: &mut Vec<u8>) {
    out.clear();
    out.extend_from_slice(query.header_and_question());
    out[2] |= RESPONSE_FLAG | AUTHORITATIVE_FLAG;
    out[3] &= CHECKING_DISABLED_FLAG;
    if zone.has_recursors() {
        out[3] |= RECURSION_AVAILABLE_FLAG;
    }
}

/// Writes a node's records. Returns the answer and additional record counts, or `None` if the node
/// has no matching address.
fn push_node_records(
    node: &Node,
    qtype: RecordType,
    zone: &Zone,
    out: &mut Vec<u8>,
) -> Option<(u16, u16)> {
    let ip = IpAddresses::of_node(node).each().find(|ip| record::accepts_address(qtype, *ip))?;
    let ttl = zone.node_ttl();
    push_address_record(ip, ttl, out);
    let mut texts = 0;
    if zone.settings.node_meta_txt {
        for (key, value) in &node.meta {
            push_txt_record(&record::format_node_meta(key, value), ttl, out)?;
            texts += 1;
        }
    }
    Some((1, texts))
}

/// Appends one address record per service instance to `out`, and returns the number of records.
/// Returns `None` if there is no matching address or there are too many instances.
fn push_instance_addresses(
    instances: &[Instance<'_>],
    qtype: RecordType,
    ttl: u32,
    limit: usize,
    zone: &Zone,
    out: &mut Vec<u8>,
) -> Option<u16> {
    let limit = match zone.settings.a_record_limit {
        0 => limit,
        own => own.min(limit),
    };
    if instances.len() > MAX_FAST_PATH_INSTANCES {
        return None;
    }
    let (mut seen, mut count) = ([None; MAX_FAST_PATH_INSTANCES], 0);
    for instance in instances {
        let wanted = instance.ips.each().find(|ip| record::accepts_address(qtype, *ip));
        let Some(ip) = wanted else { continue };
        if count == limit || seen[..count].contains(&wanted) {
            continue;
        }
        seen[count] = wanted;
        count += 1;
        push_address_record(ip, ttl, out);
    }
    u16::try_from(count).ok().filter(|count| *count > 0)
}

/// Writes the start of a record: a pointer to the queried name, the type, the class and the TTL.
fn push_record_header(rtype: RecordType, ttl: u32, out: &mut Vec<u8>) {
    let [a, b] = u16::from(rtype).to_be_bytes();
    let [t0, t1, t2, t3] = ttl.to_be_bytes();
    out.extend_from_slice(&[0xc0, HEADER_BYTES as u8, a, b, 0, 1, t0, t1, t2, t3]);
}

fn push_address_record(ip: IpAddr, ttl: u32, out: &mut Vec<u8>) {
    match ip {
        IpAddr::V4(ip) => {
            push_record_header(RecordType::A, ttl, out);
            out.extend_from_slice(&[0, 4]);
            out.extend_from_slice(&ip.octets());
        }
        IpAddr::V6(ip) => {
            push_record_header(RecordType::AAAA, ttl, out);
            out.extend_from_slice(&[0, 16]);
            out.extend_from_slice(&ip.octets());
        }
    }
}

fn push_txt_record(text: &str, ttl: u32, out: &mut Vec<u8>) -> Option<()> {
    push_record_header(RecordType::TXT, ttl, out);
    let strings = text.len().div_ceil(record::MAX_TXT_STRING_BYTES).max(1);
    out.extend_from_slice(&u16::try_from(text.len() + strings).ok()?.to_be_bytes());
    for string in record::split_txt_strings(text) {
        out.push(u8::try_from(string.len()).ok()?);
        out.extend_from_slice(string);
    }
    Some(())
}
